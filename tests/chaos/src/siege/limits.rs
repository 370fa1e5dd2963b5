//! Every bound of a siege, with what it costs.

use std::time::Duration;

/// Honest users keep at least so much of the rate that they have in peace.
pub const RATE_KEPT_MIN: f64 = 0.5;

/// 99 of 100 honest records are written, and read, within this time.
pub const LATENCY_MAX: Duration = Duration::from_millis(100);

/// 99 of 100 log-ins of honest users are done within this time, by the way that costs the broker most.
pub const LOGIN_MAX: Duration = Duration::from_secs(1);

/// Most memory that the broker may ever have had, in MiB.
pub const MEMORY_MIB_MAX: u64 = 512;

/// Honest producers, and consumers, who share a group.
pub const HONEST: usize = 2;

/// Records that an honest producer writes in a second unless told otherwise: a busy service, and not so many that it
/// would besiege the broker itself.
pub const RATE: u32 = 2_000;

/// Records that an honest producer has on their way at most: half a second of them.
pub const AHEAD_MAX: i32 = 1_000;

/// Partitions of the honest topic.
pub const PARTITIONS: i32 = 8;

/// Honest consumers have found their group, which waits for members, and caught up within this time, or are measured as
/// they are.
pub const WARM_UP_MAX: Duration = Duration::from_secs(30);

/// Whoever reads records within this time has caught up.
pub const CAUGHT_UP: Duration = Duration::from_secs(1);

/// Honest users are measured for so long in peace, and among strangers alone, or for half as long as the siege lasts.
pub const PEACE: Duration = Duration::from_secs(30);

/// How a siege stands is told so often.
pub const TOLD_EVERY: Duration = Duration::from_secs(60);

/// What honest producers have sent is acknowledged so long after the siege, or counts as refused.
pub const ACKNOWLEDGED_WITHIN: Duration = Duration::from_secs(60);

/// An attack that takes longer is broken off, and begun anew with other choices.
pub const ATTACK_MAX: Duration = Duration::from_secs(60);

/// An attacker who was cut off, as most are, comes back after this time.
pub const BACK_AFTER: Duration = Duration::from_millis(20);

/// Attackers have threads of their own, which let the broker and honest users go first: it is the broker that is to be
/// tried, not the system's scheduler.
pub const NICE: i32 = 5;

/// So many of each kind attack at a time.
pub const HANDS: u64 = 4;

/// An answer that an attacker reads has at most so many bytes.
pub const ANSWER_BYTES_MAX: u64 = 256 << 20;
