//! Joins between seqs and the rows of the message table, through `outbox_run`.
//!
//! The message is `m` and its run is `r`. The joins are forced, and must stay inner joins: for an
//! outer join on a range, both servers scan the whole message table once for each run.

use chrono::{DateTime, Utc};
use outbox_core::{Seq, StoreError};

use crate::connect::pool::Db;
use crate::error::other;
use crate::sql::{Sql, sql};

/// A run stays within one block of this many seqs. The schema has the same number.
pub(crate) const BLOCK: i64 = 64;

/// The seq of `m`.
pub(crate) const SEQ: Sql = Sql::fixed("(m.n - r.first_n + r.first_seq)");

/// Orders [`between`] by seq without sorting: each run's rows come from the primary key in order.
pub(crate) const IN_ORDER: Sql = Sql::fixed("order by r.seq_block, r.first_seq");

/// Checks that a result of [`IN_ORDER`] ascends, because SQL does not promise it. `last` is the
/// previous row's seq.
pub(crate) fn check_order(last: &mut Seq, seq: Seq) -> Result<(), StoreError> {
    match std::mem::replace(last, seq) < seq {
        true => Ok(()),
        false => Err(other(
            "read the message table",
            "the server returned rows out of order",
        )),
    }
}

/// A `from` clause and the start of a `where` clause, for the messages from `from` through `to`.
pub(crate) fn between(from: Seq, to: Seq) -> Sql {
    sql!(
        "outbox_run r force index (primary) \
         straight_join outbox_message m force index (primary) on m.n between r.first_n and r.last_n \
         where r.seq_block between {first_block} and {last_block} and r.last_seq >= {from} \
           and r.first_seq <= {to} and {SEQ} between {from} and {to}",
        first_block = from / BLOCK,
        last_block = to / BLOCK,
        from,
        to,
        SEQ
    )
}

/// Joins the message whose seq is in the column `seq` of an earlier table.
pub(crate) fn at(seq: &'static str) -> Sql {
    sql!(
        "straight_join outbox_run r force index (primary) \
             on r.seq_block = {seq} div {BLOCK} and {seq} between r.first_seq and r.last_seq \
         straight_join outbox_message m force index (primary) \
             on m.n = r.first_n + {seq} - r.first_seq",
        seq = Sql::fixed(seq),
        BLOCK
    )
}

/// A `from` clause for the retained messages among `seqs`. Their seq is `j.seq`.
pub(crate) fn among(seqs: &[Seq]) -> Sql {
    sql!(
        "json_table({seqs}, '$[*]' columns (seq bigint path '$')) j {message}",
        seqs = Sql::numbers(seqs),
        message = at("j.seq")
    )
}

/// A `from` clause that scans the message table once, and looks up the seqs of the rows that match.
pub(crate) fn scanned() -> Sql {
    sql!(
        "outbox_message m straight_join outbox_run r force index (first_n) \
             on r.first_n between m.n - {BLOCK} and m.n and r.last_n >= m.n",
        BLOCK
    )
}

pub(crate) async fn last_seq(db: &mut Db) -> Result<Seq, StoreError> {
    db.one(sql!("select coalesce(max(last_seq), 0) from outbox_head"))
        .await
}

/// Returns the first retained message from seq `from` on that meets `condition`, as its seq and its
/// creation time.
pub(crate) async fn first(
    db: &mut Db,
    from: Seq,
    condition: Sql,
) -> Result<Option<(Seq, DateTime<Utc>)>, StoreError> {
    db.optional(sql!(
        "select {SEQ}, m.created_at from {messages} and {condition} {IN_ORDER} limit 1",
        SEQ,
        messages = between(from, Seq::MAX),
        condition,
        IN_ORDER
    ))
    .await
}

/// Returns the first seq of a message that was created at or after `time`, or the next free seq.
pub(crate) async fn first_since(db: &mut Db, time: DateTime<Utc>) -> Result<Seq, StoreError> {
    // `created_at` is not in seq order after a long transaction, so search `sequenced_at` first.
    let last = last_seq(db).await?;
    let from = search(db, "r.sequenced_at", time, last).await?;
    let found = first(db, from, sql!("m.created_at >= {time}", time)).await?;
    Ok(found.map_or(last + 1, |(seq, _)| seq))
}

/// Returns the first seq from which on `column` is not before `time`, by binary search.
pub(crate) async fn search(
    db: &mut Db,
    column: &'static str,
    time: DateTime<Utc>,
    last: Seq,
) -> Result<Seq, StoreError> {
    let (mut low, mut high) = (1, last + 1);
    while low < high {
        let middle = low + (high - low) / 2;
        let next = sql!(
            "select {SEQ}, {column} < {time} from {messages} {IN_ORDER} limit 1",
            SEQ,
            column = Sql::fixed(column),
            time,
            messages = between(middle, high - 1),
            IN_ORDER
        );
        match db.optional::<(Seq, bool)>(next).await? {
            Some((seq, true)) => low = seq + 1,
            _ => high = middle,
        }
    }
    Ok(low)
}
