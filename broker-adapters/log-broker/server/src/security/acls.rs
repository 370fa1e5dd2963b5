//! Rules that were made through Kafka's protocol: what it calls ACLs. The log keeps them.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use outbox_log_broker::Log;
use serde::{Deserialize, Serialize};

use super::{Operation, Resource};

/// Where the log keeps them. Behind it stands the rule itself.
const KEY: &str = "acl/";
/// All users, all addresses, all names.
pub(crate) const EVERY: &str = "*";

/// One rule, in Kafka's numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Acl {
    /// The kind of resource, of [`TOPIC`] to [`TRANSACTIONAL_ID`].
    pub kind: i8,
    /// The name of the resource, or the beginning of names.
    pub name: Arc<str>,
    /// Whether it is about all names that begin so.
    pub prefixed: bool,
    /// Whom it is about.
    pub user: Arc<str>,
    /// From where.
    pub host: Arc<str>,
    pub operation: i8,
    /// Otherwise it is forbidden, whatever else is allowed.
    pub allows: bool,
}

pub(crate) const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
pub(crate) const TRANSACTIONAL_ID: i8 = 5;
/// What Kafka calls the one cluster.
pub(crate) const CLUSTER_NAME: &str = "kafka-cluster";

/// All operations at once.
const ALL: i8 = 2;

/// All of them, and how they are found.
#[derive(Debug, Default)]
pub(crate) struct Acls {
    all: BTreeSet<Acl>,
    /// By user.
    users: HashMap<Arc<str>, Names>,
}

/// The rules about one user, by what they are about.
#[derive(Debug, Default)]
struct Names {
    exact: HashMap<(i8, Arc<str>), Vec<Acl>>,
    prefixed: HashMap<(i8, Arc<str>), Vec<Acl>>,
    /// How long the beginnings of names are.
    lengths: BTreeSet<usize>,
    /// Whether one of them lets him write to a topic.
    writes: bool,
    /// Those that allow.
    grants: Vec<Acl>,
}

impl Acls {
    /// Those that the log keeps.
    pub fn load(log: &Log) -> Self {
        let notes = log.notes(KEY).into_iter();
        let mut acls = Self::default();
        for acl in notes.filter_map(|(key, _)| serde_json::from_str(&key[KEY.len()..]).ok()) {
            acls.add(acl);
        }
        acls
    }

    pub(super) fn add(&mut self, acl: Acl) {
        let names = self.users.entry(acl.user.clone()).or_default();
        if acl.allows {
            names.grants.push(acl.clone());
        }
        names.writes |= acl.allows && acl.kind == TOPIC && acl.is_about(Operation::Write);
        let found = match acl.prefixed {
            true => {
                names.lengths.insert(acl.name.len());
                &mut names.prefixed
            }
            false => &mut names.exact,
        };
        let about = (acl.kind, acl.name.clone());
        found.entry(about).or_default().push(acl.clone());
        self.all.insert(acl);
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.all.iter()
    }

    /// Those that allow somebody something, from wherever, and whether or not another one forbids it.
    pub fn grants(&self, user: &str) -> impl Iterator<Item = &Acl> {
        let users = [user, EVERY].map(|user| self.users.get(user));
        users.into_iter().flatten().flat_map(|names| &names.grants)
    }

    /// Whether any of them lets somebody write to some topic.
    pub fn lets_write(&self, user: &str) -> bool {
        let writes = |user| self.users.get(user).is_some_and(|names| names.writes);
        writes(user) || writes(EVERY)
    }

    /// Whether somebody may, from there; `None` if no rule says anything about it. What is forbidden by one is forbidden.
    pub fn decide(
        &self,
        user: &str,
        ip: IpAddr,
        operation: Operation,
        to: Resource<'_>,
    ) -> Option<bool> {
        if self.all.is_empty() {
            return None;
        }
        let (kind, name) = about(to)?;
        let users = [user, EVERY]
            .into_iter()
            .filter_map(|user| self.users.get(user));
        let rules = users.flat_map(|names| names.about(kind, name));
        let said = rules.filter(|acl| acl.is_from(ip) && acl.is_about(operation));
        said.map(|acl| acl.allows).min()
    }
}

impl Names {
    fn about(&self, kind: i8, name: &str) -> impl Iterator<Item = &Acl> {
        let exact = [name, EVERY].map(|name| self.exact.get(&(kind, name.into())));
        let beginnings = self.lengths.iter().filter_map(|length| name.get(..*length));
        let prefixed = beginnings.map(move |name| self.prefixed.get(&(kind, name.into())));
        exact.into_iter().chain(prefixed).flatten().flatten()
    }
}

impl Acl {
    /// The key under which the log keeps it.
    pub fn key(&self) -> Arc<str> {
        // Of numbers and names: it cannot fail.
        let json = serde_json::to_string(self).unwrap_or_default();
        format!("{KEY}{json}").into()
    }

    /// What it is about, given one of its names.
    pub fn resource<'a>(&self, name: &'a str) -> Resource<'a> {
        match self.kind {
            TOPIC => Resource::Topic(name),
            GROUP => Resource::Group(name),
            TRANSACTIONAL_ID => Resource::TransactionalId(name),
            _ => Resource::Cluster,
        }
    }

    pub fn is_from(&self, ip: IpAddr) -> bool {
        // Either may be an address of IPv4 that is written as one of IPv6.
        let is_it = |host: IpAddr| host.to_canonical() == ip.to_canonical();
        &*self.host == EVERY || self.host.parse().is_ok_and(is_it)
    }

    /// Who may read, write, delete or alter something may see it too; who may not do that may see it nevertheless.
    fn is_about(&self, operation: Operation) -> bool {
        let implied: &[i8] = match operation {
            Operation::Describe if self.allows => &[3, 4, 6, 7],
            Operation::DescribeConfigs if self.allows => &[11],
            _ => &[],
        };
        self.operation == ALL
            || self.operation == number(operation)
            || implied.contains(&self.operation)
    }
}

/// Kafka's number of an operation.
fn number(operation: Operation) -> i8 {
    match operation {
        Operation::All => ALL,
        Operation::Read => 3,
        Operation::Write => 4,
        Operation::Create => 5,
        Operation::Delete => 6,
        Operation::Alter => 7,
        Operation::Describe => 8,
        Operation::DescribeConfigs => 10,
        Operation::AlterConfigs => 11,
    }
}

/// A resource as Kafka names it. It knows no publishers: only the configuration has rules about them.
fn about(resource: Resource<'_>) -> Option<(i8, &str)> {
    match resource {
        Resource::Topic(name) => Some((TOPIC, name)),
        Resource::Group(name) => Some((GROUP, name)),
        Resource::TransactionalId(name) => Some((TRANSACTIONAL_ID, name)),
        Resource::Cluster => Some((CLUSTER, CLUSTER_NAME)),
        Resource::Publisher(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(user: &str, name: &str, operation: i8, allows: bool) -> Acl {
        let prefix = name.strip_suffix('~');
        Acl {
            kind: TOPIC,
            name: prefix.unwrap_or(name).into(),
            prefixed: prefix.is_some(),
            user: user.into(),
            host: EVERY.into(),
            operation,
            allows,
        }
    }

    #[test]
    fn what_one_rule_forbids_no_other_one_allows() {
        let mut acls = Acls::default();
        let here = IpAddr::from([10, 0, 0, 1]);
        for one in [
            acl("shop", "orders~", 3, true),
            acl("*", "orders.secret", 3, false),
            acl("mail", "*", 2, true),
            Acl {
                host: "10.0.0.1".into(),
                ..acl("shop", "audit", 4, true)
            },
        ] {
            acls.add(one);
        }
        let decide = |user: &str, operation, topic| {
            acls.decide(user, here, operation, Resource::Topic(topic))
        };
        assert_eq!(decide("shop", Operation::Read, "orders.new"), Some(true));
        assert_eq!(
            decide("shop", Operation::Describe, "orders.new"),
            Some(true)
        );
        assert_eq!(decide("shop", Operation::Write, "orders.new"), None);
        assert_eq!(decide("shop", Operation::Read, "order"), None);
        assert_eq!(
            decide("shop", Operation::Read, "orders.secret"),
            Some(false)
        );
        assert_eq!(
            decide("mail", Operation::Read, "orders.secret"),
            Some(false)
        );
        assert_eq!(
            decide("mail", Operation::Delete, "orders.secret"),
            Some(true)
        );
        assert_eq!(decide("shop", Operation::Write, "audit"), Some(true));
        let elsewhere = IpAddr::from([10, 0, 0, 2]);
        let audit = Resource::Topic("audit");
        assert_eq!(
            acls.decide("shop", elsewhere, Operation::Write, audit),
            None
        );
        let publisher = Resource::Publisher("orders.new");
        assert_eq!(acls.decide("mail", here, Operation::Write, publisher), None);
    }
}
