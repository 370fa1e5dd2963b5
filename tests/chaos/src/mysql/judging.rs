//! Fills the ledger from the database and the broker log, and waits for what is missing.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::TryStreamExt;
use uuid::Uuid;

use super::servers::Servers;
use crate::judge::Finding;
use crate::ledger::Shared;
use crate::log::LogReader;
use crate::rig::Rig;
use crate::witness::{TOPIC, Waiting};

const APPLIED: &str = "select cast(coalesce(sum(messages), 0) as signed) from applied";

/// Checks the results of one run.
pub struct Judge<'a> {
    rig: &'a Rig<Arc<Servers>>,
    ledger: Shared,
    /// One for each destination.
    logs: Vec<LogReader>,
    patience: Duration,
}

impl<'a> Judge<'a> {
    pub fn new(rig: &'a Rig<Arc<Servers>>, ledger: Shared, patience: Duration) -> Self {
        Self {
            rig,
            ledger,
            logs: LogReader::each(&rig.broker_ports, TOPIC),
            patience,
        }
    }

    /// Waits until everything that is committed now is delivered.
    pub async fn expect_delivery(&mut self, when: &str) -> Result<Vec<Finding>> {
        let mut connection = self.rig.server.connect().await?;
        let calls = sqlx::query_scalar("select call_id from ledger");
        let calls: Vec<i64> = calls.fetch_all(&mut connection).await?;
        let calls: Vec<usize> = calls.into_iter().map(|call| call as usize).collect();
        self.ledger.lock().commit(&calls);
        let goal = self.ledger.lock().totals().committed;
        let mut waiting = Waiting::new(self.rig, self.patience);
        for destination in 0..self.logs.len() {
            let delivered = async || self.read_log(destination).await;
            if !waiting.reaches(goal, delivered).await? {
                waiting.findings.push(Finding {
                    count: goal - self.ledger.lock().delivered(destination),
                    ..Finding::of(format!("committed, and not delivered {when}")).at(destination)
                });
            }
        }
        Ok(waiting.findings)
    }

    /// Waits for relays and consumers, stops them, and judges. Returns the number of applications,
    /// if there were consumers.
    pub async fn finish(&mut self, findings: &mut Vec<Finding>) -> Result<Option<i64>> {
        let (rig, consumes) = (self.rig, !self.rig.consumers.is_empty());
        findings.extend(self.expect_delivery("at the end").await?);
        let mut connection = rig.server.connect().await?;
        if consumes {
            let goal = self.ledger.lock().totals().committed;
            let mut waiting = Waiting::new(rig, self.patience);
            let applied = async || {
                Ok(sqlx::query_scalar(APPLIED)
                    .fetch_one(&mut connection)
                    .await?)
            };
            waiting.reaches(goal, applied).await?;
            findings.extend(waiting.findings);
        }
        findings.extend(rig.ask_relays().await);
        findings.extend(rig.stop_writing_to_the_log().await?);
        for destination in 0..self.logs.len() {
            self.read_log(destination).await?;
        }
        let mut applied = 0;
        let batches = sqlx::query_scalar::<_, Vec<u8>>("select ids from applied");
        let mut batches = batches.fetch(&mut connection);
        while let Some(ids) = batches.try_next().await? {
            for id in ids.chunks(16) {
                self.ledger.lock().apply(Uuid::from_slice(id)?);
                applied += 1;
            }
        }
        findings.extend(self.ledger.lock().findings(consumes));
        rig.stop_brokers().await?;
        Ok(consumes.then_some(applied))
    }

    /// Reads a destination's new records, and returns how many committed messages it has.
    async fn read_log(&mut self, destination: usize) -> Result<i64> {
        let ledger = &self.ledger;
        self.logs[destination]
            .read_new(|record| ledger.lock().deliver(destination, record))
            .await?;
        Ok(ledger.lock().delivered(destination))
    }
}
