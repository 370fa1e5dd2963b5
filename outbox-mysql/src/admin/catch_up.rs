//! The messages of a topic from before a destination covered it.

use chrono::{DateTime, Utc};
use outbox_core::fleet::Uncovered;
use outbox_core::{Destination, Order, Seq, StoreError, TopicPattern};

use super::audit::AuditedTransaction;
use super::{declare, request};
use crate::connect::pool::Db;
use crate::limits::STATEMENT_ROWS;
use crate::schema::routes::{self, Routes};
use crate::schema::runs::{self, SEQ};
use crate::sql::{Sql, sql};

/// A message's seq, topic and key, and when it is due.
type Skipped = (Seq, String, Option<String>, Option<DateTime<Utc>>);

/// Implements [`Fleet::uncovered`](outbox_core::fleet::Fleet::uncovered).
pub(super) async fn find(
    db: &mut Db,
    name: &str,
    pattern: &TopicPattern,
    from: Seq,
) -> Result<Option<Uncovered>, StoreError> {
    let query = sql!(
        "select count(*), min({SEQ}), min(m.created_at) from {messages}",
        SEQ,
        messages = uncovered(db, name, pattern, (from, Seq::MAX)).await?
    );
    let (count, first, since): (u64, Option<Seq>, Option<DateTime<Utc>>) = db.one(query).await?;
    Ok(first.zip(since).map(|(first, since)| Uncovered {
        count,
        first,
        since,
    }))
}

/// Makes a destination deliver them from seq `from` on, and returns their number. A route covers
/// those above its cursor. The others get delivery records, behind which later messages of their
/// keys wait.
pub(super) async fn send(
    tx: &mut AuditedTransaction,
    destination: &Destination,
    pattern: &TopicPattern,
    from: Seq,
) -> Result<u64, StoreError> {
    let name = &destination.name;
    // A settle waits for this lock, so the cursor stays where it is.
    request::notify(tx, name).await?;
    let last = routes::begin_change(tx).await?;
    let (_, cursor) = declare::stored(tx, name).await?.unwrap_or_default();
    let messages = uncovered(tx, name, pattern, (from, last)).await?;
    let seqs: Vec<Seq> = tx
        .all(sql!("select {SEQ} from {messages}", SEQ, messages))
        .await?;
    if seqs.is_empty() {
        return Ok(0);
    }
    let (passed, ahead): (Vec<Seq>, Vec<Seq>) = seqs.iter().partition(|seq| **seq <= cursor);
    for seqs in passed.chunks(STATEMENT_ROWS) {
        record(tx, destination, seqs).await?;
    }
    tx.run(sql!(
        "insert into outbox_route (destination, pattern, from_seq, to_seq) \
         values ({name}, {pattern}, {from}, {last}); \
         delete from outbox_unrouted where topic like {like} and first_seq >= {from}",
        name,
        pattern = pattern.as_str(),
        like = pattern.to_like(),
        from,
        last
    ))
    .await?;
    if !ahead.is_empty() {
        // The leader may have read past them under the old routes, and must not settle that.
        tx.run(sql!(
            "update outbox_lease set owner = null, epoch = epoch + 1, changed_at = utc_timestamp(6) \
              where destination = {name} and owner is not null",
            name
        ))
        .await?;
    }
    tx.note("resend", name, seqs.len() as u64).await?;
    Ok(seqs.len() as u64)
}

/// Writes the delivery records of `seqs`. It reads first, because `INSERT … SELECT` would lock the
/// messages.
async fn record(db: &mut Db, destination: &Destination, seqs: &[Seq]) -> Result<(), StoreError> {
    let query = sql!(
        "select {SEQ}, m.topic, m.message_key, if(m.deliver_after > utc_timestamp(6), m.deliver_after, null) \
           from {messages}",
        SEQ,
        messages = runs::among(seqs)
    );
    let messages: Vec<Skipped> = db.all(query).await?;
    let rows = messages.into_iter().map(|(seq, topic, key, due)| {
        let state = match destination.order == Order::Key && key.is_some() && due.is_none() {
            true => sql!("'parked', null"),
            false => sql!("'scheduled', coalesce({due}, utc_timestamp(6))", due),
        };
        sql!(
            "({name}, {seq}, {topic}, {key}, {state}, 0, 0, false, utc_timestamp(6))",
            name = destination.name,
            seq,
            topic,
            key,
            state
        )
    });
    let rows: Vec<Sql> = rows.collect();
    if rows.is_empty() {
        return Ok(());
    }
    let insert = sql!(
        "insert ignore into outbox_delivery (destination, seq, topic, message_key, state, next_attempt, \
                attempts, redelivery, blocks_key, updated_at) values {rows}",
        rows = Sql::list(rows)
    );
    db.run(insert).await.map(drop)
}

/// Returns the `from` and `where` clauses for the messages of `pattern` that `name` does not cover.
async fn uncovered(
    db: &mut Db,
    name: &str,
    pattern: &TopicPattern,
    (from, to): (Seq, Seq),
) -> Result<Sql, StoreError> {
    Ok(sql!(
        "{messages} and m.topic like {like} and not {covered}",
        messages = runs::between(from, to),
        like = pattern.to_like(),
        covered = Routes::read(db).await?.of(name).condition(from)
    ))
}
