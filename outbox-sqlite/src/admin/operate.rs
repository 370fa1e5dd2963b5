//! Decisions about destinations, resends, and messages that no route covers.

use async_trait::async_trait;
use outbox_core::store_rules::{check_not_led, check_rename};
use outbox_core::{Operate, Removal, RequestAction, Selection, Seq, Served, StoreError};
use sqlx::sqlite::{SqliteArguments, SqliteRow};
use sqlx::{AssertSqlSafe, Sqlite, SqliteConnection};

use super::declare::renamed_to;
use super::{audit, request};
use crate::error::failed;
use crate::handle::SqliteStore;
use crate::limits::RELAY_SILENCE_MAX;
use crate::schema::audit::note;
use crate::schema::destination::config;
use crate::schema::routes::Routes;
use crate::schema::row::{get, now};
use crate::schema::sequence::last_seq;

const CONTEXT: &str = "update a destination";

/// Each lease's owner, and the time of the last change of the lease or heartbeat of its owner.
const SERVED: &str = "SELECT d.config, d.paused, l.owner, r.beat_at, \
     max(coalesce(l.changed_at, 0), coalesce(r.beat_at, 0)) \
     FROM outbox_destination d JOIN outbox_lease l ON l.destination = d.name \
     LEFT JOIN outbox_relay r ON r.instance = l.owner ORDER BY d.name";

const PAUSE: &str = "UPDATE outbox_destination SET paused = ?2, \
     control_version = control_version + 1 WHERE name = ?1 AND paused <> ?2";

const ROWS: &str = "SELECT coalesce(sum(state IN ('retrying', 'parked', 'scheduled')), 0), \
     coalesce(sum(state = 'dead'), 0) FROM outbox_delivery WHERE destination = ?";

/// Keeps the last epoch of a name, because brokers remember it after the destination is gone.
const RETIRE_NAME: &str = "INSERT INTO outbox_removed (name, epoch) \
     SELECT destination, epoch FROM outbox_lease WHERE destination = ? \
     ON CONFLICT (name) DO UPDATE SET epoch = max(epoch, excluded.epoch)";

/// What refers to a destination by its name.
const RENAME: [&str; 10] = [
    "UPDATE outbox_destination SET config = json_set(config, '$.name', ?2), \
         former = json_insert(former, '$[#]', name), name = ?2, \
         control_version = control_version + 1 WHERE name = ?1",
    "UPDATE outbox_route SET destination = ?2 WHERE destination = ?1",
    "UPDATE outbox_lease SET destination = ?2, epoch = max(epoch, \
         coalesce((SELECT epoch FROM outbox_removed WHERE name = ?2), 0)) WHERE destination = ?1",
    "UPDATE outbox_progress SET destination = ?2 WHERE destination = ?1",
    "UPDATE outbox_delivery SET destination = ?2 WHERE destination = ?1",
    "UPDATE outbox_parked_key SET destination = ?2 WHERE destination = ?1",
    "UPDATE outbox_request SET destination = ?2 WHERE destination = ?1",
    "UPDATE outbox_progress_history SET destination = ?2 WHERE destination = ?1",
    "UPDATE outbox_edited SET destination = ?2 WHERE destination = ?1",
    "UPDATE outbox_sent_late SET destination = ?2 WHERE destination = ?1",
];

#[async_trait]
#[outbox_macros::outline]
impl Operate for SqliteStore {
    async fn destinations(&self) -> Result<Vec<Served>, StoreError> {
        served(&mut *self.read().await?).await
    }

    async fn pause(&self, destination: &str, paused: bool) -> Result<(), StoreError> {
        let mut tx = audit::AuditedTransaction::begin(self).await?;
        request::check_name(&mut tx, destination).await?;
        let pause = sqlx::query(PAUSE).bind(destination.to_owned()).bind(paused);
        let changed = pause.execute(&mut *tx).await;
        if changed.map_err(|e| failed(CONTEXT, e))?.rows_affected() > 0 {
            audit::note_pause(&mut tx, destination, paused).await?;
        }
        tx.commit().await
    }

    async fn removal(&self, destination: &str) -> Result<Removal, StoreError> {
        let mut tx = self.read().await?;
        request::check_name(&mut tx, destination).await?;
        let covered = Routes::read(&mut tx, 0).await?.condition(destination);
        let pending = format!(
            "SELECT count(*) FROM outbox_message m WHERE {covered} AND m.seq > \
             (SELECT cursor FROM outbox_progress WHERE destination = ?)"
        );
        let pending = sqlx::query(AssertSqlSafe(pending)).bind(destination.to_owned());
        let pending = one(&mut tx, pending).await?;
        let rows = sqlx::query(ROWS).bind(destination.to_owned());
        let rows = one(&mut tx, rows).await?;
        Ok(Removal {
            pending: get(&pending, 0)?,
            waiting: get(&rows, 0)?,
            dead: get(&rows, 1)?,
        })
    }

    async fn remove(&self, destination: &str) -> Result<(), StoreError> {
        const REMOVE: &str = "DELETE FROM outbox_destination WHERE name = ?";
        let mut tx = audit::AuditedTransaction::begin(self).await?;
        request::check_name(&mut tx, destination).await?;
        check_idle(&mut tx, destination).await?;
        run(
            &mut tx,
            sqlx::query(RETIRE_NAME).bind(destination.to_owned()),
        )
        .await?;
        run(&mut tx, sqlx::query(REMOVE).bind(destination.to_owned())).await?;
        note(&mut tx, "remove", destination, 0).await?;
        tx.commit().await
    }

    async fn rename(&self, old: &str, new: &str) -> Result<(), StoreError> {
        let mut tx = audit::AuditedTransaction::begin(self).await?;
        let existing = request::names(&mut tx).await?;
        let renamed_to = renamed_to(&mut tx, new).await?;
        check_rename(old, new, &existing, renamed_to.as_deref())?;
        check_idle(&mut tx, old).await?;
        // The new name may be one of its former names.
        const RECLAIM_NAME: &str = "UPDATE outbox_destination SET former = (SELECT json_group_array(value) \
             FROM json_each(former) WHERE value <> ?2) WHERE name = ?1";
        let reclaim = sqlx::query(RECLAIM_NAME).bind(old.to_owned());
        run(&mut tx, reclaim.bind(new.to_owned())).await?;
        run(&mut tx, sqlx::query(RETIRE_NAME).bind(old.to_owned())).await?;
        run(&mut tx, sqlx::query("PRAGMA defer_foreign_keys = ON")).await?;
        for sql in RENAME {
            let rename = sqlx::query(sql).bind(old.to_owned()).bind(new.to_owned());
            run(&mut tx, rename).await?;
        }
        note(&mut tx, "rename", &format!("{old} to {new}"), 0).await?;
        tx.commit().await
    }

    async fn count(&self, destination: &str, selection: &Selection) -> Result<u64, StoreError> {
        request::count(self, destination, selection).await
    }

    async fn resend(
        &self,
        destination: &str,
        selection: &Selection,
        rate: Option<u32>,
    ) -> Result<u64, StoreError> {
        request::submit(self, destination, RequestAction::Resend, selection, rate).await
    }

    async fn retry(
        &self,
        destination: &str,
        seqs: &[Seq],
        rate: Option<u32>,
    ) -> Result<(), StoreError> {
        request::retry(self, destination, seqs, rate).await
    }

    async fn resends(&self, destination: &str) -> Result<u64, StoreError> {
        const RESENDS: &str = "SELECT coalesce(sum(json_array_length(seqs)), 0) FROM outbox_request \
             WHERE destination = ? AND action = 'resend'";
        let mut tx = self.read().await?;
        request::check_name(&mut tx, destination).await?;
        let resends = sqlx::query(RESENDS).bind(destination.to_owned());
        get(&one(&mut tx, resends).await?, 0)
    }

    async fn cancel_resends(&self, destination: &str) -> Result<u64, StoreError> {
        const CANCEL: &str = "DELETE FROM outbox_request WHERE destination = ? AND action = 'resend' \
             RETURNING json_array_length(seqs)";
        let mut tx = audit::AuditedTransaction::begin(self).await?;
        request::check_name(&mut tx, destination).await?;
        let gone = sqlx::query(CANCEL).bind(destination.to_owned());
        let gone = gone.fetch_all(&mut *tx).await;
        let gone = gone.map_err(|e| failed(CONTEXT, e))?;
        let gone = gone.iter().map(|row| get::<u64>(row, 0));
        let gone = gone.sum::<Result<u64, _>>()?;
        if gone > 0 {
            note(&mut tx, "cancel", destination, gone).await?;
        }
        tx.commit().await?;
        Ok(gone)
    }

    async fn take_back(&self, destination: &str, seqs: &[Seq]) -> Result<u64, StoreError> {
        let mut tx = audit::AuditedTransaction::begin(self).await?;
        request::check_name(&mut tx, destination).await?;
        let taken = request::cancel_resends(&mut tx, destination, seqs).await?;
        if taken > 0 {
            note(&mut tx, "cancel", destination, taken).await?;
        }
        tx.commit().await?;
        Ok(taken)
    }

    async fn resend_unrouted(
        &self,
        topic: &str,
        destinations: &[String],
    ) -> Result<u64, StoreError> {
        const ROUTE: &str = "INSERT INTO outbox_route (destination, pattern, from_seq, to_seq) \
             VALUES (?, ?, ?, ?)";
        let mut read = self.read().await?;
        for destination in destinations {
            request::check_name(&mut read, destination).await?;
        }
        let Some(first) = first_unrouted(&mut read, topic).await? else {
            return Ok(0);
        };
        let searched = last_seq(&mut read).await?;
        let mut missed = unrouted_from(&mut read, topic, first).await?;
        drop(read);
        // Under the write lock, only the messages that arrived meanwhile remain to be searched.
        let mut tx = audit::AuditedTransaction::begin(self).await?;
        if first_unrouted(&mut tx, topic).await?.is_none() {
            return Ok(0);
        }
        missed.extend(unrouted_from(&mut tx, topic, searched + 1).await?);
        let last = last_seq(&mut tx).await?;
        for destination in destinations {
            // With this route, the destination reads those after its cursor in its ordinary pages.
            let route = sqlx::query(ROUTE)
                .bind(destination.to_owned())
                .bind(topic.to_owned())
                .bind(first)
                .bind(last);
            run(&mut tx, route).await?;
            request::write(&mut tx, destination, RequestAction::Resend, &missed, None).await?;
        }
        if destinations.is_empty() {
            note(&mut tx, "forget_unrouted", topic, missed.len() as u64).await?;
        }
        delete_unrouted(&mut tx, topic).await?;
        tx.commit().await?;
        Ok(missed.len() as u64)
    }

    async fn forget_unrouted(&self, topic: &str) -> Result<u64, StoreError> {
        let mut tx = audit::AuditedTransaction::begin(self).await?;
        let count = delete_unrouted(&mut tx, topic).await?;
        if count > 0 {
            note(&mut tx, "forget_unrouted", topic, count).await?;
        }
        tx.commit().await?;
        Ok(count)
    }
}

type Query<'a> = sqlx::query::Query<'a, Sqlite, SqliteArguments>;

async fn run(tx: &mut SqliteConnection, query: Query<'_>) -> Result<(), StoreError> {
    query
        .execute(tx)
        .await
        .map(drop)
        .map_err(|e| failed(CONTEXT, e))
}

async fn one(tx: &mut SqliteConnection, query: Query<'_>) -> Result<SqliteRow, StoreError> {
    query.fetch_one(tx).await.map_err(|e| failed(CONTEXT, e))
}

/// Checks that no live relay leads the destination.
async fn check_idle(tx: &mut SqliteConnection, name: &str) -> Result<(), StoreError> {
    let all = served(tx).await?;
    let led_by = all.into_iter().find(|d| d.name == name);
    check_not_led(name, led_by.and_then(|d| d.led_by).as_deref())
}

/// Returns each destination with the relay that leads it.
pub(crate) async fn served(tx: &mut SqliteConnection) -> Result<Vec<Served>, StoreError> {
    let rows = sqlx::query(SERVED).fetch_all(tx).await;
    let now = now();
    let silent = now - RELAY_SILENCE_MAX.as_micros() as i64;
    let mut all = Vec::new();
    for row in rows.map_err(|e| failed(CONTEXT, e))? {
        let declared = config(get(&row, 0)?)?;
        let (beat_at, since): (Option<i64>, i64) = (get(&row, 3)?, get(&row, 4)?);
        let alive = beat_at.is_some_and(|at| at > silent);
        let led_by = get::<Option<String>>(&row, 2)?.filter(|_| alive);
        // A lease from before the column `changed_at` has no known idle time.
        let idle = if since > 0 { now - since } else { 0 };
        all.push(Served {
            name: declared.name,
            patterns: declared.patterns.into_iter().map(String::from).collect(),
            paused: get(&row, 1)?,
            idle_seconds: led_by.is_none().then(|| idle.max(0) as f64 / 1_000_000.0),
            led_by,
        });
    }
    Ok(all)
}

async fn first_unrouted(tx: &mut SqliteConnection, topic: &str) -> Result<Option<Seq>, StoreError> {
    const FIRST: &str = "SELECT first FROM outbox_unrouted WHERE topic = ?";
    let row = sqlx::query(FIRST).bind(topic.to_owned());
    let row = row.fetch_optional(tx).await;
    let row = row.map_err(|e| failed(CONTEXT, e))?;
    row.map(|row| get(&row, 0)).transpose()
}

/// Messages of `topic` from a seq on that no destination covers.
async fn unrouted_from(
    tx: &mut SqliteConnection,
    topic: &str,
    first: Seq,
) -> Result<Vec<Seq>, StoreError> {
    let covered = Routes::read(tx, 0).await?.condition_of_all();
    let sql = format!(
        "SELECT m.seq FROM outbox_message m WHERE m.seq >= ? AND m.topic = ? AND NOT {covered} \
         ORDER BY m.seq"
    );
    let rows = sqlx::query(AssertSqlSafe(sql))
        .bind(first)
        .bind(topic.to_owned());
    let rows = rows.fetch_all(tx).await;
    let rows = rows.map_err(|e| failed(CONTEXT, e))?;
    rows.iter().map(|row| get(row, 0)).collect()
}

async fn delete_unrouted(tx: &mut SqliteConnection, topic: &str) -> Result<u64, StoreError> {
    const DELETE: &str = "DELETE FROM outbox_unrouted WHERE topic = ? RETURNING count";
    let row = sqlx::query(DELETE).bind(topic.to_owned());
    let row = row.fetch_optional(tx).await;
    let row = row.map_err(|e| failed(CONTEXT, e))?;
    row.map_or(Ok(0), |row| get(&row, 0))
}
