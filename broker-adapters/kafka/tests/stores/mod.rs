//! `exactly_once` for several stores that share an adapter.

use std::ops::RangeInclusive;
use std::sync::Arc;

use outbox_broker_kit::conformance::{PASSWORD, Stand, judge};
use outbox_broker_kit::testing::{batch, pending};
use outbox_core::{Answer, Batch, Broker, Outcome, Pending, STORE_HEADER, Stopped};

use crate::stand::Kafka;

/// A store, and the destination that is also its topic.
struct Store(&'static str, &'static str);

impl Store {
    fn messages(&self, seqs: RangeInclusive<i64>) -> Vec<Pending> {
        let headers = Arc::new([(STORE_HEADER.to_owned(), self.0.to_owned())].into());
        let message = |seq| Pending {
            headers: Some(Arc::clone(&headers)),
            ..pending(seq, self.1, Some("key"))
        };
        seqs.map(message).collect()
    }

    fn topic(&self) -> String {
        format!("{}.{}", self.0, self.1)
    }

    async fn publish(&self, broker: &dyn Broker, epoch: i64, messages: &[Pending]) -> Answer {
        let mut batch = Batch {
            last_seq: None,
            ..batch(self.1, epoch, messages.to_vec())
        };
        batch.fence.incarnation = self.0.into();
        broker.publish(&batch).await
    }

    /// Returns how many of `messages` were stored already.
    async fn send(&self, broker: &dyn Broker, epoch: i64, messages: &[Pending]) -> usize {
        let outcomes = self.publish(broker, epoch, messages).await.into_result();
        let is_duplicate = |outcome: &Outcome| match outcome {
            Outcome::Sent { duplicate } => *duplicate,
            other => panic!("{other:?}"),
        };
        let outcomes = outcomes.expect("published");
        outcomes.into_iter().filter(is_duplicate).count()
    }
}

async fn open(stand: &Kafka<true>, is_shared: bool) -> Arc<dyn Broker> {
    let topic = [("topic".to_owned(), "{store}.{topic}".to_owned())];
    let address = stand.address(PASSWORD).with_options(topic).expect("valid");
    let address = if is_shared { address.shared() } else { address };
    let endpoint = (stand.adapter().configure)(&address).expect("valid");
    let broker = endpoint.broker().await.expect("opened");
    // A new cluster creates its transaction log at the first request.
    while broker.check().await.is_err() {}
    broker
}

pub async fn takeover_of_one_store_leaves_the_other_alone(stand: &Kafka<true>) {
    let (eu, us) = (Store("eu", "takeover"), Store("us", "takeover"));
    let (of_eu, of_us) = (eu.messages(1..=30), us.messages(1..=30));
    let (old, new) = (open(stand, true).await, open(stand, true).await);
    for store in [&eu, &us] {
        stand.create(&store.topic()).await;
    }
    for part in [0..10, 10..20] {
        assert_eq!(eu.send(&*old, 1, &of_eu[part.clone()]).await, 0);
        assert_eq!(us.send(&*old, 1, &of_us[part]).await, 0);
    }
    assert_eq!(eu.send(&*new, 2, &of_eu[10..25]).await, 10);
    let fenced = eu.publish(&*old, 1, &of_eu[20..]).await.stopped;
    assert_eq!(fenced, Some(Stopped::Fenced { newer: Some(2) }));
    assert_eq!(us.send(&*old, 1, &of_us[20..]).await, 0);
    assert_eq!(eu.send(&*new, 2, &of_eu[25..]).await, 0);
    for (store, sent) in [(eu, of_eu), (us, of_us)] {
        judge(&sent, &stand.read(&store.topic(), sent.len()).await, true);
    }
}

/// Each wake has a new epoch, and an instance that remembers nothing.
pub async fn wake_finds_duplicates_before_its_bookmark(stand: &Kafka<true>) {
    let store = Store("eu", "wakes");
    stand.create(&store.topic()).await;
    let sent = store.messages(1..=40);
    assert_eq!(
        store.send(&*open(stand, true).await, 1, &sent[..10]).await,
        0
    );
    assert_eq!(
        store
            .send(&*open(stand, true).await, 2, &sent[10..20])
            .await,
        0
    );
    let third = open(stand, true).await;
    assert_eq!(store.send(&*third, 3, &sent[15..30]).await, 5);
    assert_eq!(store.send(&*third, 3, &sent[..5]).await, 5);
    assert_eq!(store.send(&*open(stand, true).await, 4, &sent).await, 30);

    let restored = store.messages(1..=1);
    let forked = store.publish(&*open(stand, true).await, 5, &restored).await;
    assert_eq!(forked.stopped, Some(Stopped::Forked { seq: 1 }));
    judge(&sent, &stand.read(&store.topic(), sent.len()).await, true);
}

pub async fn store_that_joins_a_group_keeps_its_positions(stand: &Kafka<true>) {
    let store = Store("eu", "joins");
    stand.create(&store.topic()).await;
    let (sent, single) = (store.messages(1..=30), open(stand, false).await);
    assert_eq!(store.send(&*single, 1, &sent[..20]).await, 0);
    assert_eq!(
        store
            .send(&*open(stand, true).await, 2, &sent[20..25])
            .await,
        0
    );
    let fenced = store.publish(&*single, 1, &sent[25..]).await.stopped;
    assert_eq!(fenced, Some(Stopped::Fenced { newer: Some(2) }));
    assert_eq!(store.send(&*open(stand, true).await, 3, &sent).await, 25);
    judge(&sent, &stand.read(&store.topic(), sent.len()).await, true);
}
