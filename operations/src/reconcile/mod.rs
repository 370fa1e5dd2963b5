//! Shows that everything committed has arrived, and sends exactly what has not.
//!
//! [`compare`] changes nothing, and its [`Outcome`] is the preview of [`resend`].

mod inbox;

use std::iter::repeat;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, HeldRecords, Ledger, Reconciled, ReconciledRun, Selection, Severity, Source,
};
use outbox_reconcile::{
    BrokerLog, Missing, Outcome, Plan, ReconcileError, Reconciliation, Report, SharedIds,
};

use crate::{BrokerError, Brokers, Error, OnProgress, Stage};
pub use inbox::{Applied, consumers};

/// Resends that are requested in one transaction. If the command is killed and repeated, those
/// already requested count as in flight, not as missing.
const RESENT_AT_ONCE: usize = 100_000;

/// The ledgers to compare the outbox with.
#[derive(Default)]
#[non_exhaustive]
pub struct Ledgers<'a> {
    /// If set, the records that the destination's broker holds. For a destination that delivers to
    /// a consumer's queue, that is the consumer's inbox.
    pub broker: Option<&'a dyn Brokers>,
    /// What consumers have applied: see [`consumers`].
    pub consumers: Vec<Applied>,
    /// Any other ledgers, each with its name for the report.
    pub others: Vec<(String, Box<dyn Ledger>)>,
    /// The store's name, if other stores may share the broker and the inboxes.
    pub store: Option<String>,
    /// Read the whole broker and each whole inbox, and not only the window.
    pub full_scan: bool,
    /// Like `consumers`, in inboxes that no other store delivers to.
    pub own_consumers: Vec<Applied>,
    /// No other store delivers to the inbox that `broker` returns.
    pub owns_queue: bool,
    /// Set if several stores are compared in turn. They then share `others` too. If a ledger is
    /// shared, it gets the ids that `store` has sent.
    pub shared_ids: Option<SharedIds>,
}

/// Returns the destination to reconcile: `named` if it exists, or else the store's only one.
pub async fn destination(admin: &dyn Admin, named: Option<&str>) -> Result<String, Error> {
    let known = admin.destinations().await?;
    let known: Vec<_> = known.into_iter().map(|served| served.name).collect();
    match (named.map(str::to_owned), known.as_slice()) {
        (Some(name), _) if known.contains(&name) => Ok(name),
        (None, [only]) => Ok(only.clone()),
        (None, []) => Err(Error::NoDestination),
        (Some(name), _) => Err(Error::UnknownDestination { name, known }),
        (None, _) => Err(Error::AmbiguousDestination { known }),
    }
}

/// Reads the outbox, then each ledger, and compares them.
pub async fn compare(
    admin: &dyn Admin,
    plan: Plan,
    mut ledgers: Ledgers<'_>,
    progress: OnProgress<'_>,
) -> Result<Outcome, Error> {
    let mut queue = None;
    if let Some(brokers) = ledgers.broker
        && let Some((inbox, consumer)) = brokers.inbox(&plan.destination).await?
    {
        let own = Applied::new(inbox, consumer);
        let mut named = ledgers.consumers.iter().chain(&ledgers.own_consumers);
        if named.all(|one| one.name() != own.name()) {
            queue = Some(own.name());
            match ledgers.owns_queue {
                true => ledgers.own_consumers.insert(0, own),
                false => ledgers.consumers.insert(0, own),
            }
        }
        ledgers.broker = None;
    }
    let of_outbox = |read, all| progress(Stage::ReadingOutbox.at(read, all));
    let has_shared = !ledgers.consumers.is_empty() || !ledgers.others.is_empty();
    let shared = ledgers.shared_ids.as_ref().filter(|_| has_shared);
    let shared = shared.zip(ledgers.store.as_deref());
    let mut comparison = Reconciliation::begin_among(plan, admin, shared, of_outbox).await?;
    // Each ledger has about as many messages as the outbox.
    let committed = comparison.committed();
    let of_ledger = |read| progress(Stage::ReadingLedger.at(read, committed));
    if let Some(brokers) = ledgers.broker {
        // Opened only now, so that it holds every message that the outbox reported as sent.
        let source = brokers.held(comparison.destination()).await?;
        let mut log = BrokerLog::new(source, comparison.topics(), comparison.window());
        if !ledgers.full_scan {
            log = log.seeking();
        }
        let store = ledgers.store.as_deref();
        comparison
            .read_broker("broker", store, log, of_ledger)
            .await?;
    }
    let is_named = ledgers.store.is_some();
    let own = ledgers.own_consumers.into_iter().zip(repeat(false));
    for (mut inbox, is_shared) in own.chain(ledgers.consumers.into_iter().zip(repeat(is_named))) {
        inbox.since(comparison.window().0);
        if !ledgers.full_scan {
            inbox.seek(comparison.window());
        }
        let name = inbox.name();
        comparison
            .read_inbox(&name, is_shared, Box::new(inbox), of_ledger)
            .await?;
        if queue == Some(name) {
            comparison.mark_as_broker();
        }
    }
    for (name, mut ledger) in ledgers.others {
        match ledgers.shared_ids.is_some() {
            true => {
                comparison
                    .read_shared_inbox(&name, &mut *ledger, of_ledger)
                    .await?
            }
            false => {
                comparison
                    .read(&name, false, &mut *ledger, of_ledger)
                    .await?
            }
        }
    }
    let mut outcome = comparison.compare_with_keys(admin, admin.inspect()).await?;
    if outcome.unseen().absent_seqs > 0 || outcome.unseen().is_shortened {
        for note in missing_partitions(admin).await {
            outcome.note_dropped_partition(note);
        }
    }
    Ok(outcome)
}

/// Returns the store's own findings about partitions that were dropped. A store that cannot be
/// examined has none: the report mentions the absent seqs in any case.
async fn missing_partitions(admin: &dyn Admin) -> impl Iterator<Item = String> {
    let findings = admin.doctor().await.unwrap_or_default().into_iter();
    findings
        .filter(|found| found.check == "partitions_missing" && found.severity == Severity::Error)
        .map(|found| found.text)
}

/// Returns whether no message of `destination` from `since` on is missing or undecided in a broker.
pub async fn broker_has_all(
    admin: &dyn Admin,
    destination: &str,
    records: &dyn HeldRecords,
    since: DateTime<Utc>,
) -> Result<bool, Error> {
    struct Opened<'a>(&'a dyn HeldRecords);

    #[async_trait]
    impl Brokers for Opened<'_> {
        async fn check(&self, destination: &str) -> Result<(), BrokerError> {
            self.held(destination).await.map(drop)
        }

        async fn held(&self, _destination: &str) -> Result<Arc<dyn Source>, BrokerError> {
            self.0.open().await.map_err(BrokerError::Unavailable)
        }
    }

    let plan = Plan {
        destination: destination.to_owned(),
        topic: None,
        since,
        until: None,
        late: Duration::ZERO,
        never_pruned: false,
    };
    let ledgers = Ledgers {
        broker: Some(&Opened(records)),
        ..Ledgers::default()
    };
    if is_emptied(admin).await? {
        return Ok(true);
    }
    let missing = compare(admin, plan, ledgers, &|_| {}).await?.missing;
    Ok(missing.count() + missing.undecided() == 0)
}

/// Returns whether retention has emptied the outbox, so that a comparison has no window.
pub async fn is_emptied(admin: &dyn Admin) -> Result<bool, Error> {
    let now = Utc::now();
    let extent = admin.extent(now, now).await?;
    Ok(extent.retained_since >= Some(extent.now))
}

/// Requests a resend of the `missing` messages, at most `rate` per second. Returns their number.
pub async fn resend(
    admin: &dyn Admin,
    destination: &str,
    mut missing: Missing,
    rate: Option<u32>,
) -> Result<u64, Error> {
    let mut resent = 0;
    loop {
        let seqs = missing.next(RESENT_AT_ONCE).map_err(ReconcileError::Disk)?;
        if seqs.is_empty() {
            return Ok(resent);
        }
        resent += admin
            .resend(destination, &Selection::Seqs(seqs), rate)
            .await?;
    }
}

/// Returns whether [`resend`] repairs everything in `report`: nothing is dead or unexpected.
pub fn resend_repairs(report: &Report) -> bool {
    report.outbox.dead == 0 && report.ledgers.iter().all(|l| l.unexpected + l.dead == 0)
}

/// Stores the totals of `outcome` as the destination's latest result, which the status shows.
pub async fn record(admin: &dyn Admin, outcome: &Outcome) -> Result<Reconciled, Error> {
    let run = totals(outcome);
    record_run(admin, &outcome.report.destination, &run).await?;
    Ok(run.found)
}

/// Stores `run` as the latest result of `destination`.
pub async fn record_run(
    admin: &dyn Admin,
    destination: &str,
    run: &ReconciledRun,
) -> Result<(), Error> {
    if !admin.note_run(destination, run).await? {
        let mut found = run.found.clone();
        found.missing += run.undecided;
        admin.note_reconciled(destination, &found).await?;
    }
    Ok(())
}

/// Returns the totals of `outcome`, without undecided messages that its verdict excuses.
pub fn totals(outcome: &Outcome) -> ReconciledRun {
    let report = &outcome.report;
    let ledgers = &report.ledgers;
    let found = Reconciled {
        at: Utc::now(),
        committed: report.outbox.committed,
        missing: outcome.missing.count(),
        unexpected: ledgers.iter().map(|ledger| ledger.unexpected).sum(),
        dead: report.outbox.dead + ledgers.iter().map(|ledger| ledger.dead).sum::<u64>(),
    };
    match outcome.unseen().excuses_undecided(report) {
        true => ReconciledRun::new(found, 0),
        false => ReconciledRun::new(found, outcome.missing.undecided()),
    }
}
