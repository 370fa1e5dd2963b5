//! The row `outbox_head`: the sequencer's state.

use chrono::{DateTime, Utc};
use outbox_core::{Seq, StoreError};
use sqlx::mysql::MySqlRow;

use crate::error::{corrupt, missing_row};
use crate::gaps::{Gap, Run, Unsequenced};
use crate::pool::Db;
use crate::row::{bytes, get};
use crate::server::{READ_ONLY, SERVER};
use crate::sql::{Sql, sql};

/// The server that answered, and the store's history there. Seqs mean nothing under another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    pub server: String,
    pub history: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Head {
    pub origin: Origin,
    pub read_only: bool,
    /// The server's clock.
    pub now: DateTime<Utc>,
    pub last_seq: Seq,
    pub version: i64,
    pub routes_version: Vec<u8>,
    pub unsequenced: Unsequenced,
    /// No row with a seq is left, so numbers may have started again, as they do after `TRUNCATE`.
    pub emptied: bool,
}

impl Head {
    pub(crate) fn query() -> Sql {
        sql!(
            "select {SERVER}, s.history, {READ_ONLY}, utc_timestamp(6), h.last_seq, h.version, \
                    h.routes_version, h.high_n, h.gaps, \
                    h.high_n > 0 and coalesce(m.id <> h.high_id, \
                        ((select created_at from outbox_message order by n limit 1) \
                         <= h.sequenced_at) is not true) \
               from outbox_head h join outbox_store s on s.one = h.one \
                    left join outbox_message m on m.n = h.high_n \
              where h.one = 1",
            SERVER,
            READ_ONLY
        )
    }

    pub(crate) fn from_row(row: &MySqlRow) -> Result<Self, StoreError> {
        let gaps = serde_json::from_slice(bytes(row, 8)?.unwrap_or(b"[]"));
        Ok(Self {
            origin: Origin {
                server: get(row, 0)?,
                history: get(row, 1)?,
            },
            read_only: get(row, 2)?,
            now: get(row, 3)?,
            last_seq: get(row, 4)?,
            version: get(row, 5)?,
            routes_version: get(row, 6)?,
            unsequenced: Unsequenced {
                high: get(row, 7)?,
                gaps: gaps.map_err(|_| corrupt("list of gaps"))?,
            },
            emptied: get(row, 9)?,
        })
    }

    pub(crate) async fn read(db: &mut Db) -> Result<Self, StoreError> {
        let found = db.map(Self::query(), Self::from_row).await?.pop();
        found.ok_or_else(|| missing_row("outbox_head"))
    }

    /// Appends `runs` and stores what is `left`. Returns `false`, and changes nothing, if another
    /// sequencer has written since this head was read.
    pub(crate) async fn write(
        &mut self,
        db: &mut Db,
        runs: &[Run],
        left: Unsequenced,
    ) -> Result<bool, StoreError> {
        let last_seq = runs.last().map_or(self.last_seq, |run| run.1);
        let call = sql!(
            "call outbox_sequence({version}, {runs}, {last_seq}, {high}, {gaps})",
            version = self.version,
            runs = Sql::numbers(runs),
            last_seq,
            high = left.high,
            gaps = Sql::numbers(&left.gaps)
        );
        let written = db.one(call).await?;
        if written {
            (self.last_seq, self.unsequenced) = (last_seq, left);
            self.version += 1;
        }
        Ok(written)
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
