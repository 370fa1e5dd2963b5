//! A broker's partition as a ledger.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{
    Fate, Ledger, LedgerError, Record, STORE_HEADER, Seq, Source, SourceError, Stretch,
    TopicPartition, TopicPattern,
};
use outbox_reconcile::limits::SILENCE_MAX;
use outbox_reconcile::{BrokerLog, Reconciliation};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{Outbox, created, id, now, plan};

/// Returns two records for each fetch. The record at offset N was enqueued at minute N.
#[derive(Default)]
struct Partition {
    records: Vec<Record>,
    /// Retention has deleted the offsets below this one.
    first: i64,
    /// `None` if the broker never reports the end.
    end: Option<i64>,
    latency: Duration,
    error: Option<SourceError>,
}

fn partition() -> TopicPartition {
    TopicPartition {
        topic: "odd".into(),
        partition: 0,
    }
}

fn record(offset: i64) -> Record {
    Record {
        partition: partition(),
        offset,
        id: Some(id(offset)),
        key: None,
        payload: Default::default(),
        content_type: None,
        headers: Default::default(),
        timestamp: created(offset),
    }
}

#[async_trait]
impl Source for Partition {
    async fn partitions(&self, _: &[TopicPattern]) -> Result<Vec<TopicPartition>, SourceError> {
        Ok(vec![partition()])
    }

    async fn committed(&self, _: &str, _: &TopicPartition) -> Result<i64, SourceError> {
        Ok(0)
    }

    async fn fetch(
        &self,
        _: &TopicPartition,
        offset: i64,
        _: usize,
    ) -> Result<Stretch, SourceError> {
        sleep(self.latency).await;
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if offset < self.first {
            let (first, end) = (self.first, self.end.unwrap_or(i64::MAX));
            return Err(SourceError::OffsetOutOfRange { offset, first, end });
        }
        let records = self.records.iter().filter(|record| record.offset >= offset);
        let mut stretch = Stretch::new(offset, records.take(2).cloned().collect());
        if let Some(end) = self.end.filter(|_| stretch.records.is_empty()) {
            (stretch.next, stretch.ended) = (end, true);
        }
        Ok(stretch)
    }

    async fn changed(&self) {
        std::future::pending().await
    }

    async fn commit(&self, _: &str, _: &[(TopicPartition, i64)]) -> Result<(), SourceError> {
        panic!("a reconciliation must not commit offsets")
    }
}

impl Partition {
    fn of(offsets: impl IntoIterator<Item = i64>, end: Option<i64>) -> Self {
        Self {
            records: offsets.into_iter().map(record).collect(),
            end,
            ..Self::default()
        }
    }

    fn log(self, since: Seq) -> BrokerLog {
        BrokerLog::new(Arc::new(self), Vec::new(), (created(since), now()))
    }
}

async fn read(log: &mut BrokerLog) -> Result<Vec<Uuid>, LedgerError> {
    let mut ids = Vec::new();
    loop {
        let page = log.page().await?;
        if page.is_empty() {
            return Ok(ids);
        }
        ids.extend(page.iter().map(|sighting| sighting.id));
    }
}

#[tokio::test(start_paused = true)]
async fn partition_is_intact_from_the_record_after_its_last_hole() {
    for (kept, since) in (0..64).flat_map(|kept| [(kept, -1), (kept, 2)]) {
        let offsets: Vec<i64> = (0..6).filter(|offset| kept >> offset & 1 == 1).collect();
        let mut partition = Partition::of(offsets.clone(), Some(6));
        partition.first = offsets.first().copied().unwrap_or(6);
        let mut log = partition.log(since);
        assert_eq!(
            read(&mut log).await,
            Ok(offsets.iter().copied().map(id).collect())
        );
        let after_hole = (1..6).rfind(|at| offsets.contains(at) && !offsets.contains(&(at - 1)));
        let expected = match offsets.is_empty() {
            true => Some(now()),
            false => after_hole.filter(|at| *at > since).map(created),
        };
        assert_eq!(log.held_since("odd"), expected, "{offsets:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn partition_that_never_had_a_record_has_pruned_nothing() {
    let mut log = Partition::of([], Some(0)).log(1);
    assert_eq!(read(&mut log).await, Ok(Vec::new()));
    assert_eq!(log.held_since("odd"), None);
}

#[tokio::test(start_paused = true)]
async fn slow_partition_yields_the_window_and_its_margin() {
    let mut partition = Partition::of(0..70, Some(70));
    partition.latency = SILENCE_MAX * 2;
    assert_eq!(
        read(&mut partition.log(30)).await,
        Ok((20..61).map(id).collect())
    );
}

#[tokio::test(start_paused = true)]
async fn partition_that_stays_silent_is_an_outage() {
    let began = Instant::now();
    let result = read(&mut Partition::of(0..3, None).log(1)).await;
    assert!(matches!(result, Err(LedgerError::Outage(_))), "{result:?}");
    assert!(SILENCE_MAX < began.elapsed() && began.elapsed() < SILENCE_MAX * 2);
}

#[tokio::test(start_paused = true)]
async fn rejected_offset_that_retention_does_not_explain_is_an_error() {
    let error = Some(SourceError::OffsetOutOfRange {
        offset: 0,
        first: 0,
        end: 0,
    });
    let partition = Partition {
        error,
        ..Partition::default()
    };
    let result = read(&mut partition.log(1)).await;
    assert!(
        matches!(result, Err(LedgerError::Unreadable(_))),
        "{result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn shared_broker_is_judged_only_by_records_that_may_be_this_stores() {
    // Of ten records, five have the ID of a committed message.
    let outbox = Outbox::of(&[(Fate::Sent, 5)]);
    for (store, expected) in [
        (Some("ours"), (10, 5, 0, 5)),
        (Some("other"), (0, 0, 5, 0)),
        (None, (10, 5, 0, 0)),
    ] {
        let mut partition = Partition::of(0..10, Some(10));
        for record in &mut partition.records {
            record
                .headers
                .extend(store.map(|name| (STORE_HEADER.to_owned(), name.to_owned())));
        }
        let run = Reconciliation::begin(plan(), &outbox, |_, _| {}).await;
        let (mut run, mut log, rows) = (run.expect("begun"), partition.log(1), Cell::new(0));
        let reading = run.read_shared_broker("broker", "ours", &mut log, |read| rows.set(read));
        reading.await.expect("the broker is read");
        let report = run.compare(&outbox).await.expect("compared").report;
        let found = &report.ledgers[0];
        assert_eq!(
            (rows.get(), found.arrived, found.missing, found.unexpected),
            expected,
            "{store:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn record_from_outside_the_window_counts_by_its_id_and_is_never_unexpected() {
    let outbox = Outbox::of(&[(Fate::Sent, 5)]);
    let mut partition = Partition::of(0..10, Some(10));
    // The others were published after the window, in a format without the enqueue time.
    partition.records[1..]
        .iter_mut()
        .for_each(|record| record.timestamp = created(90));
    let run = Reconciliation::begin(plan(), &outbox, |_, _| {}).await;
    let mut run = run.expect("begun");
    let reading = run.read_broker("broker", None, partition.log(1), |_| {});
    reading.await.expect("the broker is read");
    let found = &run.compare(&outbox).await.expect("compared").report.ledgers[0];
    assert_eq!((found.arrived, found.missing, found.unexpected), (5, 0, 0));
}
