//! Per-connection state: identity, quota meters and throttling.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::limits::POWERLESS_STEP_TIME;
use crate::quotas::{Meter, Usage, UserMeters};
use crate::security::{Login, Principal, Security};
use crate::slots::{Full, Slot, network};
use crate::tenant::Tenant;

/// One connection's client.
pub(crate) struct Session {
    /// Where it connected from.
    pub peer: SocketAddr,
    /// When it connected.
    pub since: std::time::Instant,
    /// Whether the connection is safe from eavesdropping: TLS or loopback.
    pub private: bool,
    /// The client's identity. It never changes once it is set.
    principal: OnceLock<Principal>,
    slot: Slot,
    /// The user's quota meters. Unset if the client has no user name.
    meters: OnceLock<UserMeters>,
    /// The client had no permissions at the last check.
    is_unprivileged: AtomicBool,
    /// The connection is not read until this time.
    throttled_until: Mutex<Option<Instant>>,
    login: Mutex<LoginState>,
    /// The client is fetching a backlog rather than tailing the log.
    reads_backlog: AtomicBool,
}

#[derive(Default)]
struct LoginState {
    login: Login,
    /// Authentication failed, so the connection must be closed.
    failed: bool,
    /// The connection is closed without a response.
    unanswered: bool,
}

impl Session {
    /// Creates a session. `principal` is `None` if the client must authenticate first.
    pub fn new(
        peer: SocketAddr,
        since: std::time::Instant,
        encrypted: bool,
        principal: Option<Principal>,
        slot: Slot,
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
            slot,
            meters: OnceLock::new(),
            is_unprivileged: AtomicBool::new(true),
            throttled_until: Mutex::default(),
            login: Mutex::default(),
            reads_backlog: AtomicBool::new(false),
        }
    }

    /// The client's identity, or `None` before authentication.
    pub fn principal(&self) -> Option<&Principal> {
        self.principal.get()
    }

    /// The tenant that is charged for this connection's resources.
    pub fn tenant(&self) -> Tenant {
        match self.principal() {
            Some(Principal::User(name) | Principal::Certified(name)) => Tenant::User(name.clone()),
            _ => Tenant::Address(network(self.peer.ip())),
        }
    }

    /// Called on the first request. Establishes the connection if it needs no authentication.
    pub fn establish(&self) {
        if self.principal().is_some() {
            self.slot.establish();
        }
    }

    /// Records a successful SASL or certificate authentication, and establishes the connection.
    ///
    /// # Errors
    /// When the user has reached the per-user connection limit.
    pub fn authenticate_as(&self, user: Principal) -> Result<(), Full> {
        if let Some(name) = user.owner() {
            self.slot.establish_for(&name)?;
        }
        let _ = self.principal.set(user);
        Ok(())
    }

    /// Attaches the user's quota meters. Debt from the user's other connections throttles this one
    /// too.
    pub fn attach_meters(&self, meters: UserMeters, security: &Security) {
        self.refresh_permissions(security);
        let _ = self.meters.set(meters);
        self.throttle(self.meter().map(|meter| meter.debt()).unwrap_or_default());
    }

    /// Rechecks whether the client has any permission, and switches to the matching meter.
    pub fn refresh_permissions(&self, security: &Security) -> bool {
        let who = self.principal();
        let has_permissions = who.is_some_and(|who| security.allows_anything(who, self.peer.ip()));
        self.is_unprivileged
            .store(!has_permissions, Ordering::Relaxed);
        has_permissions
    }

    /// Whether the client had no permissions at the last check.
    pub fn is_unprivileged(&self) -> bool {
        self.is_unprivileged.load(Ordering::Relaxed)
    }

    /// Whether the last Fetch response was larger than a caught-up consumer would get.
    pub fn reads_backlog(&self) -> bool {
        self.reads_backlog.load(Ordering::Relaxed)
    }

    /// Records for the next Fetch whether the client is reading a backlog.
    pub fn set_reads_backlog(&self, backlog: bool) {
        self.reads_backlog.store(backlog, Ordering::Relaxed);
    }

    /// Charges usage to the user's quota. Returns the throttle time in ms.
    pub fn charge(&self, taken: Usage) -> i32 {
        let Some(meter) = self.meter() else {
            return 0;
        };
        let delay = meter.take(taken);
        self.throttle(delay);
        // Report 0 to unprivileged clients, so as not to reveal how long their requests took.
        match self.is_unprivileged() {
            true => 0,
            false => delay.as_millis() as i32,
        }
    }

    /// Charges `times` socket reads, if the user is unprivileged.
    pub fn charge_reads(&self, times: usize) {
        if self.is_unprivileged() {
            self.charge(Usage::Worked(POWERLESS_STEP_TIME * times as u32));
        }
    }

    /// See [`Meter::is_produce_overdrawn`].
    pub fn is_produce_overdrawn(&self) -> bool {
        self.meter().is_some_and(|m| m.is_produce_overdrawn())
    }

    /// See [`Meter::is_fetch_overdrawn`].
    pub fn is_fetch_overdrawn(&self) -> bool {
        self.meter().is_some_and(|m| m.is_fetch_overdrawn())
    }

    /// The current quota meter, or `None` if the client has no user name.
    pub fn meter(&self) -> Option<&Arc<Meter>> {
        self.meters
            .get()
            .map(|meters| match self.is_unprivileged() {
                true => &meters.unprivileged,
                false => &meters.privileged,
            })
    }

    /// See [`Meter::until_next_turn`].
    pub fn until_next_turn(&self) -> Duration {
        let meter = self.meter();
        meter.map_or(Duration::ZERO, |meter| meter.until_next_turn())
    }

    /// Waits until the user's quota allows another CPU turn.
    pub async fn wait_for_cpu_quota(&self) {
        let wait = self.until_next_turn();
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Charges the creation or deletion of partitions. See [`Meter::mutate`].
    pub fn mutates(&self, partitions: u32, time_limit: Duration) -> Result<Duration, Duration> {
        let meter = self.meter();
        meter.map_or(Ok(Duration::ZERO), |meter| {
            meter.mutate(partitions, time_limit)
        })
    }

    /// Stops reading the connection for at least this long.
    pub fn throttle(&self, delay: Duration) {
        if !delay.is_zero() {
            let until = Some(Instant::now() + delay);
            let mut throttled_until = self.lock_throttle();
            *throttled_until = until.max(*throttled_until);
        }
    }

    /// When the current throttle ends, if there is one.
    pub fn throttled_until(&self) -> Option<Instant> {
        self.lock_throttle().filter(|until| *until > Instant::now())
    }

    fn lock_throttle(&self) -> MutexGuard<'_, Option<Instant>> {
        let throttled_until = self.throttled_until.lock();
        throttled_until.unwrap_or_else(PoisonError::into_inner)
    }

    /// Completes when the pending connection is evicted.
    pub async fn evicted(&self) {
        self.slot.evicted.cancelled().await;
    }

    /// Marks authentication as failed.
    pub fn login_failed(&self) {
        self.lock().failed = true;
    }

    /// Marks authentication as failed, and suppresses the response.
    pub fn hang_up(&self) {
        let mut login = self.lock();
        (login.failed, login.unanswered) = (true, true);
    }

    /// Whether the authentication response is suppressed.
    pub fn is_unanswered(&self) -> bool {
        self.lock().unanswered
    }

    /// Whether authentication failed.
    pub fn has_failed(&self) -> bool {
        self.lock().failed
    }

    /// Takes the SASL state in order to advance it, leaving [`Login::Over`] behind.
    pub fn take_login(&self) -> Login {
        std::mem::replace(&mut self.lock().login, Login::Over)
    }

    /// Puts the SASL state back.
    pub fn put_login(&self, login: Login) {
        self.lock().login = login;
    }

    fn lock(&self) -> MutexGuard<'_, LoginState> {
        self.login.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
