//! Authentication and permissions of `outbox broker`: `[broker.tls]`, `[[broker.user]]` and
//! `[[broker.allow]]`.

use std::fmt;
use std::path::PathBuf;

use outbox_broker::{Operation, Pattern, Rule, SecurityOptions, TlsOptions, User, UserSecret};
use serde::{Deserialize, Deserializer};

use super::value::Secret;

/// `[broker.tls]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSection {
    /// Certificate and its chain.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CA certificates that verify clients' certificates.
    pub client_ca: Option<PathBuf>,
    /// Whether the common name of such a certificate is the user.
    #[serde(default)]
    pub common_name_is_user: bool,
}

/// One `[[broker.user]]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserSection {
    /// The name.
    pub name: String,
    /// The password.
    pub password: Option<Secret>,
    /// A hash of the password, as an alternative.
    pub verifier: Option<Secret>,
}

/// One `[[broker.allow]]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AllowSection {
    /// User names, or `*` for every authenticated user.
    pub users: Vec<String>,
    /// The operations that they are allowed.
    pub operations: Vec<Allowed>,
    /// The topics that the rule covers.
    #[serde(default)]
    pub topics: Vec<String>,
    /// The consumer groups that it covers.
    #[serde(default)]
    pub groups: Vec<String>,
    /// The transactional IDs that it covers.
    #[serde(default)]
    pub transactional_ids: Vec<String>,
    /// The publishers that it covers.
    #[serde(default)]
    pub publishers: Vec<String>,
    /// Whether it covers the broker itself.
    #[serde(default)]
    pub cluster: bool,
}

/// An operation that is validated during deserialization.
#[derive(Clone, Copy)]
pub struct Allowed(Operation);

impl fmt::Debug for Allowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<'de> Deserialize<'de> for Allowed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map(Self).map_err(serde::de::Error::custom)
    }
}

impl UserSection {
    /// The password, if the user has one.
    ///
    /// # Errors
    /// If its variable or file cannot be read.
    pub fn password(
        mut self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<String>, String> {
        match self.password {
            None => Ok(None),
            Some(_) => Ok(match self.secret(variable)? {
                UserSecret::Password(password) => Some(password),
                UserSecret::Verifier(_) => None,
            }),
        }
    }

    /// Resolves the user's password or verifier.
    ///
    /// # Errors
    /// If it cannot be read, or the user has neither or both.
    fn secret(&mut self, variable: impl Fn(&str) -> Option<String>) -> Result<UserSecret, String> {
        let setting = format!("the secret of broker user {:?}", self.name);
        let fetched = |secret: &mut Secret| {
            secret.fetch(&setting, &variable)?;
            Ok::<_, String>(secret.expose().to_owned())
        };
        match (&mut self.password, &mut self.verifier) {
            (Some(password), None) => fetched(password).map(UserSecret::Password),
            (None, Some(verifier)) => fetched(verifier).map(UserSecret::Verifier),
            (None, None) => Err(format!(
                "broker user {:?} needs a password or a verifier",
                self.name
            )),
            (Some(_), Some(_)) => Err(format!(
                "broker user {:?} has both a password and a verifier. Hint: remove one of them",
                self.name
            )),
        }
    }
}

/// Combines the three sections. `variable` looks up secrets in the environment.
///
/// # Errors
/// If a secret cannot be read, or a user does not have exactly one.
pub fn security(
    tls: Option<TlsSection>,
    users: Vec<UserSection>,
    rules: Vec<AllowSection>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<SecurityOptions, String> {
    let users = users.into_iter().map(|mut user| {
        let secret = user.secret(&variable)?;
        let name = user.name;
        Ok(User { name, secret })
    });
    Ok(SecurityOptions {
        users: users.collect::<Result<_, String>>()?,
        rules: rules.into_iter().map(rule).collect(),
        tls: tls.map(|tls| TlsOptions {
            certificate: tls.certificate,
            key: tls.key,
            client_ca: tls.client_ca,
            common_name_is_user: tls.common_name_is_user,
        }),
    })
}

fn rule(section: AllowSection) -> Rule {
    let patterns = |names: &[String]| names.iter().map(|n| Pattern::from(n.as_str())).collect();
    Rule {
        topics: patterns(&section.topics),
        groups: patterns(&section.groups),
        transactional_ids: patterns(&section.transactional_ids),
        publishers: patterns(&section.publishers),
        users: section.users,
        allow: section.operations.iter().map(|allowed| allowed.0).collect(),
        cluster: section.cluster,
    }
}
