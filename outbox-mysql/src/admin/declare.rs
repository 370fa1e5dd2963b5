//! Declares destinations and their routes.

use outbox_core::fleet::Amendment;
use outbox_core::store_rules::{Declaration, check_destination};
use outbox_core::{BrokerChange, Destination, Seq, Start, StoreError, TopicPattern};
use uuid::Uuid;

use super::audit::AuditedTransaction;
use super::catch_up;
use crate::connect::pool::Db;
use crate::error::other;
use crate::handle::MySqlStore;
use crate::schema::destination::config;
use crate::schema::{routes, runs};
use crate::sql::row::get;
use crate::sql::{Sql, sql};

const CONTEXT: &str = "declare the destinations";

/// Creates or updates destinations, in one transaction.
pub(crate) async fn declare(
    store: &MySqlStore,
    destinations: &[Destination],
) -> Result<(), StoreError> {
    let wanted: Vec<_> = destinations.iter().map(|one| (one, None)).collect();
    write(store, &wanted).await.map(drop)
}

/// A destination, and its amendment if a relay's settings come with it.
pub(super) type Wanted<'a> = (&'a Destination, Option<&'a Amendment>);

/// Returns the number of skipped messages that it queued, or `None` if an amendment is outdated.
pub(super) async fn write(
    store: &MySqlStore,
    wanted: &[Wanted<'_>],
) -> Result<Option<u64>, StoreError> {
    for (destination, _) in wanted {
        check_destination(destination)?;
    }
    let known = declared(&mut store.db(CONTEXT).await?).await?;
    let depends_on_last_seq = |(new, _): &Wanted<'_>| match find(&known, new) {
        Some((old, _)) => old.patterns != new.patterns,
        None => new.start != Start::Beginning,
    };
    // A message that was committed before a change must have its seq before it, too.
    if wanted.iter().any(depends_on_last_seq) {
        store.sequencer().catch_up().await?;
    }
    let mut tx = AuditedTransaction::begin(store, CONTEXT).await?;
    let mut known = declared(&mut tx).await?;
    // Searching for a start takes time, so it comes before the sequencer is locked out.
    let mut starts = Vec::new();
    for (destination, amendment) in wanted {
        if let Some(amendment) = amendment {
            let stored = stored(&mut tx, &destination.name).await?;
            if !amendment.applies_to(stored.as_ref().map(|(json, _)| json.as_str())) {
                return tx.commit().await.map(|()| None);
            }
        }
        starts.push(match find(&known, destination) {
            None => start(&mut tx, destination.start).await?,
            Some(_) => 0,
        });
    }
    let mut queued = 0;
    for (&(destination, amendment), cursor) in wanted.iter().zip(starts) {
        match find(&known, destination) {
            Some((old, paused)) => change(&mut tx, old, *paused, (destination, amendment)).await?,
            None => {
                create(&mut tx, (destination, amendment), cursor).await?;
                known.push((destination.clone(), destination.paused));
            }
        }
        for (pattern, from) in amendment.iter().flat_map(|one| &one.catch_up) {
            queued += catch_up::send(&mut tx, destination, pattern, *from).await?;
        }
    }
    tx.commit().await.map(|()| Some(queued))
}

fn find<'a>(
    known: &'a [(Destination, bool)],
    wanted: &Destination,
) -> Option<&'a (Destination, bool)> {
    known.iter().find(|(old, _)| old.name == wanted.name)
}

/// Returns each destination as it was declared, and whether it is paused, by name.
pub(crate) async fn declared(db: &mut Db) -> Result<Vec<(Destination, bool)>, StoreError> {
    let query = sql!("select config, paused from outbox_destination order by name");
    db.map(query, |row| {
        Ok((config(&get::<String>(row, 0)?)?, get(row, 1)?))
    })
    .await
}

/// Returns the last epoch of a name that a destination had, and the destination's present name.
pub(super) async fn former(
    db: &mut Db,
    name: &str,
) -> Result<Option<(i64, Option<String>)>, StoreError> {
    db.optional(sql!(
        "select epoch, renamed_to from outbox_former_name where name = {name}",
        name
    ))
    .await
}

/// Returns the cursor of a new destination.
async fn start(db: &mut Db, start: Start) -> Result<Seq, StoreError> {
    let last = runs::last_seq(db).await?;
    Ok(match start {
        Start::End => last,
        Start::At(time) => runs::first_since(db, time).await? - 1,
        Start::Beginning => runs::first(db, 1, sql!("true"))
            .await?
            .map_or(last, |(seq, _)| seq - 1),
    })
}

async fn create(
    tx: &mut AuditedTransaction,
    (destination, amendment): Wanted<'_>,
    cursor: Seq,
) -> Result<(), StoreError> {
    let name = &destination.name;
    let (epoch, renamed_to) = former(tx, name).await?.unzip();
    let plan = Declaration::create(destination, renamed_to.flatten().as_deref())?;
    // Brokers must not attribute the messages of an earlier destination of this name to this one.
    let publisher = match epoch {
        Some(_) => format!("{name}.{:08x}", Uuid::now_v7().as_u128() as u32),
        None => name.clone(),
    };
    tx.note("declare", name, 0).await?;
    tx.run(sql!(
        "insert into outbox_destination (name, config, paused, publisher) \
         values ({name}, {config}, {paused}, {publisher}); \
         insert ignore into outbox_lease (destination, epoch, changed_at) \
         values ({name}, {epoch}, utc_timestamp(6)); \
         insert ignore into outbox_progress (destination, start_seq, cursor_seq, settled_at) \
         values ({name}, {cursor}, {cursor}, utc_timestamp(6))",
        name,
        config = text(plan.json(None, amendment, (cursor, cursor)))?,
        paused = plan.paused,
        publisher,
        epoch = epoch.unwrap_or(0),
        cursor
    ))
    .await?;
    // If only the declaration was lost, as by TRUNCATE, the destination resumes at its cursor.
    let kept = sql!(
        "delete from outbox_route where destination = {name} and to_seq is null; \
         select start_seq from outbox_progress where destination = {name}",
        name
    );
    let cursor: Seq = tx.one(kept).await?;
    // What the new destination covers and will read is no longer unrouted.
    let covered = plan
        .open
        .iter()
        .map(|pattern| sql!("topic like {like}", like = pattern.to_like()));
    let covered = Sql::join(covered, " or ", "false");
    tx.run(sql!(
        "delete from outbox_unrouted where first_seq > {cursor} and ({covered})",
        cursor,
        covered
    ))
    .await?;
    routes::begin_change(tx).await?;
    open_routes(tx, name, &plan.open, cursor + 1).await
}

async fn change(
    tx: &mut AuditedTransaction,
    old: &Destination,
    paused: bool,
    (new, amendment): Wanted<'_>,
) -> Result<(), StoreError> {
    let routed: Vec<String> = old.patterns.iter().map(ToString::to_string).collect();
    let plan = Declaration::update(new, old, paused, &routed);
    let Some(plan) = plan.or_else(|| amendment.map(|_| Declaration::keep(old, paused))) else {
        return Ok(());
    };
    let name = &new.name;
    tx.note("declare", name, 0).await?;
    if plan.paused != paused {
        tx.note_pause(name, plan.paused).await?;
    }
    // Operators lock the destination before the sequencer's head.
    tx.run(sql!(
        "update outbox_destination set paused = {paused}, control_version = control_version + 1 \
          where name = {name}",
        paused = plan.paused,
        name
    ))
    .await?;
    let last = change_routes(tx, name, &plan).await?;
    let (json, cursor) = stored(tx, name).await?.unwrap_or_default();
    let update = sql!(
        "update outbox_destination set config = {config} where name = {name}",
        config = text(plan.json(Some(&json), amendment, (cursor, last)))?,
        name
    );
    tx.run(update).await.map(drop)
}

/// Returns the seq after which the new routes begin, or 0 if no route changes.
async fn change_routes(db: &mut Db, name: &str, plan: &Declaration) -> Result<Seq, StoreError> {
    if plan.close.is_empty() && plan.open.is_empty() {
        return Ok(0);
    }
    let last = routes::begin_change(db).await?;
    db.run(sql!(
        "update outbox_route set to_seq = {last} \
          where destination = {name} and to_seq is null and pattern in ({patterns}); \
         delete from outbox_route where destination = {name} and to_seq < from_seq",
        last,
        name,
        patterns = Sql::list(&plan.close)
    ))
    .await?;
    open_routes(db, name, &plan.open, last + 1).await?;
    Ok(last)
}

pub(super) async fn open_routes(
    db: &mut Db,
    name: &str,
    patterns: &[TopicPattern],
    from: Seq,
) -> Result<(), StoreError> {
    let inserts = patterns.iter().map(|pattern| {
        sql!(
            "insert into outbox_route (destination, pattern, from_seq) values ({name}, {pattern}, {from})",
            name,
            pattern = pattern.as_str(),
            from
        )
    });
    db.run_all(inserts.collect()).await
}

/// Returns the JSON that replaces the declaration of `name`.
pub(super) async fn replacement(
    db: &mut Db,
    name: &str,
    new: &Destination,
) -> Result<String, StoreError> {
    let (json, cursor) = stored(db, name).await?.unwrap_or_default();
    text(BrokerChange::declaration(&json, new, cursor))
}

/// Returns the declaration of `name` as it is stored, and its cursor.
pub(super) async fn stored(db: &mut Db, name: &str) -> Result<Option<(String, Seq)>, StoreError> {
    db.optional(sql!(
        "select d.config, coalesce(p.cursor_seq, 0) from outbox_destination d \
           left join outbox_progress p on p.destination = d.name where d.name = {name}",
        name
    ))
    .await
}

fn text(json: serde_json::Result<serde_json::Value>) -> Result<String, StoreError> {
    Ok(json.map_err(|e| other(CONTEXT, e))?.to_string())
}
