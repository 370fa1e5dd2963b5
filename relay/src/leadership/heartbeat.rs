//! Sends a relay's heartbeats.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Board, Store, StoreError};
use tokio::sync::mpsc;
use tokio::time::Instant;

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

/// Sends heartbeats until it is dropped. Each times out after the TTL, because a later response is
/// useless.
pub(crate) async fn beat(
    store: Arc<dyn Store>,
    options: Arc<RelayOptions>,
    clock: Arc<StoreClock>,
    health: Health,
    alerts: Alerts,
    out: mpsc::Sender<Heartbeat>,
) -> Infallible {
    let mut reporter = Reporter::new(store.clone(), options.clone(), health, alerts);
    loop {
        let next = Instant::now() + options.beat_interval();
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
        tokio::time::sleep_until(next).await;
    }
}
