//! What one seed does.

use std::time::Duration;

use outbox_tests::seed::Seed;
use rand::RngExt;

use crate::database::Table;

/// The tables that delivery depends on, which are drawn more often than the rest.
const CENTRAL: [&str; 17] = [
    "delivery",
    "destination",
    "gap",
    "head",
    "identity",
    "keeping",
    "lease",
    "lock",
    "progress",
    "progress_0",
    "relay",
    "rotation",
    "route",
    "run",
    "session",
    "store",
    "turn",
];

/// Some rows of a table, in the order of their seq or first column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Rows {
    All,
    None,
    First(u32),
    Last(u32),
}

#[derive(Clone, Copy, Debug)]
pub enum Change {
    Reset,
    Add(i64),
}

#[derive(Clone, Debug)]
pub enum Operation {
    /// Copy and rename, keeping these rows.
    Rebuild(Table, Rows),
    /// Copy and rename of the message table that leaves dependent objects on the old table.
    Swap,
    Compact(Table, usize),
    Truncate {
        tables: Vec<Table>,
        resets_counter: bool,
    },
    Delete(Table, Rows),
    SetCounter(Table, Change),
    Dump,
    /// Restores these tables of the last dump.
    Restore {
        tables: Vec<Table>,
        is_atomic: bool,
    },
    /// Writers and relays move to a copy of the database.
    MoveToClone,
    KillConnections,
    RestartRelays,
}

impl Operation {
    /// Returns the tables from which it may remove rows.
    pub fn removes_from(&self) -> &[Table] {
        match self {
            Self::Rebuild(table, _) | Self::Delete(table, _) => std::slice::from_ref(table),
            Self::Truncate { tables, .. } | Self::Restore { tables, .. } => tables,
            _ => &[],
        }
    }

    pub fn may_remove_messages(&self) -> bool {
        let mut tables = self.removes_from().iter();
        tables.any(|table| table.short_name() == "message")
    }

    /// A restore that includes the cursors also returns them to before the records that it lacks.
    pub fn may_remove_retries(&self) -> bool {
        let has = |name| self.removes_from().iter().any(|t| t.short_name() == name);
        let restores_cursors = matches!(self, Self::Restore { .. })
            && (has("progress") || has("progress_0") && has("progress_1"));
        !restores_cursors && (has("delivery") || has("parked_key") || has("destination"))
    }

    /// Every dump and every whole copy has the dead and scheduled records, which are older.
    pub fn may_remove_records(&self) -> bool {
        let mut tables = self.removes_from().iter();
        !matches!(self, Self::Restore { .. } | Self::Rebuild(_, Rows::All))
            && tables.any(|table| matches!(table.short_name(), "delivery" | "destination"))
    }
}

#[derive(Debug)]
pub struct Load {
    pub relays: usize,
    pub destinations: &'static [&'static str],
    pub writers: usize,
    pub retention: Duration,
    /// The last destination's broker is unavailable during the operations.
    pub has_backlog: bool,
    /// Messages that are delivered before the first operation.
    pub first_batch: usize,
    /// Messages that commit after the last operation.
    pub last_batch: usize,
}

impl Load {
    pub fn draw(seed: &mut Seed) -> Self {
        Self {
            relays: pick(seed, &[1, 1, 2]),
            destinations: pick(seed, &[&["a"][..], &["a", "b"][..]]),
            writers: pick(seed, &[0, 1, 2, 2, 3]),
            retention: pick(seed, &[Duration::ZERO, Duration::from_secs(86_400)]),
            has_backlog: seed.random_bool(0.25),
            first_batch: seed.random_range(3..30),
            last_batch: pick(seed, &[1, 3, 10, 50]),
        }
    }
}

/// Draws the operations, each with the pause before it.
pub fn operations(
    seed: &mut Seed,
    tables: &[Table],
    supports: impl Fn(&Operation) -> bool,
) -> Vec<(Duration, Operation)> {
    let count = seed.random_range(1..=4);
    let mut operations = Vec::new();
    // No other operation works on the schema that a swap leaves.
    while operations.len() < count && !matches!(operations.last(), Some(Operation::Swap)) {
        operations.extend(draw(seed, tables).into_iter().filter(&supports));
    }
    let is_restore = |operation: &Operation| matches!(operation, Operation::Restore { .. });
    if let Some(restore) = operations.iter().position(is_restore) {
        operations.insert(seed.random_range(0..=restore), Operation::Dump);
    }
    let mut pause = || Duration::from_millis(pick(seed, &[0, 20, 100, 300]));
    operations.into_iter().map(|o| (pause(), o)).collect()
}

fn draw(seed: &mut Seed, tables: &[Table]) -> Vec<Operation> {
    let named = |names: &[&str]| -> Vec<Table> {
        let found = tables.iter().filter(|t| names.contains(&t.short_name()));
        found.cloned().collect()
    };
    let message = named(&["message"]).remove(0);
    let table = match seed.random_range(0..10) {
        0..4 => message.clone(),
        4..9 => pick(seed, &named(&CENTRAL)),
        _ => pick(seed, tables),
    };
    let count = pick(seed, &[1, 2, 5, 20]);
    let (first, last) = (Rows::First(count), Rows::Last(count));
    let lower = Change::Add(-i64::from(count));
    let raise = Change::Add(pick(seed, &[3, 1_000, 1_500_000, 20_000_000]));
    let change = pick(seed, &[Change::Reset, lower, raise]);
    let flag = seed.random_bool(0.5);
    let truncate = |tables| Operation::Truncate {
        tables,
        resets_counter: flag,
    };
    let restore = |tables| Operation::Restore {
        tables,
        is_atomic: flag,
    };
    vec![match seed.random_range(0..26) {
        0..5 => Operation::Rebuild(table, pick(seed, &[Rows::All, Rows::None, first, last])),
        5..7 => Operation::Compact(table, seed.random_range(0..12)),
        7..10 => truncate(vec![table]),
        10 => {
            let data = tables.iter().filter(|table| !table.is_migration_history());
            truncate(data.cloned().collect())
        }
        11..14 => Operation::Delete(table, pick(seed, &[Rows::All, first, last])),
        14 => Operation::SetCounter(message, change),
        15 => Operation::SetCounter(table, change),
        // MySQL and SQLite lower a counter only as far as the highest row.
        16 | 17 => {
            let delete = Operation::Delete(message.clone(), last);
            let change = if flag { Change::Reset } else { lower };
            return vec![delete, Operation::SetCounter(message, change)];
        }
        18 | 19 => restore(tables.to_vec()),
        20 => restore(vec![table]),
        21 => {
            let mut some = [vec![message], named(&CENTRAL)].concat();
            some.retain(|_| seed.random_bool(0.5));
            restore(some)
        }
        22 => Operation::MoveToClone,
        23 => Operation::KillConnections,
        24 => Operation::RestartRelays,
        _ => Operation::Swap,
    }]
}

fn pick<T: Clone>(seed: &mut Seed, choices: &[T]) -> T {
    choices[seed.random_range(0..choices.len())].clone()
}
