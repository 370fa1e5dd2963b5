//! Brokers that are added, replaced and removed while the relay runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{AlertKind, Broker};
use outbox_relay::{BrokerSet, Relay};
use tokio_util::sync::CancellationToken;

use crate::support::{Bed, Running, ScriptedBroker, destination, pass};

/// Starts a relay that has a broker for `d` only.
fn start(bed: &Bed) -> (Running, BrokerSet) {
    let broker: Arc<dyn Broker> = Arc::new(bed.broker.clone());
    let brokers = BTreeMap::from([("d".to_owned(), broker)]);
    let relay = Relay::new(Arc::new(bed.store.clone()), brokers, bed.options("one"));
    let (set, shutdown) = (relay.brokers(), CancellationToken::new());
    let task = tokio::spawn(relay.run(shutdown.clone()));
    (Running { shutdown, task }, set)
}

fn put(set: &BrokerSet, name: &str, broker: &ScriptedBroker) {
    let mut brokers = set.current();
    brokers.insert(name.to_owned(), Arc::new(broker.clone()));
    set.replace(brokers);
}

fn lease(bed: &Bed, name: &str) -> (Option<String>, i64) {
    let tables = bed.store.tables();
    let rows = &tables.destinations[name];
    (rows.owner.clone(), rows.epoch)
}

fn first_lease() -> (Option<String>, i64) {
    (Some("one".to_owned()), 1)
}

#[tokio::test(start_paused = true)]
async fn replaced_broker_takes_over_after_the_batch_in_flight_under_the_same_lease() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().latency = Duration::from_secs(3);
    let (relay, set) = start(&bed);
    bed.enqueue("k");
    bed.until("a batch is in flight", || bed.broker.state().calls > 0)
        .await;
    let (skipped, newest) = (ScriptedBroker::plain(), ScriptedBroker::plain());
    put(&set, "d", &skipped);
    pass(Duration::from_millis(100)).await;
    put(&set, "d", &newest);
    bed.enqueue("k");
    bed.done().await;
    assert_eq!(bed.broker.seqs(), [1]);
    assert!(skipped.seqs().is_empty());
    assert_eq!(newest.seqs(), [2]);
    assert_eq!(lease(&bed, "d"), first_lease());
    relay.stop().await;
    assert_eq!(lease(&bed, "d").0, None);
}

#[tokio::test(start_paused = true)]
async fn replacing_an_unavailable_broker_resolves_the_outage_alert() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().outage = true;
    let (relay, set) = start(&bed);
    bed.enqueue("k");
    bed.until("the alert fires", || bed.notices(AlertKind::Outage)[0] > 0)
        .await;
    let working = ScriptedBroker::plain();
    put(&set, "d", &working);
    bed.until("it resolves", || bed.notices(AlertKind::Outage)[1] > 0)
        .await;
    assert_eq!(working.seqs(), [1]);
    assert_eq!(lease(&bed, "d"), first_lease());
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn adding_and_removing_a_destination_leaves_the_others_alone() {
    let both = [destination("d"), destination("e")];
    let bed = Bed::with(ScriptedBroker::plain(), &both);
    let (relay, set) = start(&bed);
    let only_d = set.current();
    bed.enqueue("k");
    bed.done().await;
    let added = ScriptedBroker::plain();
    put(&set, "e", &added);
    bed.until("e delivers", || added.seqs() == [1]).await;
    set.replace(only_d);
    bed.until("e is released", || lease(&bed, "e").0.is_none())
        .await;
    bed.enqueue("k");
    bed.done().await;
    pass(Duration::from_secs(30)).await;
    assert_eq!((bed.broker.seqs(), added.seqs()), (vec![1, 2], vec![1]));
    assert_eq!(lease(&bed, "d"), first_lease());
    assert_eq!(lease(&bed, "e"), (None, 1));
    relay.stop().await;
}
