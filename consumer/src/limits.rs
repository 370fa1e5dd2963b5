//! Every bound of the consumer, with what it costs to raise it.

use std::time::Duration;

/// The default number of workers. Each holds at most one connection of the inbox's pool.
pub const WORKERS: usize = 4;

/// The maximum number of workers. Each has a buffer of up to [`QUEUE_BYTES_MAX`].
pub const WORKERS_MAX: usize = 256;

/// The same for handlers without a transaction. Each fetch names the lanes of all that run.
pub(crate) const WORKERS_WITHOUT_TRANSACTION_MAX: usize = 4_096;

/// The most buffers whose records any worker can take.
pub(crate) const SHARED_BUFFERS_MAX: usize = 16;

/// The longest backoff or delay. A longer one is probably a timestamp, and could overflow.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The default for the most records in one transaction. A larger batch saves commits, and costs
/// more work done twice when one of its records fails.
pub const BATCH_RECORDS: usize = 256;

/// Largest value of the batch setting: a transaction of more rows holds its locks for long.
pub const BATCH_RECORDS_MAX: usize = 10_000;

/// The capacity of one worker's buffer, in records.
pub const QUEUE_RECORDS_MAX: usize = 2_048;

/// The capacity of one worker's buffer, in bytes (8 MiB). One record always fits. A worker holds as
/// much again in the batch it works on.
pub const QUEUE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes asked of the source in one call (1 MiB).
pub const FETCH_BYTES: usize = 1024 * 1024;

/// How often offsets are committed while there is something to commit. What was applied since is
/// read again after a crash, and skipped.
pub const COMMIT_INTERVAL: Duration = Duration::from_millis(200);

/// How often a process reports its progress. `outbox status` and relays consider a process gone
/// after three intervals without a report.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The timeout for the source's count of its backlog. Reading pauses during that call.
pub const BACKLOG_MAX: Duration = Duration::from_secs(1);

/// How often the source is asked for new topics and partitions.
pub const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// The same when the source has just signalled that something changed.
pub const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// The longest sleep of an idle reader. If a source fails to signal a change, records are delayed
/// by this long.
pub const IDLE_POLL: Duration = Duration::from_millis(500);

/// How long a worker with more records keeps its connection, which saves round trips. It then
/// returns the connection, so that other users of the inbox's pool get a turn.
pub const CONNECTION_KEPT_MAX: Duration = Duration::from_millis(50);

/// The default timeout of one call of a handler. A timeout counts as a failed attempt.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the inbox may take to begin, accept or commit; then it counts as unavailable. It covers
/// the wait for a concurrent transaction that accepts the same id.
pub const INBOX_TIMEOUT: Duration = Duration::from_secs(90);

/// How long a probe may take. After that, the database counts as unavailable.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest pause while the inbox or a partition cannot be reached.
pub const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(5);

/// How long a graceful stop waits for transactions in flight; then they are rolled back.
pub const STOP_WORKERS_MAX: Duration = Duration::from_secs(6);

/// How long it then takes to end their sessions, while the last offsets are committed.
pub(crate) const STOP_ABANDON_MAX: Duration = Duration::from_secs(2);

/// How long a graceful stop may take to commit the last offsets.
pub const STOP_COMMIT_MAX: Duration = Duration::from_secs(2);

/// How long a graceful stop may take to hand partitions over to other processes.
pub const STOP_CLOSE_MAX: Duration = Duration::from_secs(1);

/// How long a graceful stop may take to send the last alerts.
pub const STOP_NOTICES_MAX: Duration = Duration::from_secs(1);

/// The minimum time between two dead-letter alerts. Each alert has the number of its dead letters.
pub const ALERT_INTERVAL: Duration = Duration::from_secs(60);

/// How long an alert sink may take; then the alert is logged and dropped.
pub const ALERT_SEND_MAX: Duration = Duration::from_secs(10);

/// Delays before the retries of an alert that a sink has rejected.
pub const ALERT_RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];

/// Alerts that wait for a slow sink; further ones are only counted and logged.
pub const ALERTS_WAITING_MAX: usize = 1_024;

const _: () = assert!(
    STOP_WORKERS_MAX.as_secs()
        + STOP_COMMIT_MAX.as_secs()
        + STOP_CLOSE_MAX.as_secs()
        + STOP_NOTICES_MAX.as_secs()
        <= 10,
    "a graceful stop takes at most 10 s"
);
const _: () = assert!(FETCH_BYTES <= QUEUE_BYTES_MAX);
const _: () = assert!(BATCH_RECORDS <= QUEUE_RECORDS_MAX);
const _: () = assert!(ATTEMPT_TIMEOUT.as_secs() < INBOX_TIMEOUT.as_secs());
