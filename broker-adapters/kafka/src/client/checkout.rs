//! A connection that is checked out of a node for one request, and is watched for silence.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use outbox_broker_kit::deadline::for_bytes;
use proto_kafka::protocol::Request;
use tokio::time::{Instant, sleep, sleep_until};

use super::Error;
use super::dialer::{Dialer, Session, within};

/// Timeout of a request to a broker that is alive, plus the time for its bytes. Event Hubs can take
/// 20 s, and the relay cancels a call after 30 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// After this long without a response, a second connection checks that the broker is alive.
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// The broker is silent if that takes longer. Doubles each time, for links with long queues.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Dropping it closes the connection.
pub(crate) struct Checkout {
    pub(super) session: Session,
    pub(super) dialer: Arc<Dialer>,
    /// Identifies the node, which uses it to count its checked-out connections.
    pub(super) lender: Arc<()>,
    pub(super) throttled_until: Instant,
    /// The node's requests in a row that ended in silence, before this one.
    pub(super) silences: u32,
}

impl Checkout {
    /// Sends the request that `request` builds for the newest of `versions` that the broker
    /// supports.
    pub async fn call<R: Request>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, Error> {
        if Instant::now() < self.throttled_until {
            sleep_until(self.throttled_until).await;
        }
        let connection = &mut self.session.connection;
        let (address, version) = (
            connection.address.clone(),
            connection.version::<R>(versions)?,
        );
        let request = request(version);
        let limit = for_bytes(REQUEST_TIMEOUT, request.compute_size(version).unwrap_or(0));
        // With one broker, no other messages are waiting for the verdict.
        let doublings = self.silences + u32::from(self.session.cluster.brokers.len() < 2);
        let probe_timeout = PROBE_TIMEOUT * (1 << doublings.min(2));
        tokio::select! {
            biased;
            response = within(limit, &address, connection.call(version, &request)) => response,
            error = silence(&self.dialer, &address, probe_timeout) => Err(error),
        }
    }
}

/// Ends when the broker does not respond to a probe. A slow link, a quota or a slow replica delays
/// a request, but not the probe.
async fn silence(dialer: &Dialer, address: &str, limit: Duration) -> Error {
    let mut pause = PROBE_AFTER;
    loop {
        sleep(pause).await;
        if let Err(error) = dialer.probe(address, limit).await {
            return Error::Unavailable(error.to_string());
        }
        pause = PROBE_TIMEOUT;
    }
}
