//! Random histories, reconciled and compared with a model that judges each message by itself.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{
    CommitLedger, Committed, Extent, Fate, Ledger, LedgerError, Seq, Sighting, StoreError,
};
use outbox_reconcile::limits::{EXAMPLES, SLICES};
use outbox_reconcile::{
    Finding, LedgerReport, Outcome, Plan, Reconciliation, Report, Slice, Verdict,
};
use proptest::prelude::*;
use proptest::{collection, option, sample};
use uuid::Uuid;

use crate::{created, now, plan};

/// Message N is created at minute N, so every time is given as a seq.
const MESSAGES: Seq = 55;
const WINDOW: Range<Seq> = 16..46;
const LATE_MINUTES: i64 = 2;
const TOPICS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Commit {
    Prompt,
    /// After the outbox was first read.
    Slow,
    Never,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Broker,
    Inbox,
    SharedInbox,
}

#[derive(Clone, Copy, Debug)]
struct Arrival {
    seq: Seq,
    lag_minutes: Option<i64>,
    dead: bool,
}

#[derive(Clone, Debug)]
struct Side {
    kind: Kind,
    arrivals: Vec<Arrival>,
    held_since: [Option<Seq>; TOPICS.len()],
}

#[derive(Clone, Debug)]
struct Store {
    messages: Vec<(Commit, Fate)>,
    retained_since: Option<Seq>,
    slow_ones_committed: bool,
}

fn topic(seq: Seq) -> usize {
    seq as usize % TOPICS.len()
}

/// A UUIDv7 has its creation time. Every fifth ID has none.
fn id(seq: Seq) -> Uuid {
    let millis = created(seq).timestamp_millis().unsigned_abs();
    match seq % 5 {
        0 => Uuid::from_u128(1_000 - seq as u128),
        _ => uuid::Builder::from_unix_timestamp_millis(millis, &[0; 10]).into_uuid(),
    }
}

impl Store {
    fn retains(&self, seq: Seq) -> bool {
        self.retained_since.is_none_or(|since| seq >= since)
    }

    fn window(&self) -> Range<Seq> {
        WINDOW.start.max(self.retained_since.unwrap_or(0))..WINDOW.end
    }

    /// Returns the messages that a report is about.
    fn compared(&self) -> impl Iterator<Item = (Seq, Fate)> {
        self.window()
            .filter_map(|seq| match self.messages[seq as usize] {
                (Commit::Prompt, fate) if fate != Fate::Elsewhere => Some((seq, fate)),
                _ => None,
            })
    }
}

#[async_trait]
impl CommitLedger for Store {
    async fn extent(
        &self,
        since: DateTime<Utc>,
        until: DateTime<Utc>,
    ) -> Result<Extent, StoreError> {
        let before = |at| (0..MESSAGES).filter(|seq| created(*seq) < at).count() as Seq;
        Ok(Extent {
            from: before(since),
            to: before(until) - 1,
            now: now(),
            retained_since: self.retained_since.map(created),
        })
    }

    async fn committed(
        &self,
        _: &str,
        from: Seq,
        to: Seq,
        _: DateTime<Utc>,
        _: u32,
    ) -> Result<Vec<Committed>, StoreError> {
        let row = |seq: Seq| {
            let (commit, fate) = self.messages[seq as usize];
            let is_visible =
                commit == Commit::Prompt || (commit == Commit::Slow && self.slow_ones_committed);
            (is_visible && self.retains(seq)).then(|| Committed {
                seq,
                id: id(seq),
                topic: TOPICS[topic(seq)].into(),
                created_at: created(seq),
                fate,
            })
        };
        Ok((from..=to).filter_map(row).take(4).collect())
    }
}

#[async_trait]
impl Ledger for Side {
    async fn page(&mut self) -> Result<Vec<Sighting>, LedgerError> {
        let sighting = |arrival: Arrival| Sighting {
            id: id(arrival.seq),
            arrived_at: arrival.lag_minutes.map(|lag| created(arrival.seq + lag)),
            dead: arrival.dead,
        };
        let page = self.arrivals.drain(..self.arrivals.len().min(7));
        Ok(page.map(sighting).collect())
    }

    fn held_since(&self, topic: &str) -> Option<DateTime<Utc>> {
        self.held_since[TOPICS.iter().position(|name| *name == topic)?].map(created)
    }
}

impl Side {
    fn copies(&self, seq: Seq) -> impl Iterator<Item = &Arrival> {
        self.arrivals.iter().filter(move |copy| copy.seq == seq)
    }

    fn lag_minutes(&self, seq: Seq) -> Option<i64> {
        self.copies(seq).filter_map(|copy| copy.lag_minutes).min()
    }

    /// Returns the counts to which a compared message adds one.
    fn judge(&self, seq: Seq, fate: Fate) -> Vec<&'static str> {
        let applied = self.copies(seq).filter(|copy| !copy.dead).count();
        if applied > 0 {
            let mut counts = vec!["duplicated"; applied - 1];
            counts.push("arrived");
            counts.extend((self.lag_minutes(seq) > Some(LATE_MINUTES)).then_some("late"));
            return counts;
        }
        let may_be_pruned = self.held_since[topic(seq)] > Some(seq);
        match fate {
            _ if self.copies(seq).count() > 0 => vec!["dead"],
            Fate::SentLately if self.kind != Kind::Broker => vec!["under way"],
            Fate::Sent | Fate::SentLately if may_be_pruned => vec!["unknown"],
            Fate::Sent | Fate::SentLately => vec!["missing"],
            _ => vec![],
        }
    }

    fn is_unexpected(&self, store: &Store, seq: Seq) -> bool {
        let is_foreign = match store.retains(seq) {
            true => store.messages[seq as usize].0 == Commit::Never,
            false => id(seq).get_timestamp().is_none(),
        };
        let lag = self.lag_minutes(seq);
        is_foreign
            && self.kind != Kind::SharedInbox
            && self.copies(seq).count() > 0
            && lag.is_none_or(|lag| store.window().contains(&(seq + lag)))
    }

    /// Returns the messages of one count, each as often as it is counted.
    fn expected(&self, store: &Store, name: &str) -> Vec<Seq> {
        if name == "unexpected" {
            return (0..MESSAGES)
                .filter(|seq| self.is_unexpected(store, *seq))
                .collect();
        }
        let mut seqs = Vec::new();
        for (seq, fate) in store.compared() {
            let counts = self.judge(seq, fate).into_iter();
            seqs.extend(counts.filter(|count| *count == name).map(|_| seq));
        }
        seqs
    }
}

async fn reconcile(mut store: Store, sides: Vec<Side>) -> Outcome {
    let plan = Plan {
        since: created(WINDOW.start),
        until: Some(created(WINDOW.end)),
        late: Duration::from_secs(60 * LATE_MINUTES as u64),
        ..plan()
    };
    let run = Reconciliation::begin(plan, &store, |_, _| {}).await;
    let mut run = run.expect("the outbox is read");
    assert_eq!(run.destination(), "d");
    assert_eq!(
        run.window(),
        (created(store.window().start), created(WINDOW.end))
    );
    assert_eq!(run.committed(), store.compared().count() as u64);
    let sent = store
        .compared()
        .filter(|(_, fate)| matches!(fate, Fate::Sent | Fate::SentLately));
    let sent: BTreeSet<_> = sent.map(|(seq, _)| TOPICS[topic(seq)]).collect();
    assert_eq!(sent, run.topics().iter().map(|t| t.as_str()).collect());
    store.slow_ones_committed = true;
    for mut side in sides {
        let (all, read) = (side.arrivals.len() as u64, Cell::new(0));
        let progress = |rows| read.set(rows);
        let result = match side.kind {
            Kind::SharedInbox => run.read_shared_inbox("side", &mut side, progress).await,
            kind => {
                run.read("side", kind == Kind::Broker, &mut side, progress)
                    .await
            }
        };
        result.expect("the ledger is read");
        assert_eq!(read.get(), all);
    }
    run.compare(&store).await.expect("compared")
}

fn check_outbox(store: &Store, report: &Report) {
    let count = |name: &str| {
        let counts = |fate: Fate| name == "committed" || fate.as_str().starts_with(name);
        store.compared().filter(|(_, fate)| counts(*fate)).count() as u64
    };
    let names = [
        "committed",
        "sent",
        "waiting",
        "dead",
        "expired",
        "discarded",
    ];
    assert_eq!(
        report.outbox.counts(),
        names.map(|name| (name, count(name)))
    );
}

fn check_ledger(store: &Store, side: &Side, report: &LedgerReport) {
    let names = [
        "arrived",
        "missing",
        "unexpected",
        "dead",
        "duplicated",
        "late",
        "under way",
        "unknown",
    ];
    let count = |name| (name, side.expected(store, name).len() as u64);
    assert_eq!(report.counts(), names.map(count));
    for finding in [
        Finding::Missing,
        Finding::Unexpected,
        Finding::Dead,
        Finding::Duplicated,
        Finding::Late,
    ] {
        let all = side.expected(store, finding.as_str());
        let all: BTreeSet<_> = all.into_iter().map(id).collect();
        let examples = report.examples.iter().filter(|e| e.finding == finding);
        let examples: BTreeSet<_> = examples.map(|example| example.id).collect();
        assert!(examples.is_subset(&all), "{finding:?}");
        assert_eq!(examples.len(), all.len().min(EXAMPLES), "{finding:?}");
    }
    assert_eq!(report.name, "side");
    let missing = side.expected(store, "missing");
    for (index, name) in TOPICS.into_iter().enumerate() {
        let listed = report.topics.iter().find(|listed| listed.topic == name);
        let count = missing.iter().filter(|seq| topic(**seq) == index).count();
        assert_eq!(listed.map_or(0, |listed| listed.missing), count as u64);
    }
}

fn slices(store: &Store, sides: &[Side], missing: &BTreeSet<Seq>) -> Vec<Slice> {
    let (mut slices, window) = (vec![Slice::default(); SLICES], store.window());
    for (seq, _) in store.compared() {
        let lags = sides.iter().filter_map(|side| side.lag_minutes(seq));
        // A slice is shorter than a minute, so it has at most one message.
        slices[(seq - window.start) as usize * SLICES / window.clone().count()] = Slice {
            committed: 1,
            missing: missing.contains(&seq).into(),
            lag_seconds: 60.0 * lags.fold(0, i64::max) as f64,
        };
    }
    slices
}

fn stores() -> impl Strategy<Value = Store> {
    let commit =
        prop_oneof![6 => Just(Commit::Prompt), 1 => Just(Commit::Slow), 1 => Just(Commit::Never)];
    let fate = prop_oneof![Just(Fate::Sent), sample::select(Fate::ALL.to_vec())];
    let messages = collection::vec((commit, fate), MESSAGES as usize);
    (messages, option::of(0..WINDOW.end)).prop_map(|(messages, retained_since)| Store {
        messages,
        retained_since,
        slow_ones_committed: false,
    })
}

fn sides() -> impl Strategy<Value = Side> {
    let arrival = (
        0..MESSAGES,
        option::of(-1..5_i64),
        prop::bool::weighted(0.2),
    );
    let arrival = arrival.prop_map(|(seq, lag_minutes, dead)| Arrival {
        seq,
        lag_minutes,
        dead,
    });
    let kind = sample::select(vec![Kind::Broker, Kind::Inbox, Kind::SharedInbox]);
    let held_since = prop::array::uniform3(option::of(0..MESSAGES));
    (kind, collection::vec(arrival, 0..90), held_since).prop_map(|(kind, arrivals, held_since)| {
        Side {
            kind,
            arrivals,
            held_since,
        }
    })
}

proptest! {
    #[test]
    fn report_agrees_with_the_model(
        store in stores(),
        sides in collection::vec(sides(), 1..4),
        with_undecided: bool,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        let mut outcome = runtime.block_on(reconcile(store.clone(), sides.clone()));
        check_outbox(&store, &outcome.report);
        let mut missing = BTreeSet::new();
        for (index, side) in sides.iter().enumerate() {
            check_ledger(&store, side, &outcome.report.ledgers[index]);
            missing.extend(side.expected(&store, "missing"));
        }
        assert_eq!(outcome.report.slices, slices(&store, &sides, &missing));
        assert_eq!(outcome.missing.count(), missing.len() as u64);
        let undecided = sides.iter().flat_map(|side| side.expected(&store, "unknown"));
        let lacking: BTreeSet<_> = undecided.chain(missing.clone()).collect();
        assert_eq!(outcome.missing.undecided(), (lacking.len() - missing.len()) as u64);
        if with_undecided {
            outcome.missing.include_undecided();
            missing = lacking;
        }
        assert_eq!(outcome.missing.next(usize::MAX)?, Vec::from_iter(missing));
    }

    #[test]
    fn verdict_is_well_only_without_losses_and_undecided_messages(
        losses in prop::array::uniform4(prop_oneof![3 => Just(0_u64), 1 => 1..3_u64]),
        (arrived, unknown) in (0..3_u64, 0..5_u64),
    ) {
        let [missing, unexpected, dead, dead_in_outbox] = losses;
        let healthy = LedgerReport { duplicated: 1, late: 1, under_way: 1, ..Default::default() };
        let ledger = LedgerReport { arrived, unknown, missing, unexpected, dead, ..healthy.clone() };
        let most_are_unknown = 2 * unknown > arrived + missing + dead + unknown;
        assert_eq!(ledger.has_forgotten(), most_are_unknown);
        let report = Report {
            destination: "d".to_owned(),
            since: now(),
            until: now(),
            settled_until: now(),
            outbox: outbox_reconcile::OutboxReport { dead: dead_in_outbox, ..Default::default() },
            ledgers: vec![healthy, ledger],
            notes: Vec::new(),
            slices: Vec::new(),
        };
        let expected = match losses {
            [0, 0, 0, 0] if unknown > 0 => Verdict::Unknown,
            [0, 0, 0, 0] => Verdict::Well,
            _ => Verdict::Ill,
        };
        assert_eq!(report.verdict(), expected);
    }
}
