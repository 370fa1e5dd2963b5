//! The group coordinator's settings.

use super::limits;

/// How groups behave. The defaults are Apache Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOptions {
    /// How long the first member of an empty group waits for others, in ms, default 3,000. Each new
    /// member restarts the wait, up to the rebalance timeout. With 0, members that start together
    /// each cause a rebalance.
    pub initial_rebalance_delay_ms: u64,
    /// Shortest session timeout that a member may ask for, in ms, default 6,000.
    pub session_timeout_min_ms: u64,
    /// Longest session timeout that a member may ask for, in ms, default 1,800,000.
    pub session_timeout_max_ms: u64,
    /// The session timeout of KIP-848 members, in ms, default 45,000. In that protocol the broker
    /// sets it, not the member.
    pub session_timeout_ms: u64,
    /// Most members of one group, default and at most 2,000.
    pub members_max: usize,
    /// How long offsets are kept for a group with no members and no new commits, in ms, default
    /// seven days. In-process consumers are not members, so they must commit within this time.
    pub offsets_expiry_ms: u64,
    /// Most groups with members, default and at most 10,000.
    pub groups_max: usize,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 3_000,
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 1_800_000,
            session_timeout_ms: 45_000,
            offsets_expiry_ms: 7 * 24 * 60 * 60 * 1_000,
            members_max: limits::GROUP_MEMBERS_MAX,
            groups_max: limits::GROUPS_MAX,
        }
    }
}
