//! Sends a relay's heartbeats.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Board, Store, StoreError};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::alerts::Alerts;
use crate::leadership::report::Reporter;
use crate::monitoring::health::Health;
use crate::options::RelayOptions;
use crate::runtime::clock::StoreClock;
use crate::runtime::timeout::bounded_by;

/// The result of a heartbeat, and the time of the boot clock at which it was sent.
pub(crate) struct Heartbeat {
    pub sent: Duration,
    pub board: Result<Board, StoreError>,
}

/// The time between two heartbeats of a relay that is about to take over. Delivery pauses for up to
/// this long.
const QUICK_INTERVAL: Duration = Duration::from_millis(25);

/// How often heartbeats are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cadence {
    Regular,
    /// Another relay is about to release a lease that this one will claim.
    Quick,
    /// This relay deletes its heartbeat, and sends none for one and a half intervals. A lease whose
    /// owner has no heartbeat stays valid, and tells the others to get ready.
    Leaving,
}

/// Sends heartbeats until it is dropped. Each times out after the TTL, because a later response is
/// useless.
pub(crate) async fn beat(
    store: Arc<dyn Store>,
    options: Arc<RelayOptions>,
    clock: Arc<StoreClock>,
    health: Health,
    alerts: Alerts,
    (out, mut cadence): (mpsc::Sender<Heartbeat>, watch::Receiver<Cadence>),
) -> Infallible {
    let mut reporter = Reporter::new(store.clone(), options.clone(), health, alerts);
    let (interval, mut has_left) = (options.beat_interval(), false);
    loop {
        let began = Instant::now();
        let sent = options.clock.boot();
        let call = store.beat(&options.instance);
        let board = bounded_by(options.lease_ttl, "beat", call).await;
        let came_through = board.is_ok();
        let mut own = None;
        if let Ok(board) = &board {
            let mut beats = board.instances.iter();
            own = beats
                .find(|b| b.instance == options.instance)
                .map(|b| b.beat);
            clock.set(board.now);
        }
        // The receiver outlives this future.
        let _ = out.send(Heartbeat { sent, board }).await;
        if came_through {
            reporter.on_heartbeat(own).await;
        }
        if *cadence.borrow() == Cadence::Leaving && !std::mem::replace(&mut has_left, true) {
            // After a failure, the others notice the release at their next heartbeat.
            bounded_by(interval, "leave", store.leave(&options.instance))
                .await
                .ok();
            sleep(interval * 3 / 2).await;
            continue;
        }
        loop {
            let pause = match *cadence.borrow_and_update() {
                Cadence::Quick => QUICK_INTERVAL.min(interval),
                Cadence::Leaving if !has_left => Duration::ZERO,
                _ => interval,
            };
            // Both arms are cancel-safe.
            tokio::select! {
                biased;
                () = sleep_until(began + pause) => break,
                Ok(()) = cadence.changed() => {}
            }
        }
    }
}
