//! The SQLite scripts.

/// One step of the SQLite schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Script {
    /// Steps count up from 1 without a hole.
    pub version: i64,
    /// What it creates, in a word.
    pub description: &'static str,
    /// Its statements. They are run once each, all in one transaction.
    pub sql: &'static str,
}

impl Script {
    /// Returns whether binaries that lack this migration can keep using the store.
    pub fn is_additive(&self) -> bool {
        self.version >= 11
    }
}

#[rustfmt::skip]
const SQLITE: &[Script] = &[
    Script {
        version: 1,
        description: "tables",
        sql: include_str!("../sqlite/0001_tables.sql"),
    },
    Script {
        version: 2,
        description: "inbox",
        sql: include_str!("../sqlite/0002_inbox.sql"),
    },
    Script {
        version: 3,
        description: "operating",
        sql: include_str!("../sqlite/0003_operating.sql"),
    },
    Script {
        version: 4,
        description: "reports",
        sql: include_str!("../sqlite/0004_reports.sql"),
    },
    Script {
        version: 5,
        description: "names",
        sql: include_str!("../sqlite/0005_names.sql"),
    },
    Script {
        version: 6,
        description: "repair",
        sql: include_str!("../sqlite/0006_repair.sql"),
    },
    Script {
        version: 7,
        description: "consumers",
        sql: include_str!("../sqlite/0007_consumers.sql"),
    },
    Script {
        version: 8,
        description: "letters",
        sql: include_str!("../sqlite/0008_letters.sql"),
    },
    Script {
        version: 9,
        description: "publisher",
        sql: include_str!("../sqlite/0009_publisher.sql"),
    },
    Script {
        version: 10,
        description: "forgetting",
        sql: SQLITE_INBOX_LETTERS,
    },
    Script {
        version: 11,
        description: "dashboard",
        sql: include_str!("../sqlite/0011_dashboard.sql"),
    },
    Script {
        version: 12,
        description: "audit",
        sql: concat!(
            include_str!("../sqlite/0012_audit.sql"),
            include_str!("../sqlite/0012_payloads.sql"),
            include_str!("../sqlite/0012_timers.sql"),
            include_str!("../sqlite/0012_dedup.sql"),
        ),
    },
    // `cargo xtask schema` writes the rest of this list.
    Script { version: 13, description: "changes", sql: concat!(
        include_str!("../sqlite/0013_erase.sql"),
        include_str!("../sqlite/0013_inbox.sql"),
        include_str!("../sqlite/0013_retention.sql"),
        include_str!("../sqlite/0013_status.sql"),
    ) },
];

/// The SQLite schema version that this program is written for.
pub const SQLITE_VERSION: i64 = SQLITE[SQLITE.len() - 1].version;

/// The inbox's tables alone, for a consumer's own file; running it again does nothing.
pub const SQLITE_INBOX: &str = concat!(
    include_str!("../sqlite/0002_inbox.sql"),
    include_str!("../sqlite/0007_consumers.sql")
);

/// Rebuilds the inbox's table of dead letters, so that none replaces another or reuses its id. It
/// also makes the inbox record how far it was pruned.
pub const SQLITE_INBOX_LETTERS: &str = include_str!("../sqlite/0010_forgetting.sql");

/// Indexes the inbox for pruning. Running it again does nothing.
pub const SQLITE_INBOX_INDEX: &str = include_str!("../sqlite/0013_inbox.sql");

/// The SQLite scripts, in order. Tables are called `outbox_…`, so that a service can keep its own
/// beside them in one file.
pub fn sqlite() -> &'static [Script] {
    SQLITE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sqlite_versions_count_up_from_one_without_a_hole() {
        let versions: Vec<i64> = sqlite().iter().map(|s| s.version).collect();
        assert_eq!(versions, (1..=SQLITE_VERSION).collect::<Vec<_>>());
    }

    #[test]
    fn the_inbox_can_be_created_again() {
        let creates = SQLITE_INBOX.matches("create table").count();
        assert_eq!(
            SQLITE_INBOX.matches("create table if not exists").count(),
            creates
        );
    }
}
