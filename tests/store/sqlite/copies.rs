//! A copied file, and a moved one.

use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use outbox_broker_adapters::LogBroker;
use outbox_core::{
    Admin, Batch, Broker, Fence, Outcome, Session, Severity, Stopped, Store, StoreError,
};
use outbox_log_broker::{Log, LogOptions};
use outbox_sqlite::{Outbox, SqliteStore};
use outbox_tests::condition::until;
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::*;

use super::{SqliteFixture, fixture};

/// Waits until the last connection, that of a dropped session, is closed and the log is removed.
///
/// Two connections that close at the same moment each see the other, and neither removes the log.
/// So a connection of our own comes last.
async fn closed(path: &Path) {
    let log = path.with_extension("db-wal");
    let patience = Duration::from_secs(30);
    until("the file is closed", patience, async || {
        let last = outbox_sqlite::pool(path).await?;
        sqlx::query("select count(*) from sqlite_schema")
            .execute(&last)
            .await?;
        last.close().await;
        Ok(!log.exists())
    })
    .await
    .expect("closed");
}

#[tokio::test]
async fn a_file_copied_byte_by_byte_does_not_open() {
    let f = fixture().await;
    let session = lead_all(&f, "d").await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    drop(session);
    let copy = f.folder.path().join("copy.db");
    // Includes the write-ahead log, as a copy of the directory does.
    std::fs::copy(f.path(), &copy).expect("copy");
    std::fs::copy(
        f.folder.path().join("outbox.db-wal"),
        f.folder.path().join("copy.db-wal"),
    )
    .expect("copy");
    let store = SqliteStore::open(&copy).await.expect("open");
    let lease = claim(&store, "d", "copy").await;
    let error = store.open(&lease).await.map(drop).expect_err("foreign");
    assert!(matches!(error, StoreError::Foreign { .. }), "{error}");
    let found = store.doctor().await.expect("doctor");
    assert!(
        found
            .iter()
            .any(|x| x.check == "file" && x.cure.contains("outbox adopt"))
    );
    store.adopt().await.expect("adopt");
    let mut session = lead(&store, "d", "copy").await;
    read(&mut *session, 3).await;
}

#[tokio::test]
async fn moved_file_needs_no_adoption() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let all = read(&mut *session, 3).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    let incarnation = session.opened().incarnation.clone();
    drop(session);
    let super::SqliteFixture {
        folder,
        store,
        pool,
        outbox,
    } = f;
    drop(outbox);
    pool.close().await;
    drop(store);
    let copy = SqliteStore::open(folder.path().join("outbox.db"))
        .await
        .expect("open");
    drop(copy);
    let (path, moved) = (
        folder.path().join("outbox.db"),
        folder.path().join("moved.db"),
    );
    closed(&path).await;
    std::fs::rename(&path, &moved).expect("move");
    let store = SqliteStore::open(&moved).await.expect("open");
    let mut session = lead(&store, "d", "second").await;
    assert_eq!(session.opened().incarnation, incarnation);
    assert_eq!(payloads(&read(&mut *session, 2).await), ["1", "2"]);
}

#[tokio::test]
async fn a_leader_that_runs_while_its_copy_is_adopted_loses_its_lease() {
    let f = fixture().await;
    f.admin()
        .declare(&[destination("d", &["*"])])
        .await
        .expect("declare");
    let copy = f.copied().await;
    copy.admin().adopt().await.expect("adopt");
    let mut session = lead(&*copy.store(), "d", "copy").await;
    copy.enqueue(messages("t", 1)).await.expect("enqueue");
    let all = read(&mut *session, 1).await;
    // The copy is copied again. Its leader must not continue under the old store id.
    let again = copy.copied().await;
    again.admin().adopt().await.expect("adopt");
    let row = lease_row(&*again.store(), "d").await;
    assert_eq!(row.owner, None);
    session
        .settle(&through(all[0].seq))
        .await
        .expect("the other file is not concerned");
}

#[tokio::test]
async fn a_backup_written_back_in_place_stops_until_it_is_adopted() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    let incarnation = session.opened().incarnation.clone();
    f.enqueue(messages("t", 5)).await.expect("enqueue");
    read(&mut *session, 5).await;
    let backup = f.folder.path().join("backup.db");
    super::copy_file(&f.path(), &backup).await;
    f.enqueue(messages("t", 4)).await.expect("enqueue");
    read(&mut *session, 4).await;
    drop(session);
    let super::SqliteFixture {
        folder,
        store,
        pool,
        outbox,
    } = f;
    drop(outbox);
    pool.close().await;
    store.close().await;
    let path = folder.path().join("outbox.db");
    closed(&path).await;
    std::fs::copy(&backup, &path).expect("write the backup back");

    let store = SqliteStore::open(&path).await.expect("open");
    let lease = claim(&store, "d", "second").await;
    let error = store.open(&lease).await.map(drop).expect_err("set back");
    let StoreError::SequenceBehind {
        last: 5,
        high_water: 9,
        cure,
        ..
    } = error
    else {
        panic!("{error}");
    };
    assert!(cure.contains("outbox adopt"), "{cure}");
    let found = store.doctor().await.expect("doctor");
    assert!(
        found
            .iter()
            .any(|f| f.check == "sequence" && f.cure == cure),
        "{found:?}"
    );
    assert_eq!(store.adopt().await.expect("adopt"), ["d"]);
    let status = store.status().await.expect("status");
    assert_eq!(status.last_seq, 9, "behind what was handed out");
    assert_eq!(status.destinations[0].pending, 5, "messages, not positions");
    let mut session = lead(&store, "d", "second").await;
    assert_ne!(session.opened().incarnation, incarnation);
    store
        .import("s", 0, 1, &messages("new", 1))
        .await
        .expect("import");
    let all = read(&mut *session, 6).await;
    assert_eq!(
        (&*all[5].topic, all[5].seq),
        ("new", 10),
        "no seq is used again"
    );
}

/// Waits for `reading`. Between any two polls of it, a message is enqueued and read by a session.
async fn amid_traffic<T>(
    f: &SqliteFixture,
    session: &mut dyn Session,
    reading: impl Future<Output = T>,
) -> T {
    let mut reading = pin!(reading);
    loop {
        let step = poll_fn(|cx| Poll::Ready(reading.as_mut().poll(cx)));
        if let Poll::Ready(done) = step.await {
            return done;
        }
        f.enqueue(messages("t", 1)).await.expect("enqueue");
        read(session, 1).await;
    }
}

#[tokio::test]
async fn a_busy_store_is_not_taken_for_a_backup() {
    let f = fixture().await;
    let declared = f.store.declare(&[destination("d", &["*"])]).await;
    declared.expect("declare");
    let lease = claim(&f.store, "d", "first").await;
    let mut session = f.store.open(&lease).await.expect("open");
    let opened = amid_traffic(&f, &mut *session, f.store.open(&lease)).await;
    opened.map(drop).expect("open amid traffic");
    let found = amid_traffic(&f, &mut *session, f.store.doctor()).await;
    let found = found.expect("doctor");
    let sequence = found.iter().find(|x| x.check == "sequence");
    assert_eq!(sequence.expect("looked at").severity, Severity::Ok);
    let adoption = amid_traffic(&f, &mut *session, f.store.adoption()).await;
    assert_eq!(adoption.expect("looked at").problem, None);
}

/// Publishes what a session reads, as a relay does.
async fn publish(
    log: &LogBroker,
    session: &mut dyn Session,
    count: usize,
) -> Result<usize, Stopped> {
    let messages = read(session, count).await;
    let opened = session.opened();
    let batch = Batch {
        fence: Fence {
            incarnation: opened.incarnation.as_str().into(),
            destination: opened.publisher.as_str().into(),
            epoch: 1,
        },
        ordered: true,
        patience: Duration::from_secs(1),
        last_seq: messages.last().map(|m| m.seq.max(opened.last_seq)),
        messages,
    };
    let outcomes = log.publish(&batch).await.into_result()?;
    let is_new = |o: &&Outcome| matches!(o, Outcome::Sent { duplicate: false });
    Ok(outcomes.iter().filter(is_new).count())
}

/// The sequence is past the witness, so the store cannot detect the restore. The broker log does.
#[tokio::test]
async fn a_backup_written_back_and_then_written_to_loses_nothing_once_it_is_adopted() {
    let f = fixture().await;
    let folder = tempfile::tempdir().expect("folder");
    let log = Log::open(LogOptions::new(folder.path())).expect("a log");
    let log = LogBroker::new(log);
    let mut session = lead_all(&f, "d").await;
    f.enqueue(messages("t", 5)).await.expect("enqueue");
    assert_eq!(publish(&log, &mut *session, 5).await, Ok(5));
    session.settle(&through(5)).await.expect("settle");
    let backup = f.folder.path().join("backup.db");
    super::copy_file(&f.path(), &backup).await;
    f.enqueue(messages("t", 4)).await.expect("enqueue");
    assert_eq!(publish(&log, &mut *session, 4).await, Ok(4));
    drop(session);
    let super::SqliteFixture {
        folder,
        store,
        pool,
        outbox,
    } = f;
    drop(outbox);
    pool.close().await;
    store.close().await;
    let path = folder.path().join("outbox.db");
    closed(&path).await;
    std::fs::copy(&backup, &path).expect("write the backup back");

    let pool = outbox_sqlite::pool(&path).await.expect("open");
    let mut tx = pool.begin_with("BEGIN IMMEDIATE").await.expect("begin");
    let new = Outbox::default()
        .enqueue_all(&mut tx, messages("t", 6))
        .await;
    new.expect("enqueue");
    tx.commit().await.expect("commit");
    let store = SqliteStore::open(&path).await.expect("open");
    let mut session = lead(&store, "d", "second").await;
    let refused = publish(&log, &mut *session, 6).await;
    assert_eq!(refused, Err(Stopped::Forked { seq: 6 }));
    assert_eq!(store.adopt().await.expect("adopt"), ["d"]);
    let mut session = lead(&store, "d", "third").await;
    assert_eq!(publish(&log, &mut *session, 6).await, Ok(6));
}
