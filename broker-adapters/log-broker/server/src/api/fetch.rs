//! Fetch: returns records from an offset, long-polling until there are enough.

use std::sync::Arc;
use std::time::Duration;

use outbox_log_broker::{Batches, FetchBytes, FetchError, Isolation, Standing, Watch};
use tokio::time::{Instant, sleep_until, timeout_at};
use uuid::Uuid;

use super::Call;
use super::dedup::{Once, name_of};
use super::error::fetch_error;
use crate::blocking::{block_in_place_if, thread_time};
use crate::codec::messages::{FetchRequest, TopicName};
use crate::codec::{
    ErrorCode, FetchReply, FetchedPartition, FetchedTopic, NO_ERROR, StrBytes, TOPIC_IDS,
};
use crate::limits::{
    BYTES_AT_ONCE_MAX, FETCH_ANSWER_BYTES_MAX, FETCH_LEAN_BYTES, FETCH_LOOK_ALONE,
    FETCH_PARTITIONS_FEW, FETCH_REST, FETCH_REST_MIN, FETCH_REST_WITHOUT_ROOM, FETCH_WAIT_MAX,
    FETCH_WAKING, PARTITIONS_WITHOUT_TURN,
};
use crate::quotas::Usage;
use crate::scheduler::Turn;
use crate::security::{Operation, Resource};
use crate::tenant::Permit;

/// The isolation level that leaves out open and aborted transactions.
pub(super) const READ_COMMITTED: i8 = 1;

/// A compact copy of the request, since very many Fetches can be waiting.
struct Wanted {
    min_bytes: i32,
    max_bytes: i32,
    isolation_level: i8,
    topics: Vec<WantedTopic>,
}

struct WantedTopic {
    name: TopicName,
    id: Uuid,
    partitions: Vec<WantedPartition>,
}

struct WantedPartition {
    number: i32,
    leader_epoch: i32,
    offset: i64,
    max_bytes: i32,
}

pub(super) async fn handle(call: &Call<'_>, request: FetchRequest) -> FetchReply {
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let deadline = Instant::now() + wait.min(FETCH_WAIT_MAX);
    let request = Wanted::of(call, request);
    let count = request.topics.iter().map(|t| t.partitions.len()).sum();
    let mut watch: Option<(Watch, Permit)> = None;
    let (mut was_woken, mut spurious) = (false, None::<Permit>);
    // Small reads run immediately. Expensive ones need a CPU turn.
    let mut slow = count > PARTITIONS_WITHOUT_TURN;
    let mut backlog = call.session.reads_backlog();
    loop {
        let turn = match (slow, backlog) {
            (true, _) => call.turn(usize::MAX).await,
            // If other tenants hold all thread slots, return a small response rather than wait.
            (false, true) => Some(call.turn_or_own().await),
            (false, false) => None,
        };
        let alone = turn.as_ref().is_some_and(Turn::has_slot);
        let most = match backlog && alone {
            true => FETCH_ANSWER_BYTES_MAX,
            false => FETCH_LEAN_BYTES,
        };
        let began = thread_time();
        let mut scan = Scan::new(call, &request, most, alone);
        let answer = block_in_place_if(alone, || scan.all());
        drop(turn);
        if scan.needs_turn {
            (backlog, slow) = (true, true);
            continue;
        }
        let took = thread_time().saturating_sub(began);
        let was_work = count > FETCH_PARTITIONS_FEW || scan.bytes > 0;
        slow = count > PARTITIONS_WITHOUT_TURN || (was_work && took > FETCH_LOOK_ALONE);
        let is_large = scan.bytes > FETCH_LEAN_BYTES / 2;
        call.session.set_reads_backlog(is_large);
        if is_large && !backlog && request.max_bytes > FETCH_LEAN_BYTES as i32 {
            // The response may be truncated, so scan again with the full limit. The consumer is
            // only lagging, which is no reason to queue behind other tenants.
            (backlog, slow) = (true, count > PARTITIONS_WITHOUT_TURN);
            continue;
        }
        // Batches are never split, so a truncated response is only known to be over half full. Cap
        // `min_bytes` there, since waiting could not yield more.
        let wanted = (request.min_bytes.max(0) as usize).min(scan.most / 2);
        let enough = scan.bytes >= wanted || scan.failed || scan.full || scan.is_behind;
        if scan.full {
            call.session.throttle(FETCH_REST_WITHOUT_ROOM);
        }
        if !enough && Instant::now() < deadline {
            if let Some((watch, _)) = &watch {
                drop(answer);
                let mut all_spurious = 0;
                if std::mem::replace(&mut was_woken, true) {
                    let share = call.shared.spurious_wakeups.of(call.session.tenant());
                    all_spurious = share.taken();
                    spurious = spurious.or_else(|| share.try_take(1));
                }
                if timeout_at(deadline, watch.changed()).await.is_ok() {
                    let backoff = backoff(took, all_spurious);
                    match backoff < FETCH_REST_MIN {
                        true => tokio::task::yield_now().await,
                        false => sleep_until(deadline.min(Instant::now() + backoff)).await,
                    }
                }
                // Scan again. The previous result was dropped so that it held no memory during the
                // wait.
                continue;
            }
            let budget = call.shared.waiting.of(call.session.tenant());
            if let Some(budget) = budget.try_take(count) {
                // Scan again, because records may have arrived before the watch was registered.
                watch = Some((call.shared.log.watch(request.partitions()), budget));
                continue;
            }
            // The watch budget is exhausted. Return what is available, and delay the next request.
            call.session.throttle(FETCH_REST_WITHOUT_ROOM);
        }
        let fetched = &call.shared.meters.fetched_bytes;
        fetched.increment(scan.bytes as u64);
        return FetchReply {
            throttle_ms: call.session.charge(Usage::Read(scan.bytes)),
            ..answer
        };
    }
}

/// Returns the backoff of a woken Fetch whose last scan `took` this long, when `spurious` Fetches
/// of the tenant have woken with less than `min_bytes`. Under load there are always new records, so
/// the backoff limits all their scans together to a fraction of one CPU core.
fn backoff(took: Duration, spurious: usize) -> Duration {
    let of_all = took.max(FETCH_WAKING) * spurious as u32;
    took.max(of_all) * FETCH_REST
}

impl Wanted {
    /// Copies the needed fields, because a slice would pin the whole request buffer during the
    /// wait. Resolves topic ids to names.
    fn of(call: &Call<'_>, request: FetchRequest) -> Self {
        let (mut once, mut topics) = (Once::default(), Vec::new());
        for mut topic in request.topics {
            let name = match call.version >= TOPIC_IDS {
                true => name_of(call, topic.topic_id),
                false => TopicName(StrBytes::from_string(topic.topic.to_string())),
            };
            if !once.keep(&name, &mut topic.partitions, |p| p.partition) {
                continue;
            }
            let partitions = topic.partitions.iter().map(|p| WantedPartition {
                number: p.partition,
                leader_epoch: p.current_leader_epoch,
                offset: p.fetch_offset,
                max_bytes: p.partition_max_bytes,
            });
            topics.push(WantedTopic {
                partitions: partitions.collect(),
                id: topic.topic_id,
                name,
            });
        }
        Self {
            min_bytes: request.min_bytes,
            max_bytes: request.max_bytes,
            isolation_level: request.isolation_level,
            topics,
        }
    }

    /// The requested partitions.
    fn partitions(&self) -> Vec<(Arc<str>, u32)> {
        let mut wanted = Vec::new();
        for topic in &self.topics {
            let name: Arc<str> = topic.name.as_str().into();
            let numbers = topic.partitions.iter().map(|p| p.number);
            let numbers = numbers.filter_map(|n| u32::try_from(n).ok());
            wanted.extend(numbers.map(|n| (name.clone(), n)));
        }
        wanted
    }
}

/// One pass over all requested partitions.
struct Scan<'a> {
    call: &'a Call<'a>,
    request: &'a Wanted,
    /// The byte limit of the response.
    most: usize,
    /// Bytes left within that limit.
    left: usize,
    /// Bytes of records in the response.
    bytes: usize,
    /// How many of those bytes are in memory.
    held: usize,
    /// A partition has an error, so the response is sent immediately.
    failed: bool,
    /// No batch can be added, because the user has too many unread responses or is far over quota.
    full: bool,
    /// See [`outbox_log_broker::Fetched::is_behind`].
    is_behind: bool,
    /// The scan holds a CPU turn, so it may do expensive work.
    has_turn: bool,
    /// The scan must be repeated with a CPU turn.
    needs_turn: bool,
    budget: Option<Permit>,
    files: Vec<Permit>,
}

impl<'a> Scan<'a> {
    fn new(call: &'a Call<'a>, request: &'a Wanted, most: usize, has_turn: bool) -> Self {
        let wanted = usize::try_from(request.max_bytes).unwrap_or(0);
        let most = wanted.min(most);
        Self {
            call,
            request,
            most,
            left: most,
            bytes: 0,
            held: 0,
            failed: false,
            full: call.session.is_fetch_overdrawn(),
            is_behind: false,
            has_turn,
            needs_turn: false,
            budget: None,
            files: Vec::new(),
        }
    }

    fn all(&mut self) -> FetchReply {
        let request = self.request;
        let topics = request.topics.iter().map(|topic| {
            let name = &topic.name;
            let wanted = topic.partitions.iter();
            let partitions = match self.refusal(topic) {
                Some(error) => wanted.map(|wanted| self.failed(wanted, error)).collect(),
                None => {
                    let numbers: Vec<i32> = wanted.clone().map(|p| p.number).collect();
                    let standings = self.call.shared.log.standings(name, &numbers);
                    let partitions = wanted.zip(standings);
                    let partitions = partitions.map(|(wanted, standing)| match standing {
                        Some(standing) => self.partition(name, wanted, standing),
                        None => self.failed(wanted, ErrorCode::UnknownTopicOrPartition),
                    });
                    partitions.collect()
                }
            };
            FetchedTopic {
                partitions,
                topic: name.0.clone(),
                id: topic.id,
            }
        });
        let topics = topics.collect();
        FetchReply {
            throttle_ms: 0,
            topics,
            held: self.settle(),
        }
    }

    /// Returns a topic-level error: access is denied, or the name no longer has the requested topic
    /// id.
    fn refusal(&self, topic: &WantedTopic) -> Option<ErrorCode> {
        let (name, log) = (&topic.name, &self.call.shared.log);
        if self.call.version >= TOPIC_IDS && log.topic_id(name) != Some(topic.id) {
            return Some(ErrorCode::UnknownTopicId);
        }
        let topic = Resource::Topic(name);
        if self.call.authorize(Operation::Read, topic) {
            return None;
        }
        // A client that may not describe the topic must not learn from its id that it exists.
        let hidden = self.call.version >= TOPIC_IDS && !self.call.may(Operation::Describe, topic);
        Some(match hidden {
            true => ErrorCode::UnknownTopicId,
            false => ErrorCode::TopicAuthorizationFailed,
        })
    }

    fn partition(
        &mut self,
        topic: &str,
        wanted: &WantedPartition,
        Standing { first, end, stable }: Standing,
    ) -> FetchedPartition {
        if wanted.leader_epoch > 0 {
            return self.failed(wanted, ErrorCode::UnknownLeaderEpoch);
        }
        let log = &self.call.shared.log;
        let committed = self.request.isolation_level == READ_COMMITTED;
        let mut answer = FetchedPartition {
            partition: wanted.number,
            error_code: NO_ERROR,
            high_watermark: end,
            last_stable_offset: stable,
            log_start_offset: first,
            aborted: committed.then(Vec::new),
            ..FetchedPartition::default()
        };
        let is_done = self.full || self.needs_turn || (self.left == 0 && self.bytes > 0);
        if wanted.offset == end || is_done {
            return answer;
        }
        let most = usize::try_from(wanted.max_bytes).unwrap_or(0);
        let bytes = FetchBytes {
            most: most.min(self.budget()),
            read_max: match (self.bytes, self.has_turn) {
                (0, true) => usize::MAX,
                (0, false) => BYTES_AT_ONCE_MAX,
                _ => self.left,
            },
        };
        let isolation = match committed {
            true => Isolation::Committed,
            false => Isolation::Uncommitted,
        };
        let index = wanted.number as u32;
        match log.fetch_in_file(topic, index, wanted.offset, bytes, isolation) {
            Ok(fetched) if fetched.withheld => {
                (self.needs_turn, self.left) = (self.bytes == 0, 0);
                answer
            }
            // Batches are never split. One that does not fit waits for the next request, unless it
            // is the first in the response: the consumer could otherwise never get past it.
            Ok(fetched) if fetched.batches.len() <= self.left || self.bytes == 0 => {
                let bytes = fetched.batches.len();
                let records = match self.hold(fetched.batches) {
                    Ok(Some(records)) => records,
                    Ok(None) => {
                        self.full = true;
                        return answer;
                    }
                    Err(error) => {
                        tracing::error!(topic, index, %error, "failed to read a segment");
                        self.call.shared.meters.fetch_errors.increment(1);
                        return self.failed(wanted, ErrorCode::KafkaStorageError);
                    }
                };
                self.bytes += bytes;
                self.is_behind |= fetched.is_behind;
                self.left = self.left.saturating_sub(bytes);
                answer.high_watermark = fetched.end_offset;
                answer.last_stable_offset = fetched.last_stable_offset;
                let aborted = fetched.aborted.iter();
                let aborted = aborted.map(|a| (a.producer_id, a.first_offset)).collect();
                answer.aborted = committed.then_some(aborted);
                answer.records = records;
                answer
            }
            Ok(_) => {
                // Skip reading the remaining partitions too.
                self.left = 0;
                answer
            }
            Err(error) => {
                if matches!(error, FetchError::Corrupt { .. } | FetchError::Disk(_)) {
                    self.call.shared.meters.fetch_errors.increment(1);
                }
                self.failed(wanted, fetch_error(&error))
            }
        }
    }

    /// Reserves memory and returns the bytes that may be read. That is less when unread responses
    /// have exhausted the budget.
    fn budget(&mut self) -> usize {
        if self.budget.is_none() {
            let budget = self.call.shared.fetch_budget.of(self.call.session.tenant());
            self.budget = budget.try_take(self.left);
            if self.budget.is_none() {
                self.left = self.left.min(FETCH_LEAN_BYTES);
                self.most = self.left;
            }
        }
        self.left
    }

    /// Holds records until they are sent: as a file range if the file budget allows, or else in
    /// memory. Returns `None` if neither budget allows it.
    fn hold(&mut self, batches: Batches) -> std::io::Result<Option<Batches>> {
        let (shared, tenant) = (self.call.shared, self.call.session.tenant());
        if matches!(batches, Batches::InFile(_))
            && let Some(permit) = shared.fetch_files.of(tenant.clone()).try_take(1)
        {
            self.files.push(permit);
            return Ok(Some(batches));
        }
        if batches.len() > self.left {
            // This is the first batch, and it exceeds the requested size.
            self.budget = None;
            self.budget = shared
                .fetch_budget
                .of(tenant)
                .try_take_or_overdraw(batches.len());
            if self.budget.is_none() {
                return Ok(None);
            }
        }
        let batches = match batches {
            Batches::InFile(range) => {
                block_in_place_if(range.len() > BYTES_AT_ONCE_MAX, || range.read(range.len()))?
            }
            Batches::Read(bytes) => bytes,
        };
        self.held += batches.len();
        Ok(Some(Batches::Read(batches)))
    }

    /// Releases the unused reservation, and returns the permits that the response needs.
    fn settle(&mut self) -> Vec<Permit> {
        let mut held = std::mem::take(&mut self.files);
        if let Some(mut budget) = self.budget.take() {
            budget.keep(self.held);
            held.push(budget);
        }
        held
    }

    fn failed(&mut self, wanted: &WantedPartition, error: ErrorCode) -> FetchedPartition {
        self.failed = true;
        FetchedPartition {
            partition: wanted.number,
            error_code: error.code(),
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            aborted: None,
            ..FetchedPartition::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spurious_wakeups_of_one_user_use_a_fraction_of_one_core() {
        for took in [1, 50, 5_000].map(Duration::from_micros) {
            assert_eq!(
                backoff(took, 0),
                took * FETCH_REST,
                "a fetch that is satisfied"
            );
            for spurious in [1, 200, 4_096] {
                let busy = took.max(FETCH_WAKING) * spurious as u32;
                assert!(backoff(took, spurious) >= busy * FETCH_REST);
            }
        }
    }
}
