//! Shows that everything committed has arrived, and sends exactly what has not.
//!
//! [`compare`] changes nothing, and its [`Outcome`] is the preview of [`resend`].

mod inbox;

use chrono::Utc;
use outbox_core::{Admin, Ledger, Reconciled, Selection};
use outbox_reconcile::{BrokerLog, Missing, Outcome, Plan, ReconcileError, Reconciliation, Report};

use crate::{Brokers, Error, OnProgress, Stage};
pub use inbox::{Applied, consumers};

/// Messages that are asked for in one transaction of the store: what was asked for before a kill is under way, and
/// not missing, when the command is repeated.
const RESENT_AT_ONCE: usize = 100_000;

/// The ledgers to compare the outbox with.
#[derive(Default)]
#[non_exhaustive]
pub struct Ledgers<'a> {
    /// If set, the records that the destination's broker holds.
    pub broker: Option<&'a dyn Brokers>,
    /// What consumers have applied: see [`consumers`].
    pub consumers: Vec<Applied>,
    /// Any other ledgers, each with its name for the report.
    pub others: Vec<(String, Box<dyn Ledger>)>,
    /// The store's name, if other stores may share the broker and the inboxes.
    pub store: Option<String>,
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
    ledgers: Ledgers<'_>,
    progress: OnProgress<'_>,
) -> Result<Outcome, Error> {
    let of_outbox = |read, all| progress(Stage::ReadingOutbox.at(read, all));
    let mut comparison = Reconciliation::begin(plan, admin, of_outbox).await?;
    // Each ledger has about as many messages as the outbox.
    let committed = comparison.committed();
    let of_ledger = |read| progress(Stage::ReadingLedger.at(read, committed));
    if let Some(brokers) = ledgers.broker {
        // Opened only now, so that it holds every message that the outbox reported as sent.
        let source = brokers.held(comparison.destination()).await?;
        let mut log = BrokerLog::new(source, comparison.topics(), comparison.window());
        match &ledgers.store {
            Some(store) => {
                comparison
                    .read_shared_broker("broker", store, &mut log, of_ledger)
                    .await?
            }
            None => comparison.read("broker", true, &mut log, of_ledger).await?,
        }
    }
    for mut inbox in ledgers.consumers {
        inbox.since(comparison.window().0);
        let name = inbox.name();
        match ledgers.store {
            Some(_) => {
                comparison
                    .read_shared_inbox(&name, &mut inbox, of_ledger)
                    .await?
            }
            None => comparison.read(&name, false, &mut inbox, of_ledger).await?,
        }
    }
    for (name, mut ledger) in ledgers.others {
        comparison
            .read(&name, false, &mut *ledger, of_ledger)
            .await?;
    }
    Ok(comparison.compare(admin).await?)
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
    let report = &outcome.report;
    let ledgers = &report.ledgers;
    let found = Reconciled {
        at: Utc::now(),
        committed: report.outbox.committed,
        missing: outcome.missing.count(),
        unexpected: ledgers.iter().map(|ledger| ledger.unexpected).sum(),
        dead: report.outbox.dead + ledgers.iter().map(|ledger| ledger.dead).sum::<u64>(),
    };
    admin.note_reconciled(&report.destination, &found).await?;
    Ok(found)
}
