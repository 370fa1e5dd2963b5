//! Finds due timers without locks, and passes them to the procedures that fire them.

use std::fmt::Write;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::limits::PAGE_BYTES_MAX;
use outbox_core::store_rules::{recur, timer_scope};
use outbox_core::{FiredTimers, HeldTimer, StoreError, StoredTimer, age};
use serde_json::{Value, json};

use super::{COLUMNS, stored};
use crate::connect::pool::Db;
use crate::error::refused;
use crate::handle::MySqlStore;
use crate::schema::identity::Identity;
use crate::sql::{Sql, sql};

/// Timers in one transaction.
const BATCH: u64 = 250;

const CONTEXT: &str = "fire timers";

/// Fires one batch. If other transactions hold most of it, the following timers are tried too.
pub(crate) async fn fire(store: &MySqlStore) -> Result<FiredTimers, StoreError> {
    let mut db = store.db(CONTEXT).await?;
    let (now, earliest) = earliest(&mut db).await?;
    let mut done = FiredTimers::new(0, 0, earliest.map(|at| age(now, at)));
    if done.next_in != Some(Duration::ZERO) {
        return Ok(done);
    }
    check_may_fire(store, &mut db).await?;
    let mut after = Sql::fixed("true");
    loop {
        let due = sql!(
            "select {COLUMNS} from outbox_timer force index (fire_at) \
              where fire_at <= {now} and {after} order by fire_at, name limit {BATCH}",
            COLUMNS,
            now,
            after,
            BATCH
        );
        let due = db.map(due, stored).await?;
        let Some(last) = due.last() else { break };
        let timers = due.iter().map(|timer| item(timer, store, now));
        let call = sql!(
            "call outbox_fire_timers({timers}, {PAGE_BYTES_MAX})",
            timers = timers.collect::<Value>().to_string(),
            PAGE_BYTES_MAX
        );
        let (fired, handled, skipped): (u64, u64, u64) = db.one(call).await?;
        done.fired += fired;
        done.handled += handled;
        if skipped <= BATCH / 2 {
            break;
        }
        after = sql!(
            "(fire_at > {at} or fire_at = {at} and name > {name})",
            at = exact(last.fire_at),
            name = last.name
        );
    }
    done.next_in = next_in(&mut db).await?;
    Ok(done)
}

/// Lists the latest 1,000 timers that have been due for 50 ms.
///
/// InnoDB shows a lock's holder only to logins with `PROCESS`. So a writer's activity is inferred
/// from the timer's id, and from the newest of the last 1,000 messages that has its strict key.
pub(crate) async fn held(store: &MySqlStore) -> Result<Vec<HeldTimer>, StoreError> {
    let select = sql!(
        "select t.name, hex(t.id), newest.n \
           from (select name, id, topic, message_key, fire_at from outbox_timer force index (fire_at) \
                  where fire_at <= utc_timestamp(6) - interval 50000 microsecond \
                  order by fire_at desc limit 1000) t \
                left join (select m.topic, m.message_key, max(m.n) as n \
                             from (select n, topic, message_key from outbox_message \
                                    order by n desc limit 1000) m \
                                  join outbox_topic s on s.name = m.topic and s.strict \
                            group by m.topic, m.message_key) newest \
                  on newest.topic = t.topic and newest.message_key = t.message_key \
          order by t.fire_at desc"
    );
    let rows: Vec<(Vec<u8>, String, Option<String>)> = store.db(CONTEXT).await?.all(select).await?;
    let timers = rows
        .into_iter()
        .map(|(name, id, message)| HeldTimer::new(name, [id].into_iter().chain(message).collect()));
    Ok(timers.collect())
}

/// Waits for one timer, and fires it. InnoDB counts the wait in whole seconds.
pub(crate) async fn fire_held(
    store: &MySqlStore,
    name: &[u8],
    wait: Duration,
) -> Result<Option<u64>, StoreError> {
    let mut db = store.db(CONTEXT).await?;
    let (now, _) = earliest(&mut db).await?;
    let due = sql!(
        "select {COLUMNS} from outbox_timer where name = {name} and fire_at <= {now}",
        COLUMNS,
        name = name[..],
        now
    );
    let Some(timer) = db.map(due, stored).await?.pop() else {
        return Ok(Some(0));
    };
    check_may_fire(store, &mut db).await?;
    let call = sql!(
        "call outbox_fire_held_timer({timer}, {seconds})",
        timer = item(&timer, store, now).to_string(),
        seconds = wait.as_secs().clamp(1, 3_600)
    );
    db.one(call).await
}

async fn check_may_fire(store: &MySqlStore, db: &mut Db) -> Result<(), StoreError> {
    db.check_writable()?;
    let identity = Identity::read(db, store.pool().address_text()).await?;
    identity.resolve().map_err(|problem| {
        let hint = "to make this store the authoritative one, run `outbox adopt`";
        refused(format!("a copy fires no timers: {problem}"), hint)
    })?;
    Ok(())
}

/// Returns the time until the earliest timer is due.
pub(crate) async fn next_in(db: &mut Db) -> Result<Option<Duration>, StoreError> {
    let (now, earliest) = earliest(db).await?;
    Ok(earliest.map(|at| age(now, at)))
}

/// Returns the server's time, and when the earliest timer is due.
pub(crate) async fn earliest(
    db: &mut Db,
) -> Result<(DateTime<Utc>, Option<DateTime<Utc>>), StoreError> {
    db.one(sql!(
        "select utc_timestamp(6), min(fire_at) from outbox_timer"
    ))
    .await
}

/// Returns a timer as it was read and, if it recurs, its next state.
fn item(timer: &StoredTimer, store: &MySqlStore, now: DateTime<Utc>) -> Value {
    let mut item = json!({
        "name": hex(&timer.name),
        "id": timer.id.simple().to_string(),
        "since": exact(timer.since),
        "fire_at": exact(timer.fire_at),
    });
    if timer.cron.is_none() {
        return item;
    }
    let next = recur(timer, &timer_scope(store.database(), store.name()), now);
    item["next_since"] = exact(next.since).into();
    item["next_fire_at"] = exact(next.fire_at).into();
    if let Some(problem) = next.problem {
        item["problem"] = hex(&problem).into();
    }
    if let Some((id, occurrence)) = next.occurrence {
        item["occurrence_id"] = id.simple().to_string().into();
        item["occurrence"] = occurrence.into();
    }
    item
}

/// Formats a stored time. A time literal would change one before the year 1000.
fn exact(time: DateTime<Utc>) -> String {
    time.format("%F %T%.6f").to_string()
}

fn hex(text: &str) -> String {
    text.bytes().fold(String::new(), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}
