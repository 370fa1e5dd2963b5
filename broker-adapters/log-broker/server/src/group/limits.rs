//! Every bound of the group coordinator, with what it costs to raise it.

use std::time::Duration;

use crate::limits::RECEIVE_BYTES_OF_ONE_MAX;

/// How often it is looked which groups are used, and whether offsets of others have expired, at most and at least. More often
/// than groups without members are forgotten, or some would never be seen.
pub const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// See [`EXPIRY_INTERVAL_MAX`].
pub const EXPIRY_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Most groups with members, or whose last member left within [`EMPTY_GROUP_KEPT_MS`]. A group
/// with one member takes about a kilobyte.
pub const GROUPS_MAX: usize = 10_000;

/// Most members of one group, those included that were only told their id so far. A rebalance
/// costs one answer for each, and the leader's answer holds the metadata of all.
pub const GROUP_MEMBERS_MAX: usize = 2_000;

/// Most bytes that one group's members hold: metadata, ids and assignments. It bounds the answer
/// to a leader, and the request in which a leader brings what everybody is to read.
pub const GROUP_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Most bytes that the members of all groups hold.
pub const COORDINATOR_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The groups of one user are so many-th part of all, and so are the bytes that their members hold: whoever is the first
/// to join a group has it.
pub const COORDINATOR_SHARES: usize = 4;

/// What one member is counted as, beside its strings and byte strings.
pub const MEMBER_OVERHEAD_BYTES: usize = 512;

/// Longest group id, in bytes: the log keeps offsets under it.
pub const GROUP_ID_BYTES_MAX: usize = outbox_log_broker::limits::GROUP_NAME_BYTES_MAX;

/// Longest member id, instance id, client id or protocol name, in bytes. Longer ones are
/// refused, but for client ids, which are cut: they are for people only.
pub const NAME_BYTES_MAX: usize = 1_024;

/// Most protocols that one member may offer; clients have up to five. Votes are counted by comparing each member's.
pub const MEMBER_PROTOCOLS_MAX: usize = 8;

/// How long a member that joins for the first time may wait for its rebalance, in ms. It cannot
/// send heartbeats while it waits, so nothing else would tell that it is gone.
pub const NEW_MEMBER_JOIN_MS: u64 = 5 * 60 * 1_000;

/// How long a rebalance waits at least when only static members are left and none of them has
/// joined again, in ms: until their sessions decide.
pub const NOBODY_JOINED_MS: u64 = 1_000;

/// How long a group without members is remembered, in ms: its generation goes on counting, and
/// listings know its protocol type. Its committed offsets are the log's, and stay.
pub const EMPTY_GROUP_KEPT_MS: u64 = 10 * 60 * 1_000;

/// How often a member of the newer protocol is to be heard of, in ms. What has changed for it, it learns then.
pub const CONSUMER_BEAT_MS: u64 = 3_000;

/// The same while partitions are on their way from one member to another.
pub const CONSUMER_QUICK_BEAT_MS: u64 = 500;

/// How long it may take to give up partitions unless it says something else, in ms.
pub const CONSUMER_REBALANCE_MS: u64 = 300_000;

/// How often it is looked whether topics have changed that a group of the newer protocol reads, in ms.
pub const CONSUMER_LOOK_MS: u64 = 5_000;

/// How often it is looked which topics match a member's pattern, in ms.
pub const CONSUMER_MATCH_MS: u64 = 10_000;

/// What the coordinator keeps for a partition that it has shared out: to whom it is to go, and who has it.
pub const SHARED_PARTITION_BYTES: usize = 128;

/// After partitions were shared out, it is not done again for a ms for so much that the group holds: about a tenth of the time at
/// most goes into it.
pub const CONSUMER_BYTES_EACH_MS: usize = 12_800;

/// What the name of a topic is counted as that members read, beside its letters.
pub const TOPIC_NAME_OVERHEAD_BYTES: usize = 48;

/// What a member is counted as that was told its id and has not come back, beside the id.
pub const PENDING_OVERHEAD_BYTES: usize = 64;

const _: () = assert!(EXPIRY_INTERVAL_MAX.as_millis() < EMPTY_GROUP_KEPT_MS as u128);
const _: () = assert!(GROUP_BYTES_MAX <= COORDINATOR_BYTES_MAX / COORDINATOR_SHARES);
const _: () = assert!(GROUP_BYTES_MAX <= RECEIVE_BYTES_OF_ONE_MAX);
const _: () = assert!(GROUP_MEMBERS_MAX * MEMBER_OVERHEAD_BYTES < GROUP_BYTES_MAX);
