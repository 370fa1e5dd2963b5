//! Who may connect to `outbox broker`, and what for: `[broker.tls]`, `[[broker.user]]` and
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
    /// Authorities of clients' certificates.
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
    /// Or a hash of it.
    pub verifier: Option<Secret>,
}

/// One `[[broker.allow]]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AllowSection {
    /// Users; `*` for everybody who has logged in.
    pub users: Vec<String>,
    /// What they may do.
    pub operations: Vec<Allowed>,
    /// With these topics.
    #[serde(default)]
    pub topics: Vec<String>,
    /// With these consumer groups.
    #[serde(default)]
    pub groups: Vec<String>,
    /// With these transactional ids.
    #[serde(default)]
    pub transactional_ids: Vec<String>,
    /// As these publishers.
    #[serde(default)]
    pub publishers: Vec<String>,
    /// With the broker itself.
    #[serde(default)]
    pub cluster: bool,
}

/// An operation that checks itself while it is read.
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
    /// When it is not where it should be.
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

    /// Its secret, wherever it is kept.
    ///
    /// # Errors
    /// When it is not there, or when the user has none or two.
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

/// What the three sections say together. `variable` is where secrets may be kept.
///
/// # Errors
/// When a secret is not where it should be, or a user has none or two.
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
