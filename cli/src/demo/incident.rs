//! `outbox demo --incident`: a consumer's database is restored from a backup. Nothing fails, but
//! half of the bills are gone. The operator's commands find exactly the missing messages, and
//! resend them.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outbox_core::{Destination, OnDead, Order, RetryPolicy, Start};
use outbox_log_broker::Log;
use serde::Serialize;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::log::DemoLog;
use super::plan::{Plan, PlannedOrder};
use super::process::{DESTINATION, Process};
use super::sabotage::Sabotage;
use super::shop::{Names, Shop, database_problem};
use super::shop_sqlite::SqliteShop;
use crate::exit::{Exit, Problem};
use crate::output::{Output, thousands};

/// The demo fails after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time for relay and consumer to finish what is in flight.
const GRACE: Duration = Duration::from_secs(10);
/// The consumer's database file in the demo's directory.
const BILLING: &str = "billing.db";
/// The log's URL, relative to the demo's directory.
const LOG: &str = "log:./log";

/// The result, and the JSON document of `outbox demo --incident --json`.
#[derive(Debug, Serialize)]
struct Outcome {
    /// Orders that were committed.
    committed: u64,
    /// Of those, billed before the incident.
    billed: u64,
    /// Bills that were left when the backup was restored.
    restored: u64,
    /// What `outbox reconcile` found.
    missing: u64,
    /// Bills in the end.
    applied: u64,
    /// Orders and bills come to the same sum.
    adds_up: bool,
    seconds: f64,
    /// The last reconciliation found nothing.
    #[serde(skip)]
    passes: bool,
}

struct Incident<'a> {
    runtime: &'a Runtime,
    folder: &'a Path,
    place: Arc<DemoLog>,
    names: Names,
    output: Output,
}

/// A running shop, with its relay and consumer.
struct Open {
    shop: Arc<dyn Shop>,
    process: Process,
    /// Keeps the log open across a restart of the process.
    _log: Option<Arc<Log>>,
}

/// Runs the demo: [`Exit::Failed`] when something is missing in the end.
pub fn run(orders: u32, seed: u64, folder: &Path, output: Output) -> Result<Exit, Problem> {
    let started = Instant::now();
    let runtime =
        Runtime::new().map_err(|e| Problem::new(Exit::Failed, format!("start a runtime: {e}")))?;
    let incident = Incident {
        runtime: &runtime,
        folder,
        place: Arc::new(DemoLog::in_folder(folder)?),
        names: Names::new(false),
        output,
    };
    let mut outcome = incident.happen(&Plan::draw(orders, seed))?;
    outcome.seconds = started.elapsed().as_secs_f64();
    if output.json {
        output.emit(&outcome, |_| String::new())?;
    }
    let is_billed = outcome.adds_up && outcome.applied == outcome.committed;
    let is_repaired = is_billed && outcome.missing > 0 && outcome.passes;
    Ok(if is_repaired { Exit::Ok } else { Exit::Failed })
}

impl Incident<'_> {
    fn happen(&self, plan: &Plan) -> Result<Outcome, Problem> {
        let shop = self.shop()?;
        self.runtime.block_on(self.prepare(&*shop, plan))?;
        let open = self.open(shop)?;
        let (before, after) = plan.orders.split_at(plan.orders.len() / 2);
        self.serve(&open, before)?;
        self.runtime.block_on(self.back_up())?;
        let (committed, billed) = self.serve(&open, after)?;
        self.narrate(format!(
            "A shop takes orders, and a billing consumer applies each once: {} orders, {} bills.",
            thousands(committed),
            thousands(billed)
        ));

        self.close(open)?;
        let open = self.open(self.restored()?)?;
        let restored = self.runtime.block_on(open.shop.counts())?.applied;
        self.narrate(format!(
            "\nThe billing database is lost and restored from a backup: {} bills remain. No \
             error or backlog shows the loss, because the relay has sent everything and billing \
             has read everything.\n\nReconciliation finds it:",
            thousands(restored)
        ));

        let missing = self.missing(committed - restored)?;
        self.run(&[])?;
        self.run(&["--resend", "--yes", "--wait"])?;
        let (_, applied) = self.serve(&open, &[])?;
        let books = self.runtime.block_on(open.shop.books())?;
        let ordered: i64 = books.committed.iter().map(|order| order.cents).sum();
        self.narrate(format!(
            "\nNow there are {} orders and {} bills, with no duplicates. Other consumers of the \
             topic would receive the resent messages too, and their inboxes would drop them.",
            thousands(committed),
            thousands(applied)
        ));
        let passes = self.run(&[])?;
        self.close(open)?;
        Ok(Outcome {
            passes,
            committed,
            billed,
            restored,
            missing,
            applied,
            adds_up: ordered == books.balance_cents,
            seconds: 0.0,
        })
    }

    fn shop(&self) -> Result<Arc<dyn Shop>, Problem> {
        let shop = SqliteShop::open(self.folder, self.names.clone());
        Ok(Arc::new(self.runtime.block_on(shop)?))
    }

    async fn prepare(&self, shop: &dyn Shop, plan: &Plan) -> Result<(), Problem> {
        shop.prepare(&plan.orders).await?;
        // For the commands, and for a relay that the user starts in that directory.
        let configuration = format!(
            "[store]\nurl = \"sqlite:shop.db\"\n\n[[destination]]\nname = {DESTINATION:?}\ntopics = [{:?}]\n\
             broker = {LOG:?}\n\n[[inbox]]\nurl = \"sqlite:{BILLING}\"\n",
            self.names.topic
        );
        let written = std::fs::write(self.folder.join("outbox.toml"), configuration);
        written.map_err(|e| {
            Problem::new(Exit::Failed, format!("write the demo's outbox.toml: {e}"))
        })?;
        let destination = Destination {
            name: DESTINATION.to_owned(),
            patterns: self.names.patterns(),
            broker: LOG.to_owned(),
            order: Order::Key,
            on_dead: OnDead::BlockKey,
            retry: RetryPolicy::default(),
            start: Start::Beginning,
            paused: false,
        };
        Ok(shop.store().await?.admin.declare(&[destination]).await?)
    }

    fn open(&self, shop: Arc<dyn Shop>) -> Result<Open, Problem> {
        let log = self.runtime.block_on(self.place.open())?;
        let nobody = Sabotage::new(Vec::new());
        let process = Process::start(&shop, &self.place, &self.names, &nobody)?;
        Ok(Open {
            shop,
            process,
            _log: log,
        })
    }

    fn close(&self, open: Open) -> Result<(), Problem> {
        open.process.stop(GRACE);
        self.runtime.block_on(open.shop.clean_up())
    }

    /// Places `orders`, and waits until every order is billed. Returns the numbers of orders and
    /// bills.
    fn serve(&self, open: &Open, orders: &[PlannedOrder]) -> Result<(u64, u64), Problem> {
        self.runtime.block_on(async {
            for order in orders {
                open.shop.place(order).await?;
            }
            let (mut last, mut moved) = (None, Instant::now());
            loop {
                let counts = open.shop.counts().await?;
                if counts.applied >= counts.committed || moved.elapsed() > STALL_TIMEOUT {
                    return Ok((counts.committed, counts.applied));
                }
                if last.replace(counts) != Some(counts) {
                    moved = Instant::now();
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// A copy of the consumer's database as it is now.
    async fn back_up(&self) -> Result<(), Problem> {
        let failed = database_problem("back up the demo's billing database");
        let pool = outbox_sqlite::pool(&self.folder.join(BILLING)).await?;
        let backup = self.folder.join("backup.db").display().to_string();
        let copied = sqlx::query("vacuum into ?").bind(backup);
        copied.execute(&pool).await.map_err(&failed)?;
        pool.close().await;
        Ok(())
    }

    /// The shop with the copy in place of the consumer's database.
    fn restored(&self) -> Result<Arc<dyn Shop>, Problem> {
        let restore = || {
            for left in ["billing.db-wal", "billing.db-shm"] {
                match std::fs::remove_file(self.folder.join(left)) {
                    Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(e),
                    _ => {}
                }
            }
            std::fs::rename(self.folder.join("backup.db"), self.folder.join(BILLING))
        };
        restore().map_err(|e| {
            Problem::new(
                Exit::Failed,
                format!("restore the demo's billing database: {e}"),
            )
        })?;
        self.shop()
    }

    /// Repeats the reconciliation until the missing messages can no longer be in flight.
    fn missing(&self, expected: u64) -> Result<u64, Problem> {
        let began = Instant::now();
        loop {
            let asked = self.command(&["--json"]).output().map_err(unrunnable)?;
            let report: Value = serde_json::from_slice(&asked.stdout).unwrap_or_default();
            let ledgers = report["ledgers"].as_array().into_iter().flatten();
            let missing = ledgers.filter_map(|one| one["missing"].as_u64()).sum();
            if missing >= expected || began.elapsed() > STALL_TIMEOUT {
                return Ok(missing);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Runs a command, shows it with its output, and returns whether it succeeded.
    fn run(&self, more: &[&str]) -> Result<bool, Problem> {
        let mut command = self.command(more);
        let ran = command.output().map_err(unrunnable)?;
        let line = [&["reconcile"], more].concat().join(" ");
        let printed = String::from_utf8_lossy(&ran.stdout);
        self.narrate(format!("\n$ outbox {line}\n{}", printed.trim_end()));
        Ok(ran.status.success())
    }

    /// Returns a command that runs this binary in the demo's directory.
    fn command(&self, more: &[&str]) -> Command {
        let program = std::env::current_exe().unwrap_or_else(|_| "outbox".into());
        let mut command = Command::new(program);
        command
            .arg("reconcile")
            .args(more)
            .current_dir(self.folder)
            .env_remove(crate::config::FILE_VARIABLE);
        command
    }

    /// Prints `text`, except with `--json`, which prints one document at the end.
    fn narrate(&self, text: String) {
        if !self.output.json {
            // The text is only narration, so a failure to print it is ignored.
            let _ = self.output.emit(&(), |()| text);
        }
    }
}

fn unrunnable(error: std::io::Error) -> Problem {
    Problem::new(
        Exit::Failed,
        format!("run the demo's `outbox reconcile`: {error}"),
    )
}
