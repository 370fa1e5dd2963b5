//! The inbox under concurrent transactions.

use outbox_core::{Inbox, InboxError};
use outbox_mysql::MySqlInbox;
use outbox_tests::mysql::{Flavor, TestDb};
use sqlx::Executor;
use uuid::Uuid;

on_each_server! {
    each_id_is_accepted_once_for_each_consumer,
    ignored_deadlock_does_not_commit,
}

async fn migrated(flavor: Flavor) -> (TestDb, MySqlInbox) {
    let db = TestDb::new(flavor).await;
    let inbox = MySqlInbox::new(db.pool().clone());
    inbox.migrate().await.expect("migrate");
    (db, inbox)
}

async fn each_id_is_accepted_once_for_each_consumer(flavor: Flavor) {
    let (_db, inbox) = migrated(flavor).await;
    let ids = [1, 2, 3].map(Uuid::from_u128);
    let accept = async |consumer: &str, ids: &[Uuid]| {
        let mut tx = inbox.begin().await?;
        let accepted = inbox.accept_many(&mut tx, consumer, ids).await?;
        inbox.commit(tx).await.map(|()| accepted)
    };
    let mut dropped = inbox.begin().await.expect("begin");
    assert!(
        inbox
            .accept(&mut dropped, "a", ids[0])
            .await
            .expect("accept")
    );
    drop(dropped);
    let (first, second) = tokio::join!(accept("a", &ids[1..2]), accept("a", &ids[1..2]));
    assert_ne!(first.expect("accept"), second.expect("accept"));
    let again = accept("a", &[ids[2], ids[1], ids[0], ids[2]]).await;
    assert_eq!(again.expect("accept"), [true, false, true, false]);
    assert_eq!(accept("a ", &ids).await.expect("accept"), [true; 3]);
    accept(&"c".repeat(64), &ids)
        .await
        .expect_err("the name is too long");
}

/// The victim's inbox row is gone with its transaction, so its record must not be acknowledged.
async fn ignored_deadlock_does_not_commit(flavor: Flavor) {
    let (db, inbox) = migrated(flavor).await;
    db.run("create table account (id int primary key, n int); insert into account values (1, 0), (2, 0)").await;
    let updates = [
        "update account set n = 1 where id = 1",
        "update account set n = 1 where id = 2",
    ];
    let both_locked = tokio::sync::Barrier::new(2);
    let handle = async |own: usize| -> Result<bool, InboxError> {
        let mut tx = inbox.begin().await?;
        inbox
            .accept(&mut tx, "a", Uuid::from_u128(own as u128))
            .await?;
        tx.execute(updates[own]).await.expect("update");
        both_locked.wait().await;
        let second = tx.execute(updates[1 - own]).await;
        assert!(
            second
                .as_ref()
                .err()
                .is_none_or(|error| inbox.is_outage(error))
        );
        Ok(inbox.commit(tx).await.is_ok())
    };
    let (first, second) = tokio::join!(handle(0), handle(1));
    assert_ne!(first.expect("accept"), second.expect("accept"));
    assert_eq!(db.number("select count(*) from outbox_inbox").await, 1);
    let mut tx = inbox.begin().await.expect("the pool still works");
    assert!(
        inbox
            .accept(&mut tx, "a", Uuid::max())
            .await
            .expect("accept")
    );
    inbox.commit(tx).await.expect("commit");
}
