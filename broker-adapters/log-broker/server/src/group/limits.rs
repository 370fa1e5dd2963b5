//! Every bound of the group coordinator, with what it costs to raise it.

use std::time::Duration;

use crate::limits::RECEIVE_BYTES_OF_ONE_MAX;

/// Bounds on the interval between scans for active groups and expired offsets. It must be shorter
/// than [`EMPTY_GROUP_KEPT_MS`], or scans would miss briefly active groups.
pub const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// See [`EXPIRY_INTERVAL_MAX`].
pub const EXPIRY_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Most groups with members, or whose last member left within [`EMPTY_GROUP_KEPT_MS`]. A group
/// with one member takes about a kilobyte.
pub const GROUPS_MAX: usize = 10_000;

/// Maximum members per group, including pending ones. A rebalance costs one response per member,
/// and the leader's response holds the metadata of all.
pub const GROUP_MEMBERS_MAX: usize = 2_000;

/// Maximum bytes of one group's metadata, ids and assignments. This bounds the leader's JoinGroup
/// response and its SyncGroup request.
pub const GROUP_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Most bytes that the members of all groups hold.
pub const COORDINATOR_BYTES_MAX: usize = 64 * 1024 * 1024;

/// One user's share of the groups, and of their bytes, is what other users leave divided by this. A
/// group counts against the user who joined it first.
pub const COORDINATOR_SHARES: usize = 4;

/// The accounted bytes per member, excluding its strings and metadata.
pub const MEMBER_OVERHEAD_BYTES: usize = 512;

/// Longest group id, in bytes: the log keeps offsets under it.
pub const GROUP_ID_BYTES_MAX: usize = outbox_log_broker::limits::GROUP_NAME_BYTES_MAX;

/// Longest member id, instance id, client id or protocol name, in bytes. Longer ones are rejected,
/// except that client ids are truncated, since they are only displayed.
pub const NAME_BYTES_MAX: usize = 1_024;

/// Most protocols that one member may offer; clients have up to five. Votes are counted by
/// comparing each member's.
pub const MEMBER_PROTOCOLS_MAX: usize = 8;

/// How long a new member may wait for its first rebalance, in ms. It cannot send heartbeats while
/// it waits, so nothing else would detect that it is gone.
pub const NEW_MEMBER_JOIN_MS: u64 = 5 * 60 * 1_000;

/// The minimum extension of a rebalance when only static members remain and none has rejoined, in
/// ms. It repeats until they rejoin or their sessions expire.
pub const NOBODY_JOINED_MS: u64 = 1_000;

/// How long an empty group stays in memory, in ms. Meanwhile it keeps its generation, and listings
/// show its protocol type. Its committed offsets are in the log, and outlive it.
pub const EMPTY_GROUP_KEPT_MS: u64 = 10 * 60 * 1_000;

/// The heartbeat interval of a KIP-848 member, in ms. Assignment changes arrive with heartbeats.
pub const CONSUMER_HEARTBEAT_MS: u64 = 3_000;

/// The heartbeat interval while the group is reconciling, in ms.
pub const CONSUMER_QUICK_HEARTBEAT_MS: u64 = 500;

/// A KIP-848 member's default timeout for revoking partitions, in ms.
pub const CONSUMER_REBALANCE_MS: u64 = 300_000;

/// How often a KIP-848 group refreshes its topic metadata, in ms.
pub const CONSUMER_REFRESH_MS: u64 = 5_000;

/// How often a member's subscription regex is matched again, in ms.
pub const CONSUMER_MATCH_MS: u64 = 10_000;

/// The accounted bytes per assigned partition, for its target and current owner.
pub const ASSIGNED_PARTITION_BYTES: usize = 128;

/// After an assignment, a group backs off for 1 ms per this many bytes of its size. Assigning then
/// takes at most about a tenth of the time.
pub const CONSUMER_BYTES_EACH_MS: usize = 12_800;

/// The accounted bytes per subscribed topic name, excluding the name itself.
pub const TOPIC_NAME_OVERHEAD_BYTES: usize = 48;

/// The accounted bytes per pending member, excluding its id.
pub const PENDING_OVERHEAD_BYTES: usize = 64;

const _: () = assert!(EXPIRY_INTERVAL_MAX.as_millis() < EMPTY_GROUP_KEPT_MS as u128);
const _: () = assert!(GROUP_BYTES_MAX <= COORDINATOR_BYTES_MAX / COORDINATOR_SHARES);
const _: () = assert!(GROUP_BYTES_MAX <= RECEIVE_BYTES_OF_ONE_MAX);
const _: () = assert!(GROUP_MEMBERS_MAX * MEMBER_OVERHEAD_BYTES < GROUP_BYTES_MAX);
