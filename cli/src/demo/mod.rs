//! `outbox demo`: a real little system in one process, with no services installed.
//!
//! An order service commits and rolls back transactions, a relay delivers to the bundled log, and a
//! consumer bills each order once. The relay and the consumer are killed at the worst moments. At
//! the end, three ledgers are read back from the stores and compared.
//!
//! - [`plan`]: every random choice.
//! - [`shop`], `shop_sqlite`, `shop_postgres`, `shop_mysql`, [`sql`]: the business side.
//! - [`process`], [`sabotage`]: what runs, and what kills it. [`log`]: the broker log.
//! - [`ledger`], [`report`]: the verdict.
//! - [`incident`]: another scenario, in which a consumer's database is restored from a backup.
//! - [`live`]: a shop that keeps running, for the dashboard.

mod incident;
mod ledger;
mod live;
mod log;
mod plan;
mod process;
mod report;
mod sabotage;
mod shop;
#[cfg(feature = "mysql")]
mod shop_mysql;
mod shop_postgres;
mod shop_sqlite;
mod sql;
mod story;

use std::sync::Arc;
use std::time::Instant;

use tokio::runtime::Runtime;

use crate::args;
use crate::config::store_url::StoreUrl;
use crate::config::{Secret, Settings};
use crate::exit::{Exit, Problem};
use crate::output::Output;
use ledger::verdict;
use log::DemoLog;
use plan::Plan;
use shop::{Names, Shop};
use story::Story;

/// Runs the demo: [`Exit::Failed`] if a guarantee was broken.
pub fn run(args: &args::Demo, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let started = Instant::now();
    let seed = args.seed.unwrap_or_else(rand::random);
    let plan = Plan::draw(args.orders, seed);
    let folder = tempfile::tempdir().map_err(|e| {
        Problem::new(
            Exit::Failed,
            format!("create a directory for the demo: {e}"),
        )
    })?;
    if args.ui {
        return live::run(args.listen.as_deref(), seed, folder.path(), output);
    }
    if args.incident {
        let kept = args.keep.as_deref();
        if let Some(kept) = kept {
            let made = std::fs::create_dir(kept);
            made.map_err(|e| {
                let text = format!("create the directory {} for the demo: {e}", kept.display());
                Problem::new(Exit::Failed, text)
            })?;
        }
        return incident::run(args.orders, seed, kept.unwrap_or(folder.path()), output);
    }
    let runtime =
        Runtime::new().map_err(|e| Problem::new(Exit::Failed, format!("start a runtime: {e}")))?;
    let place = match &args.broker {
        Some(url) => DemoLog::at(Secret::new(url.as_str()))?,
        None => DemoLog::in_folder(folder.path())?,
    };
    let names = Names::new(place.is_shared());
    let shop = runtime.block_on(open_shop(settings, folder.path(), &names))?;
    let place = Arc::new(place);
    let story = Story {
        runtime: &runtime,
        shop: &shop,
        place: &place,
        names: &names,
        output,
    };
    let outcome = story.run(&plan);
    // Whatever happened, the demo leaves nothing behind.
    let cleaned = runtime.block_on(async {
        let topic = place.clean_up(&names).await;
        shop.clean_up().await.and(topic)
    });
    let outcome = outcome?;
    cleaned?;
    let Some(outcome) = outcome else {
        return Err(crate::signals::interrupted());
    };
    let verdict = verdict(&outcome.ledgers, started.elapsed().as_secs_f64());
    let facts = report::Facts {
        seed,
        kills: outcome.kills,
        store: shop.name(),
        ordered_cents: outcome
            .ledgers
            .committed
            .iter()
            .map(|order| order.cents)
            .sum(),
        billed_cents: outcome.balance_cents,
    };
    let clean = verdict.is_clean() && facts.ordered_cents == facts.billed_cents;
    output.emit(&verdict, |verdict| report::human(verdict, &facts))?;
    Ok(if clean { Exit::Ok } else { Exit::Failed })
}

/// Uses a database server only if the command line names it. The store in `outbox.toml` may be in
/// production.
async fn open_shop(
    settings: &Settings,
    folder: &std::path::Path,
    names: &Names,
) -> Result<Arc<dyn Shop>, Problem> {
    let origin = settings.origins.get("store.url");
    let url = &settings.store.url;
    let named = origin.is_some_and(|origin| origin == "--store");
    match StoreUrl::parse(url.expose()).map_err(|e| Problem::new(Exit::Config, e))? {
        StoreUrl::Postgres(_) if named => Ok(Arc::new(
            shop_postgres::PostgresShop::open(url.clone(), names.clone()).await?,
        )),
        #[cfg(feature = "mysql")]
        StoreUrl::MySql(_) if named => Ok(Arc::new(
            shop_mysql::MySqlShop::open(&settings.store, names.clone()).await?,
        )),
        _ => Ok(Arc::new(
            shop_sqlite::SqliteShop::open(folder, names.clone()).await?,
        )),
    }
}
