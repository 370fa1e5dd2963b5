//! Shows committed messages that have no seq yet, without writing.
//!
//! They get the seqs that a sequencer would give them now. A transaction that commits before a
//! relay runs can still move them.

use chrono::{DateTime, Utc};
use outbox_core::{Seq, StoreError};

use super::gaps::{self, Run};
use super::head::{Head, waiting};
use crate::connect::pool::Db;
use crate::limits::PROVISIONAL_ROWS;
use crate::schema::runs::{self, BLOCK, SEQ};
use crate::sql::{Sql, sql};

pub(crate) struct Provisional {
    /// The last seq that is stored.
    pub stored: Seq,
    /// The numbers of the rows after it, in order.
    numbers: Vec<i64>,
}

impl Provisional {
    /// Reads as many as reach the seq `through`. `db` must be in a snapshot.
    pub(crate) async fn read(db: &mut Db, through: Seq) -> Result<Self, StoreError> {
        let head = Head::read(db).await?;
        let rows = usize::try_from(through.saturating_sub(head.last_seq)).unwrap_or(0);
        let query = waiting(&head.unsequenced, "n", rows.min(PROVISIONAL_ROWS));
        Ok(Self {
            stored: head.last_seq,
            numbers: db.all(query).await?,
        })
    }

    pub(crate) fn last_seq(&self) -> Seq {
        self.stored + self.numbers.len() as i64
    }

    /// Like [`runs::between`], for these messages alone. Order its rows by [`SEQ`].
    pub(crate) fn between(&self, from: Seq, to: Seq) -> Sql {
        let mut runs = gaps::runs(self.stored, self.numbers.iter().copied());
        runs.retain(|Run(first, last, _)| *last >= from && *first <= to);
        let runs = runs.iter();
        let runs = runs.map(|&Run(first, last, n)| (first / BLOCK, first, n, n + last - first));
        sql!(
            "json_table({runs}, '$[*]' columns (seq_block bigint path '$[0]', \
                 first_seq bigint path '$[1]', first_n bigint path '$[2]', last_n bigint path '$[3]')) r \
             straight_join outbox_message m force index (primary) on m.n between r.first_n and r.last_n \
             where {SEQ} between {from} and {to}",
            runs = Sql::numbers(&Vec::from_iter(runs)),
            SEQ,
            from,
            to
        )
    }

    /// Like [`runs::first`], for these messages alone.
    pub(crate) async fn first(
        &self,
        db: &mut Db,
        condition: Sql,
    ) -> Result<Option<(Seq, DateTime<Utc>)>, StoreError> {
        db.optional(sql!(
            "select {SEQ}, m.created_at from {messages} and {condition} order by 1 limit 1",
            SEQ,
            messages = self.between(0, Seq::MAX),
            condition
        ))
        .await
    }

    /// Returns [`runs::between`] for the stored messages, and for these.
    pub(crate) fn all_between(&self, from: Seq, to: Seq) -> [Sql; 2] {
        [runs::between(from, to), self.between(from, to)]
    }

    /// Returns [`runs::among`] for the stored messages, and for these.
    pub(crate) fn all_among(&self, seqs: &[Seq]) -> [Sql; 2] {
        let number = |seq: Seq| {
            let at = usize::try_from(seq.checked_sub(self.stored + 1)?).ok()?;
            self.numbers.get(at)
        };
        let own = seqs.iter().filter_map(|seq| Some((*seq, *number(*seq)?)));
        let own = sql!(
            "json_table({own}, '$[*]' columns (seq bigint path '$[0]', n bigint path '$[1]')) j \
             straight_join outbox_message m force index (primary) on m.n = j.n",
            own = Sql::numbers(&Vec::from_iter(own))
        );
        [runs::among(seqs), own]
    }
}
