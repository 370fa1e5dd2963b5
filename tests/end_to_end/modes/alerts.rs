//! Alerts that span two runs of a relay, and alerts about consumers, in every mode.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use outbox_core::{Admin, Answer, Batch, Broker, Capabilities, CheckError, Reconciled, Stopped};
use outbox_core::{Class, Failure, Outcome, Pending};
use outbox_relay::{Reconciler, Reconciling};

use super::in_every_mode;
use super::scene::{Mode, Scene};

const OPEN: &str = "select count(*) from outbox_open_alert";

struct Down(Arc<dyn Broker>);

#[async_trait]
impl Broker for Down {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        Err(CheckError::Unavailable("down".to_owned()))
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        Answer::untried(batch, Stopped::Outage("down".to_owned()))
    }
}

#[tokio::test]
async fn next_relay_resolves_an_outage_only_when_it_is_over() -> Result<()> {
    in_every_mode(async |mut scene| {
        let broker = scene.source.broker.clone();
        scene.source.broker = Arc::new(Down(broker.clone()));
        scene.reports("Firing Outage orders -").await?;
        ensure!(scene.number(OPEN).await? == 1);
        ensure!(!scene.has_reported("Resolved"));

        scene.source.broker = broker;
        scene.reports("Resolved Outage orders -").await?;
        ensure!(scene.cursor().await? == 1);
        ensure!(scene.number(OPEN).await? == 0);
        Ok(())
    })
    .await
}

/// Fails the first message, and accepts the others.
struct FailsFirst(Arc<dyn Broker>);

#[async_trait]
impl Broker for FailsFirst {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        Ok(())
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let outcome = |message: &Pending| match message.seq {
            1 => Outcome::Failed(Failure {
                class: Class::Transient,
                text: "not yet".to_owned(),
            }),
            _ => Outcome::Sent { duplicate: false },
        };
        Answer {
            outcomes: batch.messages.iter().map(outcome).collect(),
            stopped: None,
        }
    }
}

#[tokio::test]
async fn next_relay_resolves_an_outage_beside_a_retrying_message() -> Result<()> {
    in_every_mode(async |mut scene| {
        let broker = scene.source.broker.clone();
        scene.source.broker = Arc::new(Down(broker.clone()));
        scene.reports("Firing Outage orders -").await?;
        scene.enqueue().await?;
        scene.source.broker = Arc::new(FailsFirst(broker));
        scene.reports("Resolved Outage orders -").await
    })
    .await
}

#[tokio::test]
async fn alert_for_a_replaced_log_resolves_after_adopt() -> Result<()> {
    in_every_mode(async |mut scene| {
        scene.delivers(1).await?;
        scene.enqueue().await?;
        scene.source.broker = scene.empty_log().await?;
        scene.reports("Firing Losses orders replaced_log").await?;
        scene.store.adopt().await?;
        scene.reports("Resolved Losses orders replaced_log").await
    })
    .await
}

#[tokio::test]
async fn dead_letters_of_each_consumer_fire_and_resolve_separately() -> Result<()> {
    let scene = Scene::new(Mode::OneStoreOnce).await?;
    let run = async |statement: &'static str| sqlx::raw_sql(statement).execute(&scene.pool).await;
    run("insert into outbox_inbox_dead
                (consumer, topic, \"partition\", \"offset\", payload, attempts, error, dead_at)
         values ('billing', 't', 0, 0, x'', 1, 'no', 0), ('mail', 't', 0, 0, x'', 1, 'no', 0)")
    .await?;
    let alert = |state, consumer| format!("{state} Unapplied check:dead_letters {consumer}");
    let both = ["billing", "mail"].map(|consumer| alert("Firing", consumer));
    let have_fired = async || Ok(both.iter().all(|alert| scene.has_reported(alert)));
    scene.run_until(have_fired).await?;

    run("delete from outbox_inbox_dead where consumer = 'mail'").await?;
    scene.reports(&alert("Resolved", "mail")).await?;
    ensure!(!scene.has_reported(&alert("Resolved", "billing")));
    Ok(())
}

/// The first message has waited for an hour, as in an outage. `audit` has an older one.
#[tokio::test]
async fn lag_of_a_consumer_counts_from_when_the_relay_sent_the_message() -> Result<()> {
    in_every_mode(async |scene| {
        let reports = "
            update outbox_message set created_at = created_at - 3600000000;
            insert into outbox_inbox_consumer (consumer, instance, waits_since, reported_at)
                select column1, 'pod', created_at / 1000 - column2, unixepoch() * 1000
                  from outbox_message, (values ('billing', 0), ('audit', 5000))";
        scene.delivers(1).await?;
        sqlx::raw_sql(reports).execute(&scene.pool).await?;
        scene.reports("Firing Unapplied audit behind").await?;
        ensure!(!scene.has_reported("billing"));
        Ok(())
    })
    .await
}

#[tokio::test]
async fn lag_of_a_destination_names_what_waits() -> Result<()> {
    let mut scene = Scene::new(Mode::OneStore).await?;
    scene.options.alerts.lag_after = Some(Duration::from_millis(100));
    let broker = scene.source.broker.clone();
    scene.source.broker = Arc::new(Down(broker.clone()));
    scene.reports("and 1 message is waiting").await?;
    scene.source.broker = broker;
    scene.reports("Resolved Lag orders -").await
}

/// Reports the number of saved alerts at each notification.
struct Saved(sqlx::SqlitePool, tokio::sync::mpsc::UnboundedSender<i64>);

#[async_trait]
impl outbox_core::AlertSink for Saved {
    fn name(&self) -> &str {
        "saved"
    }

    async fn send(
        &self,
        _: &outbox_core::Alert,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let saved = sqlx::query_scalar(OPEN).fetch_one(&self.0).await?;
        Ok(self.1.send(saved)?)
    }
}

#[tokio::test]
async fn relay_saves_an_alert_before_it_notifies() -> Result<()> {
    in_every_mode(async |mut scene| {
        let (sender, mut saved) = tokio::sync::mpsc::unbounded_channel();
        let sink = Arc::new(Saved(scene.pool.clone(), sender));
        scene.options.alerts.sinks.push(sink);
        scene.source.broker = Arc::new(Down(scene.source.broker.clone()));
        scene.reports("Firing Outage orders -").await?;
        ensure!(saved.recv().await == Some(1));
        Ok(())
    })
    .await
}

/// Finds this many messages missing, and records nothing.
struct Missing(u64);

#[async_trait]
impl Reconciler for Missing {
    async fn reconcile(&self) -> Result<Reconciled, String> {
        Ok(Reconciled {
            missing: self.0,
            ..Reconciled::default()
        })
    }
}

#[tokio::test]
async fn overdue_reconciliation_fires_an_alert_that_a_later_relay_resolves() -> Result<()> {
    for mode in [Mode::ManyStores, Mode::OneStoreOnce, Mode::ManyStoresOnce] {
        let mut scene = Scene::new(mode).await?;
        // Its time is the start of 1970.
        let last = Reconciled::default();
        scene.store.note_reconciled("orders", &last).await?;
        for (missing, state) in [(2, "Firing"), (0, "Resolved")] {
            scene.source.options.reconciling = vec![Reconciling {
                destination: "orders".to_owned(),
                schedule: "@yearly".parse()?,
                reconciler: Arc::new(Missing(missing)),
            }];
            let alert = format!("{state} Losses orders reconciliation");
            scene.reports(&alert).await.context(format!("{mode:?}"))?;
        }
    }
    Ok(())
}
