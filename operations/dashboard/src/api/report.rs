//! The JSON of a reconciliation's report.

use chrono::{DateTime, Utc};
use outbox_reconcile as reconcile;
use serde::Serialize;
use utoipa::ToSchema;
use uuid::Uuid;

/// What a reconciliation found.
#[derive(Clone, Serialize, ToSchema)]
pub(crate) struct Report {
    verdict: ReportVerdict,
    destination: String,
    /// Messages that were enqueued from `since` to `until` were compared.
    since: DateTime<Utc>,
    until: DateTime<Utc>,
    outbox: OutboxCounts,
    ledgers: Vec<Ledger>,
    /// Messages that at least one ledger lacks.
    missing: u64,
    /// Messages that are undecided in some ledger and missing in none.
    undecided: u64,
    /// Whether the missing messages can still be resent from this report.
    pub resendable: bool,
    /// Whether the undecided messages can still be resent from this report.
    pub undecided_resendable: bool,
    /// Seqs of this time that have no message: rolled back, not committed yet, or deleted.
    absent_seqs: u64,
    /// What could not be compared, and why.
    notes: Vec<String>,
    /// The window in parts of equal length.
    slices: Vec<ReportSlice>,
}

/// `failed`: a message is missing, dead or unexpected. `unknown`: some messages were not seen, and
/// the notes say why.
#[derive(Clone, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ReportVerdict {
    Ok,
    Failed,
    Unknown,
}

/// The committed messages, by their state at the destination.
#[derive(Clone, Serialize, ToSchema)]
struct OutboxCounts {
    committed: u64,
    sent: u64,
    waiting: u64,
    /// Not due yet.
    scheduled: u64,
    dead: u64,
    expired: u64,
    discarded: u64,
}

/// What the broker or one consumer has of the messages.
#[derive(Clone, Serialize, ToSchema)]
struct Ledger {
    /// `broker` or `consumer NAME`.
    name: String,
    arrived: u64,
    /// Sent, and not here.
    missing: u64,
    /// Here, and never committed.
    unexpected: u64,
    /// Among the consumer's dead letters.
    dead: u64,
    duplicated: u64,
    late: u64,
    /// Sent recently, and not here yet.
    pending: u64,
    /// Not here. It may have been pruned, but nothing shows that.
    undecided: u64,
    /// The same as `undecided`.
    unknown: u64,
    /// Not here, and shown to be pruned.
    pruned: u64,
    /// Up to 10 for each finding.
    examples: Vec<LedgerExample>,
}

#[derive(Clone, Serialize, ToSchema)]
struct LedgerExample {
    /// `missing`, `unexpected`, `dead`, `duplicated` or `late`.
    finding: String,
    id: Uuid,
    seq: Option<i64>,
    topic: Option<String>,
}

#[derive(Clone, Serialize, ToSchema)]
struct ReportSlice {
    committed: u64,
    missing: u64,
}

impl Report {
    pub fn new(outcome: &reconcile::Outcome) -> Self {
        let (report, unseen) = (outcome.report.clone(), outcome.unseen());
        let (missing, undecided) = (outcome.missing.count(), outcome.missing.undecided());
        let slices = report.slices.iter().map(|slice| ReportSlice {
            committed: slice.committed,
            missing: slice.missing,
        });
        Self {
            verdict: match unseen.full_verdict(&report) {
                reconcile::Verdict::Well => ReportVerdict::Ok,
                reconcile::Verdict::Ill => ReportVerdict::Failed,
                reconcile::Verdict::Unknown => ReportVerdict::Unknown,
            },
            slices: slices.collect(),
            destination: report.destination,
            since: report.since,
            until: report.until,
            outbox: OutboxCounts {
                committed: report.outbox.committed,
                sent: report.outbox.sent,
                waiting: report.outbox.waiting,
                scheduled: unseen.scheduled,
                dead: report.outbox.dead,
                expired: report.outbox.expired,
                discarded: report.outbox.discarded,
            },
            ledgers: report
                .ledgers
                .into_iter()
                .zip(&unseen.pruned)
                .map(ledger)
                .collect(),
            missing,
            undecided,
            resendable: missing > 0,
            undecided_resendable: undecided > 0,
            absent_seqs: unseen.absent_seqs,
            notes: report.notes,
        }
    }
}

fn ledger((ledger, &pruned): (reconcile::LedgerReport, &u64)) -> Ledger {
    let examples = ledger.examples.into_iter().map(|example| LedgerExample {
        finding: example.finding.as_str().to_owned(),
        id: example.id,
        seq: example.seq,
        topic: example.topic,
    });
    Ledger {
        name: ledger.name,
        arrived: ledger.arrived,
        missing: ledger.missing,
        unexpected: ledger.unexpected,
        dead: ledger.dead,
        duplicated: ledger.duplicated,
        late: ledger.late,
        pending: ledger.under_way,
        undecided: ledger.unknown,
        unknown: ledger.unknown,
        pruned,
        examples: examples.collect(),
    }
}
