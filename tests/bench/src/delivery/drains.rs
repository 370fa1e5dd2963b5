//! How fast each build drains a backlog from PostgreSQL.
//!
//! Each build has its own server, which is filled once. Each run is a new relay process with a new
//! destination. It is timed by the settled cursor, from a tenth of the row's messages to their end.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use outbox_tests::servers::{Server, kafka};
use serde_json::Value;

use super::Options;
use crate::backlog::fill;
use crate::debezium::figures::{Figures, Runs};
use crate::debezium::network::{Layout, Network};
use crate::debezium::topic::Topic;
use crate::link::{TO_BROKER, delayed};
use crate::relay_process::RelayProcess;
use crate::rig::Rig;

pub struct Row {
    pub name: &'static str,
    /// `None` for the bundled log.
    kafka: Option<Layout>,
    is_delayed: bool,
    messages: u64,
}

#[rustfmt::skip]
pub const ROWS: [Row; 4] = [
    Row { name: "log", kafka: None, is_delayed: false, messages: 1_000_000 },
    Row { name: "kafka", kafka: Some(Layout::LOOPBACK), is_delayed: false, messages: 1_000_000 },
    Row { name: "delayed-log", kafka: None, is_delayed: true, messages: 200_000 },
    Row { name: "delayed-kafka", kafka: Some(Layout::DELAYED), is_delayed: true, messages: 80_000 },
];

struct Build<'a> {
    side: &'static str,
    binary: &'a Path,
    rig: Rig,
}

/// Adds the chosen rows to `result`.
pub async fn run(options: &Options, result: &mut Value) -> Result<()> {
    let rows: Vec<_> = ROWS.iter().filter(|row| options.has(row.name)).collect();
    let Some(most) = rows.iter().map(|row| row.messages).max() else {
        return Ok(());
    };
    let baseline = options.baseline.iter().map(|binary| ("baseline", binary));
    let mut builds = Vec::new();
    for (side, binary) in baseline.chain([("ours", &options.binary)]) {
        let rig = Rig::start_for(binary).await?;
        fill(&rig, 1, options.run.size(most).cast_signed()).await?;
        builds.push(Build { side, binary, rig });
    }
    for row in rows {
        result[row.name] = measure(options, row, &mut builds).await.context(row.name)?;
    }
    Ok(())
}

async fn measure(options: &Options, row: &Row, builds: &mut [Build<'_>]) -> Result<Value> {
    let kafka = match row.kafka {
        Some(layout) => Some(Network::start(options.run, layout).await?),
        None => None,
    };
    let (count, mut runs) = (options.run.size(row.messages), Runs::default());
    for turn in 0..options.runs {
        for build in builds.iter() {
            let name = format!("{}-{}-{turn}", row.name, build.side);
            let figures = if let Some(kafka) = &kafka {
                let topic = Topic::create(&kafka.address(), &name, kafka.layout).await?;
                let broker = format!("kafka://{}?topic={name}", kafka.remote);
                let figures = build.drain(&name, &broker, count).await?;
                let stored = topic.records()?;
                ensure!(stored >= count, "Kafka has {stored} of {count} messages");
                topic.remove().await?;
                figures
            } else if row.is_delayed {
                let (_server, address) = build.start_broker()?;
                let broker = format!("log://{address}");
                build.drain(&name, &broker, count).await?
            } else {
                build.drain(&name, "log:./log", count).await?
            };
            runs.report(options.run, row.name, build.side, figures);
        }
        // The order alternates, so that a drift of the machine's speed affects both builds.
        builds.reverse();
    }
    Ok(runs.summary(&[("ratio", "ours", "baseline")]))
}

impl Build<'_> {
    async fn drain(&self, name: &str, broker: &str, count: u64) -> Result<Figures> {
        drain(self.binary, &self.rig, name, broker, count).await
    }

    /// Starts this build's bundled broker. Returns it with its address over a delayed link.
    fn start_broker(&self) -> Result<(Server, String)> {
        let mut broker = Server::empty("broker", kafka::GREETING)?;
        let address = delayed(&broker.address(), Some(TO_BROKER))?;
        let mut command = Command::new(self.binary);
        command.args(["broker", "--listen", &broker.address()]);
        command.args(["--advertise", &address]);
        broker.spawn(command)?;
        Ok((broker, address))
    }
}

/// Times a new relay of `binary` that sends the first `count` messages to the destination `name`.
pub async fn drain(
    binary: &Path,
    rig: &Rig,
    name: &str,
    broker: &str,
    count: u64,
) -> Result<Figures> {
    let last = count.cast_signed();
    let mut relay = RelayProcess::start(binary, rig, name, broker)?;
    let (from, began) = (relay.wait_for(rig, last / 10).await?, Instant::now());
    ensure!(from < last, "{count} messages are too few to measure");
    let to = relay.wait_for(rig, last).await?;
    let rate = (to - from) as f64 / began.elapsed().as_secs_f64();
    let peak = relay.peak_mib()?;
    // The cursor also passes a message that has a delivery record and is not sent.
    let records = rig.number("select count(*) from outbox.delivery").await?;
    ensure!(records == 0, "{records} messages were not sent");
    relay.stop()?;
    let figures = [("messages_per_s", rate.round()), ("peak_mib", peak)];
    Ok(figures.map(|(name, value)| (name.to_owned(), value)).into())
}
