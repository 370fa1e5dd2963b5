//! One broker. Its connections are opened and renewed in the background.
//!
//! Each request in flight has its own connection. A broker serves the requests of one connection
//! one after another, so each would wait for the replication of those before it.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use proto_kafka::messages::MetadataResponse;
use proto_kafka::protocol::Request;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::dialer::{Dialer, Session};
use super::{Checkout, Error};

/// Azure drops connections silently after 240 s without traffic.
const IDLE_MAX: Duration = Duration::from_secs(180);
/// Time between attempts to connect that nothing waits for.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);
/// Bounds the throttle time that a broker can ask for.
const THROTTLE_MAX: Duration = Duration::from_secs(300);

pub(crate) struct Node {
    dialer: Arc<Dialer>,
    /// `None` for the bootstrap servers.
    pub(super) address: Option<String>,
    /// The connections without a request.
    idle: Vec<Session>,
    /// Each [`Checkout`] has a clone.
    lender: Arc<()>,
    /// When the newest connection was begun. It replaces those that were due for renewal then.
    renewed_at: Instant,
    is_new: bool,
    opening: Option<AbortOnDropHandle<Result<Session, Error>>>,
    pub(super) opening_began: Instant,
    /// Why the broker was last found unavailable. A new connection clears it.
    failure: Option<Error>,
    pub(super) heard_at: Instant,
    /// Like `heard_at`, but a login does not count.
    pub(super) responded_at: Option<Instant>,
    throttled_until: Instant,
    /// Requests in a row that ended in silence.
    silences: u32,
}

impl Node {
    pub(super) fn new(dialer: Arc<Dialer>, address: Option<String>) -> Self {
        let now = Instant::now();
        Self {
            dialer,
            address,
            idle: Vec::new(),
            lender: Arc::default(),
            renewed_at: now,
            is_new: false,
            opening: None,
            opening_began: now,
            failure: None,
            heard_at: now,
            responded_at: None,
            throttled_until: now,
            silences: 0,
        }
    }

    /// Returns the cluster that the current connection leads to.
    pub(super) fn cluster(&self) -> Option<&MetadataResponse> {
        self.idle.last().map(|session| &session.cluster)
    }

    /// Like [`Self::cluster`], but only once for each connection.
    pub(super) fn new_cluster(&mut self) -> Option<MetadataResponse> {
        let is_new = self.is_connected() && std::mem::take(&mut self.is_new);
        self.cluster().filter(|_| is_new).cloned()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns whether it works, and all its connections have a request.
    pub fn is_busy(&self) -> bool {
        self.idle.is_empty() && Arc::strong_count(&self.lender) > 1 && !self.has_failed()
    }

    /// Takes a connection that was opened meanwhile, and drops those that have expired. Returns
    /// whether one is idle.
    pub(super) fn is_connected(&mut self) -> bool {
        let finished = self.opening.take_if(|opening| opening.is_finished());
        if let Some(opened) =
            finished.and_then(|task| tokio::task::unconstrained(task).now_or_never())
        {
            self.opened(opened);
        }
        let (now, heard_at) = (Instant::now(), self.heard_at);
        self.idle.retain(|session| {
            now < heard_at + IDLE_MAX
                && session.expires_at.is_none_or(|at| now < at)
                && session.renew_at > self.renewed_at
        });
        !self.idle.is_empty()
    }

    /// Begins to open a connection if there is none, or if it is due for renewal. Does not wait.
    pub(super) fn renew(&mut self) {
        let due = self.idle.last().map(|session| session.renew_at);
        if due.max(Some(self.opening_began + RENEWAL_PAUSE)) <= Some(Instant::now()) {
            self.open();
        }
    }

    /// Begins to open a further connection, after a pause if the last attempt failed. Does not
    /// wait.
    pub(super) fn add_connection(&mut self) {
        if self.renewed_at == self.opening_began || self.opening_began.elapsed() >= RENEWAL_PAUSE {
            self.open();
        }
    }

    fn open(&mut self) {
        if self.opening.is_none() {
            let (dialer, address) = (self.dialer.clone(), self.address.clone());
            let open = async move { dialer.open(address.as_deref()).await };
            self.opening = Some(AbortOnDropHandle::new(tokio::spawn(open)));
            self.opening_began = Instant::now();
        }
    }

    pub(super) fn disconnect(&mut self) {
        self.idle.clear();
    }

    /// Waits for a connection. With a `limit`, it waits only until the attempt is that old, and the
    /// attempt continues in the background. A node that [is busy](Self::is_busy) does not wait.
    pub(super) async fn connect(&mut self, limit: Option<Duration>) -> Result<(), Error> {
        if self.is_connected() {
            self.renew();
            return Ok(());
        }
        if self.is_busy() {
            self.add_connection();
            return Ok(());
        }
        self.open();
        let Some(opening) = &mut self.opening else {
            return Err(self.unavailable());
        };
        let opened = match limit {
            Some(limit) => timeout_at(self.opening_began + limit, opening).await.ok(),
            None => Some(opening.await),
        };
        if let Some(opened) = opened {
            self.opening = None;
            self.opened(opened);
        }
        match self.idle.last() {
            Some(_) => Ok(()),
            None => Err(self.unavailable()),
        }
    }

    fn opened(&mut self, opened: Result<Result<Session, Error>, tokio::task::JoinError>) {
        match opened.unwrap_or_else(|error| Err(Error::Unavailable(error.to_string()))) {
            Ok(session) => {
                self.idle.push(session);
                (self.renewed_at, self.failure) = (self.opening_began, None);
                (self.heard_at, self.is_new) = (self.opening_began, true);
            }
            Err(error) if !self.idle.is_empty() || self.is_busy() => {
                tracing::debug!(%error, "cannot renew a Kafka connection; the old one stays");
            }
            Err(error) => self.failure = Some(error),
        }
    }

    fn unavailable(&mut self) -> Error {
        let address = self.address.as_deref().unwrap_or("the bootstrap server");
        let silent = || Error::Unavailable(format!("{address}: no response from the broker"));
        self.failure.get_or_insert_with(silent).clone()
    }

    /// Delays the next request, because the broker would not read it.
    pub fn throttle(&mut self, millis: i32) {
        let time = Duration::from_millis(millis.try_into().unwrap_or(0));
        let until = Instant::now() + time.min(THROTTLE_MAX);
        self.throttled_until = self.throttled_until.max(until);
    }

    /// Sends the request that `request` builds for the newest of `versions` that the broker
    /// supports. If this is cancelled or fails, the connection is closed.
    pub async fn call<R: Request>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, Error> {
        let mut checkout = self.check_out()?;
        let response = checkout.call(versions, request).await;
        self.check_in(checkout, response.as_ref().err());
        response
    }

    /// Lends the connection that was used or opened last, so that spare ones fall out of use.
    pub fn check_out(&mut self) -> Result<Checkout, Error> {
        Ok(Checkout {
            session: self.idle.pop().ok_or_else(|| self.unavailable())?,
            dialer: self.dialer.clone(),
            lender: self.lender.clone(),
            throttled_until: self.throttled_until,
            silences: self.silences,
        })
    }

    /// Takes a connection back after its request. An `error` also closes the idle connections,
    /// which have probably ended too.
    pub fn check_in(&mut self, checkout: Checkout, error: Option<&Error>) {
        if !Arc::ptr_eq(&checkout.lender, &self.lender) {
            return;
        }
        let Some(error) = error else {
            self.idle.push(checkout.session);
            (self.heard_at, self.failure, self.silences) = (Instant::now(), None, 0);
            self.responded_at = Some(self.heard_at);
            return;
        };
        self.disconnect();
        if let Error::Unavailable(_) = error {
            (self.failure, self.silences) = (Some(error.clone()), checkout.silences + 1);
        }
    }
}
