//! Finds the messages that a request names.

use chrono::{DateTime, Utc};
use outbox_core::store_rules::selected;
use outbox_core::{Selection, Seq, StoreError, TopicPattern};

use super::request::check_name;
use crate::connect::pool::Db;
use crate::handle::MySqlStore;
use crate::limits::LIST_MAX;
use crate::schema::erased::erased_among;
use crate::schema::routes::Routes;
use crate::schema::runs::{self, SEQ};
use crate::sequencer::provisional::Provisional;
use crate::sql::{Sql, sql};

const CONTEXT: &str = "select messages";

/// Selects for a preview. It writes nothing, so messages without a seq get a provisional one.
pub(super) async fn find(
    store: &MySqlStore,
    name: &str,
    selection: &Selection,
) -> Result<Vec<Seq>, StoreError> {
    let mut db = store.read(CONTEXT).await?;
    check_name(&mut db, name).await?;
    let mut seqs = select(&mut db, name, selection).await?;
    let filter = match selection {
        Selection::Ids(ids) => sql!("m.id in ({ids})", ids = Sql::list(ids)),
        Selection::Window {
            since,
            until,
            topic,
            key,
        } => window(*since, *until, topic.as_ref(), key.as_deref()),
        Selection::Seqs(named) => {
            let newest = Provisional::read(&mut db, Seq::MAX).await?;
            let range = newest.stored + 1..=newest.last_seq();
            seqs.extend(named.iter().filter(|seq| range.contains(seq)));
            return Ok(selected(seqs));
        }
        // These need a delivery record.
        Selection::Open(_) | Selection::Still(_) | Selection::Dead { .. } => return Ok(seqs),
    };
    let newest = Provisional::read(&mut db, Seq::MAX).await?;
    let routes = Routes::read(&mut db).await?.of(name);
    let query = sql!(
        "select {SEQ} from {newest} and {filter} and {covered}",
        SEQ,
        newest = newest.between(0, Seq::MAX),
        filter,
        covered = routes.condition(0)
    );
    seqs.extend(db.all::<Seq>(query).await?);
    Ok(selected(seqs))
}

/// Selects among the stored seqs, in a snapshot of its own, without the operators' lock.
pub(super) async fn find_stored(
    store: &MySqlStore,
    name: &str,
    selection: &Selection,
) -> Result<Vec<Seq>, StoreError> {
    let mut db = store.read(CONTEXT).await?;
    check_name(&mut db, name).await?;
    select(&mut db, name, selection).await
}

fn window(
    since: DateTime<Utc>,
    until: DateTime<Utc>,
    topic: Option<&TopicPattern>,
    key: Option<&str>,
) -> Sql {
    sql!(
        "m.created_at >= {since} and m.created_at < {until} \
         and ({topic} is null or m.topic like {topic}) and ({key} is null or m.message_key = {key})",
        since,
        until,
        topic = topic.map(TopicPattern::to_like),
        key
    )
}

/// Returns the selected seqs, sorted. Erased messages are left out.
async fn select(db: &mut Db, name: &str, selection: &Selection) -> Result<Vec<Seq>, StoreError> {
    let covered = Routes::read(db).await?.of(name).condition(0);
    let queries: Vec<Sql> = match selection {
        Selection::Ids(ids) | Selection::Open(ids) => {
            let open = matches!(selection, Selection::Open(_));
            let query = |ids: &[uuid::Uuid]| {
                sql!(
                    "select {SEQ} from {messages} where m.id in ({ids}) \
                        and ({covered} and not {open} or (select count(*) from outbox_delivery d \
                              where d.destination = {name} and d.seq = {SEQ} \
                                and not ({open} and d.state = 'discarded')) > 0)",
                    SEQ,
                    messages = runs::scanned(),
                    ids = Sql::list(ids),
                    covered,
                    open,
                    name
                )
            };
            ids.chunks(LIST_MAX).map(query).collect()
        }
        Selection::Seqs(seqs) => {
            let query =
                |seqs: &[Seq]| sql!("select j.seq from {messages}", messages = runs::among(seqs));
            seqs.chunks(LIST_MAX).map(query).collect()
        }
        Selection::Still(seqs) => in_states(name, seqs, &["dead", "expired"]),
        Selection::Dead {
            since,
            until,
            expired,
        } => vec![sql!(
            "select d.seq from outbox_delivery d {message} \
              where d.destination = {name} and (d.state = 'dead' or {expired} and d.state = 'expired') \
                and ({since} is null or m.created_at >= {since}) \
                and ({until} is null or m.created_at < {until}) and {not_discarded}",
            message = runs::at("d.seq"),
            name,
            expired,
            since,
            until,
            not_discarded = not_discarded(name)
        )],
        Selection::Window {
            since,
            until,
            topic,
            key,
        } => {
            let from = runs::first_since(db, *since).await?;
            vec![sql!(
                "select {SEQ} from {messages} and {filter} and {covered}",
                SEQ,
                messages = runs::between(from, Seq::MAX),
                filter = window(*since, *until, topic.as_ref(), key.as_deref()),
                covered
            )]
        }
    };
    run(db, queries).await
}

/// Returns those of `seqs` whose next attempt would read an edit, sorted.
pub(super) async fn editable(
    db: &mut Db,
    name: &str,
    seqs: &[Seq],
) -> Result<Vec<Seq>, StoreError> {
    run(db, in_states(name, seqs, &["dead", "expired", "retrying"])).await
}

/// A discard counts from when it is requested, before the leader has applied it.
fn not_discarded(name: &str) -> Sql {
    sql!(
        "(select count(*) from outbox_request_message q \
                 straight_join outbox_request o on o.id = q.request \
           where q.seq = d.seq and o.destination = {name} and o.action = 'discard') = 0",
        name
    )
}

fn in_states(name: &str, seqs: &[Seq], states: &[&str]) -> Vec<Sql> {
    let query = |seqs: &[Seq]| {
        sql!(
            "select d.seq from outbox_delivery d \
              where d.destination = {name} and d.seq in ({seqs}) \
                and d.state in ({states}) and {not_discarded}",
            name,
            seqs = Sql::list(seqs),
            states = Sql::list(states),
            not_discarded = not_discarded(name)
        )
    };
    seqs.chunks(LIST_MAX).map(query).collect()
}

async fn run(db: &mut Db, queries: Vec<Sql>) -> Result<Vec<Seq>, StoreError> {
    let mut seqs = Vec::new();
    for query in queries {
        seqs.extend(db.all::<Seq>(query).await?);
    }
    let erased = erased_among(db, &seqs).await?;
    seqs.retain(|seq| !erased.contains(seq));
    Ok(selected(seqs))
}
