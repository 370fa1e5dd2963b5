//! What each user may do.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::acls::Acls;
use super::options::{Operation, Pattern, Rule};

/// Who a client is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    /// Nobody asked. Only clients of this machine are, unless the operator said otherwise.
    Anonymous,
    /// Has a certificate of an authority that is trusted, and nobody asked for more.
    Certificate,
    /// The same, and it says who he is.
    Certified(Arc<str>),
    /// Has logged in.
    User(Arc<str>),
}

/// To what something is to be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
    /// Of a relay: what lets the log drop duplicates and fence.
    Publisher(&'a str),
    Cluster,
}

/// The rules, by user.
#[derive(Debug, Default)]
pub(crate) struct Access {
    /// None is configured: everybody may do everything.
    pub open: bool,
    everybody: Vec<Rule>,
    users: HashMap<Arc<str>, Vec<Rule>>,
    /// What was added through the protocol.
    pub acls: Acls,
}

impl Principal {
    /// Whom what it makes belongs to; `None` where users are not told apart.
    pub fn owner(&self) -> Option<Arc<str>> {
        match self {
            Self::User(name) | Self::Certified(name) => Some(name.clone()),
            Self::Anonymous | Self::Certificate => None,
        }
    }

    /// As rules name it.
    pub fn name(&self) -> &str {
        match self {
            Self::Anonymous => "ANONYMOUS",
            Self::Certificate => "CERTIFICATE",
            Self::User(name) | Self::Certified(name) => name,
        }
    }
}

impl Access {
    pub fn new(rules: &[Rule], acls: Acls) -> Self {
        let mut access = Self {
            open: rules.is_empty(),
            acls,
            ..Self::default()
        };
        for rule in rules {
            for user in &rule.users {
                match user.as_str() {
                    "*" => access.everybody.push(rule.clone()),
                    name => access
                        .users
                        .entry(name.into())
                        .or_default()
                        .push(rule.clone()),
                }
            }
        }
        access
    }

    /// Whether somebody may, from there.
    pub fn allows(
        &self,
        who: &Principal,
        ip: IpAddr,
        operation: Operation,
        to: Resource<'_>,
    ) -> bool {
        if self.open {
            return true;
        }
        let configured = |operation, to| {
            let mut rules = self.rules(who);
            rules.any(|rule: &Rule| rule.allows(operation) && rule.is_about(to))
        };
        match self.acls.decide(who.name(), ip, operation, to) {
            None => configured(operation, to),
            Some(true) => true,
            // Who is configured to make such rules could remove this one: nobody locks him out.
            Some(false) => {
                configured(operation, to) && configured(Operation::Alter, Resource::Cluster)
            }
        }
    }

    /// Whether any rule allows somebody anything.
    pub fn lets_anything(&self, who: &Principal) -> bool {
        self.open || self.rules(who).next().is_some() || self.acls.lets_anything(who.name())
    }

    /// Whether any rule lets somebody write to some topic.
    pub fn lets_write(&self, who: &Principal) -> bool {
        let mut rules = self.rules(who);
        self.open
            || rules.any(|r| r.allows(Operation::Write) && !r.topics.is_empty())
            || self.acls.lets_write(who.name())
    }

    /// Whether somebody may publish as any publisher at all.
    pub fn lets_publish(&self, who: &Principal) -> bool {
        let mut rules = self.rules(who);
        self.open || rules.any(|r| r.allows(Operation::Write) && !r.publishers.is_empty())
    }

    fn rules(&self, who: &Principal) -> impl Iterator<Item = &Rule> {
        let own = match who {
            Principal::User(name) | Principal::Certified(name) => {
                self.users.get(name).map_or(&[][..], Vec::as_slice)
            }
            Principal::Certificate | Principal::Anonymous => &[],
        };
        own.iter().chain(&self.everybody)
    }
}

impl Rule {
    fn allows(&self, operation: Operation) -> bool {
        self.allow.iter().any(|allowed| allowed.covers(operation))
    }

    fn is_about(&self, resource: Resource<'_>) -> bool {
        let any = |patterns: &[Pattern], name| patterns.iter().any(|p| p.matches(name));
        match resource {
            Resource::Topic(name) => any(&self.topics, name),
            Resource::Group(name) => any(&self.groups, name),
            Resource::TransactionalId(name) => any(&self.transactional_ids, name),
            Resource::Publisher(name) => any(&self.publishers, name),
            Resource::Cluster => self.cluster,
        }
    }
}

/// As an error names it.
impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::TransactionalId(name) => write!(f, "transactional id {name}"),
            Self::Publisher(name) => write!(f, "publisher {name}"),
            Self::Cluster => f.write_str("the cluster"),
        }
    }
}

/// As Kafka writes it.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User:{}", self.name())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn rule(users: &[&str], allow: &[Operation], topics: &[&str]) -> Rule {
        Rule {
            users: users.iter().map(|u| (*u).to_owned()).collect(),
            allow: allow.to_vec(),
            topics: topics.iter().map(|t| Pattern::from(*t)).collect(),
            ..Rule::default()
        }
    }

    fn user(name: &str) -> Principal {
        Principal::User(name.into())
    }

    #[test]
    fn without_rules_everybody_may_do_everything() {
        let access = Access::new(&[], Acls::default());
        assert!(access.allows(
            &Principal::Anonymous,
            HERE,
            Operation::Delete,
            Resource::Cluster
        ));
    }

    #[test]
    fn what_no_rule_allows_is_refused() {
        let rules = [
            rule(&["shop"], &[Operation::Write], &["orders.*", "audit"]),
            rule(&["*"], &[Operation::Describe], &["*"]),
        ];
        let access = Access::new(&rules, Acls::default());
        let allows = |who: &str, operation, topic| {
            access.allows(&user(who), HERE, operation, Resource::Topic(topic))
        };
        assert!(allows("shop", Operation::Write, "orders.placed"));
        assert!(allows("shop", Operation::Write, "audit"));
        assert!(!allows("shop", Operation::Write, "orders"));
        assert!(!allows("shop", Operation::Write, "audits"));
        assert!(!allows("shop", Operation::Read, "orders.placed"));
        assert!(!allows("mail", Operation::Write, "orders.placed"));
        assert!(allows("mail", Operation::Describe, "orders.placed"));
        assert!(!access.allows(
            &user("shop"),
            HERE,
            Operation::Write,
            Resource::Group("orders.x")
        ));
        assert!(!access.allows(&user("shop"), HERE, Operation::Write, Resource::Cluster));
        let certified = Principal::Certificate;
        assert!(access.allows(
            &certified,
            HERE,
            Operation::Describe,
            Resource::Topic("orders")
        ));
        assert!(!access.allows(&certified, HERE, Operation::Write, Resource::Topic("audit")));
    }

    #[test]
    fn who_may_do_something_to_a_topic_may_see_it() {
        for operation in [
            Operation::Read,
            Operation::Write,
            Operation::Delete,
            Operation::All,
        ] {
            let access = Access::new(&[rule(&["a"], &[operation], &["t"])], Acls::default());
            assert!(access.allows(&user("a"), HERE, Operation::Describe, Resource::Topic("t")));
        }
        let access = Access::new(
            &[rule(&["a"], &[Operation::Create], &["t"])],
            Acls::default(),
        );
        assert!(!access.allows(&user("a"), HERE, Operation::Describe, Resource::Topic("t")));
    }
}
