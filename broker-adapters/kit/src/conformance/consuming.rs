//! Consumers with the runtime of `outbox-consumer`, and an inbox in memory.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use outbox_consumer::testing::MemoryInbox;
use outbox_consumer::{Consumer, ConsumerError};
use outbox_core::{Pending, Record};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Relay, Stand};
use crate::Address;
use crate::testing::pending;

/// Keys of [`numbered`] messages.
pub const KEYS: usize = 30;
/// Over three times the longest expected wait.
const ENOUGH: Duration = Duration::from_secs(100);

/// Key and number of each message, in the order in which they were applied.
pub type Inbox = MemoryInbox<(String, usize)>;

/// Messages that [`consume`] understands.
pub fn numbered(topic: &str, numbers: RangeInclusive<usize>) -> Vec<Pending> {
    let message = |number: usize| Pending {
        // So large that not all of them are fetched ahead.
        payload: format!("{number:2000}").into(),
        ..pending(number as i64, topic, Some(&format!("k{}", number % KEYS)))
    };
    numbers.map(message).collect()
}

/// Sends them.
pub async fn publish(stand: &impl Stand, topic: &str, numbers: RangeInclusive<usize>) {
    send(stand, numbered(topic, numbers)).await;
}

/// Sends all of `messages`.
pub async fn send(stand: &impl Stand, messages: Vec<Pending>) {
    let failed = Relay::to(stand).await.send(messages).await;
    assert!(failed.is_empty(), "{:?}", failed[0].1);
}

/// Consumes `topic` by [`Stand::source_address`] until it is told to stop.
pub async fn consume(
    stand: &impl Stand,
    topic: &str,
    inbox: &Inbox,
    stop: &CancellationToken,
) -> JoinHandle<Result<(), ConsumerError>> {
    consume_at(stand, &stand.source_address(topic), topic, inbox, stop).await
}

/// Consumes messages of `topic` at another address.
pub async fn consume_at(
    stand: &impl Stand,
    address: &Address,
    topic: &str,
    inbox: &Inbox,
    stop: &CancellationToken,
) -> JoinHandle<Result<(), ConsumerError>> {
    let consumer = consumer(stand, address, inbox).await;
    let consumer = consumer
        .workers(2)
        .batch(10)
        .on(topic, async |record, mut tx| {
            tx.push(effect_of(&record));
            Ok(())
        });
    tokio::spawn(consumer.run(stop.clone()))
}

/// A consumer of what is at `address`, without a handler.
pub async fn consumer(stand: &impl Stand, address: &Address, inbox: &Inbox) -> Consumer<Inbox> {
    let endpoint = (stand.adapter().configure)(address);
    let endpoint = endpoint.expect("the stand's address is right");
    let source = endpoint.source("billing").await.expect("it can be read");
    Consumer::new(source, inbox.clone()).name("billing")
}

/// Key and number of a message.
pub fn effect_of(record: &Record) -> (String, usize) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let number = text(&record.payload).trim().parse().expect("a number");
    (text(&record.key.clone().unwrap_or_default()), number)
}

/// Waits until `count` messages are applied.
pub async fn applied(inbox: &Inbox, count: usize) {
    let waited = timeout(ENOUGH, inbox.until(|effects| effects.len() >= count)).await;
    let now = inbox.effects().len();
    assert!(waited.is_ok(), "{now} of {count} messages are applied");
}

/// The messages of each key were applied in their order.
pub fn expect_order(inbox: &Inbox) {
    let mut last = BTreeMap::new();
    for (key, number) in inbox.effects() {
        let before = last.insert(key, number).unwrap_or_default();
        assert!(before < number, "{before} came before {number} of its key");
    }
}
