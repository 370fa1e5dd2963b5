//! What is known of one connection's client.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::limits::POWERLESS_STEP_TIME;
use crate::places::{Full, Place, network};
use crate::quotas::{Meter, Taken, UserMeters};
use crate::security::{Login, Principal, Security};
use crate::tenant::Tenant;

/// One connection's client.
pub(crate) struct Session {
    /// Where it connected from.
    pub peer: SocketAddr,
    /// When it connected.
    pub since: std::time::Instant,
    /// Whether nobody else can read what it sends: encrypted, or within this machine.
    pub private: bool,
    /// Who it is, once that is known. It stays the same from then on.
    principal: OnceLock<Principal>,
    place: Place,
    /// Of what its user takes, where users are told apart.
    meters: OnceLock<UserMeters>,
    /// No rule allowed it anything when that was last looked at.
    is_powerless: AtomicBool,
    /// Its user has taken more than his quota: it is not heard until then.
    silent_until: Mutex<Option<Instant>>,
    login: Mutex<LoginState>,
    /// It reads what has piled up, and not what comes in.
    reads_much: AtomicBool,
}

#[derive(Default)]
struct LoginState {
    login: Login,
    /// It has failed: the connection is of no more use.
    failed: bool,
    /// Nor is the answer to be sent.
    unanswered: bool,
}

impl Session {
    /// A client of whom `principal` is known.
    pub fn new(
        peer: SocketAddr,
        since: std::time::Instant,
        encrypted: bool,
        principal: Option<Principal>,
        place: Place,
    ) -> Self {
        let known = OnceLock::new();
        if let Some(principal) = principal {
            let _ = known.set(principal);
        }
        Self {
            peer,
            since,
            private: encrypted || peer.ip().is_loopback(),
            principal: known,
            place,
            meters: OnceLock::new(),
            is_powerless: AtomicBool::new(true),
            silent_until: Mutex::default(),
            login: Mutex::default(),
            reads_much: AtomicBool::new(false),
        }
    }

    /// Who it is; `None` until it has logged in.
    pub fn principal(&self) -> Option<&Principal> {
        self.principal.get()
    }

    /// Whom what it takes counts for.
    pub fn tenant(&self) -> Tenant {
        match self.principal() {
            Some(Principal::User(name) | Principal::Certified(name)) => Tenant::User(name.clone()),
            _ => Tenant::Address(network(self.peer.ip())),
        }
    }

    /// It asks for something for the first time. Where nobody logs in, it keeps its connection from now on.
    pub fn begins(&self) {
        if self.principal().is_some() {
            self.place.keep();
        }
    }

    /// It has logged in as this user, or its certificate says so, and keeps its connection.
    ///
    /// # Errors
    /// When the user has as many connections as one may have.
    pub fn is_now(&self, user: Principal) -> Result<(), Full> {
        if let Some(name) = user.owner() {
            self.place.keep_for(&name)?;
        }
        let _ = self.principal.set(user);
        Ok(())
    }

    /// What its user takes is measured by these. What he took on other connections he pays for on this one, too.
    pub fn measure(&self, meters: UserMeters, security: &Security) {
        self.check_rights(security);
        let _ = self.meters.set(meters);
        self.be_silent(self.meter().map(|meter| meter.debt()).unwrap_or_default());
    }

    /// Looks whether it may do anything by now, and goes on with the meter for that.
    pub fn check_rights(&self, security: &Security) -> bool {
        let who = self.principal();
        let has_rights = who.is_some_and(|who| security.lets_anything(who, self.peer.ip()));
        self.is_powerless.store(!has_rights, Ordering::Relaxed);
        has_rights
    }

    /// Whether it had no right when that was last looked at.
    pub fn is_powerless(&self) -> bool {
        self.is_powerless.load(Ordering::Relaxed)
    }

    /// Whether its last answer had more records than a reader finds who has caught up.
    pub fn reads_much(&self) -> bool {
        self.reads_much.load(Ordering::Relaxed)
    }

    /// Notes that for the next one.
    pub fn set_reads_much(&self, much: bool) {
        self.reads_much.store(much, Ordering::Relaxed);
    }

    /// Its user takes something. Answers for how long it is to be silent, in ms.
    pub fn takes(&self, taken: Taken) -> i32 {
        let Some(meter) = self.meter() else {
            return 0;
        };
        let silence = meter.take(taken);
        self.be_silent(silence);
        // Who has no rights is told the same by every broker: not how long his requests took.
        match self.is_powerless() {
            true => 0,
            false => silence.as_millis() as i32,
        }
    }

    /// Its socket is read so many times, which counts where its user has no rights.
    pub fn is_read(&self, times: usize) {
        if self.is_powerless() {
            self.takes(Taken::Worked(POWERLESS_STEP_TIME * times as u32));
        }
    }

    /// See [`Meter::has_written_too_much`].
    pub fn has_written_too_much(&self) -> bool {
        self.meter().is_some_and(|m| m.has_written_too_much())
    }

    /// See [`Meter::has_read_too_much`].
    pub fn has_read_too_much(&self) -> bool {
        self.meter().is_some_and(|m| m.has_read_too_much())
    }

    /// Of what its user takes, where users are told apart.
    pub fn meter(&self) -> Option<&Arc<Meter>> {
        self.meters.get().map(|meters| match self.is_powerless() {
            true => &meters.powerless,
            false => &meters.with_rights,
        })
    }

    /// See [`Meter::until_next_turn`].
    pub fn until_next_turn(&self) -> Duration {
        let meter = self.meter();
        meter.map_or(Duration::ZERO, |meter| meter.until_next_turn())
    }

    /// Waits until its user's quota has room for another turn.
    pub async fn pay_for_turns(&self) {
        let wait = self.until_next_turn();
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Its user is to make or delete so many partitions: see [`Meter::mutate`].
    pub fn mutates(&self, partitions: u32, patience: Duration) -> Result<Duration, Duration> {
        let meter = self.meter();
        meter.map_or(Ok(Duration::ZERO), |meter| {
            meter.mutate(partitions, patience)
        })
    }

    /// It is not heard for so long.
    pub fn be_silent(&self, silence: Duration) {
        if !silence.is_zero() {
            let until = Some(Instant::now() + silence);
            let mut silent_until = self.silence();
            *silent_until = until.max(*silent_until);
        }
    }

    /// Until when it is not to be heard.
    pub fn silent_until(&self) -> Option<Instant> {
        self.silence().filter(|until| *until > Instant::now())
    }

    fn silence(&self) -> MutexGuard<'_, Option<Instant>> {
        let silent_until = self.silent_until.lock();
        silent_until.unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when somebody else needs the connection, before the client has begun.
    pub async fn given_up(&self) {
        self.place.given_up.cancelled().await;
    }

    /// It could not log in.
    pub fn login_failed(&self) {
        self.lock().failed = true;
    }

    /// It could not log in, and is not even told so.
    pub fn hang_up(&self) {
        let mut login = self.lock();
        (login.failed, login.unanswered) = (true, true);
    }

    /// Whether it is not told what became of its log-in.
    pub fn is_unanswered(&self) -> bool {
        self.lock().unanswered
    }

    /// Whether it could not log in.
    pub fn has_failed(&self) -> bool {
        self.lock().failed
    }

    /// Takes the log-in out, to go on with it; meanwhile it is over.
    pub fn take_login(&self) -> Login {
        std::mem::replace(&mut self.lock().login, Login::Over)
    }

    /// Puts the log-in back.
    pub fn put_login(&self, login: Login) {
        self.lock().login = login;
    }

    fn lock(&self) -> MutexGuard<'_, LoginState> {
        self.login.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
