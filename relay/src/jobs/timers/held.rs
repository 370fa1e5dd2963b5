//! Fires the timers that a round skips because other transactions hold them.
//!
//! Busy writers pass a lock from one to the next, so it is never free, and the relay must queue
//! with them. A forgotten transaction holds it for hours, and waiting would only occupy a
//! connection, which may be the store's only one. So the relay waits long only for a lock that
//! changes hands.

use std::collections::HashMap;
use std::time::Duration;

use outbox_core::StoreError;
use tokio::time::{Instant, sleep};

use super::{POLL, Timers};
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};

/// The pause before a listing. It doubles up to [`POLL`] while nothing changes.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// The wait for a lock that changes hands. A longer queue of writers starves the timer.
const QUEUE_WAIT: Duration = Duration::from_secs(10);

/// The wait for any other lock, because some writers leave no trace.
const PROBE_WAIT: Duration = Duration::from_secs(1);

/// How long a timer is listed before its first probe, and the time between its probes.
const PROBE_AFTER: Duration = Duration::from_millis(300);
const PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// After a probe has timed out, no timer gets one for this long. After a longer wait has, its timer
/// gets none for this long, doubled with each timeout.
const REST: Duration = Duration::from_secs(10);
const REST_DOUBLINGS_MAX: u32 = 5;

pub(super) struct Held<'a> {
    timers: &'a Timers,
    listed: HashMap<Vec<u8>, Listed>,
    pause: Duration,
    probe_at: Instant,
    failures: u32,
}

/// What is known of a timer that has been in every listing `since`.
struct Listed {
    since: Instant,
    traces: Vec<String>,
    /// Its lock has changed hands between the last two listings.
    is_busy: bool,
    timed_out_at: Option<Instant>,
    rest_until: Instant,
    rests: u32,
}

impl<'a> Held<'a> {
    pub fn new(timers: &'a Timers) -> Self {
        Self {
            timers,
            listed: HashMap::new(),
            pause: PAUSE_MIN,
            probe_at: Instant::now(),
            failures: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// Fires the timers that are held now, unless their locks do not change hands. It begins no
    /// step after [`QUEUE_WAIT`].
    pub async fn drain(&mut self) {
        let mut has_hope = self.step().await;
        let first_listing = Instant::now();
        while has_hope
            && first_listing.elapsed() < QUEUE_WAIT
            && self.listed.values().any(|t| t.since <= first_listing)
        {
            has_hope = self.step().await;
        }
    }

    /// Pauses, lists the held timers, and waits for those that are worth it. Returns whether the
    /// next step may fire one, although the transactions that are open now stay open.
    pub async fn step(&mut self) -> bool {
        sleep(self.pause).await;
        match self.try_step().await {
            Ok(has_hope) => {
                self.failures = 0;
                has_hope
            }
            Err(error) => {
                tracing::warn!(target: logger::TIMERS, %error, "failed to fire a held timer");
                self.failures = self.failures.saturating_add(1);
                let backoff = self.timers.options.outage_backoff.delay(self.failures);
                self.pause = backoff.max(PAUSE_MIN);
                false
            }
        }
    }

    async fn try_step(&mut self) -> Result<bool, StoreError> {
        let names = self.list().await?;
        let now = Instant::now();
        let is_busy = |timer: &Listed| timer.is_busy && timer.rest_until <= now;
        let (busy, others): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|n| is_busy(&self.listed[n]));
        for name in &busy {
            if !self.fire(name, QUEUE_WAIT).await? {
                break;
            }
        }
        let needs_probe = |timer: &Listed| match timer.timed_out_at {
            None => timer.since + PROBE_AFTER <= now,
            Some(at) => at + PROBE_INTERVAL <= now,
        };
        let probed = others.iter().find(|n| needs_probe(&self.listed[*n]));
        if let Some(name) = probed.filter(|_| self.probe_at <= now) {
            self.fire(name, PROBE_WAIT).await?;
        }
        let may_probe = self.probe_at <= Instant::now();
        // A lock may have changed hands during this step's probe. The next listing shows that.
        let has_hope = |timer: &Listed| match timer.timed_out_at {
            None => timer.is_busy || may_probe,
            Some(at) => timer.rests == 0 && at >= now,
        };
        Ok(self.listed.values().any(has_hope))
    }

    /// Lists the held timers again, and returns their names. Those that have timed out come last.
    async fn list(&mut self) -> Result<Vec<Vec<u8>>, StoreError> {
        let list = self.timers.store.held_timers();
        let found = bounded_by(limits::STORE_CALL_MAX, "list held timers", list).await?;
        let (now, mut before) = (Instant::now(), std::mem::take(&mut self.listed));
        let (mut names, mut has_changed) = (Vec::new(), found.is_empty());
        for timer in found {
            let known = before.remove(&timer.name);
            has_changed |= known.is_none();
            let mut listed = known.unwrap_or_else(|| Listed::new(now, timer.traces.clone()));
            listed.is_busy = timer.traces.iter().any(|t| !listed.traces.contains(t));
            listed.traces = timer.traces;
            has_changed |= listed.is_busy && listed.rest_until <= now;
            names.push(timer.name.clone());
            self.listed.insert(timer.name, listed);
        }
        self.pause = match has_changed {
            true => PAUSE_MIN,
            false => POLL.min(self.pause * 2),
        };
        names.sort_by_key(|name| self.listed[name].timed_out_at);
        Ok(names)
    }

    /// Waits for one timer. Returns `false` if that has timed out.
    async fn fire(&mut self, name: &[u8], wait: Duration) -> Result<bool, StoreError> {
        let fire = self.timers.store.fire_held_timer(name, wait);
        let fired = bounded_by(limits::STORE_CALL_MAX, "fire a held timer", fire).await?;
        let now = Instant::now();
        self.pause = PAUSE_MIN;
        if let Some(fired) = fired {
            self.timers.announce(fired);
            // Without a message, the next listing shows whether the timer is still held.
            if fired > 0 {
                self.listed.remove(name);
            }
        } else if let Some(timer) = self.listed.get_mut(name) {
            timer.timed_out_at = Some(now);
            if wait == PROBE_WAIT {
                self.probe_at = now + REST;
            } else {
                timer.rest_until = now + REST * (1 << timer.rests.min(REST_DOUBLINGS_MAX));
                timer.rests += 1;
            }
        }
        Ok(fired.is_some())
    }
}

impl Listed {
    fn new(now: Instant, traces: Vec<String>) -> Self {
        Self {
            since: now,
            traces,
            is_busy: false,
            timed_out_at: None,
            rest_until: now,
            rests: 0,
        }
    }
}
