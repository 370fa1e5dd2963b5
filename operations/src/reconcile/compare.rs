//! Reads the outbox and each ledger, in the order that makes the comparison exact.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::fleet::Retention;
use outbox_core::{Admin, Destination, InboxAdmin, Ledger, Severity, Source};
use outbox_reconcile::expectation::{Expectation, Start, Topics};
use outbox_reconcile::{BrokerLog, Outcome, Plan, Reconciliation, SharedIds};

use super::Applied;
use super::consumer::{Feeds, InboxTracker, earlier_topics, feeds, queue_of, reports};
use crate::{BrokerError, Brokers, Error, OnProgress, Stage};

/// The ledgers to compare the outbox with.
#[derive(Default)]
#[non_exhaustive]
pub struct Ledgers<'a> {
    /// If set, the records that the destination's broker holds. For a destination that delivers to
    /// a consumer's queue, that is the consumer's inbox.
    pub broker: Option<&'a dyn Brokers>,
    /// What consumers have applied: see [`consumers`](super::consumers).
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
    /// Consumers that nobody asked for. Each is compared if the destination feeds it, on the topics
    /// that it reads. One of them is enough if the broker cannot be read.
    #[doc(hidden)]
    pub known: Vec<Applied>,
    /// The destination gives topics other names at its broker.
    #[doc(hidden)]
    pub renames_topics: bool,
    /// The starts that the user has stated, by consumer. The empty name stands for all others.
    #[doc(hidden)]
    pub starts: BTreeMap<String, DateTime<Utc>>,
    /// How long the outbox keeps messages, by the caller's configuration.
    #[doc(hidden)]
    pub retention: Option<Retention>,
}

/// A finished comparison.
#[doc(hidden)]
pub struct Comparison {
    /// What was found.
    pub outcome: Outcome,
    /// For each ledger of the report that is a consumer, its inbox and its name.
    pub consumers: Vec<Option<(Arc<dyn InboxAdmin>, String)>>,
}

/// Why a consumer is compared.
#[derive(Clone, Copy)]
enum Role {
    /// It was asked for. Other stores may share its inbox.
    Selected {
        is_shared: bool,
    },
    Added,
}

/// Reads the outbox, then each ledger, and compares them.
pub async fn compare(
    admin: &dyn Admin,
    plan: Plan,
    ledgers: Ledgers<'_>,
    progress: OnProgress<'_>,
) -> Result<Outcome, Error> {
    Ok(comparison(admin, plan, ledgers, progress).await?.outcome)
}

/// Like [`compare`], and keeps the consumers, to wait for a repair.
#[doc(hidden)]
pub async fn comparison(
    admin: &dyn Admin,
    plan: Plan,
    mut ledgers: Ledgers<'_>,
    progress: OnProgress<'_>,
) -> Result<Comparison, Error> {
    let queue = add_queue(&plan.destination, &mut ledgers).await?;
    let of_outbox = |read, all| progress(Stage::ReadingOutbox.at(read, all));
    let has_shared = !ledgers.consumers.is_empty() || !ledgers.others.is_empty();
    let shared = ledgers.shared_ids.as_ref().filter(|_| has_shared);
    let shared = shared.zip(ledgers.store.as_deref());
    let (since, late) = (plan.since, plan.late);
    let mut reader = Reader {
        comparison: Reconciliation::begin_among(plan, admin, shared, of_outbox).await?,
        destinations: admin.declared().await?,
        late: TimeDelta::from_std(late).unwrap_or(TimeDelta::MAX),
        consumers: Vec::new(),
        doubts: Vec::new(),
        admin,
        progress,
        starts: ledgers.starts,
        full_scan: ledgers.full_scan,
        renames_topics: ledgers.renames_topics,
    };
    let (store, mut unreadable) = (ledgers.store.as_deref(), None);
    if let Some(brokers) = ledgers.broker {
        // Opened only now, so that it holds every message that the outbox reported as sent.
        match brokers.held(reader.comparison.destination()).await {
            Err(BrokerError::Unreadable(error)) if ledgers.known.is_empty() => Err(*error)?,
            Err(BrokerError::Unreadable(error)) => unreadable = Some(*error),
            source => reader.read_broker(source?, store).await?,
        }
    }
    let is_shared = store.is_some();
    for (consumers, role) in [
        (ledgers.own_consumers, Role::Selected { is_shared: false }),
        (ledgers.consumers, Role::Selected { is_shared }),
        (ledgers.known, Role::Added),
    ] {
        for consumer in consumers {
            let name = consumer.name();
            match (reader.read_consumer(consumer, role).await, role) {
                (Err(error), Role::Added) => reader.doubts.push((
                    format!("{name} could not be read"),
                    format!("{name} was not compared: failed to {error}"),
                )),
                (read, _) => read?,
            }
            if queue == Some(name) {
                reader.comparison.mark_as_broker();
            }
        }
    }
    for (name, ledger) in ledgers.others {
        reader
            .read_other(&name, ledger, ledgers.shared_ids.is_some())
            .await?;
    }
    if let Some(error) =
        unreadable.filter(|_| reader.consumers.is_empty() && reader.doubts.is_empty())
    {
        return Err(error.into());
    }
    let mut outcome = reader
        .comparison
        .compare_with_keys(admin, admin.inspect())
        .await?;
    for (doubt, note) in reader.doubts {
        outcome.note_doubt(doubt, Some(note));
    }
    check_outbox(admin, since, ledgers.retention, &mut outcome).await;
    let consumers = reader.consumers;
    Ok(Comparison { outcome, consumers })
}

/// Puts the consumer of an `inbox:` destination in its broker's place. Returns its name in the
/// report, unless it was selected anyway.
async fn add_queue(destination: &str, ledgers: &mut Ledgers<'_>) -> Result<Option<String>, Error> {
    let Some(brokers) = ledgers.broker else {
        return Ok(None);
    };
    let Some((inbox, consumer)) = brokers.inbox(destination).await? else {
        return Ok(None);
    };
    let own = Applied::new(inbox, consumer);
    let name = own.name();
    (ledgers.broker, ledgers.known) = (None, Vec::new());
    if (ledgers.consumers.iter().chain(&ledgers.own_consumers)).any(|one| one.name() == name) {
        return Ok(None);
    }
    match ledgers.owns_queue {
        true => ledgers.own_consumers.insert(0, own),
        false => ledgers.consumers.insert(0, own),
    }
    Ok(Some(name))
}

/// Reads the ledgers, after the outbox.
struct Reader<'a> {
    admin: &'a dyn Admin,
    progress: OnProgress<'a>,
    comparison: Reconciliation,
    destinations: Vec<Destination>,
    late: TimeDelta,
    starts: BTreeMap<String, DateTime<Utc>>,
    full_scan: bool,
    renames_topics: bool,
    consumers: Vec<Option<(Arc<dyn InboxAdmin>, String)>>,
    /// What was left out: a phrase for the verdict, and a note.
    doubts: Vec<(String, String)>,
}

impl<'a> Reader<'a> {
    /// Each ledger has about as many messages as the outbox.
    fn of_ledger(&self) -> impl Fn(u64) + use<'a> {
        let (progress, committed) = (self.progress, self.comparison.committed());
        move |read| progress(Stage::ReadingLedger.at(read, committed))
    }

    async fn read_broker(
        &mut self,
        source: Arc<dyn Source>,
        store: Option<&str>,
    ) -> Result<(), Error> {
        let mut log = BrokerLog::new(source, self.comparison.topics(), self.comparison.window());
        if !self.full_scan {
            log = log.seeking();
        }
        let progress = self.of_ledger();
        self.comparison
            .read_broker("broker", store, log, progress)
            .await?;
        self.consumers.push(None);
        Ok(())
    }

    async fn read_consumer(&mut self, mut ledger: Applied, role: Role) -> Result<(), Error> {
        let (inbox, consumer, name) =
            (ledger.inbox.clone(), ledger.consumer.clone(), ledger.name());
        let (window, compared) = (self.comparison.window(), self.comparison.destination());
        let destination = self.destinations.iter().find(|one| one.name == compared);
        let is_fed_directly = destination.and_then(queue_of) == Some(&consumer);
        let reports = reports(&*inbox, &consumer, self.comparison.now()).await?;
        let stated = self.starts.get(&consumer).or(self.starts.get(""));
        let mut expectation = Expectation {
            consumer: Some(consumer.clone()),
            is_added: matches!(role, Role::Added),
            is_shared: matches!(role, Role::Selected { is_shared: true }),
            topics: None,
            start: match stated {
                Some(at) => Start::stated(*at),
                None if is_fed_directly => Start::BEGINNING,
                None => reports.start(),
            },
        };
        if let Some(destination) = destination.filter(|_| expectation.is_added && !is_fed_directly)
        {
            let declared = reports.topics().filter(|_| !self.renames_topics);
            let sent = self.comparison.topics();
            let reads_none = declared.as_ref().is_some_and(|patterns| {
                !sent
                    .iter()
                    .any(|topic| patterns.iter().any(|p| p.matches(topic.as_str())))
            });
            match feeds(destination, &self.destinations, &consumer, reports.source()) {
                _ if reads_none || reports.is_retired(window.0) => return Ok(()),
                Feeds::No => return Ok(()),
                Feeds::Or(other) => {
                    self.doubts.push(ambiguous(&consumer, compared, other));
                    return Ok(());
                }
                Feeds::Yes => {}
            }
            let earlier =
                earlier_topics(self.admin, compared, &*inbox, &consumer, window.0).await?;
            expectation.topics = Some(Topics { declared, earlier });
        }
        ledger.since(window.0);
        if !self.full_scan {
            ledger.seek(window);
        }
        let tracker = Box::new(InboxTracker {
            inbox: inbox.clone(),
            consumer: consumer.clone(),
            is_fed_directly,
            late: self.late,
        });
        let (ledger, progress) = (Box::new(ledger), self.of_ledger());
        let read =
            self.comparison
                .read_lagging(&name, ledger, expectation, Some(tracker), progress);
        read.await?;
        self.consumers.push(Some((inbox, consumer)));
        Ok(())
    }

    async fn read_other(
        &mut self,
        name: &str,
        ledger: Box<dyn Ledger>,
        is_shared: bool,
    ) -> Result<(), Error> {
        let expectation = Expectation {
            is_shared,
            ..Expectation::default()
        };
        let progress = self.of_ledger();
        self.comparison
            .read_lagging(name, ledger, expectation, None, progress)
            .await?;
        self.consumers.push(None);
        Ok(())
    }
}

fn ambiguous(consumer: &str, compared: &str, other: &str) -> (String, String) {
    let note = format!(
        "consumer {consumer} was not compared, because nothing shows whether {compared} or {other} \
         feeds it. Hint: pass -d with its destination, and --consumer {consumer}"
    );
    (format!("consumer {consumer} was not compared"), note)
}

/// Notes the parts of the window, which begins at `since`, that the outbox may have lost.
async fn check_outbox(
    admin: &dyn Admin,
    since: DateTime<Utc>,
    retention: Option<Retention>,
    outcome: &mut Outcome,
) {
    let unseen = outcome.unseen().clone();
    // The oldest message of a quiet store is often younger than the window, with none deleted.
    if unseen.is_shortened && since < Utc::now() - shortest_retention(admin, retention).await {
        let doubt = "the outbox no longer has the start of the range";
        outcome.note_doubt(doubt.to_owned(), None);
    }
    if unseen.absent_seqs > 0 || unseen.is_shortened {
        // A store that cannot be examined has no findings. The report mentions the seqs anyway.
        for found in admin.doctor().await.unwrap_or_default() {
            if found.check == "partitions_missing" && found.severity == Severity::Error {
                outcome
                    .note_dropped_partition(format!("{}. Hint: run `outbox doctor`", found.text));
            }
        }
    }
}

/// Returns the age up to which retention has deleted nothing, by the settings that are known.
async fn shortest_retention(admin: &dyn Admin, configured: Option<Retention>) -> Duration {
    let mut all = Vec::from_iter(configured);
    if let Some(fleet) = admin.fleet()
        && let Ok(roster) = fleet.roster().await
    {
        let terms = roster
            .destinations
            .iter()
            .filter_map(|one| one.terms.as_ref());
        all.extend(terms.filter_map(|terms| terms.retention));
    }
    let certain = all
        .iter()
        .map(|one| one.max_bytes.map_or(one.time, |_| Duration::ZERO));
    // The cap keeps the subtraction in range.
    certain
        .min()
        .unwrap_or_default()
        .min(Duration::from_secs(u32::MAX.into()))
}
