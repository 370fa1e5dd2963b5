//! The scenarios that all client packages share: we use what the application has configured.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use commitsend::testing::{MemorySource, TestOutbox};
use commitsend::{
    CancellationToken, Consumer, Database, DatabaseInbox, Dialect, Driver, HandlerError, HandlerTx,
    Inbox, Isolation, Outbox, Reply,
};

use super::{Outcome, event, handlers, invoices, text};

pub async fn run(database: impl Database) -> Outcome {
    let app = Application(Arc::new(database));
    let mut tx = app.begin().await?;
    tx.execute("delete from invoice; create table probe as select 1 n")
        .await?;
    app.commit(tx).await?;
    keeps_the_isolation_level(&app).await?;
    flushes_before_enqueue(&app).await?;
    kit_stays_inside_a_rollback_fixture(&app).await?;
    uses_the_applications_sessions(&app).await?;
    injected_service_writes_once(&app).await?;
    handler_isolation_can_be_set(app.0.clone(), || app.inbox()).await?;
    leaves_its_arguments_unchanged(&app).await
}

/// An application's pool, which makes each transaction SERIALIZABLE and names its tenant.
struct Application<D>(Arc<D>);

impl<D: Database> Application<D> {
    fn inbox(&self) -> DatabaseInbox<Self> {
        DatabaseInbox::new(Self(self.0.clone()))
    }
}

impl<D: Database> Database for Application<D> {
    type Transaction = D::Transaction;

    fn begin(&self) -> Reply<'_, D::Transaction> {
        Box::pin(async move {
            let mut tx = self.0.begin().await?;
            let sql = by_dialect(
                &tx,
                "set transaction isolation level serializable; set local shop.tenant = 7",
                "commit; set @tenant = 7; set transaction isolation level serializable; begin",
            );
            tx.execute(sql).await?;
            Ok(tx)
        })
    }

    fn commit(&self, tx: D::Transaction) -> Reply<'_, ()> {
        self.0.commit(tx)
    }

    fn rollback(&self, tx: D::Transaction) -> Reply<'_, ()> {
        self.0.rollback(tx)
    }
}

fn by_dialect(tx: &impl Driver, postgres: &'static str, mysql: &'static str) -> &'static str {
    match tx.dialect() {
        Dialect::MySql => mysql,
        _ => postgres,
    }
}

/// MySQL has no variable for the level of one transaction, but only this level locks what it reads.
async fn is_serializable(tx: &mut impl Driver, pool: &impl Database) -> Outcome<bool> {
    if tx.dialect() == Dialect::Postgres {
        return Ok(
            text(tx, "current_setting('transaction_isolation')", "").await? == "serializable",
        );
    }
    text(tx, "n", "from probe").await?;
    let mut other = pool.begin().await?;
    let unlocked = text(&mut other, "count(n)", "from probe for update skip locked").await?;
    pool.rollback(other).await?;
    Ok(unlocked == "0")
}

async fn messages(tx: &mut impl Driver) -> Outcome<u32> {
    let from = by_dialect(tx, "from outbox.message", "from outbox_message");
    Ok(text(tx, "count(*)", from).await?.parse()?)
}

fn consumer<I: Inbox>(inbox: I) -> Consumer<I> {
    let source = MemorySource::new();
    source.append(event("order.placed", 1).into());
    Consumer::new(Arc::new(source), inbox)
        .name("frameworks")
        .workers(1)
        .max_attempts(1)
        .initial_backoff(Duration::from_millis(10))
}

/// Runs the consumer until its handler has succeeded, and fails after a dead letter.
async fn apply<I: Inbox>(
    consumer: Consumer<I>,
    handler: impl Fn(HandlerTx<I::Tx>) -> Reply<'static, ()> + Send + Sync + 'static,
) -> Outcome {
    let (applied, mut results) = tokio::sync::mpsc::unbounded_channel();
    let (dead, stop) = (applied.clone(), CancellationToken::new());
    let consumer = consumer
        .on("orders", move |_, tx| {
            let (handling, applied) = (handler(tx), applied.clone());
            async move {
                handling.await?;
                Ok(applied.send(Ok(()))?)
            }
        })
        .on_dead_letter(move |letter| {
            std::future::ready(dead.send(Err(letter.error)).map_err(HandlerError::from))
        });
    let running = tokio::spawn(consumer.run(stop.clone()));
    let result = tokio::time::timeout(Duration::from_secs(120), results.recv()).await?;
    stop.cancel();
    running.await??;
    Ok(result.ok_or("the consumer has ended")??)
}

async fn keeps_the_isolation_level<D: Database>(app: &Application<D>) -> Outcome {
    let mut tx = app.begin().await?;
    Outbox::default().enqueue(&mut tx, event("a", 1)).await?;
    assert!(is_serializable(&mut tx, app).await?);
    app.rollback(tx).await
}

/// No driver for Rust holds writes back, so each is in the database when the next call begins.
async fn flushes_before_enqueue<D: Database>(app: &Application<D>) -> Outcome {
    let mut tx = app.begin().await?;
    let before = messages(&mut tx).await?;
    tx.execute("insert into invoice values (1)").await?;
    assert_eq!(invoices(&mut tx).await?, "1");
    Outbox::default().enqueue(&mut tx, event("a", 1)).await?;
    assert_eq!(messages(&mut tx).await?, before + 1);
    app.rollback(tx).await
}

async fn kit_stays_inside_a_rollback_fixture<D: Database>(app: &Application<D>) -> Outcome {
    let mut test = TestOutbox::within(app.begin().await?).await?;
    let before = messages(test.tx()).await?;
    test.subscribe("orders", handlers());
    test.tx().execute("insert into invoice values (1)").await?;
    Outbox::default()
        .enqueue(test.tx(), event("order.placed", 2))
        .await?;
    test.drain_twice().await?;
    assert_eq!(invoices(test.tx()).await?, "2");
    test.tx().execute("rollback").await?;
    assert_eq!(invoices(test.tx()).await?, "0");
    assert_eq!(messages(test.tx()).await?, before);
    Ok(())
}

async fn uses_the_applications_sessions<D: Database>(app: &Application<D>) -> Outcome {
    apply(consumer(app.inbox()), |mut tx| {
        Box::pin(async move {
            let tenant = by_dialect(&tx, "current_setting('shop.tenant')", "@tenant");
            assert_eq!(text(&mut tx, tenant, "").await?, "7");
            Ok(())
        })
    })
    .await
}

async fn injected_service_writes_once<D: Database>(app: &Application<D>) -> Outcome {
    async fn service(db: &mut impl Driver) -> Outcome {
        db.execute("insert into invoice values (1)").await
    }

    apply(consumer(app.inbox()).max_attempts(2), |mut tx| {
        Box::pin(async move {
            service(&mut *tx).await?;
            assert!(tx.attempt() > 1, "the first attempt fails");
            Ok(())
        })
    })
    .await?;
    let mut tx = app.begin().await?;
    assert_eq!(invoices(&mut tx).await?, "1");
    app.rollback(tx).await
}

/// A conflict does not dead-letter the message either, although that has only one attempt.
pub async fn handler_isolation_can_be_set<I: Inbox<Tx: Driver>>(
    pool: Arc<impl Database>,
    inbox: impl Fn() -> I,
) -> Outcome {
    for level in [
        Isolation::ReadCommitted,
        Isolation::RepeatableRead,
        Isolation::Serializable,
    ] {
        let (pool, has_run) = (pool.clone(), AtomicBool::new(false));
        apply(consumer(inbox()).isolation(level), move |mut tx| {
            let (pool, has_run) = (pool.clone(), has_run.swap(true, Ordering::Relaxed));
            Box::pin(async move {
                if !has_run {
                    return conflict(&mut tx).await;
                }
                let expected = level == Isolation::Serializable;
                assert_eq!(is_serializable(&mut tx, &*pool).await?, expected);
                Ok(())
            })
        })
        .await?;
    }
    Ok(())
}

async fn conflict(tx: &mut impl Driver) -> Outcome {
    let sql = by_dialect(
        tx,
        "do $$ begin raise 'could not serialize access' using errcode = '40001'; end $$",
        "signal sqlstate '40001' set message_text = 'Deadlock found when trying to get lock'",
    );
    tx.execute(sql).await
}

/// A message is moved into its call, so only the pool could change, as by the handlers' level.
async fn leaves_its_arguments_unchanged<D: Database>(app: &Application<D>) -> Outcome {
    let mut held = Vec::new();
    for _ in 0..5 {
        let mut tx = app.0.begin().await?;
        assert!(!is_serializable(&mut tx, app).await?);
        held.push(tx);
    }
    Ok(())
}
