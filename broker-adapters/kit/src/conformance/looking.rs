//! Tests of reading without consuming, as `outbox reconcile` does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{Absence, Batch, Ledger, LedgerError, Pending, Seq};
use outbox_reconcile::BrokerLog;
use tokio::time::timeout;
use uuid::Uuid;

use crate::testing::{batch, pending};
use crate::{Adapter, Address};

/// Over three times the longest expected wait, even if the server is unavailable.
const ENOUGH: Duration = Duration::from_secs(60);
/// The allowed clock skew in the time from which a target is reported complete.
const CLOCK_SKEW: TimeDelta = TimeDelta::seconds(10);

/// The last of the messages that are published, or left out.
const LAST: Seq = 4_000;

/// All that a broker holds of some topics.
pub struct Seen {
    /// How often each message is there.
    pub times: BTreeMap<Uuid, usize>,
    log: BrokerLog,
}

/// Looks for messages of `topics`.
///
/// # Errors
/// The broker's error, within a bounded time.
pub async fn look(
    adapter: &Adapter,
    address: &Address,
    topics: &[&str],
) -> Result<Seen, LedgerError> {
    let endpoint = (adapter.configure)(address).expect("a right address");
    let source = endpoint.held().await.expect("it can be looked into");
    let topics = topics.iter().map(|topic| topic.parse().expect("a topic"));
    let window = (DateTime::UNIX_EPOCH, Utc::now() + TimeDelta::hours(1));
    let mut log = BrokerLog::new(source, topics.collect(), window);
    let mut times = BTreeMap::new();
    let reading = async {
        loop {
            let page = log.page().await?;
            if page.is_empty() {
                return Ok(());
            }
            for sighting in page {
                *times.entry(sighting.id).or_default() += 1;
            }
        }
    };
    let read = timeout(ENOUGH, reading).await;
    read.expect("it ends")?;
    Ok(Seen { times, log })
}

/// Publishes thousands of messages of `topics`, some twice and some not at all, and expects exactly
/// those to be seen.
pub async fn expect_exactly_what_was_published(
    adapter: &Adapter,
    address: &Address,
    topics: &[&str],
) {
    let endpoint = (adapter.configure)(address).expect("a right address");
    let broker = endpoint.broker().await.expect("a broker");
    let message = |seq: i64| {
        let topic = topics[seq as usize % topics.len()];
        pending(seq, topic, Some(&format!("k{}", seq % 40)))
    };
    let once = (1..=LAST).map(message).filter(|m| m.seq % 10 != 0);
    let once: Vec<Pending> = once.collect();
    let again = once.iter().filter(|m| m.seq % 7 == 0).cloned();
    let again = again.map(|message| Pending {
        redelivery: 1,
        ..message
    });
    let published: Vec<Pending> = once.iter().cloned().chain(again).collect();
    let mut expected = BTreeMap::new();
    for part in published.chunks(500) {
        let batch = Batch {
            last_seq: Some(LAST),
            ..batch("shop", 1, part.to_vec())
        };
        let answer = broker.publish(&batch).await;
        answer.into_result().expect("no outage");
        for message in part {
            *expected.entry(message.id).or_default() += 1;
        }
    }
    let seen = look(adapter, address, topics)
        .await
        .expect("it can be read");
    assert!(
        seen.times == expected,
        "{} of {} messages are seen as often as they were published",
        seen.times
            .iter()
            .filter(|(id, times)| expected.get(id) == Some(times))
            .count(),
        expected.len()
    );
    for topic in topics {
        assert_eq!(seen.log.held_since(topic), None, "nothing was removed");
    }
}

/// Expects a seek to skip the history of the empty `topic`, but no message of its window, even if
/// the store's clock is two hours ahead of the one that stamps the records.
pub async fn expect_seek_to_skip_only_history(adapter: &Adapter, address: &Address, topic: &str) {
    let endpoint = (adapter.configure)(address).expect("a right address");
    let broker = endpoint.broker().await.expect("a broker");
    let message = |seq: Seq| pending(seq, topic, Some(&format!("k{}", seq % 40)));
    let since = Utc::now() + TimeDelta::hours(1);
    let window = (801..=1_200).map(|seq| Pending {
        created_at: since + TimeDelta::hours(1),
        ..message(seq)
    });
    let window: Vec<_> = window.collect();
    let read = async || {
        let source = endpoint.held().await.expect("it can be looked into");
        source.skip_before(since);
        let (topics, mut ids) = ([topic.parse().expect("a topic")], BTreeSet::new());
        for of in source.partitions(&topics).await.expect("partitions") {
            let mut next = Some(source.committed("", &of).await.expect("an offset"));
            while let Some(from) = next {
                let read = source.fetch(&of, from, 1 << 20).await.expect("records");
                ids.extend(read.records.iter().filter_map(|record| record.id));
                next = (!read.ended).then_some(read.next);
            }
        }
        ids
    };
    let history = batch("seek", 1, (1..=800).map(message).collect());
    let answer = broker.publish(&history).await;
    answer.into_result().expect("no outage");
    let seen = timeout(ENOUGH, read()).await.expect("it ends");
    assert!(seen.len() <= 400, "{} old records were read", seen.len());
    let answer = broker.publish(&batch("seek", 1, window.clone())).await;
    answer.into_result().expect("no outage");
    let seen = timeout(ENOUGH, read()).await.expect("it ends");
    assert!(window.iter().all(|message| seen.contains(&message.id)));
}

impl Seen {
    /// Returns why an absent message of `topic` is absent, if it was enqueued an hour ago.
    pub fn explain(&self, topic: &str) -> Absence {
        self.log.explain(&Pending {
            created_at: Utc::now() - TimeDelta::hours(1),
            ..pending(1, topic, Some("k1"))
        })
    }

    /// Expects `topic` to be reported complete from `time` on, or entirely if `time` is `None`.
    pub fn expect_whole_since(&self, topic: &str, time: Option<DateTime<Utc>>) {
        let since = self.log.held_since(topic);
        let is_right = match (since, time) {
            (Some(since), Some(time)) => (time..=time + CLOCK_SKEW).contains(&since),
            (since, time) => since == time,
        };
        assert!(
            is_right,
            "{topic} is whole since {since:?}, and not {time:?}"
        );
    }
}
