//! How long `outbox reconcile` takes to find a few messages among millions, and what that costs a relay.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use async_trait::async_trait;
use outbox_broker_adapters::LogBroker;
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Operate, Outcome, Selection, Seq, Start,
    Targets,
};
use outbox_log_broker::{Log, LogOptions};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::Run;
use crate::drain::drain_into;
use crate::probe::memory_mib;
use crate::rig::{Metered, Rig, outbox};
use crate::stats::{median, round};

const MESSAGES: u64 = 10_000_000;
const PAYLOAD: usize = 200;
const ROUNDS: usize = 3;
const DESTINATION: &str = "orders";

/// Messages that the broker log acknowledged, but never stored.
const LOST: u64 = 100;
/// Messages that the log has, and the consumer has not applied.
const SKIPPED: u64 = 37;
/// Messages that the log has twice.
const REPEATED: u64 = 41;
/// Messages that have arrived, and that the outbox never had.
const FOREIGN: u64 = 5;

/// Runs the benchmark.
pub async fn run(run: Run) -> anyhow::Result<Value> {
    let count = run.messages(MESSAGES);
    run.say(format!("{count} messages are committed, sent and applied"));
    let stage = Stage::set(count).await?;
    let alone = stage.find().await?;
    run.say(format!("alone: {alone:.1?}"));
    let (mut beside, mut disturbed, mut undisturbed) = (Vec::new(), Vec::new(), Vec::new());
    for n in 0..ROUNDS {
        let (found, sent, rate) = stage.find_beside_a_relay(&format!("disturbed{n}")).await?;
        beside.push(found.seconds);
        disturbed.push(rate);
        undisturbed.push(stage.drain(&format!("undisturbed{n}"), sent).await?);
        run.say(format!(
            "beside a relay: {found:.1?}; the relay {rate:.0} msg/s, without it {:.0} msg/s",
            undisturbed[n]
        ));
    }
    let ratios = disturbed.iter().zip(&undisturbed).map(|(d, u)| d / u);
    Ok(json!({
        "bench": "reconcile", "messages": count,
        "missing": LOST + SKIPPED, "duplicated": REPEATED, "unexpected": FOREIGN,
        "seconds": round(alone.seconds), "rss_max_mib": alone.memory_mib.round(),
        "seconds_beside_a_relay": round(median(&beside)),
        "relay_msgs_per_s": median(&disturbed).round(),
        "relay_msgs_per_s_undisturbed": median(&undisturbed).round(),
        "ratio_relay": round(median(&ratios.collect::<Vec<_>>())),
    }))
}

/// An outbox, a log and an inbox that differ a little.
struct Stage {
    rig: Rig,
    /// Holds the configuration and the log.
    folder: TempDir,
    count: u64,
    harm: Discrepancies,
}

/// What one run of the command took.
#[derive(Debug)]
struct Found {
    seconds: f64,
    /// Its peak resident memory.
    memory_mib: f64,
}

impl Stage {
    async fn set(count: u64) -> anyhow::Result<Self> {
        let stage = Self {
            rig: Rig::start().await?,
            folder: tempfile::tempdir()?,
            count,
            harm: Discrepancies::among(count)?,
        };
        stage.send().await?;
        stage.apply().await?;
        stage.rig.settle_down().await?;
        let configuration = format!(
            "[store]\nurl = {:?}\n[[destination]]\nname = {DESTINATION:?}\ntopics = [\"*\"]\nbroker = \"log:./log\"\n",
            stage.rig.url
        );
        std::fs::write(stage.folder.path().join("outbox.toml"), configuration)?;
        Ok(stage)
    }

    /// Commits the messages, and has a relay send them.
    async fn send(&self) -> anyhow::Result<()> {
        let all = self.count + FOREIGN;
        self.rig.pour(all, PAYLOAD).await?;
        let last = self
            .rig
            .number("select max(seq) from outbox.message")
            .await?;
        ensure!(
            last as u64 == all,
            "the last of {all} messages has seq {last}"
        );
        self.rig.declare(DESTINATION, Start::Beginning).await?;
        let log = Log::open(LogOptions::new(self.folder.path().join("log")))?;
        let broker = LossyBroker {
            log: LogBroker::new(log),
            lost: self.harm.lost.clone(),
        };
        let broker = Metered::new(Arc::new(broker));
        let relay = self.rig.relay_into(DESTINATION, broker).await?;
        relay.broker.wait_for(all).await?;
        let again = Selection::Seqs(self.harm.repeated.iter().copied().collect());
        let store = self.rig.store().await?;
        store.resend(DESTINATION, &again, None).await?;
        relay.broker.wait_for(all + REPEATED).await?;
        relay.stop().await
    }

    /// Has a consumer apply them, and deletes from the outbox those that must appear as unexpected.
    async fn apply(&self) -> anyhow::Result<()> {
        let missing: Vec<Seq> = self.harm.lost.union(&self.harm.skipped).copied().collect();
        let applied = "insert into outbox.inbox (consumer, message_id, accepted_at)
             select 'billing', id, created_at + interval '10 ms' from outbox.message
              where seq not in (select unnest($1::bigint[]))";
        sqlx::query(applied)
            .bind(missing)
            .execute(&self.rig.pool)
            .await?;
        // Something from before the window shows that nothing of the window was pruned.
        let earlier = "insert into outbox.inbox values ('billing', gen_random_uuid(), now() - interval '7 days')";
        sqlx::query(earlier).execute(&self.rig.pool).await?;
        sqlx::query("delete from outbox.message where seq > $1")
            .bind(self.count as i64)
            .execute(&self.rig.pool)
            .await?;
        Ok(())
    }

    /// Runs the command, whose report must be exactly right.
    async fn find(&self) -> anyhow::Result<Found> {
        let report = self.folder.path().join("report.json");
        let mut command = Command::new(outbox()?);
        command
            .args(["reconcile", "-d", DESTINATION, "--broker", "--json"])
            .args(["--late", "1s"])
            .args(["--inbox", &self.rig.url])
            .current_dir(self.folder.path())
            .stdin(Stdio::null())
            .stdout(File::create(&report)?);
        let (code, found) = tokio::task::spawn_blocking(move || watched(command)).await??;
        let report = std::fs::read_to_string(report)?;
        ensure!(code == Some(1), "exit status {code:?}, not 1: {report}");
        let report = serde_json::from_str(&report).context("read the report")?;
        self.harm.check(&report, self.count)?;
        Ok(found)
    }

    /// Like `find`, while a relay resends every message. Also returns how many it sent until either
    /// finished, and its rate.
    async fn find_beside_a_relay(&self, name: &str) -> anyhow::Result<(Found, u64, f64)> {
        self.rig.declare(name, Start::Beginning).await?;
        let relay = self.rig.relay(name).await?;
        relay.broker.wait_for(1).await?;
        let (first, began) = (relay.broker.sent(), Instant::now());
        let so_far = || {
            let sent = relay.broker.sent();
            (sent, (sent - first) as f64 / began.elapsed().as_secs_f64())
        };
        let mut finding = std::pin::pin!(self.find());
        let (found, (sent, rate)) = tokio::select! {
            found = &mut finding => (found?, so_far()),
            all = relay.broker.wait_for(self.count) => {
                all?;
                let so_far = so_far();
                (finding.await?, so_far)
            }
        };
        relay.stop().await?;
        self.settle_down().await?;
        Ok((found, sent, rate))
    }

    /// Messages a second of a relay that has the machine for itself.
    async fn drain(&self, name: &str, count: u64) -> anyhow::Result<f64> {
        let rate = drain_into(&self.rig, name, self.rig.log()?, count).await?;
        self.settle_down().await?;
        Ok(rate)
    }

    async fn settle_down(&self) -> anyhow::Result<()> {
        self.rig.forget_logs()?;
        self.rig.settle_down().await
    }
}

/// Runs `command` to its end, and also returns its exit status.
fn watched(mut command: Command) -> anyhow::Result<(Option<i32>, Found)> {
    let started = Instant::now();
    let mut child = command.spawn()?;
    let mut found = Found {
        seconds: 0.0,
        memory_mib: 0.0,
    };
    loop {
        // The peak cannot be read after the process exits, so the last sample counts.
        let most = memory_mib(child.id(), "VmHWM");
        found.memory_mib = most.unwrap_or(found.memory_mib);
        if let Some(status) = child.try_wait()? {
            found.seconds = started.elapsed().as_secs_f64();
            return Ok((status.code(), found));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// The discrepancies that are planted.
struct Discrepancies {
    lost: BTreeSet<Seq>,
    skipped: BTreeSet<Seq>,
    repeated: BTreeSet<Seq>,
}

impl Discrepancies {
    /// Spread over `count` messages.
    fn among(count: u64) -> anyhow::Result<Self> {
        let all = LOST + SKIPPED + REPEATED;
        ensure!(count >= all, "{count} messages are too few: it takes {all}");
        let part = |from: u64, harmed: u64| {
            // A prime stride interleaves the three kinds, so that none is one contiguous range.
            let places = (from..from + harmed).map(|n| n * 79 % all + 1);
            places.map(|place| (place * (count / all)) as Seq).collect()
        };
        Ok(Self {
            lost: part(0, LOST),
            skipped: part(LOST, SKIPPED),
            repeated: part(LOST + SKIPPED, REPEATED),
        })
    }

    /// Checks that `report` shows exactly these discrepancies.
    fn check(&self, report: &Value, count: u64) -> anyhow::Result<()> {
        let missing = LOST + SKIPPED;
        let expected = [
            ("broker", [count - LOST, LOST, REPEATED, FOREIGN]),
            ("consumer billing", [count - missing, missing, 0, FOREIGN]),
        ];
        for (at, (name, counts)) in expected.into_iter().enumerate() {
            let ledger = &report["ledgers"][at];
            let told =
                ["arrived", "missing", "duplicated", "unexpected"].map(|c| ledger[c].as_u64());
            let others = ["dead", "late", "under_way", "unknown"].map(|c| ledger[c].as_u64());
            ensure!(
                ledger["name"] == name && told == counts.map(Some) && others == [Some(0); 4],
                "{name} should have {counts:?}: {ledger}"
            );
            for example in ledger["examples"].as_array().into_iter().flatten() {
                ensure!(
                    self.explains(example),
                    "nothing was done to this one: {example}"
                );
            }
        }
        let outbox = &report["outbox"];
        ensure!(outbox["sent"] == count, "all {count} were sent: {outbox}");
        Ok(())
    }

    fn explains(&self, example: &Value) -> bool {
        let seq = example["seq"].as_i64();
        match (example["finding"].as_str(), seq) {
            (Some("missing"), Some(seq)) => self.lost.contains(&seq) || self.skipped.contains(&seq),
            (Some("duplicated"), Some(seq)) => self.repeated.contains(&seq),
            (Some("unexpected"), None) => true,
            _ => false,
        }
    }
}

/// A log that acknowledges messages which it does not store.
struct LossyBroker {
    log: LogBroker,
    lost: BTreeSet<Seq>,
}

#[async_trait]
impl Broker for LossyBroker {
    fn capabilities(&self) -> Capabilities {
        self.log.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.log.check().await
    }

    fn targets(&self) -> Targets {
        self.log.targets()
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let mut kept = batch.clone();
        kept.messages.retain(|m| !self.lost.contains(&m.seq));
        let mut answer = match kept.messages.is_empty() {
            true => Answer {
                outcomes: Vec::new(),
                stopped: None,
            },
            false => self.log.publish(&kept).await,
        };
        for (at, message) in batch.messages.iter().enumerate() {
            if self.lost.contains(&message.seq) {
                answer
                    .outcomes
                    .insert(at, Outcome::Sent { duplicate: false });
            }
        }
        answer
    }
}
