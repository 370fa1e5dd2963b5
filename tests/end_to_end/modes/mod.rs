//! The guards and jobs of `docs/reference/modes.md`, in every mode of the library.

mod alerts;
mod scene;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use futures_util::future::try_join_all;
use outbox_core::{
    Admin, Answer, Batch, Broker, Capabilities, CheckError, ConsumerStatus, Message, Start, Timer,
};
use outbox_relay::{Consumers, Watching};
use outbox_sqlite::Outbox;
use outbox_tests::condition::until;
use outbox_tests::destination;
use tokio_util::sync::CancellationToken;

use scene::{Mode, Scene, TIMEOUT};

const EMPTY_LOG: &str = "lacks the messages that were sent earlier";

async fn in_every_mode(case: impl AsyncFn(Scene) -> Result<()>) -> Result<()> {
    let run = async |mode| {
        case(Scene::new(mode).await?)
            .await
            .with_context(|| format!("{mode:?}"))
    };
    let modes = [
        Mode::OneStore,
        Mode::ManyStores,
        Mode::OneStoreOnce,
        Mode::ManyStoresOnce,
    ];
    try_join_all(modes.map(|mode| Box::pin(run(mode))))
        .await
        .map(drop)
}

#[tokio::test]
async fn empty_log_directory_is_rejected_until_the_store_is_adopted() -> Result<()> {
    in_every_mode(async |mut scene| {
        scene.configure(destination("orders", Start::Beginning));
        scene.delivers(1).await?;
        scene.enqueue().await?;
        scene.source.broker = scene.empty_log().await?;
        scene.reports(EMPTY_LOG).await?;
        ensure!(scene.cursor().await? == 1);
        scene.store.adopt().await?;
        scene.delivers(2).await
    })
    .await
}

/// 1.0.0 ran such programs, such as tests that make a temporary directory for each run.
#[tokio::test]
async fn empty_log_directory_only_alerts_with_the_default_options() -> Result<()> {
    in_every_mode(async |mut scene| {
        scene.delivers(1).await?;
        scene.enqueue().await?;
        scene.source.broker = scene.empty_log().await?;
        let has_alerted =
            || scene.has_reported("may miss messages") && scene.has_reported(EMPTY_LOG);
        scene
            .run_until(async || Ok(scene.cursor().await? == 2 && has_alerted()))
            .await
    })
    .await
}

#[tokio::test]
async fn empty_log_directory_that_replaces_a_running_broker_stops_its_destination() -> Result<()> {
    let (mut scene, stop) = (Scene::new(Mode::OneStore).await?, CancellationToken::new());
    scene.configure(destination("orders", Start::Beginning));
    let relay = scene.relay().preflight().await?;
    let brokers = relay.brokers();
    let running = tokio::spawn(relay.run(stop.clone()));
    until("it delivers", TIMEOUT, async || {
        Ok(scene.cursor().await? == 1)
    })
    .await?;

    let original = brokers.current();
    brokers.replace([("orders".to_owned(), scene.empty_log().await?)].into());
    until("it stops", TIMEOUT, async || {
        Ok(scene.has_reported(EMPTY_LOG))
    })
    .await?;

    brokers.replace(original);
    scene.enqueue().await?;
    until("it resumes", TIMEOUT, async || {
        Ok(scene.cursor().await? == 2)
    })
    .await?;
    stop.cancel();
    Ok(running.await??)
}

#[tokio::test]
async fn renamed_destination_is_declared_only_with_an_explicit_start() -> Result<()> {
    in_every_mode(async |mut scene| {
        scene.configure(destination("sales", Start::Beginning));
        scene
            .reports("outbox destination rename orders sales")
            .await?;
        ensure!(scene.store.declared().await?.len() == 1);
        scene.source.options.destinations[0].says_start = true;
        scene.delivers(1).await
    })
    .await
}

/// Fails its check, but takes messages.
struct Unfit(Arc<dyn Broker>);

#[async_trait]
impl Broker for Unfit {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        Err(CheckError::Unfit("it is another product".to_owned()))
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.0.publish(batch).await
    }
}

#[tokio::test]
async fn unfit_broker_is_rejected_only_by_strict_options() -> Result<()> {
    in_every_mode(async |mut scene| {
        scene.source.broker = Arc::new(Unfit(scene.source.broker.clone()));
        scene.delivers(1).await?;
        scene.enqueue().await?;
        scene.configure(destination("orders", Start::Beginning));
        scene.reports("it is another product").await?;
        ensure!(scene.cursor().await? == 1);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn due_timer_is_delivered() -> Result<()> {
    in_every_mode(async |scene| {
        let timer = Timer::after("remind", Duration::ZERO, Message::bytes("orders.due", "{}"));
        let mut tx = scene.pool.begin_with("BEGIN IMMEDIATE").await?;
        Outbox::default().set_timer(&mut tx, timer).await?;
        tx.commit().await?;
        scene.delivers(2).await
    })
    .await
}

#[tokio::test]
async fn maintenance_deletes_delivered_messages() -> Result<()> {
    in_every_mode(async |mut scene| {
        scene.enqueue().await?;
        scene.delivers(2).await?;
        scene.options.maintenance.get_or_insert_default().retention = Duration::ZERO;
        let first = "select count(*) from outbox_message where seq = 1";
        scene
            .run_until(async || Ok(scene.number(first).await? == 0))
            .await
    })
    .await
}

#[tokio::test]
async fn failed_check_and_silent_consumer_of_the_stores_inbox_are_alerted() -> Result<()> {
    in_every_mode(async |scene| {
        let faults = "
            insert into outbox_inbox_consumer (consumer, instance, reported_at)
                values ('billing', 'pod', (unixepoch() - 3600) * 1000);
            create trigger intruder before insert on outbox_message
                begin select raise(ignore); end";
        sqlx::raw_sql(faults).execute(&scene.pool).await?;
        let alerts = ["\"billing\" has not reported", "trigger \"intruder\""];
        scene
            .run_until(async || Ok(alerts.iter().all(|text| scene.has_reported(text))))
            .await
    })
    .await
}

struct Lagging;

#[async_trait]
impl Consumers for Lagging {
    async fn standings(&self) -> Result<Vec<ConsumerStatus>, String> {
        Ok(vec![ConsumerStatus::new(
            "audit".to_owned(),
            0.0,
            Some(90.0),
        )])
    }
}

#[tokio::test]
async fn lagging_consumer_of_a_listed_inbox_is_alerted() -> Result<()> {
    in_every_mode(async |mut scene| {
        scene.options.watching = vec![Watching {
            consumers: Arc::new(Lagging),
            unapplied_after: Duration::from_secs(60),
        }];
        scene.reports("\"audit\" has not applied").await
    })
    .await
}
