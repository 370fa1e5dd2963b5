//! Visits that are skipped while the server reports no change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Destination, StoreError, Visit, Visitable};
use outbox_relay::{OpenedStore, StoreSource};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Fleet, Source};

const INTERVAL: Duration = Duration::from_secs(1);

/// A store whose counter the test sets.
struct Counted {
    source: Arc<Source>,
    has_changed: AtomicBool,
    visits: AtomicU32,
}

#[async_trait]
impl StoreSource for Counted {
    fn server(&self) -> &str {
        self.source.server()
    }

    fn destinations(&self) -> &[Destination] {
        self.source.destinations()
    }

    async fn visit(&self, instance: &str, valid_for: Duration) -> Result<Visit, StoreError> {
        self.visits.fetch_add(1, Ordering::SeqCst);
        self.has_changed.store(false, Ordering::SeqCst);
        self.source.visit(instance, valid_for).await
    }

    fn has_change_counter(&self) -> bool {
        true
    }

    async fn is_unchanged(&self) -> bool {
        !self.has_changed.load(Ordering::SeqCst)
    }

    async fn open(&self) -> Result<OpenedStore, StoreError> {
        self.source.open().await
    }
}

#[tokio::test(start_paused = true)]
async fn unchanged_stores_are_visited_rarely_and_no_message_is_missed() {
    let mut fleet = Fleet::new(12, "skipped");
    (fleet.limits.visit_interval, fleet.limits.visits_per_second) = (INTERVAL, 1);
    fleet.limits.awake_per_server = 12;
    let counted = |source: &Arc<Source>| Counted {
        source: source.clone(),
        has_changed: AtomicBool::new(false),
        visits: AtomicU32::new(0),
    };
    let stores: Vec<_> = fleet.sources.iter().map(counted).map(Arc::new).collect();
    let relay = fleet.relay(fleet.bed.options("a"));
    let named = stores
        .iter()
        .map(|s| (s.source.name.clone(), s.clone() as _));
    relay.stores().replace(named.collect());
    let stop = CancellationToken::new();
    let running = tokio::spawn(relay.run(stop.clone()));
    let take_visits = || stores.iter().map(|s| s.visits.swap(0, Ordering::SeqCst));
    let has_work = async |number: usize| {
        let visit = fleet.store(number).visit("test", Duration::ZERO).await;
        let visit = visit.expect("a visit");
        assert!(visit.visitors.iter().any(|v| v.instance == "a"));
        visit.destinations[0].has_work
    };

    sleep(INTERVAL * 10).await;
    take_visits().for_each(drop);
    sleep(INTERVAL * 100).await;
    let rare = take_visits().filter(|visits| (9..=12).contains(visits));
    assert_eq!(rare.count(), 10, "all but the two anchors");

    // A change is found within an interval, and one that the counter misses within ten.
    for (is_counted, intervals) in [(true, 1), (false, 10)] {
        for (number, store) in stores.iter().enumerate() {
            fleet.enqueue(number, 1);
            store.has_changed.store(is_counted, Ordering::SeqCst);
        }
        sleep(INTERVAL * intervals + INTERVAL * 4 / 5).await;
        for number in 0..stores.len() {
            assert!(!has_work(number).await, "t{number}, {is_counted}");
        }
        sleep(INTERVAL * 100).await;
    }
    stop.cancel();
    running.await.expect("no panic").expect("it ran");
}
