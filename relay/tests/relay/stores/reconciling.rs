//! Scheduled reconciliation of many stores.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{AlertKind, AlertState, Reconciled};
use outbox_relay::{Reconciler, Reconciling};
use tokio_util::sync::CancellationToken;

use super::{Fleet, start};
use crate::support::{ScriptedBroker, pass};

const PERIOD: Duration = Duration::from_secs(60);

/// Longer than a time slice.
const COMPARISON: Duration = Duration::from_secs(5);

/// For each start and each end of a comparison: its store, and what the broker had by then.
type Events = Arc<Mutex<Vec<(usize, usize)>>>;

struct Slow(usize, ScriptedBroker, Events);

#[async_trait]
impl Reconciler for Slow {
    async fn reconcile(&self) -> Result<Reconciled, String> {
        let record = || {
            self.2
                .lock()
                .expect("no panic")
                .push((self.0, self.1.seqs().len()))
        };
        record();
        tokio::time::sleep(COMPARISON).await;
        record();
        Ok(Reconciled {
            missing: u64::from(self.0 == 1),
            ..Reconciled::default()
        })
    }
}

/// Compares each store every minute. The clock starts at a full minute.
fn schedule(fleet: &mut Fleet) -> Events {
    fleet.limits.visit_interval = Duration::from_secs(1);
    let events = Events::default();
    for (number, source) in fleet.sources.iter().enumerate() {
        let reconciling = Reconciling {
            destination: "d".to_owned(),
            schedule: "* * * * *".parse().expect("a schedule"),
            reconciler: Arc::new(Slow(number, fleet.bed.broker.clone(), events.clone())),
        };
        source.reconciling.set(reconciling).expect("unset");
    }
    events
}

/// Takes the events, and checks that each of `count` stores was compared once, alone and to the
/// end.
fn take_round(events: &Events, count: usize) -> Vec<(usize, usize)> {
    let events = std::mem::take(&mut *events.lock().expect("no panic"));
    let mut stores: Vec<_> = events
        .chunks(2)
        .map(|pair| (pair[0].0, pair[1].0))
        .collect();
    stores.sort_unstable();
    assert_eq!(stores, Vec::from_iter((0..count).zip(0..count)));
    events
}

#[tokio::test(start_paused = true)]
async fn dormant_stores_are_compared_in_turn_by_one_of_two_relays() {
    let mut fleet = Fleet::new(5, "d");
    let events = schedule(&mut fleet);
    let relays = ["a", "b"].map(|name| start(fleet.relay(fleet.bed.options(name))));
    pass(PERIOD - COMPARISON).await;
    assert_eq!(*events.lock().expect("no panic"), []);
    for _ in 0..2 {
        pass(PERIOD).await;
        let mut stores = std::mem::take(&mut *events.lock().expect("no panic"));
        stores.sort_unstable();
        assert_eq!(stores, Vec::from_iter((0..10).map(|event| (event / 2, 0))));
    }
    let alerts = fleet.bed.alerts.of(AlertKind::Losses, AlertState::Firing);
    assert_eq!(alerts.len(), 1, "{alerts:?}");
    assert!(alerts[0].text.starts_with("store \"t1\""), "{alerts:?}");
    for relay in relays {
        relay.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn comparison_finishes_while_busy_stores_wait_for_a_slot() {
    let mut fleet = Fleet::new(3, "d");
    let events = schedule(&mut fleet);
    let mut options = fleet.bed.options("a");
    // Fewer polls make the test quick.
    options.poll_busy = options.poll_idle;
    let relay = start(fleet.relay(options));
    pass(PERIOD - COMPARISON).await;
    for _ in 0..35 {
        (0..3).for_each(|store| fleet.enqueue(store, 1));
        pass(Duration::from_secs(1)).await;
    }
    let events = take_round(&events, 3);
    // More than the messages of the compared store were delivered meanwhile.
    let delivered = |pair: &[(usize, usize)]| pair[1].1 - pair[0].1;
    assert!(
        events.chunks(2).all(|pair| delivered(pair) > 6),
        "{events:?}"
    );
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn single_run_delivers_every_store_before_it_compares_one() {
    let mut fleet = Fleet::new(5, "d");
    let events = schedule(&mut fleet);
    (0..4).for_each(|store| fleet.enqueue(store, 1));
    let relay = fleet.relay(fleet.bed.options("once"));
    let ran = relay.run_once(None, CancellationToken::new()).await;
    ran.expect("valid options");
    let events = take_round(&events, 5);
    assert!(events.iter().all(|(_, sent)| *sent == 4), "{events:?}");
}
