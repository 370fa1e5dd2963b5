use commitsend::Uuid;
use commitsend::relay::Admin;
use commitsend::sqlx_mysql::{MySqlInbox, MySqlStore, Outbox, Recorder, once};
use outbox_test_servers::mysql::{Flavor, start};
use sqlx::{Executor, MySqlPool};

use crate::support::*;

#[tokio::test]
async fn mariadb_records_messages_and_applies_each_once() -> Outcome {
    let server = start(Flavor::MariaDb, &["--innodb-flush-method=nosync"])?;
    let root = MySqlPool::connect(server.url()).await?;
    root.execute("create database shop; create table shop.effect (n int)")
        .await?;
    let url = format!("{}/shop", server.url());
    MySqlStore::connect(&url).await?.migrate().await?;
    let pool = MySqlPool::connect(&url).await?;

    let (outbox, samples) = (Outbox::default(), samples()?);
    let mut tx = pool.begin().await?;
    outbox.enqueue(&mut tx, plain()).await?;
    let recorder = Recorder::start(&mut tx).await?;
    outbox.enqueue_all(&mut tx, samples.clone()).await?;
    assert_eq!(recorder.messages(&mut tx).await?, samples);
    tx.rollback().await?;
    assert_eq!(recorder.messages(&mut *pool.acquire().await?).await?, []);

    let (inbox, id) = (MySqlInbox::new(pool.clone()), Uuid::now_v7());
    let failed = once(&inbox, "a", id, async |tx| -> Outcome {
        tx.execute("insert into effect values (1)").await?;
        Err("declined".into())
    });
    assert_fails(failed.await, "declined");
    for expected in [Some(()), None] {
        let applied = once(&inbox, "a", id, async |tx| -> Outcome {
            tx.execute("insert into effect values (2)").await?;
            Ok(())
        });
        assert_eq!(applied.await?, expected);
    }
    let effects = sqlx::query_scalar::<_, i32>("select n from effect");
    assert_eq!(effects.fetch_all(&pool).await?, [2]);
    Ok(())
}
