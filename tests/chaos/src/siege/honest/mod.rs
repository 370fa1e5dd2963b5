//! The well-behaved clients: two producers and a group of two consumers on librdkafka, a
//! synchronous producer, and a client that logs in repeatedly.

mod acks;
mod caller;
mod consumer;
mod newcomer;
mod producer;
mod record;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use hdrhistogram::Histogram;
use tokio::sync::oneshot::{Receiver, channel};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::broker::Broker;
use super::limits::HONEST;
pub use acks::{Acks, Ledger};

/// Longer latencies count as this one, in µs: ten minutes.
const LATENCY_RECORDED_MAX: u64 = 600_000_000;

/// The honest users, at work until this is dropped.
#[derive(Debug)]
pub struct Honest {
    meter: Arc<Meter>,
    /// The samples that [`Honest::lately`] has returned, and [`Honest::measured`] has not.
    earlier: Seen,
    producers: Vec<Receiver<Result<Acks>>>,
    consumers: Vec<Receiver<Result<()>>>,
    stop: DropGuard,
}

/// The honest clients' latencies since the last reading.
#[derive(Debug)]
pub struct Meter {
    /// Records carry their time as µs since then.
    began: Instant,
    seen: Mutex<Seen>,
}

/// Latencies in µs, one for each record.
#[derive(Debug)]
struct Seen {
    since: Instant,
    written: Histogram<u64>,
    read: Histogram<u64>,
    called: Histogram<u64>,
    logged_in: Histogram<u64>,
}

/// The honest clients' rates and latencies over one period.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    /// Until a record was acknowledged.
    pub written: Service,
    /// Until a consumer had it.
    pub read: Service,
    /// Until the synchronous producer's record was acknowledged.
    pub called: Service,
    /// Until a new connection was logged in.
    pub logged_in: Service,
}

/// The rate and latency of one operation.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// Operations per second.
    pub rate: f64,
    /// The 99th percentile of the latency.
    pub p99: Duration,
}

impl Honest {
    /// They begin at once; each producer writes `rate` records a second.
    pub fn start(broker: &Broker, rate: u32) -> Self {
        let meter = Arc::new(Meter {
            began: Instant::now(),
            seen: Mutex::new(Seen::new()),
        });
        let stop = CancellationToken::new();
        tokio::spawn(newcomer::log_in(
            broker.address,
            meter.clone(),
            stop.clone(),
        ));
        tokio::spawn(caller::call(broker.address, meter.clone(), stop.clone()));
        let producers = (0..HONEST).map(|number| {
            let (client, meter, stop) = (producer::client(broker), meter.clone(), stop.clone());
            aside(move || producer::produce(&client, number as u32, rate, &meter, &stop))
        });
        let consumers = (0..HONEST).map(|_| {
            let (client, meter, stop) = (consumer::client(broker), meter.clone(), stop.clone());
            aside(move || consumer::consume(&client, &meter, &stop))
        });
        Self {
            producers: producers.collect(),
            consumers: consumers.collect(),
            meter,
            earlier: Seen::new(),
            stop: stop.drop_guard(),
        }
    }

    /// Returns the measurements since the last call.
    pub fn measured(&mut self) -> Measured {
        self.lately();
        std::mem::replace(&mut self.earlier, Seen::new()).measured()
    }

    /// Returns the measurements since the last call of this or [`Self::measured`].
    pub fn lately(&mut self) -> Measured {
        let seen = std::mem::replace(&mut *self.meter.lock(), Seen::new());
        self.earlier.add(&seen);
        seen.measured()
    }

    /// Stops the clients once all their records are acknowledged, and returns the acknowledgements.
    ///
    /// # Errors
    /// A client has failed.
    pub async fn stop(self) -> Result<Vec<Acks>> {
        drop(self.stop);
        let mut books = Vec::new();
        for producer in self.producers {
            books.push(producer.await??);
        }
        for consumer in self.consumers {
            consumer.await??;
        }
        Ok(books)
    }
}

/// Runs `work` on a detached thread, because the runtime would wait for a blocking task at
/// shutdown.
fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Receiver<T> {
    let (done, result) = channel();
    std::thread::spawn(move || {
        // This fails only if the receiver was dropped.
        let _ = done.send(work());
    });
    result
}

/// Compares the whole broker log with the acknowledgements.
///
/// # Errors
/// When the log cannot be read.
pub async fn audit(broker: &Broker, books: Vec<Acks>) -> Result<Ledger> {
    let client = consumer::auditor(broker);
    aside(move || consumer::audit(&client, books)).await?
}

impl Meter {
    fn now(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    /// A record of this time was acknowledged.
    fn written(&self, at: u64) {
        let latency = self.now().saturating_sub(at);
        self.lock().written.saturating_record(latency);
    }

    /// A record of this time has come.
    fn read(&self, at: u64) {
        let latency = self.now().saturating_sub(at);
        self.lock().read.saturating_record(latency);
    }

    /// Records the latency of a synchronous write.
    fn called(&self, began: u64) {
        let latency = self.now().saturating_sub(began);
        self.lock().called.saturating_record(latency);
    }

    /// Records the latency of a login.
    fn logged_in(&self, began: u64) {
        let latency = self.now().saturating_sub(began);
        self.lock().logged_in.saturating_record(latency);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Seen {
    fn new() -> Self {
        let latencies = || {
            let latencies = Histogram::new_with_max(LATENCY_RECORDED_MAX, 3);
            latencies.expect("three digits of a long time can be told apart")
        };
        Self {
            since: Instant::now(),
            written: latencies(),
            read: latencies(),
            called: latencies(),
            logged_in: latencies(),
        }
    }

    fn add(&mut self, later: &Self) {
        self.written += &later.written;
        self.read += &later.read;
        self.called += &later.called;
        self.logged_in += &later.logged_in;
    }

    fn measured(&self) -> Measured {
        let seconds = self.since.elapsed().as_secs_f64();
        let service = |latencies: &Histogram<u64>| Service {
            rate: latencies.len() as f64 / seconds,
            p99: Duration::from_micros(latencies.value_at_quantile(0.99)),
        };
        Measured {
            written: service(&self.written),
            read: service(&self.read),
            called: service(&self.called),
            logged_in: service(&self.logged_in),
        }
    }
}
