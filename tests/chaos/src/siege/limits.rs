//! Every bound of a siege, with what it costs.

use std::time::Duration;

/// The share of their baseline rate that honest users must keep.
pub const RATE_KEPT_MIN: f64 = 0.5;

/// The limit on the p99 latency of honest writes and reads.
pub const LATENCY_MAX: Duration = Duration::from_millis(100);

/// The limit on the p99 latency of honest logins, with the most expensive mechanism.
pub const LOGIN_MAX: Duration = Duration::from_secs(1);

/// The limit on the broker's peak memory, in MiB.
pub const MEMORY_MIB_MAX: u64 = 512;

/// Honest producers, and consumers, who share a group.
pub const HONEST: usize = 2;

/// An honest producer's default records per second: a busy service, but not enough to overload the
/// broker.
pub const RATE: u32 = 2_000;

/// Records that an honest producer has in flight at most: half a second of them.
pub const AHEAD_MAX: i32 = 1_000;

/// Partitions of the honest topic.
pub const PARTITIONS: i32 = 8;

/// The time for honest consumers to join their group and catch up. Measuring then starts
/// regardless.
pub const WARM_UP_MAX: Duration = Duration::from_secs(30);

/// A consumer has caught up when its latency is below this.
pub const CAUGHT_UP: Duration = Duration::from_secs(1);

/// The length of the baseline phase, and of the phase with only unauthorized attackers. Neither
/// lasts more than half as long as the siege.
pub const PEACE: Duration = Duration::from_secs(30);

/// The interval between progress reports.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// A record counts as rejected unless it is acknowledged within this time after the siege.
pub const ACKNOWLEDGED_WITHIN: Duration = Duration::from_secs(60);

/// An attack that takes longer is cancelled, and restarted with other choices.
pub const ATTACK_MAX: Duration = Duration::from_secs(60);

/// The delay before a disconnected attacker reconnects.
pub const BACK_AFTER: Duration = Duration::from_millis(20);

/// The attackers' threads have a lower priority than the broker and the honest users, so that the
/// test measures the broker and not the scheduler.
pub const NICE: i32 = 5;

/// Concurrent attackers of each kind.
pub const ATTACKERS_PER_KIND: u64 = 4;

/// The largest response that an attacker reads.
pub const ANSWER_BYTES_MAX: u64 = 256 << 20;
