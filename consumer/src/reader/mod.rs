//! The reader: fetches records, spreads them over the buffers by key, and commits offsets.
//!
//! A full buffer pauses a partition (backpressure), but only while the other buffers have records
//! too. If its worker waits for a retry, or another buffer is empty, the reader leaves its records
//! out and fetches them again when it has room. So a poisoned or slow key costs no memory and
//! stalls no other buffer, however long it takes.

pub(crate) mod acks;
pub(crate) mod buffer;
mod failures;
mod fetch;
mod progress;
pub(crate) mod status;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{Record, Source, SourceError, TopicPartition, TopicPattern};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::backoff::outage_pause;
use crate::identity::{choose_id, record_id};
use crate::limits;
use crate::metrics::Metrics;
use crate::monitoring::health::Health;
use crate::monitoring::notices::{Notice, Notices};
use crate::partitioner::worker_of;
use crate::reader::acks::Acks;
use crate::reader::buffer::{BufferSender, Item, SharedProgress};
use crate::reader::failures::Failures;
use crate::reader::fetch::Fetch;
use crate::reader::progress::Progress;
use crate::reader::status::ReaderStatus;
use crate::reader::topics::MissingTopics;

/// After this long, a source without records is taken to have none.
const EMPTY_AFTER: Duration = Duration::from_secs(1);
/// The same for a source that reports a backlog, which may consist of transaction markers.
const BACKLOG_EMPTY_AFTER: Duration = Duration::from_secs(10);

/// Reads the partitions of one consumer, and schedules refreshes, commits and reports.
pub(crate) struct Reader {
    fetcher: Fetcher,
    room: Arc<Notify>,
    acks: Arc<Acks>,
    partitions: BTreeMap<TopicPartition, Partition>,
    missing: MissingTopics,
    timers: Timers,
    health: Health,
    report_interval: Duration,
    /// Since when the source has been readable.
    readable_since: Option<Instant>,
    /// A record has arrived, or there is none to read.
    has_fetched: bool,
    /// The source's last count of waiting records.
    backlog: Option<u64>,
}

/// Fetches from the source, and fills the workers' buffers.
pub(crate) struct Fetcher {
    pub(crate) consumer: String,
    pub(crate) source: Arc<dyn Source>,
    /// One for each handler, in their order.
    pub(crate) patterns: Vec<TopicPattern>,
    pub(crate) id_header: Option<String>,
    pub(crate) buffers: Vec<BufferSender>,
    /// Each partition may hold its share of this many records even in full buffers, so that a hot
    /// key delays no other partition. It is 0 if each buffer has one worker.
    pub(crate) shared: usize,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) notices: Notices,
    /// This process's progress, for its reports.
    pub(crate) status: watch::Sender<ReaderStatus>,
}

/// When each periodic task is next due.
struct Timers {
    refreshed: Instant,
    refresh: Instant,
    commit: Instant,
    report: Instant,
    backlog: Instant,
    /// Failures to list the partitions.
    failures: Failures,
    commit_failures: Failures,
}

impl Default for Timers {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            refreshed: now,
            refresh: now,
            commit: now + limits::COMMIT_INTERVAL,
            // The first report comes early, so that `outbox status` soon shows a new process.
            report: now + limits::COMMIT_INTERVAL,
            backlog: now,
            failures: Failures::default(),
            commit_failures: Failures::default(),
        }
    }
}

/// One partition that is read.
struct Partition {
    of: TopicPartition,
    handler: usize,
    progress: SharedProgress,
    /// Fetched and not handed out: from the progress' position on.
    held: Fetch,
    /// The number of partitions that are read.
    siblings: usize,
    /// A fetch has returned a record.
    has_fetched: bool,
    /// After a failure: not before this.
    retry_at: Option<Instant>,
    failures: Failures,
}

impl Reader {
    /// Creates a reader without partitions. The buffers notify `room` when they have room.
    pub(crate) fn new(
        fetcher: Fetcher,
        room: Arc<Notify>,
        acks: Arc<Acks>,
        health: Health,
        report_interval: Duration,
    ) -> Self {
        Self {
            fetcher,
            room,
            acks,
            partitions: BTreeMap::new(),
            missing: MissingTopics::default(),
            timers: Timers::default(),
            health,
            report_interval,
            readable_since: None,
            has_fetched: false,
            backlog: None,
        }
    }

    /// Reads until `stop`. Dropping the future loses nothing: what was fetched and not handed out
    /// is still in the partition's list, and what was not committed is committed at the end.
    pub(crate) async fn run(&mut self, stop: &CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.read_loop() => {}
        }
    }

    async fn read_loop(&mut self) {
        loop {
            self.refresh().await;
            self.missing.check_when_due(&self.fetcher).await;
            let (mut moved, count) = (false, self.partitions.len());
            for partition in self.partitions.values_mut() {
                partition.siblings = count;
                moved |= self.fetcher.read(partition).await;
            }
            self.update_health();
            self.commit_when_due().await;
            self.report_when_due().await;
            if !moved {
                self.wait().await;
            }
        }
    }

    /// Adds new topics and partitions, and drops those that are gone.
    async fn refresh(&mut self) {
        let now = Instant::now();
        if now < self.timers.refresh {
            return;
        }
        self.timers.refreshed = now;
        self.timers.refresh = now + limits::REFRESH_INTERVAL;
        match self.find_partitions().await {
            Ok(()) => {
                if self.timers.failures.end() {
                    let back = Notice::Recovered("partitions".to_owned());
                    self.fetcher.notices.send(back);
                }
            }
            Err(error) => {
                let failures = self.timers.failures.add();
                self.timers.refresh = now + outage_pause(failures);
                self.fetcher
                    .source_failed("partitions", "list partitions", failures, &error);
            }
        }
    }

    async fn find_partitions(&mut self) -> Result<(), SourceError> {
        let Fetcher {
            source,
            patterns,
            consumer,
            ..
        } = &self.fetcher;
        // A topic may be recreated without a rebalance, so its positions are forgotten. Its
        // handlers continue, because no other process will get their records.
        (self.partitions).retain(|of, _| !self.missing.contains(&of.topic));
        let mut found = source.partitions(patterns).await?;
        found.retain(|of| !self.missing.contains(&of.topic));
        // Drop revoked partitions before the next await, because their offsets must not be
        // committed.
        let held: BTreeSet<_> = found.iter().collect();
        for (of, gone) in self.partitions.extract_if(.., |of, _| !held.contains(of)) {
            gone.progress.revoked().cancel();
            tracing::info!(
                topic = &*of.topic,
                partition = of.partition,
                "stopped reading a partition: it was reassigned or deleted"
            );
        }
        // One partition's failure must not keep the others from being read.
        let mut result = Ok(());
        for of in &found {
            let handler = patterns.iter().position(|p| p.matches(&of.topic));
            if let (Some(handler), false) = (handler, self.partitions.contains_key(of)) {
                let start = match source.committed(consumer, of).await {
                    Ok(start) => start,
                    Err(error) => {
                        result = Err(error);
                        continue;
                    }
                };
                tracing::info!(
                    consumer,
                    topic = &*of.topic,
                    partition = of.partition,
                    start,
                    "reading a partition"
                );
                let partition = Partition::new(of.clone(), handler, start);
                self.partitions.insert(of.clone(), partition);
            }
        }
        result
    }

    async fn commit_when_due(&mut self) {
        let now = Instant::now();
        let is_early = self.acks.is_due() && self.timers.commit_failures.since().is_none();
        if now < self.timers.commit && !is_early {
            return;
        }
        self.acks.begin_commit();
        self.timers.commit = now + limits::COMMIT_INTERVAL;
        match self.commit().await {
            Ok(()) => {
                if self.timers.commit_failures.end() {
                    let back = Notice::Recovered("offsets".to_owned());
                    self.fetcher.notices.send(back);
                }
            }
            Err(error) => {
                let failures = self.timers.commit_failures.add();
                self.timers.commit = now + outage_pause(failures);
                self.fetcher
                    .source_failed("offsets", "commit offsets", failures, &error);
            }
        }
    }

    fn update_health(&mut self) {
        let failing = self.partitions.values().map(|p| &p.failures);
        let mut failing = failing.chain([&self.timers.failures, &self.timers.commit_failures]);
        let is_failing = failing.any(Failures::is_repeated) || !self.missing.is_empty();
        let is_subscribed = self.fetcher.source.is_subscribed();
        let is_up = !is_failing && (is_subscribed || !self.has_fetched);
        if !self.has_fetched {
            let now = Instant::now();
            let is_readable = is_subscribed && self.unreadable_since().is_none();
            self.readable_since = is_readable.then(|| self.readable_since.unwrap_or(now));
            let wait = match self.backlog {
                Some(0) => Duration::ZERO,
                Some(_) => BACKLOG_EMPTY_AFTER,
                None => EMPTY_AFTER,
            };
            self.has_fetched = self.partitions.values().any(|p| p.has_fetched)
                || self.readable_since.is_some_and(|since| now >= since + wait);
            if self.has_fetched {
                self.timers.report = now + limits::COMMIT_INTERVAL;
            }
        }
        self.health.set_broker(is_up, self.has_fetched);
    }

    /// Records that cannot be read may have waited since then.
    fn unreadable_since(&self) -> Option<DateTime<Utc>> {
        let failures = self.partitions.values().map(|p| &p.failures);
        let failures = failures.chain([&self.timers.failures]);
        failures.filter_map(Failures::since).min()
    }

    async fn report_when_due(&mut self) {
        let now = Instant::now();
        if now < self.timers.report {
            return;
        }
        self.timers.report = now + self.report_interval;
        // Reading waits for this call, so a short report interval does not shorten its interval.
        if now >= self.timers.backlog {
            self.timers.backlog = now + limits::REPORT_INTERVAL;
            let partitions = self.partitions.values();
            let next: Vec<_> = partitions
                .map(|partition| (partition.of.clone(), partition.progress.lock().next()))
                .collect();
            let backlog = timeout(limits::BACKLOG_MAX, self.fetcher.source.backlog(&next)).await;
            let is_listed = self.timers.failures.since().is_none();
            let backlog = backlog.ok().and_then(Result::ok).flatten();
            self.backlog = backlog.filter(|_| is_listed);
        }
        let batch_time = self
            .fetcher
            .buffers
            .iter()
            .filter_map(BufferSender::waits_since);
        let waits_since = batch_time.chain(self.unreadable_since()).min();
        let is_busy = self
            .partitions
            .values()
            .any(|p| p.progress.lock().is_busy());
        self.fetcher.status.send_modify(|status| {
            *status = ReaderStatus {
                waits_since,
                waiting: self.backlog,
                has_fetched: self.has_fetched,
                is_busy,
                lost: status.lost,
            };
        });
    }

    /// Commits what is finished and not committed yet.
    pub(crate) async fn commit(&mut self) -> Result<(), SourceError> {
        self.report_finished().await?;
        let next: Vec<(TopicPartition, i64)> = (self.partitions.values())
            .filter_map(|p| Some((p.of.clone(), p.progress.lock().uncommitted()?)))
            .collect();
        if next.is_empty() {
            return Ok(());
        }
        self.fetcher
            .source
            .commit(&self.fetcher.consumer, &next)
            .await?;
        for (of, next) in next {
            if let Some(partition) = self.partitions.get(&of) {
                partition.progress.lock().committed(next);
            }
        }
        Ok(())
    }

    /// Reports to the source the finished records that follow an unfinished one.
    async fn report_finished(&self) -> Result<(), SourceError> {
        for partition in self.partitions.values() {
            let ahead = partition.progress.lock().finished_ahead();
            if !ahead.is_empty() {
                self.fetcher.source.finished(&partition.of, &ahead).await?;
                partition.progress.lock().mark_reported(ahead.len());
            }
        }
        Ok(())
    }

    /// Closes the source. Nothing is read or committed afterwards.
    pub(crate) async fn close(&mut self) {
        self.fetcher.source.close().await;
    }

    /// Waits until there may be something to do.
    async fn wait(&mut self) {
        let mut wake = (Instant::now() + limits::IDLE_POLL).min(self.timers.refresh);
        wake = wake.min(self.timers.report);
        let mut wants_room = false;
        for partition in self.partitions.values() {
            let progress = partition.progress.lock();
            wants_room |= !partition.held.is_empty() || progress.count_behind() > 0;
            if progress.is_busy() || progress.uncommitted().is_some() {
                wake = wake.min(self.timers.commit);
            }
            wake = partition.retry_at.map_or(wake, |at| wake.min(at));
        }
        tokio::select! {
            biased;
            // Each arm is only a wake-up. Dropping one is safe, because the next iteration checks
            // everything.
            () = sleep_until(wake) => {}
            () = self.room.notified(), if wants_room => {}
            () = self.acks.wait() => {}
            () = self.fetcher.source.changed() => {
                let soon = self.timers.refreshed + limits::REFRESH_INTERVAL_MIN;
                self.timers.refresh = self.timers.refresh.min(soon);
            }
        }
    }
}

impl Fetcher {
    /// Dispatches the available records of one partition. Returns whether it made progress.
    async fn read(&self, partition: &mut Partition) -> bool {
        let now = Instant::now();
        if partition.retry_at.is_some_and(|at| now < at) {
            return false;
        }
        partition.retry_at = None;
        match self.try_read(partition).await {
            Ok(moved) => {
                if partition.failures.end() {
                    self.notices.send(Notice::Recovered(partition.name()));
                }
                moved
            }
            Err(error) => {
                let failures = partition.failures.add();
                // The pause starts now, because the failed call may have been slow. The other
                // partitions are read meanwhile.
                partition.retry_at = Some(Instant::now() + outage_pause(failures));
                self.source_failed(&partition.name(), "read a partition", failures, &error);
                false
            }
        }
    }

    async fn try_read(&self, partition: &mut Partition) -> Result<bool, SourceError> {
        let mut moved = false;
        for (worker, buffer) in self.buffers.iter().enumerate() {
            let behind = partition.progress.lock().behind(worker);
            let is_starved = partition
                .progress
                .is_below(self.shared, 2 * partition.siblings);
            if let (Some(from), true) = (behind, buffer.is_half_empty() || is_starved) {
                match self.fetch(&partition.of, from).await? {
                    Fetched::Records(fetch) => {
                        moved |= self.catch_up(partition, worker, fetch);
                    }
                    Fetched::Recreated { first } => return Ok(partition.restart(first)),
                }
            }
        }
        let (position, all_behind) = {
            let progress = partition.progress.lock();
            let all_behind = progress.count_behind() == self.buffers.len();
            (progress.position(), all_behind)
        };
        // With every worker behind, reading on would only mean reading it all again.
        if partition.held.is_empty() && !all_behind {
            partition.held = match self.fetch(&partition.of, position).await? {
                Fetched::Records(fetch) => fetch,
                Fetched::Recreated { first } => return Ok(partition.restart(first)),
            };
            partition.has_fetched |= !partition.held.is_empty();
        }
        Ok(self.hand_out(partition) || moved)
    }

    /// The main pass: hands out held records in order, until a busy worker's buffer is full and the
    /// others are busy too.
    fn hand_out(&self, partition: &mut Partition) -> bool {
        let mut progress = partition.progress.lock();
        let before = progress.position();
        while let Some(record) = partition.held.front() {
            let worker = worker_of(record, self.buffers.len());
            let buffer = &self.buffers[worker];
            let behind = progress.behind(worker).is_some();
            let start = !behind && self.fits(partition, buffer, record);
            let holds_up =
                || !buffer.is_stalled() && !self.buffers.iter().any(BufferSender::is_idle);
            let wait = !start && !behind && holds_up();
            if wait || progress.count_behind() == self.buffers.len() {
                break;
            }
            let Some((covered, record)) = partition.held.pop() else {
                break;
            };
            if start {
                progress.start(covered);
                buffer.push(self.item(partition, record));
            } else {
                progress.leave_out(worker, covered);
            }
        }
        progress.pass(partition.held.gap());
        progress.position() > before
    }

    /// Hands out to one worker what was left out for it, as far as `fetch` goes and there is
    /// room. Returns whether it made progress.
    fn catch_up(&self, partition: &Partition, worker: usize, mut fetch: Fetch) -> bool {
        let buffer = &self.buffers[worker];
        let mut progress = partition.progress.lock();
        let before = progress.behind(worker);
        while let Some(record) = fetch.front() {
            let own = worker_of(record, self.buffers.len()) == worker;
            if record.offset >= progress.position()
                || (own && !self.fits(partition, buffer, record))
            {
                break;
            }
            let Some((covered, record)) = fetch.pop() else {
                break;
            };
            if own {
                progress.start_late(worker, covered);
                buffer.push(self.item(partition, record));
            } else {
                progress.pass_late(worker, covered);
            }
        }
        progress.pass_late(worker, fetch.gap());
        progress.behind(worker) != before
    }

    fn fits(&self, partition: &Partition, buffer: &BufferSender, record: &Record) -> bool {
        buffer.fits(record) || partition.progress.is_below(self.shared, partition.siblings)
    }

    fn item(&self, partition: &Partition, mut record: Record) -> Item {
        choose_id(&mut record, self.id_header.as_deref());
        Item {
            id: record_id(&record),
            record: Arc::new(record),
            handler: partition.handler,
            progress: partition.progress.clone(),
        }
    }

    /// One fetch. Records that the source no longer holds are reported and skipped.
    async fn fetch(&self, of: &TopicPartition, offset: i64) -> Result<Fetched, SourceError> {
        let (is_recreated, first, found) =
            match self.source.fetch(of, offset, limits::FETCH_BYTES).await {
                Ok(stretch) => return Fetch::new(of, offset, stretch).map(Fetched::Records),
                // If the source rejects an offset within its own range, that is an error and causes a
                // backoff.
                Err(SourceError::OffsetOutOfRange { first, end, .. })
                    if !(first..=end).contains(&offset) =>
                {
                    (
                        first <= offset,
                        first,
                        format!("contains offsets {first} to {end}"),
                    )
                }
                Err(SourceError::Anew) => {
                    let first = self.source.committed(&self.consumer, of).await?;
                    (true, first, "was deleted and recreated".to_owned())
                }
                Err(error) => return Err(error),
            };
        let lost = match is_recreated {
            true => 0,
            false => (first - offset).unsigned_abs(),
        };
        self.metrics.offsets_lost.increment(lost);
        let mut text = format!(
            "consumer {:?} requested offset {offset} of {} partition {}, which {found}. It \
             resumes at offset {first}",
            self.consumer, of.topic, of.partition
        );
        if lost > 0 {
            text += &format!(". The broker deleted {lost} records unread");
            self.status.send_modify(|status| status.lost += lost);
        }
        tracing::error!(lost, "{text}");
        self.notices.send(Notice::Stopped(text));
        Ok(match is_recreated {
            true => Fetched::Recreated { first },
            // Retention was faster than this consumer.
            false => Fetched::Records(Fetch::gone(offset, first)),
        })
    }

    fn source_failed(&self, part: &str, what: &str, failures: u32, error: &SourceError) {
        self.metrics.source_errors.increment(1);
        // A single failure may be transient. The second is reported, once for each outage.
        if failures == 2 {
            let text = format!(
                "consumer {:?} cannot {what} ({part}): {error}",
                self.consumer
            );
            tracing::error!("{text}; retrying");
            self.notices.send(Notice::Outage(part.to_owned(), text));
        } else {
            tracing::debug!(consumer = self.consumer, part, %error, failures, "cannot {what}");
        }
    }
}

enum Fetched {
    Records(Fetch),
    /// The broker log was restored and ends before the reader's position, or the topic was
    /// recreated. Reading it all again is safe, because the inbox has the applied ids.
    Recreated {
        first: i64,
    },
}

impl Partition {
    fn new(of: TopicPartition, handler: usize, start: i64) -> Self {
        Self {
            of,
            handler,
            progress: SharedProgress::new(Progress::new(start)),
            held: Fetch::none(start),
            siblings: 1,
            has_fetched: false,
            retry_at: None,
            failures: Failures::default(),
        }
    }

    /// Restarts at `first`, and returns true for progress. The offsets now name other records than
    /// those in flight, which therefore finish in the old `Progress`.
    fn restart(&mut self, first: i64) -> bool {
        self.progress = SharedProgress::new(Progress::recreated(first));
        self.held = Fetch::none(first);
        true
    }

    fn name(&self) -> String {
        format!("{} partition {}", self.of.topic, self.of.partition)
    }
}

#[cfg(test)]
#[path = "../../tests/unit/reader.rs"]
mod tests;
