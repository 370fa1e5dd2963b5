//! The schemas that were read, and when to read them again.
//!
//! A read runs in a task of its own, one for each subject at a time. A call waits for it only
//! briefly, because the other subjects of its batch wait too. A subject's earlier versions are read
//! only once a payload has not fit its latest.

mod refresh;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::codec::Versions;
use super::lock;
use super::registry::Registry;
use crate::work::Identity;

/// A schema in use is read again at this age, in the background.
const REFRESH_AFTER: Duration = Duration::from_secs(20);
/// From this age on, a call waits for that read: a new version may have a rule.
const STALE_AFTER: Duration = Duration::from_secs(30);
/// The pause after a failed read.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a call waits for a read.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The same, if the subject's last read failed.
const WAIT_AGAIN_MAX: Duration = Duration::from_millis(250);
/// Concurrent reads of one registry.
const READS_MAX: usize = 16;

/// The subjects of one registry.
pub(super) struct Cache {
    pub registry: Registry,
    subjects: Mutex<HashMap<String, Arc<Entry>>>,
    reads: Semaphore,
    /// When a call last timed out waiting for a stale schema. Other subjects do not repeat that
    /// wait.
    silent_at: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Entry {
    state: Mutex<State>,
    /// Held during a read.
    reading: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct State {
    schema: Option<Cached>,
    /// Why the last read failed, and when.
    problem: Option<(String, Instant)>,
    /// Messages of a batch that had a misfit, and a time at which they all existed.
    witnessed: Option<(HashSet<Identity>, Instant)>,
    /// A payload has not fit the latest version.
    needs_earlier: bool,
}

/// A subject's versions, and when the read that returned the latest began.
#[derive(Clone)]
pub(super) struct Cached {
    /// The pointer changes only if the content does.
    pub versions: Arc<Versions>,
    read_at: Instant,
    /// No earlier version is left to read.
    is_complete: bool,
}

/// One subject of a [`Cache`].
#[derive(Clone)]
pub(super) struct Subject {
    pub name: Arc<str>,
    cache: Arc<Cache>,
    entry: Arc<Entry>,
}

impl Cache {
    /// Brokers with an equal registry share a cache. A relay has several for one destination when
    /// it serves many stores, and replaces them when it reloads its settings.
    pub fn shared(registry: Registry) -> Arc<Self> {
        static CACHES: Mutex<Vec<Weak<Cache>>> = Mutex::new(Vec::new());
        let mut caches = lock(&CACHES);
        caches.retain(|cache| cache.strong_count() > 0);
        let mut known = caches.iter().filter_map(Weak::upgrade);
        if let Some(cache) = known.find(|cache| cache.registry == registry) {
            return cache;
        }
        let cache = Arc::new(Self {
            registry,
            subjects: Mutex::default(),
            reads: Semaphore::new(READS_MAX),
            silent_at: Mutex::default(),
        });
        caches.push(Arc::downgrade(&cache));
        cache
    }

    fn is_silent(&self) -> bool {
        lock(&self.silent_at).is_some_and(|at| at.elapsed() < STALE_AFTER)
    }

    pub fn subject(self: &Arc<Self>, name: &str) -> Subject {
        let mut subjects = lock(&self.subjects);
        // Messages can name any number of subjects that do not exist.
        if subjects.len() == subjects.capacity() {
            subjects.retain(|_, entry| Arc::strong_count(entry) > 1 || entry.is_useful());
        }
        Subject {
            name: name.into(),
            cache: self.clone(),
            entry: subjects.entry(name.to_owned()).or_default().clone(),
        }
    }
}

impl Entry {
    fn is_useful(&self) -> bool {
        let state = lock(&self.state);
        state.schema.is_some() || state.problem_within(STALE_AFTER).is_some()
    }
}

impl State {
    fn problem_within(&self, age: Duration) -> Option<String> {
        let recent = self.problem.as_ref().filter(|(_, at)| at.elapsed() < age);
        recent.map(|(text, _)| text.clone())
    }

    fn fail(&mut self, subject: &str, error: String) {
        if self.schema.is_some() && self.problem.is_none() {
            let text = "cannot refresh an Avro schema; the cached one stays in use";
            tracing::warn!(subject, error, "{text}");
        }
        self.problem = Some((error, Instant::now()));
    }
}

impl Subject {
    /// Returns the versions to encode with. Waits only if none is cached, or if they are stale and
    /// the registry is not known to be unavailable.
    pub async fn schema(&self) -> Result<Cached, String> {
        let (cached, is_paused, is_failing) = {
            let state = lock(&self.entry.state);
            let has_failed = |age| state.problem_within(age).is_some();
            (
                state.schema.clone(),
                has_failed(RETRY_AFTER),
                has_failed(STALE_AFTER),
            )
        };
        let Some(cached) = cached else {
            return self.read(|_| true, self.wait_max()).await;
        };
        let age = cached.read_at.elapsed();
        if age >= STALE_AFTER && !is_failing && !self.cache.is_silent() {
            return self.newer_than(cached.read_at).await;
        }
        if age >= REFRESH_AFTER && !is_paused {
            self.begin_read();
        }
        Ok(cached)
    }

    /// Returns the cached versions if the registry is unavailable.
    async fn newer_than(&self, read_at: Instant) -> Result<Cached, String> {
        let began = Instant::now();
        let read = self.read(|new| new.read_at > read_at, WAIT_MAX).await;
        read.or_else(|problem| {
            if began.elapsed() >= WAIT_MAX {
                *lock(&self.cache.silent_at) = Some(Instant::now());
            }
            lock(&self.entry.state).schema.clone().ok_or(problem)
        })
    }

    /// Returns all versions, recent enough to dead-letter `misfits`: the latest was read after they
    /// were enqueued. `batch` has all of the call's messages, so that one read serves them all,
    /// however many calls they take.
    pub async fn schema_for_misfits(
        &self,
        misfits: &[Identity],
        batch: impl Iterator<Item = Identity>,
        began: Instant,
    ) -> Result<Cached, String> {
        if self.cache.registry.version.is_some() {
            return self.schema().await;
        }
        lock(&self.entry.state).needs_earlier = true;
        let since = match &mut lock(&self.entry.state).witnessed {
            Some((known, at)) if misfits.iter().all(|misfit| known.contains(misfit)) => *at,
            witnessed => witnessed.insert((batch.collect(), began)).1,
        };
        let suffices = |cached: &Cached| cached.is_complete && cached.read_at >= since;
        self.read(suffices, self.wait_max()).await
    }

    /// Returns the schema of a read that began at `since` or later.
    pub async fn read_since(&self, since: Instant, wait: Duration) -> Result<Cached, String> {
        self.read(|cached| cached.read_at >= since, wait).await
    }

    async fn read(
        &self,
        suffices: impl Fn(&Cached) -> bool,
        wait: Duration,
    ) -> Result<Cached, String> {
        let deadline = Instant::now() + wait;
        loop {
            {
                let state = lock(&self.entry.state);
                if let Some(cached) = state.schema.as_ref().filter(|cached| suffices(cached)) {
                    return Ok(cached.clone());
                }
                if let Some(problem) = state.problem_within(RETRY_AFTER) {
                    return Err(problem);
                }
            }
            self.begin_read();
            let has_ended = timeout_at(deadline, self.entry.reading.lock())
                .await
                .is_ok();
            if !has_ended || Instant::now() >= deadline {
                let mut state = lock(&self.entry.state);
                // A known cause is more useful, and this read may still end with the same.
                let known = state.problem.clone().map(|(text, _)| text);
                let problem = known.unwrap_or_else(|| self.cache.registry.silence());
                state.fail(&self.name, problem);
            }
        }
    }

    fn wait_max(&self) -> Duration {
        match lock(&self.entry.state).problem {
            Some(_) => WAIT_AGAIN_MAX,
            None => WAIT_MAX,
        }
    }
}
