//! Visits: one short connection that checks an idle store for work.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{Seq, StoreError, Visit, Visitable, Visited, Visitor, age};

use crate::connect::pool::{Db, Lane, Pool};
use crate::connect::{ConnectionSettings, Connector};
use crate::enqueue::timers;
use crate::error::{LOCK_WAIT_TIMEOUT, number, other};
use crate::limits::{VISIT_DEAD_MAX, VISIT_LOCK_SECONDS};
use crate::schema::destination::config;
use crate::schema::runs;
use crate::schema::version::check_version;
use crate::sequencer::head::{Head, waiting};
use crate::sequencer::integrity;
use crate::sql::{Sql, sql};

const CONTEXT: &str = "visit the store";

/// The age of a row of `outbox_visit`, in microseconds.
const AGE: Sql =
    Sql::fixed("greatest(timestampdiff(microsecond, visited_at, utc_timestamp(6)), 0)");

/// Checks a store for work. It holds no connection between visits.
pub struct MySqlVisitor {
    pool: Arc<Pool>,
}

impl fmt::Debug for MySqlVisitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MySqlVisitor")
            .field("database", &self.pool.connector.database())
            .finish_non_exhaustive()
    }
}

impl MySqlVisitor {
    /// Takes the arguments of [`MySqlStore::connect_with`](crate::MySqlStore::connect_with), and
    /// does not connect.
    ///
    /// # Errors
    /// [`StoreError::Refused`] for an invalid URL.
    pub fn new(url: &str, settings: ConnectionSettings) -> Result<Self, StoreError> {
        let pool = Pool::new(Connector::new(url, settings)?);
        Ok(Self { pool })
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Visitable for MySqlVisitor {
    async fn visit(&self, instance: &str, valid_for: Duration) -> Result<Visit, StoreError> {
        let mut db = self.pool.get(Lane::General, CONTEXT).await?.private();
        let visit = visit(&mut db, instance, valid_for).await;
        db.close().await;
        // A locked table is not an outage of the server.
        visit.map_err(|error| match is_locked(&error) {
            true => other(CONTEXT, "another session has locked one of its tables"),
            false => error,
        })
    }
}

async fn visit(db: &mut Db, instance: &str, valid_for: Duration) -> Result<Visit, StoreError> {
    db.check_writable()?;
    db.run(sql!(
        "set innodb_lock_wait_timeout = {VISIT_LOCK_SECONDS}, \
             lock_wait_timeout = {VISIT_LOCK_SECONDS}",
        VISIT_LOCK_SECONDS
    ))
    .await?;
    let mut visit = Visit::default();
    db.begin_snapshot().await?;
    check_version(db).await?;
    visit.destinations = destinations(db).await?;
    visit.visitors = visitors(db).await?;
    visit.roster = Some(super::roster::of_visitors(db).await?);
    visit.timer_in = timers::next_in(db).await?;
    db.commit().await?;
    visit.visitors.retain(|one| one.instance != instance);
    if !valid_for.is_zero() {
        let own = Visitor::new(instance.to_owned(), Duration::ZERO, valid_for);
        visit.visitors.push(own);
    }
    match db.run(record(instance, valid_for)).await {
        // A backup may hold the global read lock. The next visit writes the record.
        Err(error) if !is_locked(&error) => Err(error),
        _ => Ok(visit),
    }
}

fn is_locked(error: &StoreError) -> bool {
    let StoreError::Outage(source) = error else {
        return false;
    };
    source.downcast_ref().and_then(number) == Some(LOCK_WAIT_TIMEOUT)
}

fn record(instance: &str, valid_for: Duration) -> Sql {
    match i64::try_from(valid_for.as_micros()).unwrap_or(i64::MAX) {
        0 => sql!(
            "delete from outbox_visit where instance = {instance}",
            instance
        ),
        micros => sql!(
            "insert into outbox_visit (instance, visited_at, valid_for) \
             values ({instance}, utc_timestamp(6), {micros}) \
                 on duplicate key update visited_at = utc_timestamp(6), valid_for = {micros}",
            instance,
            micros
        ),
    }
}

/// Returns the relays whose visit is still valid.
pub(crate) async fn visitors(db: &mut Db) -> Result<Vec<Visitor>, StoreError> {
    let valid = sql!(
        "select instance, {AGE}, valid_for from outbox_visit where {AGE} < valid_for \
          order by instance",
        AGE
    );
    let micros = Duration::from_micros;
    let rows = db.all::<(String, u64, u64)>(valid).await?.into_iter();
    let visitor = |(name, age, valid_for)| Visitor::new(name, micros(age), micros(valid_for));
    Ok(rows.map(visitor).collect())
}

/// Deletes the records that have expired.
pub(crate) async fn prune(db: &mut Db) -> Result<(), StoreError> {
    let expired = sql!("delete from outbox_visit where {AGE} >= valid_for", AGE);
    db.run(expired).await.map(drop)
}

/// An open gap is not work here: its rows are found as soon as they are committed.
async fn destinations(db: &mut Db) -> Result<Vec<Visited>, StoreError> {
    let head = Head::read(db).await?;
    let is_sound = head.is_anchored && head.torn_from.is_none();
    let is_damaged = !is_sound && integrity::survey(db).await?.damage.is_some();
    let unsequenced: Option<i64> = db.optional(waiting(&head.unsequenced, "n", 1)).await?;
    let declared = sql!(
        "select d.config, d.paused, l.owner, p.cursor_seq \
           from outbox_destination d left join outbox_lease l on l.destination = d.name \
                left join outbox_progress p on p.destination = d.name \
          order by d.name"
    );
    let declared: Vec<(String, _, _, Option<Seq>)> = db.all(declared).await?;
    let mut all = Vec::new();
    for (json, paused, owner, cursor) in declared {
        let mut one = Visited::new(config(&json)?);
        let (due, is_asked, has_waiting, dead): (Option<DateTime<Utc>>, bool, _, _) =
            db.one(records(&one.destination.name)).await?;
        (one.paused, one.owner, one.has_waiting, one.dead) = (paused, owner, has_waiting, dead);
        one.due_in = due.map(|due| age(head.now, due));
        one.has_work = is_damaged
            || unsequenced.is_some()
            || cursor != Some(head.last_seq)
            || one.due_in == Some(Duration::ZERO)
            || is_asked
            || one.has_waiting && db.one(has_free_key(&one.destination.name)).await?;
        all.push(one);
    }
    Ok(all)
}

/// Selects the next due time, whether a request waits, whether messages wait, and the dead ones.
fn records(name: &str) -> Sql {
    sql!(
        "select (select d.next_attempt from outbox_delivery d force index (due) {message} \
                  where d.destination = {name} and d.next_attempt is not null \
                  order by d.next_attempt limit 1), \
                exists (select 1 from outbox_request where destination = {name}), \
                exists (select 1 from outbox_parked_key where destination = {name}) \
                or exists (select 1 from outbox_delivery force index (of_state) \
                            where destination = {name} and state in ('retrying', 'parked')), \
                (select count(*) from (select 1 from outbox_delivery force index (of_state) \
                  where destination = {name} and state = 'dead' limit {VISIT_DEAD_MAX}) dead)",
        message = runs::at("d.seq"),
        name,
        VISIT_DEAD_MAX
    )
}

/// Selects whether nothing blocks a key that has parked messages. As for a session, a record
/// without its message does not count.
fn has_free_key(name: &str) -> Sql {
    sql!(
        "select exists (select 1 from ( \
                    select p.topic, p.message_key from ( \
                        select topic, message_key, max(seq) as seq \
                          from outbox_delivery force index (of_state) \
                         where destination = {name} and state = 'parked' \
                         group by topic, message_key) p {last_parked} \
                    union all select topic, message_key from outbox_parked_key \
                     where destination = {name}) k \
              where (select 1 from outbox_delivery d force index (of_key) {message} \
                      where d.destination = {name} and d.topic = k.topic \
                        and d.message_key = k.message_key and d.blocks_key \
                        and d.state in ('retrying', 'dead') limit 1) is null)",
        last_parked = runs::at("p.seq"),
        message = runs::at("d.seq"),
        name
    )
}
