//! A broker log as a ledger. It reads every partition once, to its end.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{
    Absence, Ledger, LedgerError, Pending, Record, STORE_HEADER, Sighting, Source, SourceError,
    TopicPartition, TopicPattern,
};
use tokio::time::{Instant, timeout};

use crate::limits::{FETCH_BYTES, MARGIN, SILENCE_MAX};
use crate::row::SightingRow;

/// The longest wait for new records before a partition is fetched again.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A group for which nothing is committed, so that each partition is read from its first record on.
const NO_GROUP: &str = "";

/// The records of one window.
pub struct BrokerLog {
    source: Arc<dyn Source>,
    topics: Vec<TopicPattern>,
    since: DateTime<Utc>,
    until: DateTime<Utc>,
    /// Partitions that have not ended; `None` until they are listed.
    left: Option<VecDeque<PartitionCursor>>,
    /// For each topic, the enqueue time of the newest record that follows a hole in a partition's
    /// offsets. Retention or compaction may have removed an older message that is absent. A source
    /// whose holes have other causes implements [`Source::whole_since`].
    whole_since: HashMap<Arc<str>, DateTime<Utc>>,
    /// When a fetch last made progress.
    last_progress: Instant,
    /// The name of the store, if it is one of several.
    store: Option<String>,
    /// Records from outside the window count if their id matches.
    matches_any_time: bool,
}

struct PartitionCursor {
    partition: TopicPartition,
    next: i64,
    /// The offset after the last record; `None` before the first.
    after_last: Option<i64>,
}

impl BrokerLog {
    /// What `source` holds of `topics`, of messages that were enqueued from `since` to `until`.
    pub fn new(
        source: Arc<dyn Source>,
        topics: Vec<TopicPattern>,
        (since, until): (DateTime<Utc>, DateTime<Utc>),
    ) -> Self {
        Self {
            source,
            topics,
            since,
            until,
            left: None,
            whole_since: HashMap::new(),
            last_progress: Instant::now(),
            store: None,
            matches_any_time: false,
        }
    }

    /// Lets the source skip the records from before the window. Otherwise it reads from the first.
    #[must_use]
    pub fn seeking(self) -> Self {
        self.source.skip_before(self.since);
        self
    }

    /// In some formats a record has only the time at which it was published, which can be any time
    /// after its message's.
    pub(crate) fn match_any_time(&mut self) {
        self.matches_any_time = true;
    }

    /// Leaves out the records of other stores than `name`.
    pub(crate) fn select_store(&mut self, name: &str) {
        self.store = Some(name.to_owned());
    }

    async fn partitions(&mut self) -> Result<VecDeque<PartitionCursor>, SourceError> {
        let mut all = VecDeque::new();
        for partition in self.source.partitions(&self.topics).await? {
            let next = self.source.committed(NO_GROUP, &partition).await?;
            all.push_back(PartitionCursor {
                partition,
                next,
                after_last: None,
            });
        }
        Ok(all)
    }

    /// Fetches the next records of a partition, and returns whether it has ended.
    async fn read(
        &mut self,
        reading: &mut PartitionCursor,
    ) -> Result<(Vec<SightingRow>, bool), SourceError> {
        let (partition, from) = (&reading.partition, reading.next);
        let stretch = match self.source.fetch(partition, from, FETCH_BYTES).await {
            // Retention deleted these offsets during the read.
            Err(SourceError::OffsetOutOfRange { first, .. }) if first > from => {
                reading.next = first;
                return Ok((Vec::new(), false));
            }
            stretch => stretch?,
        };
        let mut hole = None;
        for record in &stretch.records {
            if record.offset > reading.after_last.unwrap_or(0) {
                hole = hole.max(Some(record.timestamp));
            }
            reading.after_last = Some(record.offset + 1);
        }
        if stretch.ended && reading.after_last.is_none() && stretch.next > 0 {
            hole = Some(self.until);
        }
        if let Some(after_hole) = hole {
            let whole = self.whole_since.entry(partition.topic.clone());
            whole
                .and_modify(|whole| *whole = after_hole.max(*whole))
                .or_insert(after_hole);
        }
        if stretch.next > from || stretch.ended {
            self.last_progress = Instant::now();
        } else if self.last_progress.elapsed() > SILENCE_MAX {
            let text = format!(
                "partition {} of {:?} returns no records after offset {from}, and does not \
                 report its end",
                partition.partition, partition.topic
            );
            return Err(SourceError::Outage(text));
        } else {
            // Dropping it loses nothing: the partition is asked again in any case.
            let _ = timeout(POLL_INTERVAL, self.source.changed()).await;
        }
        reading.next = stretch.next;
        let sightings = stretch
            .records
            .iter()
            .filter_map(|record| self.sighting(record));
        Ok((sightings.collect(), stretch.ended))
    }

    /// A record has its message's enqueue time, but no arrival time.
    fn sighting(&self, record: &Record) -> Option<SightingRow> {
        let since = match self.matches_any_time {
            true => self.since,
            false => self.since.checked_sub_signed(MARGIN).unwrap_or(self.since),
        };
        let stores = (self.store.as_ref(), record.headers.get(STORE_HEADER));
        let is_foreign = matches!(stores, (Some(own), Some(named)) if own != named);
        let is_within = (since..self.until).contains(&record.timestamp);
        let counts = (is_within || self.matches_any_time) && !is_foreign;
        counts.then_some(SightingRow {
            id: record.id?,
            arrived_at: None,
            dead: false,
            // A relay with one store sets no header. That store may have been this one.
            may_be_foreign: !is_within || matches!(stores, (Some(_), None)),
        })
    }

    /// Returns the next records, or none at the end.
    pub(crate) async fn rows(&mut self) -> Result<Vec<SightingRow>, LedgerError> {
        let mut left = match self.left.take() {
            Some(left) => left,
            None => self.partitions().await.map_err(failed)?,
        };
        // Round-robin, because a remote broker returns all partitions in one response.
        while let Some(mut reading) = left.pop_front() {
            let (sightings, ended) = self.read(&mut reading).await.map_err(failed)?;
            if !ended {
                left.push_back(reading);
            }
            if !sightings.is_empty() {
                self.left = Some(left);
                return Ok(sightings);
            }
        }
        self.left = Some(left);
        self.source.close().await;
        Ok(Vec::new())
    }
}

#[async_trait]
impl Ledger for BrokerLog {
    async fn page(&mut self) -> Result<Vec<Sighting>, LedgerError> {
        let sighting = |row: SightingRow| Sighting {
            id: row.id,
            arrived_at: None,
            dead: false,
        };
        Ok(self.rows().await?.into_iter().map(sighting).collect())
    }

    fn held_since(&self, topic: &str) -> Option<DateTime<Utc>> {
        let told = self.source.whole_since(topic);
        let whole = told.or_else(|| self.whole_since.get(topic).copied());
        whole.filter(|whole| *whole > self.since)
    }

    fn explain(&self, message: &Pending) -> Absence {
        self.source.explain(message)
    }
}

fn failed(error: SourceError) -> LedgerError {
    match error {
        SourceError::Outage(_) => LedgerError::Outage(error.to_string()),
        _ => LedgerError::Unreadable(error.to_string()),
    }
}
