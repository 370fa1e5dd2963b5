//! What one run of a store's maintenance may delete, and what it has deleted.

/// The policy for a round of maintenance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Maintenance {
    /// How long messages stay readable after every destination is done with them. Default 7 d.
    pub retention: std::time::Duration,
    /// Whether this round may delete older messages. If not, it still sets the retention.
    pub removes: bool,
}

/// What a round of maintenance did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Maintained {
    /// Partitions attached ahead of the sequence.
    pub partitions_attached: u32,
    /// Partitions emptied by retention (on SQLite: chunks of rows).
    pub partitions_emptied: u32,
    /// Empty partitions dropped.
    pub partitions_dropped: u32,
    /// Messages copied aside because something still needs them.
    pub kept: u64,
    /// Rows in the default partition: more than 0 is an alert.
    pub default_rows: u64,
    /// Steps deferred to the next round, because a lock was not available at once.
    pub put_off: u32,
    /// Retention is unfinished: a lock was unavailable, another process was running maintenance, or
    /// there was too much for one round.
    pub more: bool,
}
