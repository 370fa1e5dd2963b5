//! Runs a job on many stores, with few connections, so that no store or server holds up the others.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::commands::hints;
use crate::config::store_url::server;
use crate::config::value::{Span, Within};
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::output::{Output, Unit};
use crate::store::{IfMissing, UnsharedStore, open_unshared};

/// Open stores of one server. A job uses one or two connections, and relays need the rest.
const STORES_PER_SERVER: usize = 4;

/// The smallest pool that a store accepts.
const CONNECTIONS_PER_STORE: u32 = 4;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A faster failure to connect costs little, and may concern only that database.
const SLOW_FAILURE: Duration = Duration::from_secs(1);

/// After this many slow failures to connect in a row, the server's other stores are not tried.
const SLOW_FAILURES_MAX: usize = 2 * STORES_PER_SERVER;

/// How a job runs on each store.
pub struct Sweep<'a> {
    pub settings: &'a Settings,
    pub output: Output,
    /// The label of the progress bar.
    pub label: &'static str,
    /// The most open stores of all servers together.
    pub at_once: usize,
    /// How long the job may take for one store.
    pub timeout: Duration,
    pub missing: IfMissing,
}

/// What the job did in one store.
pub struct Done<T> {
    pub store: String,
    pub server: String,
    pub result: Result<T, Failure>,
}

/// Why a job has no result.
pub struct Failure {
    pub problem: Problem,
    /// The store's server did not accept a connection.
    pub is_outage: bool,
}

#[derive(Default)]
struct Server<'a> {
    stores: Vec<(&'a String, &'a StoreSettings)>,
    slow_failures: Cell<usize>,
}

impl Sweep<'_> {
    /// Opens each store, runs `job` with its settings, and closes it.
    pub async fn run<T>(
        &self,
        stores: &BTreeMap<String, StoreSettings>,
        job: impl AsyncFn(&Settings, &UnsharedStore) -> Result<T, Problem>,
    ) -> Vec<Done<T>> {
        let mut servers: BTreeMap<String, Server<'_>> = BTreeMap::new();
        for (name, store) in stores {
            let server = servers.entry(server(store)).or_default();
            server.stores.push((name, store));
        }
        let (job, slots) = (&job, &Semaphore::new(self.at_once));
        let bar = &(self.output).progress(stores.len() as u64, self.label, Unit::Count);
        bar.tick();
        let sweeps = servers.iter().map(|(address, server)| {
            let each = server.stores.iter().map(move |&(name, store)| async move {
                let _slot = slots.acquire().await;
                let mut settings = self.settings.for_store(name, store.clone());
                settings.store.connections_max = Within(CONNECTIONS_PER_STORE);
                let result = self.one(&settings, server, job).await;
                bar.inc(1);
                Done {
                    store: name.clone(),
                    server: address.clone(),
                    result: result.map_err(|failure| Failure {
                        problem: hints::in_problem(failure.problem, &settings),
                        ..failure
                    }),
                }
            });
            let each = stream::iter(each).buffer_unordered(STORES_PER_SERVER);
            each.collect::<Vec<_>>()
        });
        let done = join_all(sweeps).await;
        bar.finish_and_clear();
        done.into_iter().flatten().collect()
    }

    async fn one<T>(
        &self,
        settings: &Settings,
        server: &Server<'_>,
        job: &impl AsyncFn(&Settings, &UnsharedStore) -> Result<T, Problem>,
    ) -> Result<T, Failure> {
        let store = self.open(&settings.store, server).await?;
        let result = timeout(self.timeout, job(settings, &store)).await;
        // A connection that does not close in time is dropped.
        let _ = timeout(CLOSE_TIMEOUT, store.store.close()).await;
        let result = result.unwrap_or_else(|_| {
            let text = format!(
                "finish within {}. Hint: look for a transaction that locks this store's tables, or \
                 pass a longer --store-timeout",
                Span(self.timeout)
            );
            Err(Problem::new(Exit::Unreachable, text))
        });
        result.map_err(|problem| Failure {
            problem,
            is_outage: false,
        })
    }

    async fn open(&self, store: &StoreSettings, at: &Server<'_>) -> Result<UnsharedStore, Failure> {
        let is_server = crate::store::backend(store).is_ok_and(|kind| kind.is_server());
        let failure = |problem: Problem| Failure {
            is_outage: is_server && problem.exit == Exit::Unreachable,
            problem,
        };
        let unavailable = |why: String| {
            let text = format!("connect to {}: {why}", server(store));
            Problem::new(Exit::Unreachable, text)
        };
        if at.slow_failures.get() >= SLOW_FAILURES_MAX {
            let why = format!("not tried, because {SLOW_FAILURES_MAX} attempts in a row failed");
            return Err(failure(unavailable(why)));
        }
        let limit = match is_server {
            true => CONNECT_TIMEOUT.min(self.timeout),
            // Opening a file can include its migration.
            false => self.timeout,
        };
        let began = Instant::now();
        let opened = timeout(limit, open_unshared(store, self.missing)).await;
        let late = |_| Err(unavailable(format!("no response within {}", Span(limit))));
        let opened = opened.unwrap_or_else(late).map_err(failure);
        let is_slow = began.elapsed() >= SLOW_FAILURE.min(limit);
        at.slow_failures.set(match &opened {
            Err(failure) if failure.is_outage => at.slow_failures.get() + usize::from(is_slow),
            _ => 0,
        });
        opened
    }
}
