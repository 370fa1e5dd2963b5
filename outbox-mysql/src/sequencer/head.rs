//! The sequencer's state: the row `outbox_head`, and the rows of `outbox_gap`.

use std::ops::ControlFlow;

use chrono::{DateTime, Utc};
use outbox_core::{Seq, StoreError};
use sqlx::mysql::MySqlRow;
use uuid::Uuid;

use super::gaps::{Gap, Run, Unsequenced, subtract};
use crate::connect::pool::Db;
use crate::connect::server::{SERVER, SETTINGS};
use crate::error::{corrupt, missing_row};
use crate::heartbeat;
use crate::limits::{HEAD_GAPS_MAX, RANGES_MAX};
use crate::schema::identity::Origin;
use crate::sql::row::{bytes, get};
use crate::sql::{Sql, sql};

#[derive(Clone, Debug, Default)]
pub(crate) struct Head {
    pub origin: Origin,
    /// The server's [`SETTINGS`].
    pub settings: String,
    /// The server's clock.
    pub now: DateTime<Utc>,
    pub last_seq: Seq,
    pub version: i64,
    pub routes_version: Vec<u8>,
    pub unsequenced: Unsequenced,
    /// No row with a seq was created later.
    pub sequenced_at: Option<DateTime<Utc>>,
    /// The last seq that has a run, or 0.
    pub last_run: Seq,
    /// The highest number still has its row, and the last seq its run. InnoDB never hands out a
    /// number below a row, so the counter is then above the head.
    pub is_anchored: bool,
    /// `outbox_gap` disagrees with the head, so the gaps from this number on are uncertain.
    pub torn_from: Option<i64>,
    /// The rows of `outbox_gap`.
    spilled: Vec<Gap>,
}

/// A change of the head.
#[derive(Default)]
pub(crate) struct Change {
    /// Ranges of numbers that lose their seqs.
    pub released: Vec<(i64, i64)>,
    pub runs: Vec<Run>,
    /// No row of `runs` was created later.
    pub newest: Option<DateTime<Utc>>,
    /// The sequence is raised to this, if it is lower.
    pub last_seq: Seq,
    pub left: Unsequenced,
    /// The id at the highest number, if that number gets its seq now.
    pub high_id: Option<Uuid>,
}

impl Head {
    pub(crate) async fn read(db: &mut Db) -> Result<Self, StoreError> {
        Self::read_after(db, None, |_| Ok(())).await
    }

    /// Reads the head after the query `first`, in one round trip.
    pub(crate) async fn read_after(
        db: &mut Db,
        first: Option<Sql>,
        mut on_row: impl FnMut(&MySqlRow) -> Result<(), StoreError> + Send,
    ) -> Result<Self, StoreError> {
        let own = sql!(
            "select {SERVER}, s.history, {SETTINGS}, utc_timestamp(6), h.last_seq, h.version, \
                    h.routes_version, h.high_n, h.gaps, h.sequenced_at, \
                    coalesce((select last_seq from outbox_run \
                               order by seq_block desc, first_seq desc limit 1), 0), \
                    h.high_n = 0 or (m.id = h.high_id) is true \
               from outbox_head h join outbox_store s on s.one = h.one \
                    left join outbox_message m on m.n = h.high_n \
              where h.one = 1; \
             select first_n, last_n, since from outbox_gap order by first_n",
            SERVER,
            SETTINGS
        );
        let at = usize::from(first.is_some());
        let (mut head, mut spilled) = (None, Vec::new());
        let queries = Sql::join(first.into_iter().chain([own]), "; ", "");
        db.each(queries, |result, row| {
            match result.checked_sub(at) {
                None => on_row(row)?,
                Some(0) => head = Some(Self::from_row(row)?),
                Some(_) => spilled.push(gap(row)?),
            }
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        let head = head.ok_or_else(|| missing_row("outbox_head or outbox_store"))?;
        Ok(head.with(spilled))
    }

    fn from_row(row: &MySqlRow) -> Result<Self, StoreError> {
        let gaps = serde_json::from_slice(bytes(row, 8)?.unwrap_or(b"[]"));
        let (last_seq, last_run) = (get(row, 4)?, get(row, 10)?);
        Ok(Self {
            origin: Origin {
                server: get(row, 0)?,
                history: get(row, 1)?,
            },
            settings: get(row, 2)?,
            now: get(row, 3)?,
            last_seq,
            version: get(row, 5)?,
            routes_version: get(row, 6)?,
            unsequenced: Unsequenced {
                high: get(row, 7)?,
                gaps: gaps.map_err(|_| corrupt("list of gaps"))?,
            },
            sequenced_at: get(row, 9)?,
            last_run,
            is_anchored: get::<bool>(row, 11)? && last_run == last_seq,
            ..Self::default()
        })
    }

    /// Replaces the head's summary of `outbox_gap` with that table's rows. A sequencer that does
    /// not know the table drops the summary.
    fn with(mut self, spilled: Vec<Gap>) -> Self {
        let gaps = &mut self.unsequenced.gaps;
        let stored = gaps.extract_if(.., |gap| gap.0 > gap.1).last();
        if stored == summary(&spilled) {
            gaps.extend(&spilled);
        } else {
            let lowest = stored.into_iter().chain(summary(&spilled));
            self.torn_from = lowest.map(|summary| summary.2).min();
        }
        self.spilled = spilled;
        self
    }

    /// Returns the gaps as ranges.
    pub(crate) fn gap_ranges(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.unsequenced.gaps.iter().map(|gap| (gap.0, gap.1))
    }

    /// Returns the numbers that are unsequenced if `gaps` replace those from `from` through `to`.
    pub(crate) fn replacing(&self, from: i64, to: i64, gaps: Vec<Gap>) -> Unsequenced {
        let mut all = subtract(&self.unsequenced.gaps, [(from, to)]);
        all.extend(gaps);
        all.sort_unstable();
        Unsequenced {
            high: self.unsequenced.high,
            gaps: all,
        }
    }

    /// Stores `change`. Returns `false`, and changes nothing, if another sequencer has written or a
    /// table was replaced since this head was read.
    pub(crate) async fn write(&mut self, db: &mut Db, change: Change) -> Result<bool, StoreError> {
        let Change { left, runs, .. } = change;
        let last_seq = runs.last().map_or(self.last_seq, |run| run.1);
        let last_seq = last_seq.max(change.last_seq);
        let spills = left.gaps.len() > HEAD_GAPS_MAX && !heartbeat::has_older_relay(db).await?;
        let (kept, spilled) = match spills {
            true => (Vec::from_iter(summary(&left.gaps)), left.gaps.clone()),
            false => (left.gaps.clone(), Vec::new()),
        };
        let only_in = |one: &[Gap], other: &[Gap]| -> Vec<Gap> {
            let only = one.iter().filter(|gap| other.binary_search(gap).is_err());
            only.copied().collect()
        };
        // After a restore, the table may have rows that were not read.
        let (closed, opened) = if spills && self.spilled.is_empty() {
            (None, spilled.clone())
        } else {
            let closed = only_in(&self.spilled, &spilled);
            let closed: Vec<i64> = closed.iter().map(|gap| gap.0).collect();
            (
                Some(Sql::numbers(&closed)),
                only_in(&spilled, &self.spilled),
            )
        };
        let call = sql!(
            "call outbox_advance({version}, {last_run}, {released}, {runs}, {newest}, {last_seq}, \
             {high}, {high_id}, {gaps}, {closed}, {opened}); \
             select routes_version from outbox_head where one = 1",
            version = self.version,
            last_run = self.last_run,
            released = Sql::numbers(&change.released),
            runs = Sql::numbers(&runs),
            newest = change.newest,
            last_seq,
            high = left.high,
            high_id = change.high_id,
            gaps = Sql::numbers(&kept),
            closed,
            opened = Sql::numbers(&opened)
        );
        let (mut written, mut routes_version) = (false, Vec::new());
        db.each(call, |result, row| {
            match result {
                0 => written = get(row, 0)?,
                _ => routes_version = get(row, 0)?,
            }
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        if written {
            // Routes that changed since this head was read apply to the new seqs.
            self.routes_version = routes_version;
            (self.last_seq, self.unsequenced, self.spilled) = (last_seq, left, spilled);
            self.version += 1;
        }
        Ok(written)
    }
}

/// Returns the entry that represents `spilled` in the head. It is an empty range.
fn summary(spilled: &[Gap]) -> Option<Gap> {
    let count = spilled.len() as i64;
    spilled.first().map(|first| Gap(0, -count, first.0))
}

/// Selects `columns`, the first of which is `n`, of the lowest committed rows among `numbers`. It
/// is one statement: a snapshot that shows a row also shows every earlier commit.
pub(crate) fn waiting(numbers: &Unsequenced, columns: &'static str, limit: usize) -> Sql {
    let ranges = numbers.gaps.iter();
    let ranges = ranges.map(|gap| sql!("n between {from} and {to}", from = gap.0, to = gap.1));
    let ranges: Vec<Sql> = ranges
        .chain([sql!("n > {high}", high = numbers.high)])
        .collect();
    let selects = ranges.chunks(RANGES_MAX).map(|ranges| {
        sql!(
            "(select {columns} from outbox_message force index (primary) where {ranges} \
              order by n limit {limit})",
            columns = Sql::fixed(columns),
            ranges = Sql::join(ranges, " or ", "false"),
            limit
        )
    });
    let select = Sql::join(selects, " union all ", "");
    match ranges.len() > RANGES_MAX {
        true => sql!("{select} order by n limit {limit}", select, limit),
        false => select,
    }
}

/// Selects, for each of `gaps` that has rows, the range from its first row to its last.
pub(crate) fn occupied(gaps: &[Gap]) -> Sql {
    sql!(
        "select min(m.n), max(m.n), min(j.since) \
           from json_table({gaps}, '$[*]' columns (first_n bigint path '$[0]', \
                    last_n bigint path '$[1]', since bigint path '$[2]')) j \
                straight_join outbox_message m force index (primary) \
             on m.n between j.first_n and j.last_n \
          group by j.first_n",
        gaps = Sql::numbers(gaps)
    )
}

/// Reads a row of [`occupied`].
pub(crate) fn gap(row: &MySqlRow) -> Result<Gap, StoreError> {
    Ok(Gap(get(row, 0)?, get(row, 1)?, get(row, 2)?))
}
