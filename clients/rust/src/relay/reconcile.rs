//! The scheduled reconciliation of an embedded relay.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_broker_kit::{ConnectError, Endpoint};
use outbox_core::{Admin, InboxAdmin, Reconciled, ReconciledRun, Source};
use outbox_operations::reconcile::{self, Ledgers};
use outbox_operations::{BrokerError, Brokers, Error};
use outbox_reconcile::{Outcome, Plan, Verdict};
use outbox_relay::Reconciler;

use super::inboxes::Database;

/// How long a sent message may take to be applied, as for `outbox reconcile`.
const LATE: Duration = Duration::from_secs(300);

/// Where a destination's messages can be read back.
#[derive(Clone)]
pub(super) enum Records {
    At(Arc<dyn Endpoint>),
    /// The queue of this consumer.
    Queue(Arc<Database>, String),
}

#[async_trait]
impl Brokers for Records {
    async fn check(&self, destination: &str) -> Result<(), BrokerError> {
        self.held(destination).await.map(drop)
    }

    async fn held(&self, destination: &str) -> Result<Arc<dyn Source>, BrokerError> {
        let held = match self {
            Self::At(endpoint) => endpoint.held().await,
            Self::Queue(..) => Err(ConnectError::KeepsNothing),
        };
        held.map_err(|error| {
            let text = format!("read the broker of destination {destination:?}: {error}");
            match error.shows_no_records() {
                true => BrokerError::Unreadable(Box::new(BrokerError::Misconfigured(text))),
                false => BrokerError::Unavailable(text),
            }
        })
    }

    async fn inbox(&self, _: &str) -> Result<Option<(Arc<dyn InboxAdmin>, String)>, BrokerError> {
        let Self::Queue(database, consumer) = self else {
            return Ok(None);
        };
        let inbox = database.inbox().await.map_err(BrokerError::Unavailable)?;
        Ok(Some((inbox, consumer.clone())))
    }
}

pub(super) struct Scheduled {
    pub destination: String,
    pub window: Duration,
    pub records: Records,
    pub admin: Arc<dyn Admin>,
    /// The inbox in the store's database.
    pub inbox: Option<Arc<dyn InboxAdmin>>,
}

impl Scheduled {
    async fn compare(&self) -> Result<Outcome, Error> {
        let mut ledgers = Ledgers::default();
        ledgers.broker = Some(&self.records);
        // Its consumers' topics may have other names than the outbox's.
        ledgers.renames_topics = true;
        if let (Records::At(_), Some(inbox)) = (&self.records, &self.inbox) {
            ledgers.known = reconcile::known_consumers(inbox.clone()).await?;
        }
        let window = TimeDelta::from_std(self.window).ok();
        let since = window.and_then(|window| Utc::now().checked_sub_signed(window));
        let plan = Plan {
            destination: self.destination.clone(),
            topic: None,
            since: since.unwrap_or_default().max(DateTime::UNIX_EPOCH),
            until: None,
            late: LATE,
            never_pruned: false,
        };
        reconcile::compare(&*self.admin, plan, ledgers, &|_| {}).await
    }

    /// Returns the totals, and why they do not show that every message has arrived.
    async fn totals(&self) -> Result<(ReconciledRun, Option<String>), Error> {
        let mut run = ReconciledRun::default();
        run.found.at = Utc::now();
        let mut doubt = None;
        if !reconcile::is_emptied(&*self.admin).await? {
            let outcome = self.compare().await?;
            run = reconcile::totals(&outcome);
            let is_well = outcome.unseen().verdict(&outcome.report) == Verdict::Well;
            doubt = (run.is_well() && !is_well).then(|| outcome.report.notes.join("; "));
        }
        if doubt.is_none() {
            reconcile::record_run(&*self.admin, &self.destination, &run).await?;
        }
        Ok((run, doubt))
    }
}

#[async_trait]
impl Reconciler for Scheduled {
    async fn reconcile(&self) -> Result<Reconciled, String> {
        Ok(self.run().await?.found)
    }

    async fn run(&self) -> Result<ReconciledRun, String> {
        match self.totals().await.map_err(|error| error.to_string())? {
            (_, Some(doubt)) => Err(format!("compare every message: {doubt}")),
            (run, None) => Ok(run),
        }
    }
}
