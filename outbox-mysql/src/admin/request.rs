//! Queues operators' requests, which only the leader applies.

use std::collections::{BTreeMap, HashSet};

use outbox_core::store_rules::{RequestPlan, check_exists};
use outbox_core::{RequestAction, Selection, Seq, StoreError};

use super::audit::AuditedTransaction;
use super::selection;
use crate::connect::pool::Db;
use crate::handle::MySqlStore;
use crate::sql::{Sql, sql};

/// Queues a request for the selected messages, and returns how many they are.
pub(crate) async fn submit(
    store: &MySqlStore,
    name: &str,
    action: RequestAction,
    selection: &Selection,
    rate: Option<u32>,
) -> Result<u64, StoreError> {
    // A request must name stored seqs.
    store.sequencer().catch_up().await?;
    let seqs = selection::find_stored(store, name, selection).await?;
    if !seqs.is_empty() {
        let mut tx = AuditedTransaction::begin(store, "queue an operator request").await?;
        check_name(&mut tx, name).await?;
        write(&mut tx, name, action, &seqs, rate).await?;
        tx.commit().await?;
    }
    Ok(seqs.len() as u64)
}

/// Writes the request's rows, and notifies the leader.
pub(super) async fn write(
    tx: &mut AuditedTransaction,
    name: &str,
    action: RequestAction,
    seqs: &[Seq],
    rate: Option<u32>,
) -> Result<(), StoreError> {
    let queued = match action {
        RequestAction::Resend => queued(tx, name, rate).await?,
        _ => HashSet::new(),
    };
    let plan = RequestPlan::new(action, seqs, rate, &queued);
    let parts = plan.parts.iter();
    let inserts = parts.map(|part| insert(name, action, part, plan.rate, false));
    tx.run_all(inserts.collect()).await?;
    notify(tx, name).await?;
    if action == RequestAction::Discard {
        // An earlier resend may have a low rate, and would send them after all.
        cancel_resends(tx, name, seqs).await?;
    }
    let written: usize = plan.parts.iter().map(Vec::len).sum();
    tx.note_any(action.as_str(), name, written as u64).await
}

/// Queues a [retry](outbox_core::Operate::retry).
pub(super) async fn retry(
    store: &MySqlStore,
    name: &str,
    seqs: &[Seq],
    rate: Option<u32>,
) -> Result<(), StoreError> {
    let mut tx = AuditedTransaction::begin(store, "queue an operator request").await?;
    check_name(&mut tx, name).await?;
    write_retry(&mut tx, name, seqs, rate).await?;
    tx.commit().await
}

pub(super) async fn write_retry(
    tx: &mut AuditedTransaction,
    name: &str,
    seqs: &[Seq],
    rate: Option<u32>,
) -> Result<(), StoreError> {
    let (action, queued) = (RequestAction::Resend, queued(tx, name, rate).await?);
    let plan = RequestPlan::retry(seqs, rate, &queued);
    if plan.parts.is_empty() {
        return Ok(());
    }
    let parts = plan.parts.iter();
    let inserts = parts.map(|part| insert(name, action, part, plan.rate, true));
    tx.run_all(inserts.collect()).await?;
    notify(tx, name).await?;
    let written: usize = plan.parts.iter().map(Vec::len).sum();
    tx.note(action.as_str(), name, written as u64).await
}

/// Returns the messages that a resend at `rate` need not name again.
async fn queued(db: &mut Db, name: &str, rate: Option<u32>) -> Result<HashSet<Seq>, StoreError> {
    let resends = queued_resends(db, name).await?.into_iter();
    let resends = resends.filter(|(_, _, slow, _)| rate.is_some() || slow.is_none());
    Ok(resends.map(|(_, seq, ..)| seq).collect())
}

fn insert(
    name: &str,
    action: RequestAction,
    seqs: &[Seq],
    rate: Option<i32>,
    unsent_only: bool,
) -> Sql {
    let request = sql!(
        "insert into outbox_request (destination, action, messages, rate, unsent_only) \
         values ({name}, {action}, {count}, {rate}, {unsent_only})",
        name,
        action = action.as_str(),
        count = seqs.len(),
        rate,
        unsent_only
    );
    if seqs.is_empty() {
        return request;
    }
    let rows = seqs
        .iter()
        .map(|seq| sql!("(last_insert_id(), {seq})", seq));
    sql!(
        "{request}; insert into outbox_request_message (request, seq) values {rows}",
        request,
        rows = Sql::list(rows)
    )
}

/// Makes the leader read its requests again. Its settles wait until this transaction ends.
pub(super) async fn notify(db: &mut Db, name: &str) -> Result<(), StoreError> {
    let bump = sql!(
        "update outbox_destination set control_version = control_version + 1 where name = {name}",
        name
    );
    db.run(bump).await.map(drop)
}

/// Returns the request id, the seq, the rate and `unsent_only` of each message that is to be sent
/// again.
async fn queued_resends(
    db: &mut Db,
    name: &str,
) -> Result<Vec<(i64, Seq, Option<i32>, bool)>, StoreError> {
    db.all(sql!(
        "select o.id, q.seq, o.rate, o.unsent_only from outbox_request o \
                join outbox_request_message q on q.request = o.id \
          where o.destination = {name} and o.action = 'resend'",
        name
    ))
    .await
}

pub(super) async fn resends(db: &mut Db, name: &str) -> Result<u64, StoreError> {
    db.one(sql!(
        "select coalesce(sum(messages), 0) from outbox_request \
          where destination = {name} and action = 'resend'",
        name
    ))
    .await
}

/// Removes messages from the queued resends, and returns how many. The rest of a request gets a new
/// id, so that the leader cannot settle the request as it was. Call [`notify`] first.
pub(super) async fn cancel_resends(
    db: &mut Db,
    name: &str,
    seqs: &[Seq],
) -> Result<u64, StoreError> {
    let named: HashSet<Seq> = seqs.iter().copied().collect();
    let mut requests: BTreeMap<(i64, Option<i32>, bool), Vec<Seq>> = BTreeMap::new();
    for (id, seq, rate, unsent_only) in queued_resends(db, name).await? {
        requests
            .entry((id, rate, unsent_only))
            .or_default()
            .push(seq);
    }
    let (mut statements, mut taken) = (Vec::new(), 0);
    for ((id, rate, unsent_only), all) in requests {
        let rest: Vec<Seq> = all
            .iter()
            .copied()
            .filter(|seq| !named.contains(seq))
            .collect();
        if rest.len() < all.len() {
            taken += all.len() - rest.len();
            statements.push(sql!("delete from outbox_request where id = {id}", id));
            statements.extend(
                (!rest.is_empty())
                    .then(|| insert(name, RequestAction::Resend, &rest, rate, unsent_only)),
            );
        }
    }
    db.run_all(statements).await?;
    Ok(taken as u64)
}

/// # Errors
/// [`StoreError::NotFound`], with the names that exist.
pub(super) async fn check_name(db: &mut Db, name: &str) -> Result<(), StoreError> {
    check_exists(name, &names(db).await?)
}

pub(super) async fn names(db: &mut Db) -> Result<Vec<String>, StoreError> {
    db.all(sql!("select name from outbox_destination order by name"))
        .await
}
