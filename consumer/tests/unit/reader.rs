//! The reader with simulated workers: records that are left out arrive later, in order.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use tokio::sync::{Notify, watch};

use super::{Fetcher, Partition};
use crate::metrics::Metrics;
use crate::monitoring::notices::Notices;
use crate::partitioner::worker_of;
use crate::reader::buffer::{BufferReceiver, Item, Stall, buffer};
use crate::testing::{MemorySource, record};

const WORKERS: usize = 3;

/// A fetch brings a few records of this size, so that catching up takes many.
const PAYLOAD: usize = crate::limits::FETCH_BYTES / 3;

#[derive(Clone, Debug)]
enum Step {
    /// A record of this key is appended.
    Append(u8),
    /// The reader has a turn.
    Read,
    /// A worker takes and finishes up to this many records.
    Work { worker: usize, records: usize },
    /// A worker starts or stops waiting for a retry.
    Stall { worker: usize, on: bool },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0u8..12).prop_map(Step::Append),
        4 => Just(Step::Read),
        3 => (0..WORKERS, 1usize..6).prop_map(|(worker, records)| Step::Work { worker, records }),
        2 => (0..WORKERS, any::<bool>()).prop_map(|(worker, on)| Step::Stall { worker, on }),
    ]
}

/// A reader with one partition, and the workers' ends of its buffers.
struct Fixture {
    source: MemorySource,
    payload: Bytes,
    fetcher: Fetcher,
    partition: Partition,
    buffers: Vec<BufferReceiver>,
    stalls: Vec<Option<Stall>>,
    /// The worker of each record, by offset.
    due: Vec<usize>,
    /// The offsets that each worker got.
    got: Vec<Vec<i64>>,
}

impl Fixture {
    fn new(buffer_records: usize, shared: usize) -> Self {
        let room = Arc::new(Notify::new());
        let (senders, buffers) = (0..WORKERS)
            .map(|_| buffer(buffer_records, room.clone()))
            .unzip();
        let source = MemorySource::new();
        let fetcher = Fetcher {
            consumer: "test".to_owned(),
            source: Arc::new(source.clone()),
            patterns: vec!["*".parse().expect("a pattern")],
            id_header: None,
            buffers: senders,
            shared,
            metrics: Arc::new(Metrics::new("test")),
            notices: Notices::new("test", Vec::new()).0,
            status: watch::Sender::default(),
        };
        Self {
            source,
            payload: Bytes::from(vec![0; PAYLOAD]),
            fetcher,
            partition: Partition::new(record("orders", "", "").partition, 0, 0),
            buffers,
            stalls: (0..WORKERS).map(|_| None).collect(),
            due: Vec::new(),
            got: vec![Vec::new(); WORKERS],
        }
    }

    async fn take(&mut self, step: Step) {
        match step {
            Step::Append(key) => {
                let record = record("orders", &format!("k{key}"), self.payload.clone());
                self.due.push(worker_of(&record, WORKERS));
                self.source.append(record);
            }
            Step::Read => {
                if !self.due.is_empty() {
                    self.fetcher.read(&mut self.partition).await;
                }
            }
            Step::Work { worker, records } => {
                self.work(worker, records).await;
            }
            Step::Stall { worker, on } => {
                self.stalls[worker] = on.then(|| self.buffers[worker].stall());
            }
        }
    }

    async fn work(&mut self, worker: usize, records: usize) -> usize {
        let items: Vec<Item> = tokio::select! {
            biased;
            items = self.buffers[worker].next(records) => items,
            () = async {} => Vec::new(),
        };
        for item in &items {
            self.got[worker].push(item.record.offset);
            item.progress.lock().finish(item.record.offset);
        }
        items.len()
    }

    /// Nothing below the committable offset may be missing at its worker.
    fn check_next(&self) {
        let next = self.partition.progress.lock().next();
        for (offset, &worker) in (0..next).zip(&self.due) {
            assert!(
                self.got[worker].contains(&offset),
                "{next} would skip {offset}"
            );
        }
    }

    /// Runs the reader and the workers until none makes progress.
    async fn settle(&mut self) {
        self.stalls.iter_mut().for_each(|stall| *stall = None);
        loop {
            let mut moved = self.fetcher.read(&mut self.partition).await;
            for worker in 0..WORKERS {
                moved |= self.work(worker, usize::MAX).await > 0;
            }
            if !moved {
                return;
            }
        }
    }
}

#[tokio::test]
async fn partition_gets_its_share_of_a_buffer_that_another_has_filled() {
    let fixture = Fixture::new(4, 4);
    for (number, expected) in [(0, 4), (1, 2)] {
        let mut record = record("orders", "k", "");
        record.partition.partition = number;
        for _ in 0..9 {
            fixture.source.append(record.clone());
        }
        let mut partition = Partition::new(record.partition, 0, 0);
        partition.siblings = 2;
        fixture.fetcher.read(&mut partition).await;
        assert_eq!(partition.progress.lock().position(), expected);
    }
}

proptest! {
    #[test]
    fn each_worker_gets_each_of_its_records_once_and_in_order(
        buffer_records in 1usize..6, shared in 0usize..8,
        steps in prop::collection::vec(step(), 0..150)
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        runtime.block_on(async {
            let mut fixture = Fixture::new(buffer_records, shared);
            for step in steps {
                fixture.take(step).await;
                fixture.check_next();
            }
            if !fixture.due.is_empty() {
                fixture.settle().await;
            }
            fixture.check_next();
            for worker in 0..WORKERS {
                let due = (0i64..).zip(&fixture.due).filter(|(_, due)| **due == worker);
                let due: Vec<i64> = due.map(|(offset, _)| offset).collect();
                assert_eq!(fixture.got[worker], due, "worker {worker}");
            }
            assert_eq!(fixture.partition.progress.lock().next(), fixture.due.len() as i64);
        });
    }
}
