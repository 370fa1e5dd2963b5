//! A source that returns as little as its contract allows, and checks every commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use outbox_core::{Record, Source, SourceError, Stretch, TopicPartition, TopicPattern};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;

use super::super::{Inbox, effect_of};
use crate::testing::record;

/// The most records in one simulation.
const RECORDS_MAX: usize = 60;
const KEYS: usize = 7;

/// A source that randomly omits whatever is optional in a response.
#[derive(Clone)]
pub(super) struct MinimalSource {
    state: Arc<Mutex<State>>,
    commits: watch::Sender<u64>,
    inbox: Inbox,
}

struct State {
    rng: StdRng,
    logs: BTreeMap<TopicPartition, Log>,
    /// Partitions that return nothing for now, as if others filled every response.
    starved: BTreeSet<TopicPartition>,
    /// Describes the first commit that skipped a record.
    skipped: Option<String>,
}

/// One partition, with holes: compaction took records, transactions ended.
#[derive(Default)]
struct Log {
    records: Vec<Record>,
    end: i64,
    committed: i64,
}

impl MinimalSource {
    pub(super) fn new(seed: u64, inbox: Inbox) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let logs = filled(&mut rng);
        let starved = BTreeSet::new();
        let state = State {
            rng,
            logs,
            starved,
            skipped: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            commits: watch::Sender::new(0),
            inbox,
        }
    }

    /// Waits until everything is committed, or a commit has skipped a record.
    pub(super) async fn settled(&self) {
        let mut commits = self.commits.subscribe();
        while !self.lock().is_settled() && commits.changed().await.is_ok() {}
    }

    /// What was committed too far.
    pub(super) fn skipped(&self) -> Option<String> {
        self.lock().skipped.clone()
    }

    /// (key, payload) of every message, those of one key in their order.
    pub(super) fn messages(&self) -> BTreeSet<(String, String)> {
        let state = self.lock();
        let records = state.logs.values().flat_map(|log| &log.records);
        records.map(effect_of).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reached(&self, one_of: u32) -> Result<MutexGuard<'_, State>, SourceError> {
        let mut state = self.lock();
        match state.rng.random_range(0..one_of) {
            0 => Err(SourceError::Outage("told to fail".to_owned())),
            _ => Ok(state),
        }
    }
}

/// Payloads are numbers that rise with each key's offsets; some records come twice.
fn filled(rng: &mut StdRng) -> BTreeMap<TopicPartition, Log> {
    let partitions = rng.random_range(1..=4);
    let mut logs: BTreeMap<TopicPartition, Log> = BTreeMap::new();
    for n in 0..rng.random_range(1..=RECORDS_MAX) {
        let key = rng.random_range(0..KEYS);
        let mut next = record("orders", &format!("k{key}"), format!("{n:03}"));
        next.partition.partition = (key % partitions) as i32;
        let log = logs.entry(next.partition.clone()).or_default();
        if rng.random_range(0..10) == 0
            && let Some(known) = log.records.last()
        {
            next = known.clone();
        }
        next.offset = log.end + hole(rng);
        log.end = next.offset + 1;
        log.records.push(next);
    }
    for log in logs.values_mut() {
        log.end += hole(rng);
    }
    logs
}

fn hole(rng: &mut StdRng) -> i64 {
    match rng.random_range(0..4) {
        0 => rng.random_range(1..4),
        _ => 0,
    }
}

impl State {
    fn is_settled(&self) -> bool {
        self.skipped.is_some() || self.logs.values().all(|log| log.committed == log.end)
    }

    /// Returns zero or more records, and a random part of the hole after them.
    fn respond(&mut self, of: &TopicPartition, offset: i64) -> Stretch {
        if self.rng.random_range(0..20) == 0 {
            let (logs, rng) = (&self.logs, &mut self.rng);
            let starved = logs.keys().filter(|_| rng.random()).cloned();
            self.starved = starved.collect();
        }
        let log = &self.logs[of];
        if self.starved.contains(of) || self.rng.random_range(0..5) == 0 {
            return Stretch::new(offset, Vec::new());
        }
        let mut rest = log.records.iter().filter(|r| r.offset >= offset).peekable();
        let mut records = Vec::new();
        for _ in 0..self.rng.random_range(0..6) {
            records.extend(rest.next().cloned());
        }
        let follows = rest.peek().map_or(log.end, |r| r.offset);
        let mut stretch = Stretch::new(offset, records);
        stretch.next = self.rng.random_range(stretch.next..=follows);
        stretch
    }

    /// Whether everything up to `next` is finished, as the inbox knows.
    fn check(&mut self, inbox: &Inbox, of: &TopicPartition, next: i64) {
        let (applied, dead) = (inbox.effects(), inbox.dead());
        let finished = |record: &Record| {
            applied.contains(&effect_of(record)) || dead.iter().any(|d| d.record.id == record.id)
        };
        let log = &self.logs[of];
        let mut passed = (log.records.iter()).filter(|r| (log.committed..next).contains(&r.offset));
        if let Some(record) = passed.find(|r| !finished(r)) {
            let (partition, offset) = (of.partition, record.offset);
            let text = format!("partition {partition}: {next} was committed, {offset} not applied");
            self.skipped.get_or_insert(text);
        }
    }
}

#[async_trait]
impl Source for MinimalSource {
    async fn partitions(&self, _: &[TopicPattern]) -> Result<Vec<TopicPartition>, SourceError> {
        Ok(self.reached(30)?.logs.keys().cloned().collect())
    }

    async fn committed(&self, _: &str, of: &TopicPartition) -> Result<i64, SourceError> {
        Ok(self.reached(30)?.logs[of].committed)
    }

    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        _: usize,
    ) -> Result<Stretch, SourceError> {
        Ok(self.reached(50)?.respond(from, offset))
    }

    /// A source need not signal changes, because the consumer also polls.
    async fn changed(&self) {
        std::future::pending().await
    }

    async fn commit(&self, _: &str, next: &[(TopicPartition, i64)]) -> Result<(), SourceError> {
        let mut state = self.reached(10)?;
        for (of, next) in next {
            state.check(&self.inbox, of, *next);
            let log = state.logs.get_mut(of).expect("it is there");
            log.committed = *next;
        }
        drop(state);
        self.commits.send_modify(|count| *count += 1);
        Ok(())
    }
}
