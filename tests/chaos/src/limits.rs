//! Every bound of a run, with what it costs.

use std::time::Duration;

/// Relays that share the destinations: with fewer than two nobody could take over.
pub const RELAYS: usize = 2;

/// The default number of destinations. With more than there are relays, one relay leads several.
pub const DESTINATIONS: u8 = 3;

/// Consumers in a random run, unless told otherwise.
pub const CONSUMERS: usize = 2;

/// After this time without a beat a relay counts as dead. Shorter than the default, so that a short
/// run sees many take-overs; long enough for a machine that is busy.
pub const LEASE_TTL: &str = "2s";

/// The log may stand still for so long before what is missing counts as missing. Longer than any
/// pause that the documents name (a lease, a retry, a look at a stopped store).
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A copy that publishes what it must not has begun to do so after this time: a lease and its TTL, and the time in
/// which a relay looks at a stopped store again.
pub const SILENCE: Duration = Duration::from_secs(8);

/// Time between two looks at how far the log and the consumers are.
pub const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A program that is asked to stop has so long before it is killed: the documents say 10 s.
pub const STOPS_WITHIN: Duration = Duration::from_secs(15);

/// A program that listens does so within this time: the recovery of a large log included.
pub const STARTS_WITHIN: Duration = Duration::from_secs(60);

/// A relay that is asked for its metrics answers within this time, however busy it is.
pub const ANSWERS_WITHIN: Duration = Duration::from_secs(15);

/// A service waits this long for the response to a wake-up notification.
pub const RING_WITHIN: Duration = Duration::from_millis(500);

/// Findings of a kind that are named one by one; the rest is counted.
pub const SAMPLES: i64 = 5;

/// Bytes asked for in one fetch of the log.
pub const FETCH_BYTES: usize = 8 << 20;

/// Bytes of rows that are gathered before they are copied into the books.
pub const COPY_BYTES: usize = 1 << 20;

/// Length of a round: writers and faults, then a look with everything forgotten still open.
pub const ROUND: Duration = Duration::from_secs(15);

/// Largest payload that the limits of a message allow.
pub const PAYLOAD_MAX: i32 = 1 << 20;
