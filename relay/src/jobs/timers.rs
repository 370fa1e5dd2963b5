//! Has the store move due timers into its message table. Delivery knows nothing of timers.

mod held;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outbox_core::{FiredTimers, Store, StoreError};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use self::held::Held;
use crate::jobs::quiet::Quiet;
use crate::leadership::store_relay::StoreRelay;
use crate::monitoring::health::Health;
use crate::monitoring::telemetry;
use crate::options::RelayOptions;
use crate::runtime::timeout::bounded_by;
use crate::runtime::wake_up::Bell;
use crate::{limits, logger};

/// How soon a relay learns of a timer that is earlier than those it knows. It is half of the second
/// by which a timer may be late.
const POLL: Duration = Duration::from_millis(500);

/// Rounds begin at least this far apart, so that a stream of timers fires in batches.
const SPACING: Duration = Duration::from_millis(20);

/// A round that handles this many may have left due timers only because its batch was full.
const BACKLOG: u64 = 100;

pub(crate) struct Timers {
    store: Arc<dyn Store>,
    options: Arc<RelayOptions>,
    bell: Bell,
    /// A round has left due timers, which other transactions may hold.
    skipped: Notify,
    is_queueing: AtomicBool,
}

impl Timers {
    pub fn new(relay: &StoreRelay) -> Self {
        Self {
            store: relay.store.clone(),
            options: relay.options.clone(),
            bell: relay.bell.clone(),
            skipped: Notify::new(),
            is_queueing: AtomicBool::new(false),
        }
    }

    /// Fires each timer when it is due. Dropping the future rolls a round back, or leaves it done.
    pub async fn run(&self, health: &Health) {
        tokio::join!(biased; self.fire_free(health), self.fire_held());
    }

    /// Returns whether this is about to get a timer that writers hold. A store should stay awake
    /// for that.
    pub fn is_queueing(&self) -> bool {
        self.is_queueing.load(Ordering::Relaxed)
    }

    /// Waits for held timers beside the rounds, so that they delay no other.
    async fn fire_held(&self) {
        let mut held = Held::new(self);
        loop {
            self.skipped.notified().await;
            self.is_queueing.store(true, Ordering::Relaxed);
            loop {
                let has_hope = held.step().await;
                self.is_queueing.store(has_hope, Ordering::Relaxed);
                if held.is_empty() {
                    break;
                }
            }
        }
    }

    async fn fire_free(&self, health: &Health) {
        let (rings, mut failures) = (self.bell.signal(), 0_u32);
        let mut quiet = Quiet::new(self.options.poll_idle);
        loop {
            if health.is_standby() {
                sleep(POLL).await;
                continue;
            }
            let (began, signal) = (Instant::now(), rings.count());
            let round = match self.round(failures).await {
                Ok(round) => round,
                Err(error) => {
                    // If it lasts, the doctor's check finds the overdue timers, and alerts.
                    tracing::warn!(target: logger::TIMERS, %error, "failed to fire timers");
                    failures = failures.saturating_add(1);
                    sleep(self.options.outage_backoff.delay(failures)).await;
                    continue;
                }
            };
            failures = 0;
            if round.next_in == Some(Duration::ZERO) && round.handled < BACKLOG {
                self.skipped.notify_one();
            }
            let due_in = match round.next_in {
                // Other transactions hold the due timers, and may be open for long.
                Some(Duration::ZERO) if round.handled == 0 => Some(POLL),
                due_in => due_in,
            };
            let due = due_in.and_then(|wait| Instant::now().checked_add(wait));
            // Every arm is cancel-safe.
            tokio::select! {
                biased;
                () = sleep_until(due.unwrap_or(began)), if due.is_some() => {}
                _ = rings.after(signal) => {}
                () = next_poll(&mut quiet, health) => {}
            }
            sleep_until(began + SPACING).await;
        }
    }

    /// Fires the timers that are due now.
    pub async fn drain(&self) -> Result<(), StoreError> {
        loop {
            // No later round makes up for a timeout, so it is the longest.
            let round = self.round(u32::MAX).await?;
            if round.next_in != Some(Duration::ZERO) {
                return Ok(());
            } else if round.handled == 0 {
                Held::new(self).drain().await;
                return Ok(());
            }
        }
    }

    async fn round(&self, failures: u32) -> Result<FiredTimers, StoreError> {
        let timeout = self.options.stall_timeout() * (1 << failures.min(5));
        let fire = self.store.fire_timers();
        let round = bounded_by(timeout.min(limits::STORE_CALL_MAX), "fire timers", fire).await?;
        self.announce(round.fired);
        Ok(round)
    }

    fn announce(&self, fired: u64) {
        if fired > 0 {
            metrics::counter!(telemetry::TIMERS_FIRED).increment(fired);
            self.bell.ring();
        }
    }
}

/// Resolves after [`POLL`], or after `relay.poll_idle` if that is longer and nothing is sent.
async fn next_poll(quiet: &mut Quiet, health: &Health) {
    loop {
        sleep(POLL).await;
        if quiet.is_over(health) {
            return;
        }
    }
}
