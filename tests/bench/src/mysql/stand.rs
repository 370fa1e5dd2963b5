//! MySQL, Kafka and one topic, and the measurement of a drain into it.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use outbox_tests::servers::Server;

use super::database::{Database, TOPIC};
use crate::Run;
use crate::debezium::figures::Figures;
use crate::debezium::network::{Layout, Network};
use crate::debezium::pipeline::SAMPLE_EVERY;
use crate::debezium::sample::{Compilers, Sample, machine_ticks, steady_state};
use crate::debezium::topic::{TIMEOUT, Topic};
use crate::probe::cpu_seconds;
use crate::relay_process::RelayProcess;

pub struct Stand {
    pub mysql: Server,
    pub kafka: Network,
    pub topic: Topic,
}

impl Stand {
    /// Starts Kafka and warms it up.
    pub async fn start(run: Run, mysql: Server, layout: Layout) -> Result<Self> {
        let kafka = Network::start(run, layout).await?;
        let topic = Topic::create(&kafka.address(), TOPIC, layout).await?;
        Ok(Self {
            mysql,
            kafka,
            topic,
        })
    }

    /// Starts a relay that sends every message to each of `destinations`.
    pub fn relay(&self, database: &Database, destinations: &[String]) -> Result<RelayProcess> {
        let broker = format!("kafka://{}", self.kafka.remote);
        RelayProcess::start_on(&self.kafka.database(&database.url)?, destinations, &broker)
    }

    /// Lets a relay deliver a backlog of `count` messages to each of `destinations`, and checks
    /// that Kafka has each once.
    pub fn drain(
        &self,
        database: &Database,
        destinations: &[String],
        count: u64,
    ) -> Result<Figures> {
        let (before, records) = (self.topic.records()?, count * destinations.len() as u64);
        let mut relay = self.relay(database, destinations)?;
        let figures = self.measure(relay.pid()?, before, records);
        let figures = figures.with_context(|| relay.log_tail())?;
        relay.stop()?;
        self.expect(before, records)?;
        Ok(figures)
    }

    /// Samples until the topic has `count` more records than `before`. `relay` is the process that
    /// sends them.
    pub fn measure(&self, relay: u32, before: u64, count: u64) -> Result<Figures> {
        let (mysql, kafka) = (pid(&self.mysql)?, self.kafka.pids()?[0]);
        let compilers = Compilers::find(&[kafka, relay])?;
        let (mut samples, mut records, mut moved) = (Vec::new(), 0, Instant::now());
        while records < count {
            std::thread::sleep(SAMPLE_EVERY);
            let now = self.topic.records()? - before;
            if now > records {
                (records, moved) = (now, Instant::now());
                // Only after progress, so that a window holds whole batches.
                let (ticks, idle_ticks) = machine_ticks()?;
                samples.push(Sample {
                    at: moved,
                    records,
                    relay: cpu_seconds(&[relay]),
                    database: cpu_seconds(&[mysql]),
                    kafka: cpu_seconds(&[kafka]),
                    jit: compilers.cpu_seconds(),
                    ticks,
                    idle_ticks,
                });
            }
            ensure!(
                moved.elapsed() < TIMEOUT,
                "delivery stalled at {records} of {count} records"
            );
        }
        steady_state(&samples, count, "mysql_cpu_us")
    }

    /// Checks that the topic has exactly `count` more records than `before`.
    pub fn expect(&self, before: u64, count: u64) -> Result<()> {
        let stored = self.topic.records()? - before;
        ensure!(stored == count, "Kafka has {stored} of {count} records");
        Ok(())
    }
}

/// Returns the names of `count` destinations that no earlier run had.
pub fn new_destinations(count: u64) -> Vec<String> {
    (0..count)
        .map(|_| format!("d{:x}", rand::random::<u64>()))
        .collect()
}

pub fn pid(server: &Server) -> Result<u32> {
    server.pid().context("a server is not running")
}
