//! The consumer's side: an inbox in the consumer's own SQLite file.
//!
//! Transactions are BEGIN IMMEDIATE: one at a time, so that an `accept` never meets a concurrent
//! one. More than one worker therefore gains nothing, and a pool of a single connection makes
//! waiting writers queue up fairly.

pub(crate) mod admin;
mod consumers;

use std::collections::HashSet;

use async_trait::async_trait;
use chrono::Utc;
use outbox_core::limits::ERROR_TEXT_BYTES_MAX;
use outbox_core::{ConsumerReport, Inbox, InboxError, Record};
use sqlx::pool::PoolConnection;
use sqlx::sqlite::{Sqlite, SqlitePool};
use sqlx::{Connection, Row, SqlSafeStr, Transaction};
use uuid::Uuid;

/// Begins every transaction. A commit must survive power loss however the pool was opened, because
/// the record is acknowledged next, and the broker never sends it again. SQLite accepts the pragma
/// only outside a transaction.
const BEGIN: &str = "pragma synchronous = extra; begin immediate";

const ACCEPT: &str = "insert into outbox_inbox (consumer, message_id, accepted_at)
     values (?1, ?2, ?3) on conflict do nothing";

/// `where true`: without it the parser takes ON for a join's.
const ACCEPT_MANY: &str = "insert into outbox_inbox (consumer, message_id, accepted_at)
     select ?1, unhex(value), ?3 from json_each(?2) where true
     on conflict do nothing returning message_id";

/// A record that is dead-lettered again replaces its row under a new id. An operator who deletes
/// the old letter by its id then cannot delete the new one unseen.
const DEAD_LETTER: &str = r#"insert or replace into outbox_inbox_dead (consumer, message_id, topic,
            "partition", "offset", key, payload, content_type, headers, attempts, error, dead_at)
     values (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12)"#;

/// Returns a row if the dead letters' table has its current form.
const NEWEST: &str = "select 1 from sqlite_schema where name = 'outbox_inbox_dead_record'";

/// An inbox in SQLite: four tables in the consumer's own file. Clones share the pool.
///
/// The outbox's migrations create them. Without an outbox, [`SqliteInbox::migrate`] does.
#[derive(Clone, Debug)]
pub struct SqliteInbox {
    pool: SqlitePool,
}

impl SqliteInbox {
    /// Returns the inbox in the file of `pool`. [`crate::pool`] opens one with the right settings.
    pub fn new(pool: SqlitePool) -> Self {
        Self { pool }
    }

    pub(crate) fn pool(&self) -> &SqlitePool {
        &self.pool
    }

    /// Returns a connection that can begin a transaction. If SQLite rolled one back by itself (full
    /// disk, I/O error), sqlx still counts it as open. A service's own pool does not check that.
    async fn connection(&self) -> Result<PoolConnection<Sqlite>, InboxError> {
        loop {
            let connection = self.pool.acquire().await.map_err(failed)?;
            if !connection.is_in_transaction() {
                return Ok(connection);
            }
            connection.close().await.map_err(failed)?;
        }
    }

    /// Creates the inbox's tables where they are missing. It needs no outbox, and a later migration
    /// of an outbox keeps them.
    ///
    /// # Errors
    /// The database's error.
    pub async fn migrate(&self) -> Result<(), InboxError> {
        let mut tx = self.begin().await?;
        sqlx::raw_sql(outbox_migrations::SQLITE_INBOX)
            .execute(&mut *tx)
            .await
            .map_err(failed)?;
        let newest = sqlx::query(NEWEST).fetch_optional(&mut *tx).await;
        if newest.map_err(failed)?.is_none() {
            let rebuilt = sqlx::raw_sql(outbox_migrations::SQLITE_INBOX_LETTERS);
            rebuilt.execute(&mut *tx).await.map_err(failed)?;
        }
        let index = sqlx::raw_sql(outbox_migrations::SQLITE_INBOX_INDEX);
        index.execute(&mut *tx).await.map_err(failed)?;
        tx.commit().await.map_err(failed)
    }
}

#[async_trait]
impl Inbox for SqliteInbox {
    type Tx = Transaction<'static, Sqlite>;

    async fn begin(&self) -> Result<Self::Tx, InboxError> {
        let connection = self.connection().await?;
        let begun = Transaction::begin(connection, Some(BEGIN.into_sql_str())).await;
        begun.map_err(failed)
    }

    async fn accept(
        &self,
        tx: &mut Self::Tx,
        consumer: &str,
        id: Uuid,
    ) -> Result<bool, InboxError> {
        let inserted = sqlx::query(ACCEPT)
            .bind(consumer)
            .bind(&id.as_bytes()[..])
            .bind(now())
            .execute(&mut **tx)
            .await
            .map_err(failed)?;
        Ok(inserted.rows_affected() == 1)
    }

    async fn accept_many(
        &self,
        tx: &mut Self::Tx,
        consumer: &str,
        ids: &[Uuid],
    ) -> Result<Vec<bool>, InboxError> {
        if let [id] = ids {
            return Ok(vec![self.accept(tx, consumer, *id).await?]);
        }
        let hex: Vec<String> = ids.iter().map(|id| id.simple().to_string()).collect();
        let list = serde_json::Value::from(hex).to_string();
        let rows = sqlx::query(ACCEPT_MANY)
            .bind(consumer)
            .bind(list)
            .bind(now())
            .fetch_all(&mut **tx)
            .await
            .map_err(failed)?;
        let accepted: Result<HashSet<Vec<u8>>, _> = rows.iter().map(|row| row.try_get(0)).collect();
        let mut accepted = accepted.map_err(failed)?;
        // An id is removed at its first occurrence, so a second one counts as a duplicate.
        Ok(ids
            .iter()
            .map(|id| accepted.remove(&id.as_bytes()[..]))
            .collect())
    }

    async fn dead_letter(
        &self,
        tx: &mut Self::Tx,
        consumer: &str,
        record: &Record,
        attempts: u32,
        error: &str,
    ) -> Result<(), InboxError> {
        let headers = serde_json::to_string(&record.headers)
            .map_err(|error| InboxError::Other(error.into()))?;
        sqlx::query(DEAD_LETTER)
            .bind(consumer)
            .bind(record.id.map(|id| id.as_bytes().to_vec()))
            .bind(&*record.partition.topic)
            .bind(record.partition.partition)
            .bind(record.offset)
            .bind(record.key.as_deref())
            .bind(&*record.payload)
            .bind(record.content_type.as_deref())
            .bind(headers)
            .bind(i64::from(attempts))
            .bind(&error[..error.floor_char_boundary(ERROR_TEXT_BYTES_MAX)])
            .bind(now())
            .execute(&mut **tx)
            .await
            .map_err(failed)?;
        Ok(())
    }

    async fn commit(&self, tx: Self::Tx) -> Result<(), InboxError> {
        // A failed statement leaves the rest of the transaction intact. If SQLite rolled all of it
        // back by itself (full disk, I/O error), COMMIT fails, so no write is lost silently.
        tx.commit().await.map_err(failed)
    }

    async fn report(
        &self,
        consumer: &str,
        instance: &str,
        report: &ConsumerReport,
    ) -> Result<(), InboxError> {
        self.save_report(consumer, instance, report).await
    }

    fn is_outage(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        let causes = std::iter::successors(Some(error), |error| error.source());
        causes
            .filter_map(|cause| cause.downcast_ref())
            .any(is_unavailable)
    }
}

/// Milliseconds since 1970.
pub(crate) fn now() -> i64 {
    Utc::now().timestamp_millis()
}

pub(crate) fn failed(error: sqlx::Error) -> InboxError {
    match is_unavailable(&error) {
        true => InboxError::Outage(error.into()),
        false => InboxError::Other(error.into()),
    }
}

/// Returns whether the file is at fault, rather than the statement: it is locked for longer than
/// the busy timeout, it is unreadable, or its disk is full.
fn is_unavailable(error: &sqlx::Error) -> bool {
    /// Primary result codes: BUSY, LOCKED, READONLY, IOERR, FULL, CANTOPEN.
    const UNAVAILABLE: [i32; 6] = [5, 6, 8, 10, 13, 14];
    use sqlx::Error;
    match error {
        Error::Io(_) | Error::PoolTimedOut | Error::PoolClosed | Error::WorkerCrashed => true,
        Error::Database(error) => {
            let code = error.code().and_then(|code| code.parse::<i32>().ok());
            code.is_some_and(|code| UNAVAILABLE.contains(&(code & 0xff)))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use outbox_core::{DeadLetterFilter, Headers, TopicPartition};
    use sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions, SqliteSynchronous};
    use std::time::Duration;

    /// Returns a new file with the inbox's tables.
    async fn fresh() -> (tempfile::TempDir, SqliteInbox) {
        let dir = tempfile::tempdir().expect("a folder");
        let inbox = open(&dir).await;
        inbox.migrate().await.expect("migrated");
        (dir, inbox)
    }

    async fn open(dir: &tempfile::TempDir) -> SqliteInbox {
        let options = SqliteConnectOptions::new()
            .filename(dir.path().join("consumer.db"))
            .busy_timeout(Duration::from_millis(200))
            .create_if_missing(true);
        let pool = SqlitePoolOptions::new().max_connections(2);
        SqliteInbox::new(pool.connect_with(options).await.expect("opened"))
    }

    async fn count(inbox: &SqliteInbox, table: &'static str) -> i64 {
        let row = sqlx::query(table)
            .fetch_one(&inbox.pool)
            .await
            .expect("counted");
        row.get(0)
    }

    const ACCEPTED: &str = "select count(*) from outbox_inbox";

    #[tokio::test]
    async fn an_id_is_accepted_once_for_each_consumer() {
        let (_dir, inbox) = fresh().await;
        let id = Uuid::now_v7();
        for (consumer, expected) in [("a", true), ("a", false), ("b", true)] {
            let mut tx = inbox.begin().await.expect("begun");
            let accepted = inbox.accept(&mut tx, consumer, id).await.expect("asked");
            assert_eq!(accepted, expected);
            inbox.commit(tx).await.expect("committed");
        }
    }

    #[tokio::test]
    async fn many_ids_are_answered_in_their_order_and_a_repeated_one_once() {
        let (_dir, inbox) = fresh().await;
        let ids: Vec<Uuid> = (0..4).map(|_| Uuid::now_v7()).collect();
        let mut tx = inbox.begin().await.expect("begun");
        assert!(inbox.accept(&mut tx, "a", ids[2]).await.expect("asked"));
        let asked = [ids[3], ids[2], ids[0], ids[3], ids[1]];
        let accepted = inbox
            .accept_many(&mut tx, "a", &asked)
            .await
            .expect("asked");
        assert_eq!(accepted, [true, false, true, false, true]);
        let none = inbox.accept_many(&mut tx, "a", &[]).await.expect("asked");
        assert!(none.is_empty());
        inbox.commit(tx).await.expect("committed");
        assert_eq!(count(&inbox, ACCEPTED).await, 4);
    }

    #[tokio::test]
    async fn a_transaction_that_is_dropped_accepts_nothing() {
        let (_dir, inbox) = fresh().await;
        let id = Uuid::now_v7();
        let mut tx = inbox.begin().await.expect("begun");
        assert!(inbox.accept(&mut tx, "a", id).await.expect("asked"));
        drop(tx);
        let mut tx = inbox.begin().await.expect("begun");
        assert!(inbox.accept(&mut tx, "a", id).await.expect("asked"));
    }

    #[tokio::test]
    async fn a_commit_survives_power_loss_however_the_pool_was_opened() {
        let options = SqliteConnectOptions::new().synchronous(SqliteSynchronous::Normal);
        let pool = SqlitePoolOptions::new().max_connections(1);
        let inbox = SqliteInbox::new(pool.connect_with(options).await.expect("opened"));
        let mut tx = inbox.begin().await.expect("begun");
        let level: i64 = sqlx::query_scalar("pragma synchronous")
            .fetch_one(&mut *tx)
            .await
            .expect("asked");
        let full = 2;
        assert!(level >= full, "{level}");
    }

    #[tokio::test]
    async fn consumer_continues_after_sqlite_rolls_a_transaction_back() {
        // What a full disk does.
        const FULL: &str = "create trigger full before insert on outbox_inbox
             begin select raise(rollback, 'database or disk is full'); end";
        let (_dir, inbox) = fresh().await;
        let execute = async |sql| sqlx::raw_sql(sql).execute(&inbox.pool).await.expect("run");
        execute(FULL).await;
        let mut tx = inbox.begin().await.expect("begun");
        let full = inbox.accept(&mut tx, "a", Uuid::now_v7()).await;
        full.expect_err("full");
        inbox.commit(tx).await.expect_err("nothing to commit");
        execute("drop trigger full").await;
        let mut tx = inbox.begin().await.expect("begun again");
        let accepted = inbox.accept(&mut tx, "a", Uuid::now_v7()).await;
        assert!(accepted.expect("asked"));
        inbox.commit(tx).await.expect("committed");
    }

    #[tokio::test]
    async fn a_second_writer_waits_and_gives_up_with_an_outage() {
        let (_dir, inbox) = fresh().await;
        let first = inbox.begin().await.expect("begun");
        let second = inbox.begin().await.expect_err("the file is held");
        assert!(matches!(second, InboxError::Outage(_)), "{second}");
        drop(first);
        inbox.begin().await.expect("free again");
    }

    fn record(offset: i64) -> Record {
        Record {
            partition: TopicPartition {
                topic: "orders".into(),
                partition: 3,
            },
            offset,
            id: None,
            key: Some("k".into()),
            payload: vec![0, 255].into(),
            content_type: None,
            headers: Headers::from([("a".to_owned(), "b\0".to_owned())]),
            timestamp: Utc::now(),
        }
    }

    /// Dead-letters a record, and returns the letter's id.
    async fn dead_letter(inbox: &SqliteInbox, record: &Record) -> i64 {
        let mut tx = inbox.begin().await.expect("begun");
        let kept = inbox.dead_letter(&mut tx, "a", record, 1, "no").await;
        kept.expect("kept");
        inbox.commit(tx).await.expect("committed");
        count(inbox, "select max(id) from outbox_inbox_dead").await
    }

    #[tokio::test]
    async fn the_number_of_a_dead_letter_is_never_used_again() {
        let dir = tempfile::tempdir().expect("a folder");
        let inbox = open(&dir).await;
        // The schema of an earlier release.
        let older = sqlx::raw_sql(outbox_migrations::SQLITE_INBOX);
        older.execute(&inbox.pool).await.expect("made");
        let first = dead_letter(&inbox, &record(1)).await;
        inbox.migrate().await.expect("migrated");
        let second = dead_letter(&inbox, &record(2)).await;
        for id in [first, second] {
            assert!(inbox.remove_dead_letter(id).await.expect("removed"));
        }
        inbox.migrate().await.expect("migrated again");
        let third = dead_letter(&inbox, &record(3)).await;
        assert!(third > second);
        // The same record fails again, while an operator deletes its earlier letter.
        let again = dead_letter(&inbox, &record(3)).await;
        assert!(!inbox.remove_dead_letter(third).await.expect("asked"));
        assert!(inbox.remove_dead_letter(again).await.expect("removed"));
    }

    #[tokio::test]
    async fn a_dead_letter_is_kept_whole_and_a_second_time_replaces_it() {
        let (_dir, inbox) = fresh().await;
        let record = record(7);
        for attempts in [1, 2] {
            let mut tx = inbox.begin().await.expect("begun");
            let error = "long ".repeat(1_000);
            let kept = inbox
                .dead_letter(&mut tx, "a", &record, attempts, &error)
                .await;
            kept.expect("kept");
            inbox.commit(tx).await.expect("committed");
        }
        let all = r#"select topic, "partition", "offset", payload, headers, attempts, length(error)
                     from outbox_inbox_dead"#;
        let rows = sqlx::query(all).fetch_all(&inbox.pool).await.expect("read");
        let [row] = &rows[..] else { panic!("one row") };
        let place: (String, i64, i64) = (row.get(0), row.get(1), row.get(2));
        assert_eq!(place, ("orders".to_owned(), 3, 7));
        assert_eq!(row.get::<Vec<u8>, _>(3), [0, 255]);
        assert_eq!(row.get::<String, _>(4), r#"{"a":"b\u0000"}"#);
        assert_eq!((row.get::<i64, _>(5), row.get::<i64, _>(6)), (2, 1_024));
    }

    #[tokio::test]
    async fn a_dead_letter_whose_message_was_applied_since_goes_with_the_id() {
        let (_dir, inbox) = fresh().await;
        let applied = Record {
            id: Some(Uuid::now_v7()),
            ..record(1)
        };
        dead_letter(&inbox, &applied).await;
        let left = dead_letter(&inbox, &record(2)).await;
        let mut tx = inbox.begin().await.expect("begun");
        let id = applied.id.expect("its own");
        assert!(inbox.accept(&mut tx, "a", id).await.expect("asked"));
        let aged = sqlx::query("update outbox_inbox set accepted_at = 0");
        aged.execute(&mut *tx).await.expect("aged");
        inbox.commit(tx).await.expect("committed");
        assert_eq!(inbox.prune(Duration::ZERO).await.expect("pruned"), 1);
        let letters = inbox.dead_letters(&DeadLetterFilter {
            consumer: None,
            applied_since: true,
            after: 0,
            limit: 10,
        });
        let letters: Vec<i64> = letters.await.expect("read").iter().map(|l| l.id).collect();
        assert_eq!(letters, [left]);
    }

    #[tokio::test]
    async fn pruning_waits_for_no_writer_while_it_scans() {
        let (_dir, inbox) = fresh().await;
        let mut tx = inbox.begin().await.expect("begun");
        let accepted = inbox.accept(&mut tx, "a", Uuid::now_v7()).await;
        accepted.expect("asked");
        inbox.commit(tx).await.expect("committed");
        let writer = inbox.begin().await.expect("begun");
        let pruned = inbox.prune(Duration::from_secs(60)).await;
        assert_eq!(pruned.expect("nothing to remove"), 0);
        drop(writer);
    }

    #[tokio::test]
    async fn pruning_forgets_old_ids_only_and_migrating_again_keeps_them() {
        let (_dir, inbox) = fresh().await;
        let mut tx = inbox.begin().await.expect("begun");
        inbox
            .accept(&mut tx, "a", Uuid::now_v7())
            .await
            .expect("asked");
        inbox
            .accept(&mut tx, "a", Uuid::now_v7())
            .await
            .expect("asked");
        let one = "update outbox_inbox set accepted_at = 0
                    where message_id = (select min(message_id) from outbox_inbox)";
        sqlx::query(one).execute(&mut *tx).await.expect("aged");
        inbox.commit(tx).await.expect("committed");
        inbox.migrate().await.expect("migrated again");
        assert_eq!(
            inbox.prune(Duration::from_secs(60)).await.expect("pruned"),
            1
        );
        assert_eq!(count(&inbox, ACCEPTED).await, 1);
    }
}
