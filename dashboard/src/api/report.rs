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
    /// Whether the missing messages can still be resent from this report.
    pub resendable: bool,
    /// What could not be compared, and why.
    notes: Vec<String>,
    /// The window in parts of equal length.
    slices: Vec<ReportSlice>,
}

/// `failed`: a message is missing, dead or unexpected. `unknown`: a ledger has pruned too much.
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
    /// Not here, but possibly pruned.
    unknown: u64,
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
    pub fn new(report: reconcile::Report, missing: u64) -> Self {
        let slices = report.slices.iter().map(|slice| ReportSlice {
            committed: slice.committed,
            missing: slice.missing,
        });
        Self {
            verdict: match report.verdict() {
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
                dead: report.outbox.dead,
                expired: report.outbox.expired,
                discarded: report.outbox.discarded,
            },
            ledgers: report.ledgers.into_iter().map(ledger).collect(),
            missing,
            resendable: missing > 0,
            notes: report.notes,
        }
    }
}

fn ledger(ledger: reconcile::LedgerReport) -> Ledger {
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
        unknown: ledger.unknown,
        examples: examples.collect(),
    }
}
