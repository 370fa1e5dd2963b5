//! Every bound of a setting, with its reason. Durations are in milliseconds.

use outbox_broker::limits as broker;
use outbox_core::limits as core;

const SECOND: u64 = 1_000;
const DAY: u64 = 86_400 * SECOND;

/// Smallest lease TTL: below it an ordinary pause of the machine costs the lease.
pub const LEASE_TTL_MIN: u64 = 200;
/// Longest lease TTL: a dead relay's destinations wait at most this long for another one.
pub const LEASE_TTL_MAX: u64 = 600 * SECOND;
/// Shortest wait of the idle poll: more often, an idle relay costs a noticeable part of a core.
pub const POLL_IDLE_MIN: u64 = 50;
/// Longest wait of the idle poll: a message waits at most this long for the next poll.
pub const POLL_IDLE_MAX: u64 = 3_600 * SECOND;
/// Shortest time between two visits of an idle store: each visit opens a connection.
pub const VISIT_INTERVAL_MIN: u64 = 100;
/// Longest time between two visits: a message in an idle store waits at most this long.
pub const VISIT_INTERVAL_MAX: u64 = 3_600 * SECOND;
/// Shortest time between two discovery queries: each opens a connection.
pub const DISCOVERY_INTERVAL_MIN: u64 = 100;
/// Longest time between two discovery queries.
pub const DISCOVERY_INTERVAL_MAX: u64 = DAY;
/// The default of `store.connections_max` with several stores, where it applies to each server.
pub const SERVER_CONNECTIONS: u32 = 50;
/// Largest `relay.page_rows` that any release accepted. The relay reads at most
/// [`core::PAGE_ROWS_MAX`] rows at a time, whatever is set.
pub const PAGE_ROWS_MAX: u64 = 65_536;
/// Fewest bytes of a page: it must hold any one message.
pub const PAGE_BYTES_MIN: u64 = core::PAYLOAD_BYTES_MAX as u64;
/// Most bytes of a page (256 MiB).
pub const PAGE_BYTES_MAX: u64 = 256 << 20;
/// Most undecided messages of one client: each is a row with its payload, and all are counted now
/// and then.
pub const UNDECIDED_MAX: u64 = 1_000_000;
/// Longest schema name: index names are made from it, and PostgreSQL cuts names at 63 bytes.
pub const SCHEMA_BYTES_MAX: usize = 40;

/// Shortest expiry, timeout or retention: a shorter one would remove state that is in use.
pub const TIME_MIN: u64 = SECOND;
/// Longest of them (ten years): it only keeps a mistyped number from meaning "never".
pub const TIME_MAX: u64 = 3_650 * DAY;
/// Longest timeout of a transaction: clients give it as an i32 of milliseconds.
pub const TRANSACTION_TIMEOUT_MAX: u64 = 24 * DAY;
/// Most partitions of a topic.
pub const PARTITIONS_MAX: u64 = outbox_log_broker::limits::PARTITIONS_MAX as u64;
/// Kafka's protocol has signed numbers.
pub const RETENTION_BYTES_MAX: u64 = i64::MAX as u64;
/// Most connections of a broker.
pub const CONNECTIONS_MAX: u64 = broker::CONNECTIONS_LIMIT as u64;
/// Smallest `request_bytes_max`: a client's ordinary requests must fit.
pub const REQUEST_BYTES_MIN: u64 = broker::REQUEST_BYTES_MIN as u64;
/// Largest `request_bytes_max`.
pub const REQUEST_BYTES_MAX: u64 = broker::REQUEST_BYTES_LIMIT as u64;
