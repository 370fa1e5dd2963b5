//! The configuration of authentication, authorization and TLS.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use outbox_log_broker::check_topic_name;

/// Authentication, authorization and TLS. The default disables all three.
#[derive(Clone, Debug, Default)]
pub struct SecurityOptions {
    /// The SASL users (SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN). If empty, SASL is disabled.
    pub users: Vec<User>,
    /// The users' permissions. If empty, everything is allowed.
    pub rules: Vec<Rule>,
    /// The certificate of the broker. `None`: connections are not encrypted.
    pub tls: Option<TlsOptions>,
}

/// A SASL user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The name; not empty.
    pub name: String,
    /// The credential.
    pub secret: UserSecret,
}

/// A user's credential. `Debug` redacts it.
#[derive(Clone, PartialEq, Eq)]
pub enum UserSecret {
    /// The password. It is hashed with a salt at the start, and not kept.
    Password(String),
    /// A precomputed hash in PostgreSQL's format: `SCRAM-SHA-256$4096:SALT$STOREDKEY:SERVERKEY`. A
    /// SCRAM login must use the mechanism that the hash names.
    Verifier(String),
}

/// The broker's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    /// PEM file with the certificate and its intermediates.
    pub certificate: PathBuf,
    /// File with the private key, in PEM.
    pub key: PathBuf,
    /// PEM file with the CAs for client certificates. If set, every client must present a
    /// certificate. `None`: none is requested.
    pub client_ca: Option<PathBuf>,
    /// Uses the common name of a client's certificate as its user name. Requires `client_ca` and no
    /// SASL users. If false, certificates do not distinguish clients.
    pub common_name_is_user: bool,
}

/// Allows users to perform operations on resources. Anything that no rule allows is denied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// User names. `*` matches every authenticated client.
    pub users: Vec<String>,
    /// The allowed operations.
    pub allow: Vec<Operation>,
    /// The topics that the rule covers.
    pub topics: Vec<Pattern>,
    /// The consumer groups that the rule covers.
    pub groups: Vec<Pattern>,
    /// The transactional ids that the rule covers.
    pub transactional_ids: Vec<Pattern>,
    /// The publishers that the rule covers. A relay needs [`Operation::Write`] on its publisher.
    pub publishers: Vec<Pattern>,
    /// Whether the rule covers the cluster resource.
    pub cluster: bool,
}

/// An operation that a rule can allow. Read, Write, Delete and Alter imply Describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Read records; take part in a group and commit its offsets.
    Read,
    /// Write records; use a transactional id; publish as a publisher.
    Write,
    /// Create topics.
    Create,
    /// Delete topics, records, groups and publishers.
    Delete,
    /// Change topics and their number of partitions; release a publisher.
    Alter,
    /// See that a resource exists, and its state.
    Describe,
    /// Read a resource's configuration.
    DescribeConfigs,
    /// Change a resource's configuration.
    AlterConfigs,
    /// All of these.
    All,
}

/// A name or a prefix: `orders` or `orders.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// This name.
    Exact(String),
    /// All names with this prefix.
    Prefix(String),
}

/// Why the security of a broker cannot be set up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecurityError {
    /// A user without a name.
    #[error("a user has no name")]
    Unnamed,
    /// Two users have the same name.
    #[error("there are two users named {user:?}")]
    Twice {
        /// The name.
        user: String,
    },
    /// No longer returned.
    #[deprecated(note = "match `Unnamed` and `Twice`")]
    #[error("user {user:?} has an empty or duplicate name")]
    Name {
        /// The name.
        user: String,
    },
    /// No longer returned.
    #[deprecated(note = "this is a warning now: see `SecurityOptions::strangers`")]
    #[error("a rule names the unknown user {user:?}")]
    Unknown {
        /// The name.
        user: String,
    },
    /// A password is empty.
    #[error("the password of user {user:?} is empty")]
    Password {
        /// The user.
        user: String,
    },
    /// A hash cannot be read.
    #[error("the verifier of user {user:?} {reason}")]
    Verifier {
        /// The user.
        user: String,
        /// The reason.
        reason: &'static str,
    },
    /// There are rules, but authentication is disabled.
    #[error("there are rules but neither users nor a client_ca, so no client can authenticate")]
    RulesForNobody,
    /// `common_name_is_user` is set but has no effect.
    #[error(
        "common_name_is_user {0}, so it has no effect. Hint: remove it, or identify all users by \
         certificate: set client_ca and remove the users that have passwords"
    )]
    NamedByNobody(&'static str),
    /// A reload would weaken security.
    #[error(
        "{0}. A reload cannot weaken security, because a missing or half-written file would have \
         the same effect. Hint: restart the broker if the change is intended"
    )]
    Weaker(&'static str),
    /// A topic pattern can never match.
    #[error(
        "the topic pattern {pattern:?} in a rule matches no topic: topic names consist of A-Z a-z \
         0-9 . _ -, and * is allowed only at the end, to match a prefix"
    )]
    Pattern {
        /// The pattern.
        pattern: String,
    },
    /// A rule that allows nothing.
    #[error("the rule \"{rule}\" allows nothing: it has no {lacks}")]
    Idle {
        /// The rule.
        rule: String,
        /// What is missing.
        lacks: &'static str,
    },
    /// A certificate or key file is unusable.
    #[error("the file {}: {reason}", outbox_credentials::shown(.path))]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The certificate and the key do not match.
    #[error("the certificate cannot be used: {0}")]
    Tls(String),
    /// The system's random number generator failed.
    #[error("the operating system's random number generator failed")]
    Random,
}

impl SecurityOptions {
    /// Whether clients must authenticate.
    pub fn authenticates(&self) -> bool {
        let certified = self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
        !self.users.is_empty() || certified
    }

    /// Whether certificates identify users.
    pub(crate) fn names_by_certificate(&self) -> bool {
        let named = |tls: &TlsOptions| tls.common_name_is_user && tls.client_ca.is_some();
        self.users.is_empty() && self.tls.as_ref().is_some_and(named)
    }

    pub(crate) fn check(&self) -> Result<(), SecurityError> {
        if self.tls.as_ref().is_some_and(|tls| tls.common_name_is_user)
            && !self.names_by_certificate()
        {
            return Err(SecurityError::NamedByNobody(match self.users.is_empty() {
                true => "is set without client_ca",
                false => "is set together with password users",
            }));
        }
        if !self.rules.is_empty() && !self.authenticates() {
            return Err(SecurityError::RulesForNobody);
        }
        Ok(())
    }

    /// Returns a finding for each rule or topic pattern that can never match. Such a rule grants
    /// nothing, so the broker starts and logs a warning.
    pub fn ineffective_rules(&self) -> Vec<SecurityError> {
        let mut found = Vec::new();
        for pattern in self.rules.iter().flat_map(|rule| &rule.topics) {
            let fits = match pattern {
                Pattern::Exact(name) => check_topic_name(name).is_ok(),
                // Append a letter, because `.` is a valid prefix but not a valid name.
                Pattern::Prefix(begins) => check_topic_name(&format!("{begins}x")).is_ok(),
            };
            if !fits {
                let pattern = pattern.to_string();
                found.push(SecurityError::Pattern { pattern });
            }
        }
        for rule in &self.rules {
            let about = [
                &rule.topics,
                &rule.groups,
                &rule.transactional_ids,
                &rule.publishers,
            ];
            let lacks = if rule.users.is_empty() {
                "users"
            } else if rule.allow.is_empty() {
                "operations"
            } else if !rule.cluster && about.iter().all(|names| names.is_empty()) {
                "topics, groups, transactional_ids or publishers, and does not set cluster = true"
            } else {
                continue;
            };
            let rule = rule.to_string();
            found.push(SecurityError::Idle { rule, lacks });
        }
        found
    }

    /// Returns the users that rules name but that are not configured. They may have been created
    /// through the Kafka protocol. Empty if certificates identify users.
    pub fn strangers(&self) -> impl Iterator<Item = &str> {
        let anybody = self.names_by_certificate();
        let known = move |name: &str| {
            anybody || name == "*" || self.users.iter().any(|user| user.name == name)
        };
        let named = self.rules.iter().flat_map(|rule| &rule.users);
        named.map(String::as_str).filter(move |name| !known(name))
    }

    /// Returns the configured users that no configured rule names. Empty if there are no rules,
    /// since everything is then allowed.
    pub fn powerless(&self) -> impl Iterator<Item = &str> {
        let has_permissions = |name: &str| {
            let mut named = self.rules.iter().flat_map(|rule| &rule.users);
            self.rules.is_empty() || named.any(|user| user == "*" || user == name)
        };
        let names = self.users.iter().map(|user| user.name.as_str());
        names.filter(move |name| !has_permissions(name))
    }
}

/// A human-readable form.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let allowed: Vec<&str> = self
            .allow
            .iter()
            .map(|operation| operation.name())
            .collect();
        write!(f, "{}: {}", self.users.join(", "), allowed.join(", "))?;
        for (what, patterns) in [
            ("topics", &self.topics),
            ("groups", &self.groups),
            ("transactional ids", &self.transactional_ids),
            ("publishers", &self.publishers),
        ] {
            let patterns: Vec<String> = patterns.iter().map(Pattern::to_string).collect();
            if !patterns.is_empty() {
                write!(f, "; {what} {}", patterns.join(", "))?;
            }
        }
        match self.cluster {
            true => f.write_str("; the cluster"),
            false => Ok(()),
        }
    }
}

/// The syntax of the configuration file.
impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(name) => f.write_str(name),
            Self::Prefix(name) => write!(f, "{name}*"),
        }
    }
}

impl fmt::Debug for UserSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Password(_) => "Password(***)",
            Self::Verifier(_) => "Verifier(***)",
        })
    }
}

impl Pattern {
    /// Whether `name` matches the pattern.
    pub fn matches(&self, name: &str) -> bool {
        match self {
            Self::Exact(exact) => exact == name,
            Self::Prefix(prefix) => name.starts_with(prefix.as_str()),
        }
    }
}

impl From<&str> for Pattern {
    fn from(text: &str) -> Self {
        match text.strip_suffix('*') {
            Some(prefix) => Self::Prefix(prefix.to_owned()),
            None => Self::Exact(text.to_owned()),
        }
    }
}

impl Operation {
    /// Each operation with its name in the configuration.
    pub const NAMES: [(&'static str, Self); 9] = [
        ("read", Self::Read),
        ("write", Self::Write),
        ("create", Self::Create),
        ("delete", Self::Delete),
        ("alter", Self::Alter),
        ("describe", Self::Describe),
        ("describe_configs", Self::DescribeConfigs),
        ("alter_configs", Self::AlterConfigs),
        ("all", Self::All),
    ];

    /// The operation's name in the configuration.
    pub(crate) fn name(self) -> &'static str {
        let named = Self::NAMES.iter().find(|(_, operation)| *operation == self);
        named.map_or("", |(name, _)| name)
    }

    /// Whether permission for this operation implies `other`.
    pub(crate) fn covers(self, other: Self) -> bool {
        match (self, other) {
            (Self::All, _) => true,
            (Self::Read | Self::Write | Self::Delete | Self::Alter, Self::Describe) => true,
            (Self::AlterConfigs, Self::DescribeConfigs) => true,
            (own, other) => own == other,
        }
    }
}

impl FromStr for Operation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = Self::NAMES.iter().find(|(name, _)| *name == text);
        known.map(|(_, operation)| *operation).ok_or_else(|| {
            let names: Vec<&str> = Self::NAMES.iter().map(|(name, _)| *name).collect();
            format!("{text:?} is not one of {}", names.join(", "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_that_can_never_be_of_use_is_a_mistake() {
        let checked = |topics: &[&str], users: &[&str], allow: &[Operation]| {
            let rule = Rule {
                users: users.iter().map(|user| (*user).to_owned()).collect(),
                allow: allow.to_vec(),
                topics: topics.iter().map(|&topic| topic.into()).collect(),
                ..Rule::default()
            };
            let user = User {
                name: "shop".to_owned(),
                secret: UserSecret::Password("secret".to_owned()),
            };
            let options = SecurityOptions {
                users: vec![user],
                rules: vec![rule],
                tls: None,
            };
            options.check().expect("the broker starts");
            options.ineffective_rules().is_empty()
        };
        let (shop, read) = (&["shop"][..], &[Operation::Read][..]);
        for right in ["*", "orders", "orders.*", ".*", "a-b_c.*"] {
            assert!(checked(&[right], shop, read), "{right}");
        }
        for wrong in [
            "",
            "*.placed",
            "^orders",
            "orders.(a|b)",
            "orders placed",
            ".",
        ] {
            assert!(!checked(&[wrong], shop, read), "{wrong}");
        }
        assert!(!checked(&[], shop, read));
        assert!(!checked(&["orders"], &[], read));
        assert!(!checked(&["orders"], shop, &[]));
    }
}
