//! One trial: a rig that something is done to, and the verdict at its end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use outbox_tests::postgres::Server;
use serde::Serialize;

use crate::judge::{self, Finding};
use crate::rig::Rig;
use crate::stores::Measured;
use crate::witness::{Witness, count};

/// A rig, and what was found wrong with it so far.
#[derive(Debug)]
pub struct Trial {
    /// The system under test.
    pub rig: Rig,
    /// Checks its deliveries.
    pub witness: Witness,
    /// What is wrong.
    pub findings: Vec<Finding>,
    /// Whether the database never went back to an earlier state.
    pub one_history: bool,
    began: Instant,
}

/// What became of a trial.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// The scenario.
    pub name: String,
    /// Messages whose transaction committed.
    pub committed: i64,
    /// Destinations, each of which must get every committed message.
    pub destinations: usize,
    /// Records in the broker logs of all destinations.
    pub delivered: i64,
    /// Messages that a consumer applied; `None` when there was no consumer.
    pub applied: Option<i64>,
    /// How long it took.
    pub seconds: u64,
    /// Every violated guarantee.
    pub findings: Vec<Finding>,
    /// What a run with many stores has measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stores: Option<Measured>,
}

impl Verdict {
    /// Returns the verdict of a trial that `error` aborted.
    pub fn broken_off(name: &str, error: &anyhow::Error) -> Self {
        Self {
            name: name.to_owned(),
            committed: 0,
            destinations: 0,
            delivered: 0,
            applied: None,
            seconds: 0,
            findings: vec![Finding::of(format!("trial broken off: {error:#}"))],
            stores: None,
        }
    }
}

impl Trial {
    /// Starts a trial. Undelivered messages count as missing after `patience` without progress.
    pub fn new(rig: Rig, patience: Duration) -> Self {
        Self {
            witness: Witness::of(&rig, patience),
            rig,
            findings: Vec::new(),
            one_history: true,
            began: Instant::now(),
        }
    }

    /// Waits until everything that is committed at this moment is delivered. Missing messages are a
    /// finding, which `when` labels.
    ///
    /// # Errors
    /// The ledger or the broker log cannot be read.
    pub async fn expect_delivery(&mut self, when: &str) -> Result<()> {
        let found = self.witness.expect_delivery(&self.rig, when).await?;
        self.findings.extend(found);
        Ok(())
    }

    /// Switches to the database on `server`, which is a copy or a restored backup.
    ///
    /// # Errors
    /// When relays cannot be started, or the ledger cannot be written.
    pub async fn switch_to(&mut self, server: Arc<Server>) -> Result<()> {
        self.one_history = false;
        self.witness = self.witness.of_copy(server.clone(), &self.rig).await?;
        if !Arc::ptr_eq(&server, &self.rig.server) {
            self.rig.move_to(server).await?;
        }
        Ok(())
    }

    /// Messages committed so far.
    ///
    /// # Errors
    /// When the ledger cannot be read.
    pub async fn committed(&self) -> Result<u64> {
        let mut books = self.witness.books().await?;
        let count = count(&mut books, "select id from shop.ledger").await?;
        Ok(count.cast_unsigned())
    }

    /// Waits for what is still under way, stops everything, and judges.
    ///
    /// # Errors
    /// When a program cannot be stopped, or the ledger or the broker log cannot be read.
    pub async fn judge(mut self, name: &str) -> Result<Verdict> {
        let (rig, witness) = (&self.rig, &mut self.witness);
        let mut findings = self.findings;
        let mut books = witness.books().await?;
        findings.extend(witness.catch_up(rig).await?);
        let consumes = !rig.consumers.is_empty();
        if consumes {
            findings.extend(witness.consumers_catch_up(rig, &mut books).await?);
        }
        if self.one_history {
            findings.extend(rig.ask_relays().await);
        }
        findings.extend(rig.stop_writing_to_the_log().await?);
        findings.extend(witness.judge(self.one_history).await?);
        let mut applied = None;
        if consumes {
            findings.extend(judge::applied(&mut books).await?);
            applied = Some(count(&mut books, "select n from shop.applied").await?);
        }
        rig.stop_brokers().await?;
        Ok(Verdict {
            name: name.to_owned(),
            committed: count(&mut books, "select id from shop.ledger").await?,
            destinations: rig.brokers.len(),
            delivered: count(&mut books, "select id from shop.record").await?,
            applied,
            seconds: self.began.elapsed().as_secs(),
            findings: judge::summed_up(findings),
            stores: None,
        })
    }
}
