//! The source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker::client::{Client, ClientError, ClientOptions, FetchWish, PartitionOffsets};
use outbox_core::{Source, SourceError, Stretch, TopicPartition, TopicPattern};
use outbox_log_broker::OffsetCommit;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::super::records::decode;
use super::membership::{MemberState, Membership};
use super::readahead::{Fetched, ROUND_BYTES, Readahead};

/// The longest wait of a long poll. A partition that is added during one waits at most this long
/// for new records.
const POLL_WAIT: Duration = Duration::from_millis(500);
/// Pause after a long poll that failed.
const POLL_PAUSE: Duration = Duration::from_millis(500);
/// Longest wait of a commit for the end of a rebalance.
const REBALANCE_WAIT: Duration = Duration::from_secs(10);
/// Rebalances in a row that one commit outlives.
const COMMIT_TRIES: u32 = 3;

/// Kafka's error codes that need special handling.
pub(super) const OFFSET_OUT_OF_RANGE: i16 = 1;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
pub(super) const UNKNOWN_TOPIC_ID: i16 = 100;

/// A log broker at an address as a source of records. All processes whose sources have the same
/// group share the partitions; each must give its consumer the group's name, too.
///
/// Offsets of the group are kept by the broker.
pub struct RemoteLogSource {
    reading: Arc<Reading>,
    options: ClientOptions,
    group: String,
    membership: OnceLock<Membership>,
    polling: OnceLock<DropGuard>,
    /// The change count that [`Source::changed`] last reported.
    seen: AtomicU64,
    /// What [`Source::partitions`] last returned.
    reported: Mutex<Reported>,
}

/// What the consumer knows of the assignments.
#[derive(Default)]
struct Reported {
    /// The number of the last assignment that it received.
    assignment: u64,
    partitions: BTreeSet<TopicPartition>,
    /// A partition was withheld, so the consumer must ask again.
    more: bool,
}

impl Reported {
    /// Returns the assigned partitions, except those that were revoked and reassigned since the
    /// last call. The consumer must drop those once, because another member may have advanced their
    /// offsets.
    fn report(&mut self, state: MemberState) -> BTreeSet<TopicPartition> {
        let (last, assigned) = (self.assignment, state.partitions.len());
        let own = state.partitions.into_iter();
        let own = own.filter(|(of, since)| *since <= last || !self.partitions.contains(of));
        self.partitions = own.map(|(of, _)| of).collect();
        self.assignment = state.assignments;
        self.more = self.partitions.len() < assigned;
        self.partitions.clone()
    }
}

/// What the source and its long poll share.
struct Reading {
    client: Client,
    ahead: Mutex<Readahead>,
    /// Notified when the consumer waits for new records.
    wanted: Notify,
    /// Counts arrivals of new records. It is not per partition, so records that stay buffered
    /// because the consumer is full do not count again.
    arrivals: watch::Sender<u64>,
}

impl std::fmt::Debug for RemoteLogSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RemoteLogSource")
            .field("client", &self.reading.client)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}

impl RemoteLogSource {
    /// A source for one member of `group`. It connects, and joins, when it is first used.
    pub fn new(options: ClientOptions, group: impl Into<String>) -> Self {
        let reading = Reading {
            client: Client::new(options.clone()),
            ahead: Mutex::default(),
            wanted: Notify::new(),
            arrivals: watch::Sender::new(0),
        };
        Self {
            reading: Arc::new(reading),
            options,
            group: group.into(),
            membership: OnceLock::new(),
            polling: OnceLock::new(),
            seen: AtomicU64::new(0),
            reported: Mutex::default(),
        }
    }

    fn start_polling(&self) {
        self.polling.get_or_init(|| {
            let stop = CancellationToken::new();
            let (token, reading) = (stop.clone(), self.reading.clone());
            let client = Client::new(self.options.clone());
            tokio::spawn(async move {
                // A poll that is dropped leaves nothing behind but its connection.
                token.run_until_cancelled(reading.poll(&client)).await;
            });
            stop.drop_guard()
        });
    }

    fn reported(&self) -> MutexGuard<'_, Reported> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn failed(&self, of: &TopicPartition, offset: i64, code: i16) -> SourceError {
        match code {
            OFFSET_OUT_OF_RANGE => self.lost(of, offset).await,
            UNKNOWN_TOPIC_OR_PARTITION => gone(of),
            UNKNOWN_TOPIC_ID => {
                self.reading.ahead().topic_gone(of);
                SourceError::Anew
            }
            _ => {
                let what = format!("read partition {} of topic {:?}", of.partition, of.topic);
                outage(&ClientError::refused(&what, code))
            }
        }
    }

    async fn lost(&self, of: &TopicPartition, offset: i64) -> SourceError {
        let (client, partition) = (&self.reading.client, of.partition as u32);
        match client.offsets(&of.topic, partition).await {
            Ok(Some(held)) => out_of_range(offset, held),
            Ok(None) => gone(of),
            Err(error) => outage(&error),
        }
    }

    /// What of `next` is this member's to commit. Partitions that are another member's now have
    /// their offsets committed by that one.
    fn own(
        &self,
        next: &[(TopicPartition, i64)],
        assigned: &BTreeMap<TopicPartition, u64>,
    ) -> Vec<OffsetCommit> {
        let ahead = self.reading.ahead();
        let own = next.iter().filter(|(of, _)| assigned.contains_key(of));
        own.map(|(of, offset)| OffsetCommit {
            topic_id: ahead.topic_read(of),
            ..OffsetCommit::new(of.topic.clone(), of.partition as u32, *offset)
        })
        .collect()
    }

    /// Returns where to start a partition: at the committed offset of `group`, or at its first
    /// record. It also pins the topic's id, so a recreated topic is not read by mistake.
    pub(super) async fn begin(
        &self,
        of: &TopicPartition,
        group: Option<&str>,
    ) -> Result<i64, SourceError> {
        // Read the id before the offsets. They then belong to this topic, or to a newer one, which
        // is detected.
        let id = self.reading.topic_id(of).await?;
        let client = &self.reading.client;
        let place = (of.topic.clone(), of.partition as u32);
        let mut offset = None;
        if let Some(group) = group {
            let committed = client.committed(group, std::slice::from_ref(&place)).await;
            offset = committed.map_err(|e| outage(&e))?.get(&place).copied();
        }
        let offset = match offset {
            Some(offset) => offset,
            None => first_held(client, of).await?,
        };
        self.reading.ahead().begin(of, id, offset);
        Ok(offset)
    }
}

#[async_trait]
impl Source for RemoteLogSource {
    async fn partitions(
        &self,
        topics: &[TopicPattern],
    ) -> Result<Vec<TopicPartition>, SourceError> {
        let start = || Membership::start(self.options.clone(), self.group.clone(), topics.to_vec());
        let membership = self.membership.get_or_init(start);
        membership.subscribe(topics);
        let state = membership.first().await;
        // An assignment holds until there is another one, even if the broker is unavailable
        // meanwhile.
        if let (None, Some(problem)) = (&state.member, &state.problem) {
            return Err(SourceError::Outage(problem.clone()));
        }
        let partitions = self.reported().report(state);
        self.reading.ahead().retain(&partitions);
        Ok(partitions.into_iter().collect())
    }

    async fn committed(&self, group: &str, of: &TopicPartition) -> Result<i64, SourceError> {
        self.begin(of, Some(group)).await
    }

    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Stretch, SourceError> {
        if self.reading.ahead().topic_read(from).is_none() {
            // The consumer never asked for a starting offset.
            let id = self.reading.topic_id(from).await?;
            self.reading.ahead().begin(from, id, offset);
        }
        let mut at = offset;
        loop {
            let mut stretch = Stretch::new(at, Vec::new());
            match self.reading.next(from, at, max_bytes).await? {
                None => {}
                Some(Fetched::End) => stretch.ended = true,
                Some(Fetched::Batches(batches, aborted)) => {
                    stretch = decode(from, at, max_bytes, &batches, &aborted)?;
                }
                Some(Fetched::Failed(code)) => return Err(self.failed(from, at, code).await),
            }
            self.reading.ahead().advance(from, stretch.next);
            if !stretch.records.is_empty() || stretch.next == at {
                return Ok(stretch);
            }
            // Nothing for consumers: the ends of transactions, or aborted records.
            at = stretch.next;
        }
    }

    async fn changed(&self) {
        self.start_polling();
        self.reading.wanted.notify_one();
        let mut arrivals = self.reading.arrivals.subscribe();
        let seen = self.seen.load(Ordering::Acquire);
        let reassigned = async {
            match self.membership.get().map(Membership::watch) {
                Some(mut state) => {
                    let (reported, more) = {
                        let reported = self.reported();
                        (reported.assignment, reported.more)
                    };
                    let other = state.wait_for(|s| more || s.assignments != reported);
                    // It fails when the membership has ended: then nothing changes any more.
                    if other.await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
                None => std::future::pending().await,
            }
        };
        // Both only signal possible changes, so dropping either loses nothing: the change count
        // persists, and the partitions are polled regularly.
        tokio::select! {
            now = arrivals.wait_for(|&now| now > seen) => {
                if let Ok(now) = now {
                    self.seen.fetch_max(*now, Ordering::AcqRel);
                }
            }
            () = reassigned => {}
        }
    }

    async fn backlog(&self, next: &[(TopicPartition, i64)]) -> Result<Option<u64>, SourceError> {
        let mut left = 0;
        for (of, next) in next {
            let held = self.reading.client.offsets(&of.topic, of.partition as u32);
            let end = held.await.map_err(|e| outage(&e))?.map(|held| held.end);
            left += u64::try_from(end.unwrap_or(0) - next).unwrap_or_default();
        }
        Ok(Some(left))
    }

    async fn commit(
        &self,
        _group: &str,
        next: &[(TopicPartition, i64)],
    ) -> Result<(), SourceError> {
        let Some(membership) = self.membership.get() else {
            return Err(SourceError::Permanent(
                "no partitions have been requested yet".to_owned(),
            ));
        };
        let mut state = membership.watch();
        let mut tries = 0;
        loop {
            let now = state.borrow_and_update().clone();
            let own = self.own(next, &now.partitions);
            if own.is_empty() {
                return Ok(());
            }
            let (client, member) = (&self.reading.client, now.member.as_ref());
            match client.commit(&self.group, member, &own).await {
                // The next assignment shows who owns the partitions.
                Err(error) if error.is_rebalance() && tries < COMMIT_TRIES => {
                    tries += 1;
                    let changed = timeout(REBALANCE_WAIT, state.changed()).await;
                    if !matches!(changed, Ok(Ok(()))) {
                        return Err(outage(&error));
                    }
                }
                committed => return committed.map_err(|e| outage(&e)),
            }
        }
    }

    async fn close(&self) {
        if let Some(membership) = self.membership.get() {
            membership.leave().await;
        }
    }
}

/// The first offset that the broker holds of a partition.
async fn first_held(client: &Client, of: &TopicPartition) -> Result<i64, SourceError> {
    let held = client.offsets(&of.topic, of.partition as u32).await;
    match held.map_err(|e| outage(&e))? {
        Some(held) => Ok(held.first),
        None => Err(gone(of)),
    }
}

impl Reading {
    /// The id of the topic that a partition is of.
    async fn topic_id(&self, of: &TopicPartition) -> Result<Uuid, SourceError> {
        let known = self.ahead().known_id(&of.topic);
        if let Some(id) = known {
            return Ok(id);
        }
        let id = self.client.topic_id(&of.topic).await;
        id.map_err(|e| outage(&e))?.ok_or_else(|| gone(of))
    }

    /// What follows in one partition: from what was fetched ahead, or else from the broker,
    /// together with all other partitions that have nothing left. `None` when the response omits
    /// it.
    async fn next(
        &self,
        from: &TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> Result<Option<Fetched>, SourceError> {
        let held = self.ahead().take(from, offset, bytes_max);
        if held.is_some() {
            return Ok(held);
        }
        let requests = self.ahead().requests(Some(from), false);
        let ranges = self
            .client
            .fetch(&requests, ROUND_BYTES, Duration::ZERO)
            .await;
        let mut ahead = self.ahead();
        let arrivals = ahead.keep(&requests, ranges.map_err(|e| outage(&e))?);
        let fetched = ahead.take(from, offset, bytes_max);
        // The consumer may already have read the other partitions in this round. Without a wake-up
        // it would not see their buffered records.
        if arrivals > usize::from(!matches!(fetched, None | Some(Fetched::End))) {
            self.arrivals.send_modify(|n| *n += 1);
        }
        Ok(fetched)
    }

    fn ahead(&self) -> MutexGuard<'_, Readahead> {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Long-polls the broker whenever the consumer waits.
    async fn poll(&self, client: &Client) {
        loop {
            self.wanted.notified().await;
            let requests = self.ahead().requests(None, true);
            // If every partition has buffered data, there is nothing to wait for.
            if !requests.is_empty() {
                self.poll_for(client, &requests).await;
            }
        }
    }

    async fn poll_for(&self, client: &Client, requests: &[FetchWish]) {
        match client.fetch(requests, ROUND_BYTES, POLL_WAIT).await {
            Ok(ranges) => {
                if self.ahead().keep(requests, ranges) == 0 {
                    // The consumer is still waiting.
                    self.wanted.notify_one();
                    return;
                }
            }
            // The consumer's next fetch reports the error.
            Err(_) => sleep(POLL_PAUSE).await,
        }
        self.arrivals.send_modify(|n| *n += 1);
    }
}

/// Explains why the broker rejected `offset`, from the partition's current range. If a restore left
/// `offset` beyond the end, the partition may since have grown past it with unread records.
fn out_of_range(offset: i64, held: PartitionOffsets) -> SourceError {
    let end = match held.first > offset {
        true => held.end,
        false => held.end.min(offset - 1),
    };
    SourceError::OffsetOutOfRange {
        offset,
        first: held.first,
        end,
    }
}

pub(super) fn outage(error: &ClientError) -> SourceError {
    SourceError::Outage(error.to_string())
}

fn gone(of: &TopicPartition) -> SourceError {
    let text = format!(
        "partition {} of topic {:?} does not exist",
        of.partition, of.topic
    );
    SourceError::Permanent(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_that_was_refused_is_not_held_however_much_has_come_since() {
        for (held, said) in [((0, 3), (0, 3)), ((0, 20), (0, 9)), ((15, 20), (15, 20))] {
            let (first, end) = held;
            let refused = out_of_range(10, PartitionOffsets { first, end });
            let (first, end) = said;
            let offset = 10;
            assert_eq!(
                refused,
                SourceError::OffsetOutOfRange { offset, first, end }
            );
        }
    }
}
