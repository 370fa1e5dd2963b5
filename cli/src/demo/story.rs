//! What happens in the demo, from the first order to the last record read back.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use outbox_core::{
    Destination, DestinationStatus, OnDead, Order, RequestAction, RetryPolicy, Selection, Source,
    SourceError, Start,
};
use outbox_log_broker::Log;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::ledger::{Entry, Ledgers};
use super::log::DemoLog;
use super::plan::{Plan, PlannedOrder};
use super::process::{DESTINATION, Process};
use super::sabotage::Sabotage;
use super::shop::{Names, OrderPlaced, Shop};
use crate::exit::{Exit, Problem};
use crate::output::{Output, Unit};

/// A client's pause before its next order. Without it, the relay would never get the write lock of
/// a SQLite file.
const THINK: Duration = Duration::from_millis(1);
/// How often progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The demo stops after this long without progress, and the ledger shows what is missing.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for the last process to finish what is in flight.
const GRACE: Duration = Duration::from_secs(10);
/// One in this many messages is resent at the end, to show that the inbox drops duplicates.
const RESEND_ONE_OF: usize = 100;
/// Most messages that are sent again.
const RESEND_MAX: usize = 1_000;
/// Bytes of the log read at a time.
const FETCH_BYTES: usize = 1 << 20;

/// The parts of a demo run.
pub struct Story<'a> {
    /// Runs the shop's clients and the progress checks. It is never killed.
    pub runtime: &'a Runtime,
    /// The business side.
    pub shop: &'a Arc<dyn Shop>,
    /// The broker log.
    pub place: &'a Arc<DemoLog>,
    /// The names of the topic and the groups.
    pub names: &'a Names,
    /// Where progress is shown.
    pub output: Output,
}

/// The result of a run.
pub struct Outcome {
    /// What the stores hold.
    pub ledgers: Ledgers,
    /// Sum of the customers' balances.
    pub balance_cents: i64,
    /// How often the process was killed.
    pub kills: usize,
}

/// The running process, and what observes its progress.
struct Scene<'a> {
    story: &'a Story<'a>,
    /// An in-process log, which stays open through all kills.
    log: Option<Arc<Log>>,
    sabotage: Arc<Sabotage>,
    process: Option<Process>,
    interrupted: CancellationToken,
    kills: usize,
}

impl Story<'_> {
    /// Runs the demo to its end. Returns `None` if a signal ended it early.
    pub fn run(&self, plan: &Plan) -> Result<Option<Outcome>, Problem> {
        self.runtime.block_on(self.prepare(plan))?;
        let interrupted = self
            .runtime
            .block_on(async { crate::signals::shutdown(self.output) })?;
        let mut scene = Scene {
            story: self,
            log: self.runtime.block_on(self.place.open())?,
            sabotage: Sabotage::new(plan.kills.clone()),
            process: None,
            interrupted,
            kills: 0,
        };
        scene.start_process()?;
        if !scene.all_applied(plan)? || !scene.all_settled()? || !scene.resend_some()? {
            return Ok(None);
        }
        let kills = scene.close()?;
        self.read_back(kills).map(Some)
    }

    async fn prepare(&self, plan: &Plan) -> Result<(), Problem> {
        self.place.check().await?;
        self.shop.prepare(&plan.orders).await?;
        let destination = Destination {
            name: DESTINATION.to_owned(),
            patterns: self.names.patterns(),
            broker: self.place.name(),
            order: Order::Key,
            on_dead: OnDead::BlockKey,
            retry: RetryPolicy::default(),
            start: Start::Beginning,
            paused: false,
        };
        Ok(self
            .shop
            .store()
            .await?
            .admin
            .declare(&[destination])
            .await?)
    }

    /// Reads all ledgers from the stores. The log is reopened first, so its recovery runs.
    fn read_back(&self, kills: usize) -> Result<Outcome, Problem> {
        self.runtime.block_on(async {
            let books = self.shop.books().await?;
            let source = self.place.source(&self.names.observer).await?;
            let log = read_log(&*source, self.names).await.map_err(log_problem)?;
            let ledgers = Ledgers {
                committed: books.committed,
                rolled_back: books.rolled_back,
                log,
                applied: books.applied,
            };
            Ok(Outcome {
                ledgers,
                balance_cents: books.balance_cents,
                kills,
            })
        })
    }
}

impl Scene<'_> {
    fn start_process(&mut self) -> Result<(), Problem> {
        let shop = self.story.shop;
        let Story { place, names, .. } = self.story;
        let process = Process::start(shop, place, names, &self.sabotage)?;
        self.process = Some(process);
        Ok(())
    }

    /// The clients place all orders while the process is killed and started again, until every
    /// committed order is applied. `false`: interrupted.
    fn all_applied(&mut self, plan: &Plan) -> Result<bool, Problem> {
        let total = plan.orders.len() as u64;
        let bar = self.story.output.progress(total, "orders", Unit::Count);
        let mut clients = self
            .story
            .runtime
            .block_on(start_clients(self.story.shop, plan));
        let shop = Arc::clone(self.story.shop);
        let mut served = false;
        let ended = self.until(|runtime| {
            runtime.block_on(async {
                while let Some(client) = clients.try_join_next() {
                    client
                        .map_err(|e| Problem::new(Exit::Failed, format!("place orders: {e}")))??;
                }
                served |= clients.is_empty();
                let counts = shop.counts().await?;
                bar.set_position(counts.applied);
                let all = served && counts.applied >= counts.committed;
                Ok(Progress {
                    done: all,
                    mark: (counts, served),
                })
            })
        });
        bar.finish_and_clear();
        ended
    }

    /// Waits until the relay has settled all that it delivered. Before that, a resend would only
    /// select a message that still counts as unsent.
    fn all_settled(&mut self) -> Result<bool, Problem> {
        let shop = Arc::clone(self.story.shop);
        let admin = self.story.runtime.block_on(shop.store())?.admin;
        self.until(|runtime| {
            let status = runtime.block_on(admin.status())?;
            let waiting = |d: &DestinationStatus| d.pending + d.retrying + d.parked;
            let waiting: u64 = status.destinations.iter().map(waiting).sum();
            Ok(Progress {
                done: waiting == 0,
                mark: waiting,
            })
        })
    }

    /// Resends some messages, as an operator would. The inbox must drop every one of them.
    fn resend_some(&mut self) -> Result<bool, Problem> {
        let (shop, runtime) = (Arc::clone(self.story.shop), self.story.runtime);
        let names = self.story.names;
        let source = runtime.block_on(self.story.place.source(&names.observer))?;
        let expected = runtime.block_on(async {
            let books = shop.books().await?;
            let ids: Vec<_> = books
                .committed
                .iter()
                .step_by(RESEND_ONE_OF)
                .take(RESEND_MAX)
                .filter_map(|order| order.message_id.parse().ok())
                .collect();
            let admin = shop.store().await?.admin;
            let selection = Selection::Ids(ids);
            let asked = admin
                .request(DESTINATION, RequestAction::Resend, &selection)
                .await?;
            Ok::<u64, Problem>(books.committed.len() as u64 + asked)
        })?;
        self.until(|runtime| {
            let read = runtime.block_on(read_up_to(&*source, names));
            let read = read.map_err(log_problem)?;
            let done = read.caught_up && read.records >= expected;
            Ok(Progress {
                done,
                mark: read.records,
            })
        })
    }

    /// Polls until the work is done, and kills the process on request. Returns `false` if
    /// interrupted. A stall counts as done.
    fn until<M: PartialEq>(
        &mut self,
        mut poll: impl FnMut(&Runtime) -> Result<Progress<M>, Problem>,
    ) -> Result<bool, Problem> {
        let runtime = self.story.runtime;
        let mut last: Option<M> = None;
        let mut moved = Instant::now();
        loop {
            match runtime.block_on(self.next_event()) {
                Event::Poll => {}
                Event::Interrupted => return Ok(false),
                Event::Problem(problem) => return Err(problem),
                Event::Kill => {
                    if let Some(process) = self.process.take() {
                        process.kill();
                        self.kills += 1;
                    }
                    self.start_process()?;
                    continue;
                }
            }
            let progress = poll(runtime)?;
            if progress.done {
                return Ok(true);
            }
            if last.as_ref() != Some(&progress.mark) {
                (last, moved) = (Some(progress.mark), Instant::now());
            }
            if moved.elapsed() > STALL_TIMEOUT {
                tracing::error!(patience = ?STALL_TIMEOUT, "the demo stalled; stopping");
                return Ok(true);
            }
        }
    }

    /// All arms are cancel-safe.
    async fn next_event(&mut self) -> Event {
        let problem = async {
            match &mut self.process {
                Some(process) => process.problem().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = self.interrupted.cancelled() => Event::Interrupted,
            () = self.sabotage.called() => Event::Kill,
            problem = problem => Event::Problem(problem),
            () = tokio::time::sleep(POLL_INTERVAL) => Event::Poll,
        }
    }

    /// Stops the process and closes the log, so that it can be opened as after a restart.
    fn close(mut self) -> Result<usize, Problem> {
        if let Some(process) = self.process.take() {
            process.stop(GRACE);
        }
        let Some(log) = self.log else {
            return Ok(self.kills);
        };
        let closed = Arc::downgrade(&log);
        drop(log);
        let deadline = Instant::now() + GRACE;
        // Tasks of killed processes are dropped by their own threads, which may take a moment.
        while closed.strong_count() > 0 {
            if Instant::now() > deadline {
                let text = format!("close the demo's broker log: still in use after {GRACE:?}");
                return Err(Problem::new(Exit::Failed, text));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(self.kills)
    }
}

enum Event {
    Poll,
    Kill,
    Interrupted,
    Problem(Problem),
}

struct Progress<M> {
    done: bool,
    /// Changes as long as there is progress.
    mark: M,
}

/// Starts the clients, which take the orders from one queue.
async fn start_clients(shop: &Arc<dyn Shop>, plan: &Plan) -> JoinSet<Result<(), Problem>> {
    let orders: Arc<[PlannedOrder]> = plan.orders.as_slice().into();
    let next = Arc::new(AtomicUsize::new(0));
    let mut clients = JoinSet::new();
    for _ in 0..shop.clients() {
        let (shop, orders, next) = (Arc::clone(shop), Arc::clone(&orders), Arc::clone(&next));
        clients.spawn(async move {
            while let Some(order) = orders.get(next.fetch_add(1, Ordering::Relaxed)) {
                shop.place(order).await?;
                tokio::time::sleep(THINK).await;
            }
            Ok(())
        });
    }
    clients
}

/// How far the consumer has read.
struct Read {
    /// It has read every record that the log holds.
    caught_up: bool,
    /// The number of records in the log.
    records: u64,
}

async fn read_up_to(source: &dyn Source, names: &Names) -> Result<Read, SourceError> {
    let mut read = Read {
        caught_up: true,
        records: 0,
    };
    for partition in source.partitions(&names.patterns()).await? {
        let next = source.committed(&names.consumer, &partition).await?;
        read.records += next.unsigned_abs();
        let rest = source.fetch(&partition, next, 1).await?;
        read.caught_up &= rest.ended && rest.records.is_empty();
    }
    Ok(read)
}

/// Every record of the log. Offsets order a partition, and a key is in one partition.
async fn read_log(source: &dyn Source, names: &Names) -> Result<Vec<Entry>, SourceError> {
    let mut entries = Vec::new();
    for partition in source.partitions(&names.patterns()).await? {
        let mut offset = 0;
        let mut ended = false;
        while !ended {
            let read = source.fetch(&partition, offset, FETCH_BYTES).await?;
            (offset, ended) = (read.next, read.ended);
            for record in &read.records {
                let order = OrderPlaced::read(record).map_err(|e| {
                    SourceError::Permanent(format!("record {}: {e}", record.offset))
                })?;
                entries.push(order.into());
            }
        }
    }
    Ok(entries)
}

fn log_problem(error: SourceError) -> Problem {
    Problem::new(Exit::Failed, format!("read the demo's broker log: {error}"))
}
