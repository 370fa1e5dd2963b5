//! The statements of a settlement, around `outbox_settle`, which verifies the lease.

use std::collections::HashMap;

use outbox_core::store_rules::{error_text, is_attempt};
use outbox_core::{DeliveryState, Exception, Seq, Settlement, StoreError, WAITING_FOR_TARGET};

use crate::connect::pool::Db;
use crate::limits::STATEMENT_ROWS;
use crate::sql::{Sql, sql};

/// The SQLSTATE of a scalar subquery with two rows.
pub(crate) const BEHIND: &str = "21000";

/// Returns a statement that fails with [`BEHIND`] if the stored cursor is below `settled`, where the
/// session left it. Only an error stops the rest of a packet, and `signal` has no condition.
pub(crate) fn check_cursor(name: &str, settled: Seq) -> Sql {
    sql!(
        "select (select 1 union all \
                 select 1 from outbox_progress where destination = {name} and cursor_seq < {settled})",
        name,
        settled
    )
}

/// Returns `settlement` with the stored errors of the messages that only wait, if there are any.
/// They are read first, because the relay's role may replace a record but not update it.
pub(crate) async fn keeping_errors(
    db: &mut Db,
    name: &str,
    settlement: &Settlement,
) -> Result<Option<Settlement>, StoreError> {
    let waits = |record: &&Exception| record.last_error.as_deref() == Some(WAITING_FOR_TARGET);
    let waiting = settlement.upsert.iter().filter(waits);
    let waiting: Vec<Seq> = waiting.map(|record| record.seq).collect();
    let mut errors: HashMap<Seq, String> = HashMap::new();
    for seqs in waiting.chunks(STATEMENT_ROWS) {
        let stored = sql!(
            "select seq, last_error from outbox_delivery force index (primary) \
              where destination = {name} and seq in ({seqs}) and last_error <> {WAITING_FOR_TARGET}",
            name,
            seqs = Sql::list(seqs),
            WAITING_FOR_TARGET
        );
        errors.extend(db.all::<(Seq, String)>(stored).await?);
    }
    if errors.is_empty() {
        return Ok(None);
    }
    let mut keeping = settlement.clone();
    for record in &mut keeping.upsert {
        if let Some(error) = errors.remove(&record.seq) {
            record.last_error = Some(error);
        }
    }
    Ok(Some(keeping))
}

pub(crate) fn statements(name: &str, settlement: &Settlement) -> Vec<Sql> {
    let mut all = Vec::new();
    for seqs in settlement.remove.chunks(STATEMENT_ROWS) {
        let sent = seqs
            .iter()
            .map(|seq| sql!("({name}, {seq}, utc_timestamp(6))", name, seq));
        all.push(sql!(
            "replace into outbox_sent_late (destination, seq, sent_at) values {sent}; \
             delete d from outbox_delivery d force index (primary) \
              where d.destination = {name} and d.seq in ({seqs})",
            sent = Sql::list(sent),
            name,
            seqs = Sql::list(seqs)
        ));
    }
    for records in settlement.upsert.chunks(STATEMENT_ROWS) {
        all.push(sql!(
            "replace into outbox_delivery (destination, seq, topic, message_key, state, attempts, \
                 next_attempt, last_error, redelivery, blocks_key, updated_at) values {rows}",
            rows = Sql::list(records.iter().map(|record| delivery(name, record)))
        ));
        if records.iter().any(is_attempt) {
            let attempts = records.iter().filter(|record| is_attempt(record));
            all.push(sql!(
                "insert ignore into outbox_attempt \
                     (destination, seq, redelivery, number, failed_at, error) values {rows}",
                rows = Sql::list(attempts.map(|record| attempt(name, record)))
            ));
        }
    }
    for (key, from) in &settlement.markers {
        let (topic, key) = (&key.topic, &key.key);
        all.push(match from {
            Some(from) => sql!(
                "replace into outbox_parked_key (destination, topic, message_key, from_seq) \
                 values ({name}, {topic}, {key}, {from})",
                name,
                topic,
                key,
                from
            ),
            None => sql!(
                "delete from outbox_parked_key \
                  where destination = {name} and topic = {topic} and message_key = {key}",
                name,
                topic,
                key
            ),
        });
    }
    all
}

fn delivery(name: &str, record: &Exception) -> Sql {
    let can_be_due = matches!(
        record.state,
        DeliveryState::Retrying | DeliveryState::Scheduled
    );
    sql!(
        "({name}, {seq}, {topic}, {key}, {state}, {attempts}, {due}, {error}, {redelivery}, \
          {blocks_key}, utc_timestamp(6))",
        name,
        seq = record.seq,
        topic = record.topic,
        key = record.key,
        state = record.state.as_str(),
        attempts = record.attempts,
        due = record.next_attempt.filter(|_| can_be_due),
        error = record.last_error.as_deref().map(error_text),
        redelivery = record.redelivery,
        blocks_key = record.blocks_key
    )
}

fn attempt(name: &str, record: &Exception) -> Sql {
    sql!(
        "({name}, {seq}, {redelivery}, {number}, utc_timestamp(6), {error})",
        name,
        seq = record.seq,
        redelivery = record.redelivery,
        number = record.attempts,
        error = record.last_error.as_deref().map(error_text)
    )
}
