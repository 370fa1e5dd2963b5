//! `outbox demo --ui`: a shop that keeps running, with two failures to repair in the dashboard.
//!
//! A faulty release has enqueued orders that the broker rejects (`registry`), and a carrier's
//! outage has made one consumer dead-letter some others (`shipping`).

mod registry;
mod shipping;
mod shop;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::Admin;
use outbox_relay::{Relay, RelayOptions};
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::log::DemoLog;
use crate::commands::{reconcile, ui, watching};
use crate::config::{Overrides, Secret, Settings};
use crate::exit::{Exit, Problem};
use crate::output::{Output, thousands};
use crate::store::{IfMissing, OpenStore, open};
use registry::Registry;
use shop::{REJECTED, Shop, UNSHIPPED};

/// The demo fails if its failures are not in place after this long.
const SET_UP_MAX: Duration = Duration::from_secs(120);

/// The demo's configuration. `@` stands for its directory.
const CONFIGURATION: &str = r#"
[store]
url = "sqlite:@/shop.db"

[[destination]]
name = "orders"
topics = ["orders"]
broker = "log:@/orders"

[[destination]]
name = "payments"
topics = ["payments"]
broker = "log:@/payments"

[[inbox]]
url = "sqlite:@/billing.db"

[[inbox]]
url = "sqlite:@/shipping.db"

[[inbox]]
url = "sqlite:@/accounting.db"

[[reconcile]]
cron = "0 3 * * *"
destination = "orders"
broker = true
inbox = ["sqlite:@/billing.db", "sqlite:@/shipping.db"]
never_pruned = true

[[reconcile]]
cron = "0 3 * * *"
destination = "payments"
broker = true
inbox = ["sqlite:@/accounting.db"]
never_pruned = true

[ui]
allow_actions = true
hidden_payloads = ["payments:/card/number"]
"#;

/// Runs the demo until SIGTERM or SIGINT.
pub fn run(
    listen: Option<&str>,
    seed: u64,
    folder: &Path,
    output: Output,
) -> Result<Exit, Problem> {
    let failed = |e| Problem::new(Exit::Failed, format!("start the demo: {e}"));
    let (file, directory) = (folder.join("outbox.toml"), folder.display().to_string());
    let directory = directory.replace('\\', "\\\\").replace('"', "\\\"");
    std::fs::write(&file, CONFIGURATION.replace('@', &directory)).map_err(failed)?;
    let listen = listen.map(|address| ("--listen", "ui.listen", address.to_owned()));
    let settings = Settings::load(&Overrides {
        file: Some(file),
        flags: listen.into_iter().collect(),
        ..Overrides::default()
    })?;
    Runtime::new().map_err(failed)?.block_on(async {
        let shutdown = crate::signals::shutdown(output)?;
        let served = shutdown.run_until_cancelled(serve(&settings, seed, folder, output));
        served.await.unwrap_or(Ok(Exit::Ok))
    })
}

async fn serve(
    settings: &Settings,
    seed: u64,
    folder: &Path,
    output: Output,
) -> Result<Exit, Problem> {
    let store = open(&settings.store, IfMissing::Create).await?;
    let current = watch::channel(settings.clone()).1;
    let dashboard = ui::bind(current.clone(), store.admin.clone()).await?;
    let shop = Arc::new(Shop::open(folder, seed).await?);
    shop.enqueue_incident().await?;

    let reconciling = reconcile::scheduled(&current, &*store.store, &store.admin);
    let options = RelayOptions {
        instance: "demo-relay".to_owned(),
        reconciling: reconciling.clone(),
        watching: watching::watching(&watching::inboxes(settings)),
        ..RelayOptions::default()
    };
    let mut parts = start(&store, options, &shop, folder, settings).await?;
    let story = async {
        let set_up = tokio::time::timeout(SET_UP_MAX, wait_for_failures(&*store.admin, &shop));
        let late = |_| Problem::new(Exit::Failed, "set up the demo's failures: timed out");
        set_up.await.map_err(late)??;
        shop.end_carrier_outage();
        for scheduled in &reconciling {
            let compared = scheduled.reconciler.reconcile().await;
            compared.map_err(|text| Problem::new(Exit::Failed, text))?;
        }
        announce(&dashboard.url(), output)?;
        tokio::select! {
            never = dashboard.run() => match never {},
            ended = shop.sell() => ended,
        }
    };
    let ended = tokio::select! {
        ended = story => ended,
        Some(Ok(ended)) = parts.join_next() => ended,
    };
    ended.map(|()| Exit::Failed)
}

/// Starts the relay and the consumers. They run until the set is dropped.
async fn start(
    store: &OpenStore,
    options: RelayOptions,
    shop: &Arc<Shop>,
    folder: &Path,
    settings: &Settings,
) -> Result<JoinSet<Result<(), Problem>>, Problem> {
    let destinations = settings.destinations.iter().map(|d| d.destination.clone());
    store
        .admin
        .declare(&destinations.collect::<Vec<_>>())
        .await?;
    let log = |name| DemoLog::at(Secret::new(format!("log:{}", folder.join(name).display())));
    let (orders, payments) = (log("orders")?, log("payments")?);
    let brokers = BTreeMap::from([
        (
            "orders".to_owned(),
            Registry::before(orders.broker().await?),
        ),
        ("payments".to_owned(), payments.broker().await?),
    ]);
    let relay = Relay::new(store.store.clone(), brokers, options);
    let mut parts = JoinSet::new();
    parts.spawn(async move {
        let ended = relay.run(CancellationToken::new()).await;
        ended.map_err(|e| Problem::new(Exit::Failed, format!("run the demo's relay: {e}")))
    });
    for (name, log) in [
        ("billing", &orders),
        ("shipping", &orders),
        ("accounting", &payments),
    ] {
        parts.spawn(shop.clone().consume(name, log.source(name).await?));
    }
    Ok(parts)
}

async fn wait_for_failures(admin: &dyn Admin, shop: &Shop) -> Result<(), Problem> {
    loop {
        let dead: u64 = admin
            .status()
            .await?
            .destinations
            .iter()
            .map(|d| d.dead)
            .sum();
        if dead == REJECTED && shop.unshipped().await? == UNSHIPPED {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn announce(url: &str, output: Output) -> Result<(), Problem> {
    output.emit(&json!({ "url": url }), |_| {
        format!(
            "A shop is taking orders, and something is wrong. Open its dashboard:\n\n    {url}\n\n\
             1. Find out why {} orders are dead. Edit and retry them.\n\
             2. Read the stack trace of the shipping handler, and retry its {UNSHIPPED} orders.\n\
             3. Reconcile, to show that every order was applied.\n\n\
             Press Ctrl-C to stop. The demo's files are then deleted.",
            thousands(REJECTED)
        )
    })
}
