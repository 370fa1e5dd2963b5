//! Checks that the tables agree, whatever was truncated, rebuilt or restored. It only reads.
//!
//! The invariant: every row at or below the head's number is in a gap, or is in a run and was
//! created before that run. Every seq in use is at or below the head's. Every destination has a
//! lease, a cursor and a route for each of its patterns.
//!
//! A new row is always above all others, so a counter that was set back shows at the highest row,
//! and a table that was emptied and filled again at the lowest. The sweep and retention check the
//! rest.

use std::collections::HashSet;

use chrono::{DateTime, Utc};
use outbox_core::{Seq, StoreError, TopicPattern};

use super::head::Head;
use crate::connect::pool::Db;
use crate::error::refused;
use crate::schema::destination::config;
use crate::schema::runs::BLOCK;
use crate::sql::row::{get, time_or_epoch};
use crate::sql::sql;

pub(crate) const ADOPT: &str = "if a restore is running, wait for its end. Otherwise run `outbox \
     adopt`, which repairs the tables and may send messages again";

/// How the message table, the runs and the head disagree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    /// Runs are newer than the head.
    HeadLost,
    /// Old rows have no run, so it is unknown which of them were delivered.
    RunsLost,
    /// This seq is in use, and above the head's.
    SequenceBehind(Seq),
    /// The highest rows were created after this time, at which their numbers were passed.
    CounterBehind(DateTime<Utc>),
    /// The row with this number, the lowest, is newer than its run.
    RowsReplaced(i64),
    /// The gaps from this number on are uncertain.
    GapsLost(i64),
}

impl Damage {
    /// Returns whether a repair would have to guess, and so is left to `outbox adopt`.
    pub(crate) fn needs_adoption(self) -> bool {
        matches!(self, Self::HeadLost | Self::RunsLost)
    }

    pub(crate) fn problem(self, head: &Head) -> String {
        let (last, high) = (head.last_seq, head.unsequenced.high);
        match self {
            Self::HeadLost => format!(
                "the sequence is at {last}, but outbox_run reaches seq {}: outbox_head was reset \
                 or restored",
                head.last_run
            ),
            Self::RunsLost => "outbox_run lacks the seqs of messages that had one: it was \
                 emptied or restored, or outbox_message was"
                .to_owned(),
            Self::SequenceBehind(used) => {
                format!("the sequence is at {last}, below a cursor or a record at {used}")
            }
            Self::CounterBehind(_) | Self::RowsReplaced(_) => format!(
                "new messages have numbers at or below {high}, which were used before: \
                 outbox_message was truncated or rebuilt, or its AUTO_INCREMENT was lowered"
            ),
            Self::GapsLost(_) => "outbox_gap does not match outbox_head".to_owned(),
        }
    }
}

/// The tables at one moment.
pub(crate) struct Survey {
    pub head: Head,
    pub damage: Option<Damage>,
    /// The number of the highest committed row at or below the head's, or 0.
    pub top: i64,
}

/// A row, and when its run was written.
struct Row {
    n: i64,
    created_at: DateTime<Utc>,
    sequenced_at: Option<DateTime<Utc>>,
}

/// Checks the sequence. `db` must be in a snapshot.
pub(crate) async fn survey(db: &mut Db) -> Result<Survey, StoreError> {
    let head = Head::read(db).await?;
    let (top, bottom) = (end(db, &head, true).await?, end(db, &head, false).await?);
    let used = highest_used(db).await?;
    let replaced = bottom.filter(|row| row.sequenced_at.is_some_and(|at| row.created_at > at));
    let damages = [
        (head.last_run > head.last_seq).then_some(Damage::HeadLost),
        top.as_ref().and_then(|row| damage_at_top(&head, row)),
        (used > head.last_seq).then_some(Damage::SequenceBehind(used)),
        head.torn_from.map(Damage::GapsLost),
        replaced.map(|row| Damage::RowsReplaced(row.n)),
    ];
    Ok(Survey {
        damage: damages.into_iter().flatten().next(),
        top: top.map_or(0, |row| row.n),
        head,
    })
}

fn damage_at_top(head: &Head, row: &Row) -> Option<Damage> {
    let passed_at = row.sequenced_at.or(head.sequenced_at);
    if let Some(at) = passed_at.filter(|at| row.created_at > *at) {
        return Some(Damage::CounterBehind(at));
    }
    let torn = head.torn_from.map(|from| (from, head.unsequenced.high - 1));
    let mut gaps = head.gap_ranges().chain(torn);
    let waits = gaps.any(|(from, to)| (from..=to).contains(&row.n));
    (row.sequenced_at.is_none() && !waits).then_some(Damage::RunsLost)
}

/// Returns the highest or the lowest row at or below the head's number.
async fn end(db: &mut Db, head: &Head, highest: bool) -> Result<Option<Row>, StoreError> {
    let order = match highest {
        true => sql!("desc"),
        false => sql!("asc"),
    };
    let query = sql!(
        "select n, created_at from outbox_message where n <= {high} order by n {order} limit 1",
        high = head.unsequenced.high,
        order
    );
    let found = db.map(query, |row| Ok((get(row, 0)?, time_or_epoch(row, 1)?)));
    let Some((n, created_at)) = found.await?.pop() else {
        return Ok(None);
    };
    let run = sql!(
        "select max(sequenced_at) from outbox_run force index (first_n) \
          where first_n between {n} - {BLOCK} and {n} and last_n >= {n}",
        n,
        BLOCK
    );
    Ok(Some(Row {
        n,
        created_at,
        sequenced_at: db.one(run).await?,
    }))
}

/// Returns the highest seq that any table refers to.
pub(crate) async fn highest_used(db: &mut Db) -> Result<Seq, StoreError> {
    db.one(sql!(
        "select greatest(coalesce((select max(cursor_seq) from outbox_progress), 0), \
             coalesce((select last_seq from outbox_run \
                        order by seq_block desc, first_seq desc limit 1), 0), \
             coalesce((select max(from_seq) - 1 from outbox_route), 0), \
             coalesce((select max(seq) from outbox_delivery), 0), \
             coalesce((select max(seq) from outbox_edited), 0), \
             coalesce((select max(seq) from outbox_request_message), 0))"
    ))
    .await
}

/// A destination that lacks rows.
pub(crate) struct Incomplete {
    pub name: String,
    /// Its patterns that have no open route.
    pub unrouted: Vec<TopicPattern>,
    tables: Vec<&'static str>,
}

impl Incomplete {
    pub(crate) fn error(&self) -> StoreError {
        refused(self.problem(), ADOPT)
    }

    pub(crate) fn problem(&self) -> String {
        format!(
            "destination {:?} lacks its rows in {}: they were deleted, or the table was restored",
            self.name,
            self.tables.join(" and ")
        )
    }
}

/// Checks every destination, or `only` one. `db` must be in a snapshot, or hold the operators'
/// lock.
pub(crate) async fn incomplete(
    db: &mut Db,
    only: Option<&str>,
) -> Result<Vec<Incomplete>, StoreError> {
    let routes = sql!(
        "select destination, pattern from outbox_route \
          where to_seq is null and ({only} is null or destination = {only})",
        only
    );
    let routes = db.all::<(String, String)>(routes).await?;
    let routes: HashSet<_> = routes.into_iter().collect();
    let destinations = sql!(
        "select d.name, d.config, l.destination is null, p.destination is null \
           from outbox_destination d left join outbox_lease l on l.destination = d.name \
                left join outbox_progress p on p.destination = d.name \
          where {only} is null or d.name = {only} order by d.name",
        only
    );
    let mut all = Vec::new();
    for (name, json, no_lease, no_cursor) in db.all::<(String, String, _, _)>(destinations).await? {
        let mut unrouted = config(&json)?.patterns;
        unrouted.retain(|pattern| !routes.contains(&(name.clone(), pattern.to_string())));
        let tables = [
            (no_lease, "outbox_lease"),
            (no_cursor, "outbox_progress"),
            (!unrouted.is_empty(), "outbox_route"),
        ];
        let tables = tables.into_iter().filter(|(lacks, _)| *lacks);
        let tables: Vec<_> = tables.map(|(_, table)| table).collect();
        if !tables.is_empty() {
            all.push(Incomplete {
                name,
                unrouted,
                tables,
            });
        }
    }
    Ok(all)
}

/// Returns the names that have a cursor, but no declaration.
pub(crate) async fn undeclared(db: &mut Db) -> Result<Vec<String>, StoreError> {
    db.all(sql!(
        "select destination from outbox_progress \
          where destination not in (select name from outbox_destination) order by destination"
    ))
    .await
}
