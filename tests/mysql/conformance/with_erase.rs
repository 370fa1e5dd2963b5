//! Erasure.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{DeliveryState, Erase, Erased, InboxAdmin, Message, PreparedStore, Subjects};
use outbox_mysql::{Outbox, Role};
use outbox_tests::condition::until;
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::erasing::{Erasing, Held, INVALID, MARKER, personal, subjects};
use outbox_tests::conformance::stage::{lead_all, read, row, settle_rows};
use outbox_tests::mysql::Flavor;
use serde_json::json;
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, Row};
use uuid::Uuid;

use super::MySqlFixture;

#[async_trait]
#[outbox_macros::outline]
impl Erasing for MySqlFixture {
    async fn tables_with(&self, text: &str) -> Vec<String> {
        let all = async |sql: String| {
            let rows = self.db.pool().fetch_all(sqlx::raw_sql(AssertSqlSafe(sql)));
            let mut cells = Vec::new();
            for row in rows.await.expect("read") {
                let cell = |at| {
                    row.get_unchecked::<Option<&[u8]>, _>(at)
                        .unwrap_or_default()
                };
                cells.extend(
                    (0..row.len()).map(|at| String::from_utf8_lossy(cell(at)).into_owned()),
                );
            }
            cells
        };
        let mut found = Vec::new();
        for table in all("show tables".to_owned()).await {
            let cells = all(format!("select * from {table}")).await;
            if cells.iter().any(|cell| cell.contains(text)) {
                found.push(table.replace("outbox_", ""));
            }
        }
        found
    }

    fn inbox(&self) -> Arc<dyn InboxAdmin> {
        self.store.inbox()
    }

    async fn hold(&self, message: &Message, held: Held) {
        defer(self, message, message.id, held).await;
    }

    fn prepared(&self) -> Option<&dyn PreparedStore> {
        Some(&self.store)
    }

    async fn erase_rolled_back(&self, subjects: &Subjects) -> [Erased; 2] {
        let mut tx = self.db.pool().begin().await.expect("begin");
        let preview = Outbox::default().preview_erase(&mut tx, subjects).await;
        let erased = Outbox::default().erase(&mut tx, subjects).await;
        tx.rollback().await.expect("roll back");
        [preview.expect("preview"), erased.expect("erase")]
    }
}

async fn defer(f: &MySqlFixture, message: &Message, lane: Uuid, held: Held) {
    let defer = "call outbox_inbox_defer('c', ?, ?, 0, 0, ?, ?, null, ?, ?, 0, null, ?, ?, null, 9, 9, true)";
    let envelope = json!({"topic": message.topic, "headers": message.headers});
    let query = sqlx::query(defer)
        .bind(
            [message.id, message.id, lane]
                .map(|id| id.simple().to_string())
                .concat(),
        )
        .bind(&message.topic)
        .bind(&message.key)
        .bind(&message.payload[..])
        .bind(envelope["headers"].to_string())
        .bind(envelope.to_string())
        .bind(&message.payload[..])
        .bind((held == Held::Deferred).then_some(60_000_i64));
    let mut tx = f.db.pool().begin().await.expect("begin");
    query.execute(&mut *tx).await.expect("defer");
    tx.commit().await.expect("commit");
}

macro_rules! suites {
    ($($name:ident: $flavor:expr,)*) => {$(
        mod $name {
            use super::*;

            async fn store() -> MySqlFixture {
                MySqlFixture::new($flavor).await
            }

            outbox_tests::erasing_conformance!(store);

            #[tokio::test]
            async fn operator_erases_from_an_old_snapshot_and_blocks_no_writer() {
                erase_from_an_old_snapshot(store().await).await;
            }

            #[tokio::test]
            async fn messages_that_committed_after_the_snapshot_are_erased() {
                erase_newer_messages(store().await).await;
            }

            #[tokio::test]
            async fn erasure_that_reports_a_deadlock_changes_nothing_and_says_so() {
                report_a_deadlock(store().await).await;
            }

            #[tokio::test]
            async fn erasure_of_an_inbox_frees_no_queued_message_for_its_consumer() {
                free_no_queued_message(store().await).await;
            }

            #[tokio::test]
            async fn erasure_of_an_inbox_continues_after_a_deadlock_with_its_consumer() {
                deadlock_with_a_consumer(store().await).await;
            }
        }
    )*};
}

suites! {
    mysql: Flavor::MYSQL,
    mariadb: Flavor::MariaDb,
    long_oldest: Flavor::OLDEST,
    long_newest: Flavor::NEWEST,
}

/// The message gets its seq and a delivery record after the caller's snapshot was taken.
async fn erase_from_an_old_snapshot(f: MySqlFixture) {
    f.store.create_roles().await.expect("roles");
    let connect = async |role| {
        let url = f.db.login(role).await;
        MySqlConnection::connect(&url).await.expect("connect")
    };
    let (outbox, subject) = (Outbox::default(), subjects(json!({"keys": [MARKER]})));
    let denied = outbox
        .erase(&mut connect(Role::Writer).await, &subject)
        .await;
    assert!(denied.expect_err("a writer").to_string().contains("denied"));
    let mut operator = connect(Role::Operator).await;
    for (subjects, problem) in INVALID {
        let call = sqlx::query("call outbox_erase(?, false)").bind(subjects);
        let error = call
            .execute(&mut operator)
            .await
            .expect_err(subjects)
            .to_string();
        assert!(
            error.contains("22023") && error.contains(problem),
            "{error}"
        );
    }

    let mut session = lead_all(&f, "d").await;
    f.enqueue(vec![personal()]).await.expect("enqueue");
    let begin = "set transaction isolation level repeatable read; \
                 start transaction with consistent snapshot";
    operator.execute(sqlx::raw_sql(begin)).await.expect("begin");
    let all = read(&mut *session, 1).await;
    settle_rows(&mut *session, &all, vec![row(&all[0], DeliveryState::Dead)]).await;
    let erased = outbox.erase(&mut operator, &subject).await;
    assert_eq!(erased.expect("erase").unsent, 1);
    let other = vec![Message::bytes("t", "babbage").key("charles")];
    f.enqueue(other)
        .await
        .expect("no writer waits for the erasure");
    operator
        .execute(sqlx::raw_sql("commit"))
        .await
        .expect("commit");
    assert_eq!(f.tables_with(MARKER).await, [""; 0]);
}

/// One message has a number from before the snapshot, and one a later number. A third is not
/// committed, and its transaction does not delay the erasure.
async fn erase_newer_messages(f: MySqlFixture) {
    let (outbox, pool) = (Outbox::default(), f.db.pool());
    let mut session = lead_all(&f, "d").await;
    let (mut late, mut open) = (
        pool.begin().await.expect("begin"),
        pool.begin().await.expect("begin"),
    );
    outbox
        .enqueue(&mut late, personal())
        .await
        .expect("enqueue");
    let other = || vec![Message::bytes("t", "babbage").key("charles")];
    f.enqueue(other()).await.expect("enqueue");
    read(&mut *session, 1).await;
    let mut operator = MySqlConnection::connect(&f.db.url())
        .await
        .expect("connect");
    let begin = "set session transaction isolation level repeatable read; \
                 start transaction with consistent snapshot";
    operator.execute(sqlx::raw_sql(begin)).await.expect("begin");
    late.commit().await.expect("commit");
    let newer = vec![personal(), Message::tombstone("t", "ada")];
    f.enqueue(newer).await.expect("enqueue");
    outbox
        .enqueue(&mut open, personal())
        .await
        .expect("enqueue");

    let subject = subjects(json!({"keys": [MARKER, "ada"]}));
    let erased = outbox.erase(&mut operator, &subject).await.expect("erase");
    assert_eq!(
        (erased.messages, erased.unsent, erased.from_snapshot),
        (2, 2, true)
    );
    f.enqueue(other())
        .await
        .expect("no writer waits for the erasure");
    operator
        .execute(sqlx::raw_sql("commit"))
        .await
        .expect("commit");
    open.rollback().await.expect("roll back");
    assert_eq!(f.tables_with(MARKER).await, [""; 0]);
    let again = f.store.erase(&subject).await.expect("erase");
    assert_eq!(
        (again.messages, again.tombstones, again.from_snapshot),
        (0, 1, false)
    );
    assert_eq!(f.db.number("select count(*) from outbox_message").await, 5);
}

async fn report_a_deadlock(f: MySqlFixture) {
    f.enqueue(vec![personal()]).await.expect("enqueue");
    let trigger = "create trigger deadlock after update on outbox_message \
         for each row signal sqlstate '40001' set mysql_errno = 1213";
    let created = f.db.pool().execute(sqlx::raw_sql(trigger)).await;
    created.expect("create the trigger");
    let erased = f.store.erase(&subjects(json!({"keys": [MARKER]}))).await;
    let error = erased.expect_err("a deadlock").to_string();
    assert!(
        error.contains("deadlocked") && error.contains("repeat it"),
        "{error}"
    );
    assert_eq!(f.tables_with(MARKER).await, ["message"]);
}

/// Each deletion commits by itself, and a consumer may take a key's first row at any moment. The
/// trigger rejects a deletion that would make another row the first.
async fn free_no_queued_message(f: MySqlFixture) {
    let lane = Uuid::max();
    defer(&f, &personal(), lane, Held::Dead).await;
    // Neither ascending nor descending ids give the order of the queue.
    let mut queued = [personal(), personal(), personal()];
    queued.sort_by_key(|message| message.id);
    queued.rotate_left(1);
    for message in &queued {
        defer(&f, message, lane, Held::Deferred).await;
    }
    let rows = "select count(*) from outbox_inbox_deferred group by lane";
    assert_eq!(f.db.number(rows).await, 4);
    let trigger = "create trigger frees_a_row before delete on outbox_inbox_deferred for each row \
         if exists (select 1 from outbox_inbox_deferred d where d.position > old.position) then \
             signal sqlstate '45000' set message_text = 'a later row is freed'; \
         end if";
    let created = f.db.pool().execute(sqlx::raw_sql(trigger)).await;
    created.expect("create the trigger");
    let subject = subjects(json!({"keys": [MARKER]}));
    assert_eq!(f.inbox().erase(&subject, false).await.expect("erase"), 4);
    assert_eq!(f.tables_with(MARKER).await, [""; 0]);
}

/// The consumer holds the row, and the erasure its entry in the index of ids. The consumer has
/// written more, so InnoDB rolls the erasure back.
async fn deadlock_with_a_consumer(f: MySqlFixture) {
    defer(&f, &personal(), Uuid::max(), Held::Deferred).await;
    let mut tx = f.db.pool().begin().await.expect("begin");
    for _ in 0..20 {
        let write = sqlx::raw_sql("update outbox_inbox_deferred set crashes = crashes + 1");
        tx.execute(write).await.expect("lock the row");
    }
    let consume = async {
        // `innodb_trx` is not refreshed while other tests poll it.
        let is_waiting = |one: &outbox_tests::mysql::Session| {
            one.is_here && one.seconds > 1 && one.statement.contains("outbox_inbox_deferred")
        };
        let waits = async || Ok(f.db.sessions(is_waiting).await > 0);
        let waited = until("the erasure waits", Duration::from_secs(60), waits).await;
        waited.expect("a lock wait");
        let delete = sqlx::raw_sql("delete from outbox_inbox_deferred");
        tx.execute(delete).await.expect("win the deadlock");
        tx.rollback().await.expect("roll back");
    };
    let (inbox, subject) = (f.inbox(), subjects(json!({"keys": [MARKER]})));
    let (erased, ()) = tokio::join!(inbox.erase(&subject, false), consume);
    assert_eq!(erased.expect("erase"), 1);
    assert_eq!(f.tables_with(MARKER).await, [""; 0]);
}
