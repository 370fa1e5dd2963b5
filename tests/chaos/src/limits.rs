//! Every bound of a run, with what it costs.

use std::time::Duration;

/// Relays that share the destinations: with fewer than two there is no failover.
pub const RELAYS: usize = 2;

/// The default number of destinations. With more than there are relays, one relay leads several.
pub const DESTINATIONS: u8 = 3;

/// The default number of consumers in a random run.
pub const CONSUMERS: usize = 2;

/// After this time without a heartbeat a relay counts as dead. Shorter than the default, so that a
/// short run sees many take-overs; long enough for a machine that is busy.
pub const LEASE_TTL: &str = "2s";

/// Undelivered messages count as missing after the broker log has stalled this long. It exceeds
/// every documented pause: a lease, a retry, and the recheck of a stopped store.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A copy that wrongly publishes has started within this time. It covers a lease's TTL, and a
/// relay's recheck of a stopped store.
pub const SILENCE: Duration = Duration::from_secs(8);

/// The interval between polls of the broker log's and the consumers' progress.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A program is killed this long after SIGTERM. The documented limit is 10 s.
pub const STOPS_WITHIN: Duration = Duration::from_secs(15);

/// The time for a program to start listening, including the recovery of a large broker log.
pub const STARTS_WITHIN: Duration = Duration::from_secs(60);

/// The timeout of a request for a relay's metrics, however busy it is.
pub const ANSWERS_WITHIN: Duration = Duration::from_secs(15);

/// A service waits this long for the response to a wake-up notification.
pub const RING_WITHIN: Duration = Duration::from_millis(500);

/// Findings of a kind that are named one by one; the rest is counted.
pub const SAMPLES: i64 = 5;

/// Bytes asked for in one fetch of the log.
pub const FETCH_BYTES: usize = 8 << 20;

/// Bytes of rows that are gathered before they are copied into the ledger.
pub const COPY_BYTES: usize = 1 << 20;

/// The length of a round of writes and faults. Delivery is then checked while the abandoned
/// transactions are still open.
pub const ROUND: Duration = Duration::from_secs(15);

/// Largest payload that the limits of a message allow.
pub const PAYLOAD_MAX: i32 = 1 << 20;
