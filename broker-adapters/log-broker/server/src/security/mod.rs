//! Who a client is, and what it may do.
//!
//! In reading order:
//!
//! - [`options`]: users, rules and certificates, as they are configured.
//! - `login`: SASL, from the choice of a mechanism to the proof. `scram` and `verifier` are the
//!   proof, `users` knows who there is; passwords are not kept.
//! - `guesses`: guessing passwords is slow.
//! - `tls`: encrypted connections.
//! - `access`: what each user may do.
//! - `acls` and `made`: rules and users that were made through Kafka's protocol.
//! - `limits`: what somebody gets who is nobody yet.

pub mod options;

mod access;
pub(crate) mod acls;
mod certificate;
mod guesses;
pub(crate) mod limits;
mod login;
pub(crate) mod made;
mod scram;
mod tls;
mod users;
mod verifier;

use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::time::Instant;

use chrono::{DateTime, Utc};
use outbox_log_broker::Log;
use rustls::pki_types::CertificateDer;
use tokio_rustls::TlsAcceptor;

pub(crate) use access::{Principal, Resource};
pub(crate) use login::{Login, LoginError, Mechanism, Step};
pub(crate) use options::Operation;
use options::{SecurityError, SecurityOptions};

use access::Access;
use acls::Acls;
use guesses::Guesses;
use limits::{FAILED_HASH_REST, FAILED_LOGIN_PAUSE, HASHING_MAX};
pub(crate) use made::{forget_replaced, keep_secret};
pub(crate) use tls::{check_name, told as tls_told};
use users::Users;
pub(crate) use users::nonce;
pub(crate) use verifier::{Hash, Verifier, is_same};

use crate::aside::thread_time;
use crate::pace::{KnownAddresses, Pace};

/// The security of a running broker.
pub(crate) struct Security {
    rules: RwLock<Arc<Rules>>,
    /// When users were removed: who had logged in before may do nothing more, though somebody of his name is there again.
    removed: Mutex<HashMap<Arc<str>, Instant>>,
    /// Held by whoever changes them.
    pub altering: tokio::sync::Mutex<()>,
    /// For log-ins that are worked on; see [`HASHING_MAX`].
    hashing: Pace,
    guesses: Guesses,
}

/// What is in force, until it is changed.
pub(crate) struct Rules {
    pub users: Arc<Users>,
    pub access: Access,
    /// Encrypts connections, if they are to be.
    pub tls: Option<TlsAcceptor>,
    /// When clients take its certificate, if that says so.
    valid: Option<Range<DateTime<Utc>>>,
    /// Every client has shown a certificate.
    certified: bool,
    /// Of one of these.
    authorities: Vec<CertificateDer<'static>>,
    /// Who connected before this may have shown one of another, or none.
    trusted_since: Option<Instant>,
    /// And is the user whom it names.
    named: bool,
    /// What the operator has configured, without his passwords.
    configured: Vec<options::Rule>,
}

/// A certificate that names no user.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the client's certificate has not one common name that could be a user's. Hint: have it made \
     with the subject /CN=USER"
)]
pub(crate) struct Nameless;

impl Rules {
    /// Reads certificates and hashes passwords. Blocks, some milliseconds for each user.
    fn new(
        options: &SecurityOptions,
        log: &Log,
        before: Option<&Self>,
    ) -> Result<Self, SecurityError> {
        options.check()?;
        let known = before.map(|before| &*before.users);
        let users = Users::new(&options.users, known, made::secret(log)?)?;
        let made = made::load(log);
        if !options.authenticates() && !made.is_empty() {
            tracing::warn!(
                "the broker log stores users, but authentication is disabled, so every client has \
                 all permissions. Hint: start with the configuration that defines the \
                 administrator in [[broker.user]]"
            );
        }
        let users = users.with(made);
        let acls = Acls::load(log);
        if options.rules.is_empty() && acls.iter().next().is_some() {
            tracing::warn!(
                rules = acls.iter().count(),
                "the broker log stores ACLs, but they are not enforced, so every admitted client \
                 has all permissions. Hint: add a [[broker.allow]] rule for an administrator"
            );
        }
        let named = options.names_by_certificate();
        for user in options.strangers().filter(|user| users.get(user).is_none()) {
            tracing::warn!(user, "a rule names an unknown user");
        }
        for finding in options.ineffective_rules() {
            tracing::warn!("{finding}");
        }
        let valid = options.tls.as_ref().map(tls::validity).transpose()?;
        let valid = valid.flatten();
        if let (Some(tls), Some(valid), Some(before)) = (&options.tls, &valid, before) {
            let is_valid = |valid: &Range<_>| valid.contains(&Utc::now());
            // One that clients take stays in its place.
            if !is_valid(valid) && before.valid.as_ref().is_some_and(is_valid) {
                return Err(tls::refused(tls, valid));
            }
        }
        // Before those of the acceptor: if the file changes in between, the next reload finds that it has.
        let authorities = options.tls.as_ref().map(tls::authorities).transpose()?;
        Ok(Self {
            valid,
            authorities: authorities.unwrap_or_default(),
            trusted_since: None,
            users: Arc::new(users),
            access: Access::new(&options.rules, acls),
            tls: options.tls.as_ref().map(tls::acceptor).transpose()?,
            certified: options.tls.as_ref().is_some_and(|t| t.client_ca.is_some()),
            named,
            configured: options.rules.clone(),
        })
    }

    /// Whether clients would have to prove less by these options.
    fn check_as_strong(&self, new: &SecurityOptions) -> Result<(), SecurityError> {
        let weaker = |what| Err(SecurityError::Weaker(what));
        let authenticates = self.certified || !self.users.is_empty();
        if authenticates && !new.authenticates() {
            return weaker("clients would no longer have to authenticate");
        }
        if self.tls.is_some() && new.tls.is_none() {
            return weaker("connections would no longer be encrypted");
        }
        let asks_certificate = |tls: &options::TlsOptions| tls.client_ca.is_some();
        if self.certified && !new.tls.as_ref().is_some_and(asks_certificate) {
            return weaker("clients would no longer need a certificate");
        }
        if self.named && !new.names_by_certificate() && new.users.is_empty() {
            return weaker("clients would no longer be identified by their certificates");
        }
        if !self.configured.is_empty() && new.rules.is_empty() {
            return weaker("no rule would remain, so every user would have all permissions");
        }
        Ok(())
    }

    /// What the operator has changed between this and `new`, each with its name in the audit log.
    fn changes(&self, new: &Self) -> Vec<(&'static str, String)> {
        let mut changes = Vec::new();
        for name in self.users.names().union(&new.users.names()) {
            let change = match (self.users.get(name), new.users.get(name)) {
                (Some(old), Some(new)) if old == new => continue,
                (Some(_), Some(_)) => "user_altered",
                (None, _) => "user_added",
                (_, None) => "user_removed",
            };
            changes.push((change, name.to_string()));
        }
        if let Some(valid) = new.valid.as_ref().filter(|_| self.valid != new.valid) {
            changes.push(("certificate_changed", format!("valid until {}", valid.end)));
        }
        if self.authorities != new.authorities {
            let count = new.authorities.len();
            changes.push(("client_ca_changed", format!("{count} authorities")));
        }
        let lacks = |rules: &Self, rule: &options::Rule| !rules.configured.contains(rule);
        let gone = self.configured.iter().filter(|rule| lacks(new, rule));
        changes.extend(gone.map(|rule| ("rule_deleted", rule.to_string())));
        let made = new.configured.iter().filter(|rule| lacks(self, rule));
        changes.extend(made.map(|rule| ("rule_created", rule.to_string())));
        changes
    }

    /// Whether somebody who got in by this might not by `new`, for his certificate.
    fn trusts_more(&self, new: &Self) -> bool {
        let stays = |authority| new.authorities.contains(authority);
        new.certified && !(self.certified && self.authorities.iter().all(stays))
    }

    /// See [`Security::newcomer`].
    pub fn newcomer(&self) -> Option<Principal> {
        match (self.users.is_empty(), self.certified) {
            (false, _) => None,
            // Its certificate has not been seen yet.
            (true, true) if self.named => None,
            (true, true) => Some(Principal::Certificate),
            (true, false) => Some(Principal::Anonymous),
        }
    }

    /// The same with what the log keeps by now.
    fn renewed(&self, log: &Log) -> Self {
        Self {
            users: Arc::new(self.users.with(made::load(log))),
            access: Access::new(&self.configured, Acls::load(log)),
            tls: self.tls.clone(),
            valid: self.valid.clone(),
            certified: self.certified,
            authorities: self.authorities.clone(),
            trusted_since: self.trusted_since,
            named: self.named,
            configured: self.configured.clone(),
        }
    }
}

impl Security {
    /// Reads certificates and hashes passwords. Blocks, some milliseconds for each user.
    ///
    /// # Errors
    /// When files or rules are of no use.
    pub fn new(options: &SecurityOptions, log: &Log) -> Result<Self, SecurityError> {
        Ok(Self {
            rules: RwLock::new(Arc::new(Rules::new(options, log, None)?)),
            removed: Mutex::default(),
            altering: tokio::sync::Mutex::default(),
            hashing: Pace::new(HASHING_MAX, 1),
            guesses: Guesses::default(),
        })
    }

    /// Takes over what is configured by now, for all clients and from their next request on. Blocks as
    /// [`Security::new`] does. To be called by whoever holds `altering`.
    ///
    /// Answers what has changed.
    ///
    /// # Errors
    /// As [`Security::new`]; all stays as it was then.
    pub fn reload(
        &self,
        options: &SecurityOptions,
        log: &Log,
    ) -> Result<Vec<(&'static str, String)>, SecurityError> {
        let before = self.rules();
        before.check_as_strong(options)?;
        let rules = Rules::new(options, log, Some(&before))?;
        let changes = before.changes(&rules);
        self.set(rules);
        Ok(changes)
    }

    /// Takes over what the log keeps by now. To be called by whoever holds `altering`.
    pub fn renew(&self, log: &Log) {
        let rules = self.rules().renewed(log);
        self.set(rules);
    }

    fn set(&self, mut rules: Rules) {
        let mut held = self.rules.write().unwrap_or_else(PoisonError::into_inner);
        let gone = held.users.names().into_iter();
        let gone = gone.filter(|name| rules.users.get(name).is_none());
        self.removed()
            .extend(gone.map(|name| (name, Instant::now())));
        rules.trusted_since = match held.trusts_more(&rules) {
            true => Some(Instant::now()),
            false => held.trusted_since,
        };
        *held = Arc::new(rules);
    }

    fn removed(&self) -> MutexGuard<'_, HashMap<Arc<str>, Instant>> {
        self.removed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether any rule allows somebody anything.
    pub fn lets_anything(&self, who: &Principal, ip: IpAddr) -> bool {
        self.read().access.lets_anything(who, ip)
    }

    /// Whether somebody may write to some topic from there.
    pub fn lets_write(&self, who: &Principal, ip: IpAddr) -> bool {
        self.read().access.lets_write(who, ip)
    }

    /// Whether somebody may publish as any publisher at all.
    pub fn lets_publish(&self, who: &Principal) -> bool {
        self.read().access.lets_publish(who)
    }

    /// What is in force now.
    pub fn rules(&self) -> Arc<Rules> {
        self.read().clone()
    }

    fn read(&self) -> RwLockReadGuard<'_, Arc<Rules>> {
        self.rules.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Who a client is that has connected and said nothing so far; `None` when it must log in.
    pub fn newcomer(&self) -> Option<Principal> {
        self.read().newcomer()
    }

    /// The user whom a client's certificate names, where that counts.
    ///
    /// # Errors
    /// When it counts and the certificate names nobody.
    pub fn certified(&self, certificate: Option<&[u8]>) -> Result<Option<Arc<str>>, Nameless> {
        if !self.read().named {
            return Ok(None);
        }
        let name = certificate.and_then(certificate::common_name);
        name.map(Some).ok_or(Nameless)
    }

    /// How a client may log in. A password is not asked for where others could read it.
    pub fn mechanisms(&self, private: bool) -> impl Iterator<Item = Mechanism> + use<> {
        let offered = if self.read().users.is_empty() {
            &[][..]
        } else {
            &Mechanism::ALL
        };
        let offered = offered.iter().copied();
        offered.filter(move |mechanism| private || *mechanism != Mechanism::Plain)
    }

    /// Takes a message of a log-in from `ip`, on a thread where it may take its time.
    ///
    /// Cancellation: the log-in is lost.
    pub async fn step(
        &self,
        mut login: Login,
        message: bytes::Bytes,
        ip: IpAddr,
        known: &KnownAddresses,
    ) -> (Login, Result<Step, LoginError>) {
        let users = self.read().users.clone();
        let ticket = self.hashing.take(ip, known).await;
        let work = move || {
            let began = thread_time();
            let step = login.step(&users, &message);
            // Kept until now, and beyond: who hangs up meanwhile does not get another thread.
            if let Err(LoginError::Wrong(_)) = &step {
                // With ever new names nobody waits for a pause, and would have a processor to himself.
                let took = thread_time().saturating_sub(began);
                ticket.rest((took * FAILED_HASH_REST).min(FAILED_LOGIN_PAUSE));
            }
            (login, step)
        };
        let done = tokio::task::spawn_blocking(work).await;
        let (login, step) = done.unwrap_or((Login::Over, Err(LoginError::State)));
        let (user, wrong) = match &step {
            Ok(Step::Done(user, _)) => (user.clone(), false),
            Err(LoginError::Wrong(user) | LoginError::OtherMechanism(user)) => (user.clone(), true),
            _ => return (login, step),
        };
        match self.guesses.turn(&user, ip, wrong).await {
            true => (login, step),
            false => (Login::Over, Err(LoginError::TooManyFailed(user))),
        }
    }

    /// Whether somebody who connected `since` then is still who he was: not removed, nobody who has to log in by now, and
    /// nobody whose certificate may no longer be trusted.
    pub fn knows(&self, who: &Principal, since: Instant) -> bool {
        let rules = self.read();
        if rules.trusted_since.is_some_and(|at| since <= at) {
            return false;
        }
        match who {
            Principal::User(name) => {
                let removed = self.removed().get(name).copied();
                rules.users.get(name).is_some() && removed.is_none_or(|at| at < since)
            }
            Principal::Certified(_) => rules.named,
            Principal::Anonymous | Principal::Certificate => rules.newcomer().as_ref() == Some(who),
        }
    }

    /// Whether somebody who connected `since` then may, from there. Every request asks this before it does anything.
    pub fn allows(
        &self,
        who: &Principal,
        since: Instant,
        ip: IpAddr,
        operation: Operation,
        to: Resource<'_>,
    ) -> bool {
        self.knows(who, since) && self.read().access.allows(who, ip, operation, to)
    }
}

/// Looks at what a broker would be started with: certificates, hashes and rules. Blocks, some milliseconds for each user.
///
/// # Errors
/// As [`Security::new`].
pub(crate) fn examine(options: &SecurityOptions) -> Result<(), SecurityError> {
    options.check()?;
    Users::new(&options.users, None, Arc::new([]))?;
    if let Some(tls) = &options.tls {
        tls::acceptor(tls)?;
        let valid = tls::validity(tls)?;
        if let Some(valid) = valid.filter(|valid| !valid.contains(&Utc::now())) {
            return Err(tls::refused(tls, &valid));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::options::{User, UserSecret};
    use super::*;

    #[test]
    fn a_password_is_asked_for_only_where_nobody_else_can_read_it() {
        let secret = UserSecret::Password("secret".to_owned());
        let name = "shop".to_owned();
        let users = vec![User { name, secret }];
        let options = SecurityOptions {
            users,
            ..SecurityOptions::default()
        };
        let dir = tempfile::tempdir().expect("a folder");
        let log = Log::open(outbox_log_broker::LogOptions::new(dir.path())).expect("a log");
        let security = Security::new(&options, &log).expect("security");
        assert!(security.mechanisms(true).any(|m| m == Mechanism::Plain));
        assert!(!security.mechanisms(false).any(|m| m == Mechanism::Plain));
        assert_eq!(security.newcomer(), None);
    }
}
