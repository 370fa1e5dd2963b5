//! Timers, enqueue once, erasure and large payloads: the same calls through every driver.

use std::time::Duration;

use chrono::{DateTime, Utc};
use commitsend::relay::Admin;
use commitsend::{Dedup, Message, Subjects, Timer};
use diesel::Connection;
use diesel::connection::SimpleConnection;
use diesel_async::{
    AnsiTransactionManager, AsyncConnection, AsyncPgConnection, SimpleAsyncConnection,
    TransactionManager,
};
use outbox_test_servers::mysql::{Flavor, start};
use sqlx::Executor;

use crate::support::*;

const HOUR: Duration = Duration::from_hours(1);
const NAME: &str = "Zü🦀 '\"\\{,}";
const RAISE_LIMIT: &str = "select outbox.set_payload_limit(16777216)";

fn hours_until(timer: Option<Message>) -> Option<i64> {
    Some(((timer?.deliver_after? - Utc::now()).num_minutes() + 30) / 60)
}

/// Expects `$outbox` to add the headers of `trace`, and the store to allow 2 MiB.
macro_rules! expect_calls {
    ($outbox:expr, $recorder:expr, $tx:expr $(, $await:tt)?) => {{
        let (outbox, recorder) = ($outbox, $recorder);
        let at = DateTime::from_timestamp_micros(4_000_000_000_123_456).ok_or("out of range")?;
        let full = Message::bytes("t", vec![255; 2 << 20]).key(NAME).content_type("a/b");
        let id = outbox.set_timer($tx, Timer::at(NAME, at, full.clone()))$(.$await)??;
        let expected = full.clone().id(id).header("traceparent", "current").deliver_after(at);
        assert!(recorder.pending_timer($tx, NAME)$(.$await)?? == Some(expected));

        let tomorrow = Timer::after(NAME, 24 * HOUR, plain());
        for (timer, hours) in [(tomorrow.clone(), 24), (tomorrow.max_wait(2 * HOUR), 2)] {
            outbox.set_timer($tx, timer)$(.$await)??;
            assert_eq!(hours_until(recorder.pending_timer($tx, NAME)$(.$await)??), Some(hours));
        }
        let daily = |zone| Timer::cron(NAME, "@daily", zone, plain().key(NAME));
        let id = outbox.set_timer($tx, daily("Europe/Berlin"))$(.$await)??;
        assert_eq!(outbox.set_timer($tx, daily("Europe/Berlin"))$(.$await)??, id);
        assert_ne!(outbox.set_timer($tx, daily("UTC"))$(.$await)??, id);
        assert_fails(outbox.set_timer($tx, daily("Atlantis"))$(.$await)?, "Atlantis");
        assert!(outbox.cancel_timer($tx, NAME)$(.$await)??);
        assert!(!outbox.cancel_timer($tx, NAME)$(.$await)??);

        let (first, dedup) = (full.clone().deliver_after(at), Dedup::new(NAME, HOUR));
        assert_eq!(outbox.enqueue_once($tx, first.clone(), &dedup)$(.$await)??, first.id);
        assert_eq!(outbox.enqueue_once($tx, plain(), &dedup)$(.$await)??, first.id);
        assert!(recorder.messages($tx)$(.$await)?? == [first.header("traceparent", "current")]);
        outbox.enqueue($tx, full.id(commitsend::Uuid::now_v7()))$(.$await)??;
        outbox.set_timer($tx, daily("UTC"))$(.$await)??;

        let mut subjects = Subjects::default();
        subjects.keys.push(NAME.to_owned());
        let preview = outbox.preview_erase($tx, &subjects)$(.$await)??;
        assert_eq!((preview.messages, preview.timers), (2, 1));
        assert_eq!(outbox.erase($tx, &subjects)$(.$await)??, preview);
        assert_eq!(recorder.pending_timer($tx, NAME)$(.$await)??, None);
    }};
}

#[tokio::test]
async fn tokio_postgres() -> Outcome {
    use commitsend::tokio_postgres::{Outbox, Recorder};
    let database = Database::create()?;
    let (mut client, connection) =
        ::tokio_postgres::connect(&database.url, ::tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    client.batch_execute(RAISE_LIMIT).await?;
    let outbox = Outbox::default().with_trace_context(trace);
    let tx = client.transaction().await?;
    expect_calls!(&outbox, Recorder::start(&tx).await?, &tx, await);
    tx.batch_execute("rollback").await?;
    assert_fails(outbox.cancel_timer(&tx, NAME).await, NO_TRANSACTION);
    Ok(())
}

#[test]
fn diesel() -> Outcome {
    use commitsend::diesel::{Outbox, Recorder};
    let database = Database::create()?;
    let conn = &mut database.connect()?;
    conn.batch_execute(RAISE_LIMIT)?;
    let outbox = Outbox::default().with_trace_context(trace);
    assert_fails(outbox.cancel_timer(conn, NAME), NO_TRANSACTION);
    conn.transaction(|conn| {
        expect_calls!(&outbox, Recorder::start(conn)?, conn);
        Outcome::Ok(())
    })?;
    conn.batch_execute(AS_WRITER)?;
    let mut subjects = Subjects::default();
    subjects.keys.push(NAME.to_owned());
    let denied = conn.transaction(|conn| outbox.erase(conn, &subjects));
    assert_fails(denied, "grant outbox_operator");
    Ok(())
}

#[tokio::test]
async fn diesel_async() -> Outcome {
    use commitsend::diesel_async::{Outbox, Recorder};
    let database = Database::create()?;
    let conn = &mut AsyncPgConnection::establish(&database.url).await?;
    conn.batch_execute(RAISE_LIMIT).await?;
    let outbox = Outbox::default().with_trace_context(trace);
    AnsiTransactionManager::begin_transaction(conn).await?;
    expect_calls!(&outbox, Recorder::start(conn).await?, conn, await);
    conn.batch_execute("rollback").await?;
    assert_fails(outbox.cancel_timer(conn, NAME).await, NO_TRANSACTION);
    Ok(())
}

#[tokio::test]
async fn schema_without_a_limit_rejects_a_large_payload_and_keeps_the_transaction() -> Outcome {
    use commitsend::Error::Invalid;
    let database = Database::create()?;
    let conn = &mut database.connect()?;
    conn.batch_execute("alter function outbox.payload_limit rename to absent")?;
    let outbox = commitsend::diesel::Outbox::default();
    conn.transaction(|conn| {
        assert!(matches!(outbox.enqueue(conn, invalid()), Err(Invalid(_))));
        outbox.enqueue(conn, plain())
    })?;

    let conn = &mut AsyncPgConnection::establish(&database.url).await?;
    let outbox = commitsend::diesel_async::Outbox::default();
    AnsiTransactionManager::begin_transaction(conn).await?;
    assert!(matches!(
        outbox.enqueue(conn, invalid()).await,
        Err(Invalid(_))
    ));
    outbox.enqueue(conn, plain()).await?;
    AnsiTransactionManager::commit_transaction(conn).await?;

    let (mut client, connection) =
        ::tokio_postgres::connect(&database.url, ::tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    let outbox = commitsend::tokio_postgres::Outbox::default();
    let tx = client.transaction().await?;
    assert!(matches!(
        outbox.enqueue(&tx, invalid()).await,
        Err(Invalid(_))
    ));
    outbox.enqueue(&tx, plain()).await?;
    tx.commit().await?;
    assert_eq!(database.count("outbox.message")?, 3);
    Ok(())
}

#[tokio::test]
async fn sqlx_postgres_in_a_handler() -> Outcome {
    use commitsend::sqlx_postgres::{Outbox, PostgresInbox, Recorder, once};
    let database = Database::create()?;
    let pool = sqlx::PgPool::connect(&database.url).await?;
    pool.execute(RAISE_LIMIT).await?;
    let (inbox, id) = (PostgresInbox::new(pool), commitsend::Uuid::now_v7());
    let applied = once(&inbox, "a", id, async |tx| -> Outcome {
        let outbox = Outbox::default().with_trace_context(trace);
        expect_calls!(outbox, Recorder::start(tx).await?, tx, await);
        Ok(())
    });
    assert_eq!(applied.await?, Some(()));
    Ok(())
}

#[tokio::test]
async fn sqlx_mariadb() -> Outcome {
    use commitsend::sqlx_mysql::{MySqlStore, Outbox, Recorder};
    let server = start(Flavor::MariaDb, &["--innodb-flush-method=nosync"])?;
    let root = sqlx::MySqlPool::connect(server.url()).await?;
    root.execute("create database shop").await?;
    let url = format!("{}/shop", server.url());
    let store = MySqlStore::connect(&url).await?;
    store.migrate().await?;
    store.set_payload_limit(2 << 20).await?;
    let mut tx = sqlx::MySqlPool::connect(&url).await?.begin().await?;
    let outbox = Outbox::default().with_trace_context(trace);
    expect_calls!(outbox, Recorder::start(&mut tx).await?, &mut tx, await);
    Ok(())
}

#[tokio::test]
async fn sqlx_sqlite() -> Outcome {
    use commitsend::sqlx_sqlite::{Outbox, Recorder, SqliteStore, pool};
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("outbox.db");
    let store = SqliteStore::open(&file).await?;
    store.migrate().await?;
    store.set_payload_limit(2 << 20).await?;
    let mut tx = pool(&file).await?.begin_with("BEGIN IMMEDIATE").await?;
    let outbox = Outbox::default().with_trace_context(trace);
    expect_calls!(outbox, Recorder::start(&mut tx).await?, &mut tx, await);
    Ok(())
}
