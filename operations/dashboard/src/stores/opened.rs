//! The stores whose own pages are in use. Each has a task, which opens it, runs its background
//! measurements, and closes it.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};

use super::{ListedStore, OpenStore, Purpose, Stores};
use crate::Options;
use crate::app::{App, lock};
use crate::error::{Problem, ProblemKind};
use crate::jobs::Jobs;

/// Stores that are open at a time. Another one replaces the one that was unused the longest.
const OPEN_MAX: usize = 8;
/// A store is closed after this long without a request or an unfinished job.
const UNUSED_MAX: Duration = Duration::from_secs(30);
/// Closed stores whose finished jobs are remembered.
const REMEMBERED_MAX: usize = 32;

type Outcome = Option<Result<Arc<App>, Problem>>;

pub(super) struct Opened {
    options: Arc<Options>,
    source: Arc<dyn Stores>,
    /// A task holds one until its store is closed, which is later than the end of its slot.
    permits: Arc<Semaphore>,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    open: BTreeMap<ListedStore, Slot>,
    /// Oldest first.
    remembered: VecDeque<(ListedStore, Arc<Jobs>)>,
}

struct Slot {
    /// Each request holds a clone. The task closes the store when the last one is dropped.
    outcome: Arc<watch::Receiver<Outcome>>,
    jobs: Arc<Jobs>,
    used: Instant,
}

/// The dashboard of a store, which stays open while this exists.
pub(crate) struct InUse {
    pub app: Arc<App>,
    _slot: Arc<watch::Receiver<Outcome>>,
}

impl Slot {
    fn is_busy(&self) -> bool {
        Arc::strong_count(&self.outcome) > 1 || self.jobs.has_unfinished()
    }
}

impl Slots {
    fn close(&mut self, store: &ListedStore) {
        let jobs = self.open.remove(store).map(|slot| slot.jobs);
        let jobs = jobs.filter(|jobs| !jobs.all().is_empty());
        self.remembered
            .extend(jobs.map(|jobs| (store.clone(), jobs)));
        if self.remembered.len() > REMEMBERED_MAX {
            self.remembered.pop_front();
        }
    }

    fn make_room(&mut self) -> Result<(), Problem> {
        if self.open.len() < OPEN_MAX {
            return Ok(());
        }
        let unused = self.open.iter().filter(|(_, slot)| !slot.is_busy());
        let (oldest, _) = unused.min_by_key(|(_, slot)| slot.used).ok_or_else(|| {
            let names: Vec<_> = self.open.keys().map(|store| store.name.as_str()).collect();
            ProblemKind::TooManyRequests.because(format!(
                "{OPEN_MAX} stores have a running request or an unfinished job, the limit: {}. \
                 Hint: wait, or cancel a job.",
                names.join(", ")
            ))
        })?;
        self.close(&oldest.clone());
        Ok(())
    }
}

impl Opened {
    pub fn new(options: Arc<Options>, source: Arc<dyn Stores>) -> Self {
        Self {
            options,
            source,
            permits: Arc::new(Semaphore::new(OPEN_MAX)),
            slots: Mutex::default(),
        }
    }

    pub async fn enter(&self, store: ListedStore) -> Result<InUse, Problem> {
        let slot = self.slot(store)?;
        let mut outcome = watch::Receiver::clone(&slot);
        let outcome = outcome.wait_for(Option::is_some).await.ok();
        let stopped = || ProblemKind::Unavailable.because("The store was closed.");
        let app = outcome.and_then(|o| o.clone()).ok_or_else(stopped)??;
        Ok(InUse { app, _slot: slot })
    }

    fn slot(&self, store: ListedStore) -> Result<Arc<watch::Receiver<Outcome>>, Problem> {
        let mut slots = lock(&self.slots);
        if let Some(slot) = slots.open.get_mut(&store) {
            // A task that has failed to open its store has ended.
            if slot.outcome.has_changed().is_ok() {
                slot.used = Instant::now();
                return Ok(slot.outcome.clone());
            }
            slots.close(&store);
        }
        slots.make_room()?;
        let known = slots.remembered.iter().position(|(of, _)| *of == store);
        let known = known.and_then(|index| slots.remembered.remove(index));
        let jobs = known.map(|(_, jobs)| jobs).unwrap_or_default();
        let outcome = Arc::new(self.start(store.name.clone(), jobs.clone()));
        let slot = Slot {
            outcome: outcome.clone(),
            jobs,
            used: Instant::now(),
        };
        slots.open.insert(store, slot);
        Ok(outcome)
    }

    fn start(&self, name: String, jobs: Arc<Jobs>) -> watch::Receiver<Outcome> {
        let (outcome, receiver) = watch::channel(None);
        let (options, source) = (self.options.clone(), self.source.clone());
        let permits = self.permits.clone();
        tokio::spawn(async move {
            let _permit = tokio::select! {
                permit = permits.acquire() => permit,
                () = outcome.closed() => return,
            };
            let open = match OpenStore::open(&*source, &name, Purpose::Pages).await {
                Ok(open) => open,
                Err(error) => {
                    let problem = ProblemKind::Unavailable.because(format!("Failed to {error}."));
                    outcome.send_replace(Some(Err(problem)));
                    return;
                }
            };
            let app = App::new(options, open.admin.clone(), open.services.clone(), jobs);
            let app = Arc::new(app);
            outcome.send_replace(Some(Ok(app.clone())));
            tokio::select! {
                never = app.run() => match never {},
                () = outcome.closed() => open.close().await,
            }
        });
        receiver
    }

    /// Closes the stores that are no longer used, until the future is dropped.
    pub async fn close_unused(&self) -> Infallible {
        loop {
            sleep(UNUSED_MAX / 6).await;
            let (mut slots, mut unused) = (lock(&self.slots), Vec::new());
            for (store, slot) in &mut slots.open {
                if slot.is_busy() {
                    slot.used = Instant::now();
                } else if slot.used.elapsed() >= UNUSED_MAX {
                    unused.push(store.clone());
                }
            }
            unused.iter().for_each(|store| slots.close(store));
        }
    }
}
