//! The schemas that were read, and when to read them again.
//!
//! A read runs in a task of its own, one for each subject at a time. A call waits for it only
//! briefly, because the other subjects of its batch wait too.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use super::codec::Codec;
use super::registry::{Problem, Registry};
use crate::producer::Identity;

/// A schema in use is read again at this age.
const REFRESH_AFTER: Duration = Duration::from_secs(30);
/// The pause after a failed read.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Timeout for reading a schema and its references.
const READ_MAX: Duration = Duration::from_secs(10);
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
}

/// A schema, and when the read that returned it began.
#[derive(Clone)]
pub(super) struct Cached {
    pub codec: Arc<Codec>,
    pub read_at: Instant,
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
        });
        caches.push(Arc::downgrade(&cache));
        cache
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
        state.schema.is_some() || state.problem_within(REFRESH_AFTER).is_some()
    }
}

impl State {
    fn problem_within(&self, age: Duration) -> Option<String> {
        let recent = self.problem.as_ref().filter(|(_, at)| at.elapsed() < age);
        recent.map(|(text, _)| text.clone())
    }
}

impl Subject {
    /// Returns the schema to encode with. Waits only if none is cached.
    pub async fn schema(&self) -> Result<Cached, String> {
        let (cached, is_paused) = {
            let state = lock(&self.entry.state);
            let is_paused = state.problem_within(RETRY_AFTER).is_some();
            (state.schema.clone(), is_paused)
        };
        let Some(cached) = cached else {
            return self.read(None, self.wait_max()).await;
        };
        if cached.read_at.elapsed() >= REFRESH_AFTER && !is_paused {
            self.begin_read();
        }
        Ok(cached)
    }

    /// Returns a schema that is recent enough to dead-letter `misfits`: it was read after they were
    /// enqueued. `batch` has all of the call's messages, so that one read serves them all, however
    /// many calls they take.
    pub async fn schema_for_misfits(
        &self,
        misfits: &[Identity],
        batch: impl Iterator<Item = Identity>,
        began: Instant,
    ) -> Result<Cached, String> {
        if self.cache.registry.version.is_some() {
            return self.schema().await;
        }
        let since = match &mut lock(&self.entry.state).witnessed {
            Some((known, at)) if misfits.iter().all(|misfit| known.contains(misfit)) => *at,
            witnessed => witnessed.insert((batch.collect(), began)).1,
        };
        self.read_since(since, self.wait_max()).await
    }

    /// Returns the schema of a read that began at `since` or later.
    pub async fn read_since(&self, since: Instant, wait: Duration) -> Result<Cached, String> {
        self.read(Some(since), wait).await
    }

    async fn read(&self, since: Option<Instant>, wait: Duration) -> Result<Cached, String> {
        let deadline = Instant::now() + wait;
        loop {
            {
                let state = lock(&self.entry.state);
                if let Some(cached) = state.schema.as_ref().filter(|s| Some(s.read_at) >= since) {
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
                let known = state.problem.take().map(|(text, _)| text);
                let problem = known.unwrap_or_else(|| self.cache.registry.silence());
                state.problem = Some((problem, Instant::now()));
            }
        }
    }

    fn wait_max(&self) -> Duration {
        match lock(&self.entry.state).problem {
            Some(_) => WAIT_AGAIN_MAX,
            None => WAIT_MAX,
        }
    }

    /// Starts a read, unless one is in progress.
    fn begin_read(&self) {
        let Ok(reading) = self.entry.reading.clone().try_lock_owned() else {
            return;
        };
        let subject = self.clone();
        tokio::spawn(async move {
            let (cache, began) = (&subject.cache, Instant::now());
            let read = async {
                let _slot = cache.reads.acquire().await;
                cache.registry.read(&subject.name).await
            };
            let silence = |_| Err(Problem::Unavailable(cache.registry.silence()));
            subject.record(timeout(READ_MAX, read).await.unwrap_or_else(silence), began);
            drop(reading);
        });
    }

    fn record(&self, result: Result<Codec, Problem>, read_at: Instant) {
        let (mut state, subject) = (lock(&self.entry.state), &*self.name);
        state
            .witnessed
            .take_if(|(_, at)| at.elapsed() > REFRESH_AFTER);
        let problem = match result {
            Ok(codec) => {
                let (id, version, codec) = (codec.id, codec.version, Arc::new(codec));
                let previous = state.schema.replace(Cached { codec, read_at });
                if previous.is_some_and(|previous| previous.codec.id != id) {
                    tracing::info!(subject, version, id, "encoding with a new Avro schema");
                }
                None
            }
            Err(Problem::NoSchema(error)) => {
                state.schema = None;
                Some(error)
            }
            Err(Problem::Unavailable(error)) => {
                if state.schema.is_some() && state.problem.is_none() {
                    let text = "cannot refresh an Avro schema; the cached one stays in use";
                    tracing::warn!(subject, error, "{text}");
                }
                Some(error)
            }
        };
        state.problem = problem.map(|text| (text, Instant::now()));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
