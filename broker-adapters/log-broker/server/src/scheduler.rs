//! Fair scheduling of CPU-heavy requests between tenants.
//!
//! A *turn* allows a tenant to occupy a runtime thread, and each tenant has at most one. The next
//! turn goes to the waiting tenant with the least recent usage, so a light user does not queue
//! behind many heavy ones. Turns also count against the user's `request_percentage` quota.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::quotas::Meter;
use crate::tenant::{Budget, Tenant};

/// The half-life of a tenant's recorded usage.
const HALF_LIFE: Duration = Duration::from_secs(1);

/// Once this many tenants are tracked, those with negligible usage are pruned.
const REMEMBERED: usize = 1_024;

/// Grants CPU turns to tenants.
pub(crate) struct Scheduler {
    /// One permit per tenant.
    own: Budget,
    queue: Arc<Mutex<Queue>>,
}

struct Queue {
    /// The number of free thread slots.
    free: usize,
    waiting: Vec<(Tenant, oneshot::Sender<Slot>)>,
    taken: HashMap<Tenant, Usage>,
}

/// A tenant's decaying usage in seconds, as of `at`.
#[derive(Clone, Copy)]
struct Usage {
    seconds: f64,
    at: Instant,
}

/// A CPU turn, which ends on drop.
pub(crate) struct Turn {
    /// `None` if the turn holds only the tenant's permit, and no thread slot.
    slot: Option<Slot>,
    _own: Option<OwnedSemaphorePermit>,
    /// The quota meter to charge.
    meter: Option<Arc<Meter>>,
}

struct Slot {
    queue: Arc<Mutex<Queue>>,
    tenant: Tenant,
    since: Instant,
}

impl Scheduler {
    /// Allows `count` concurrent turns.
    pub fn new(count: usize) -> Self {
        let queue = Queue {
            free: count,
            waiting: Vec::new(),
            taken: HashMap::new(),
        };
        Self {
            own: Budget::new(Semaphore::MAX_PERMITS, 1),
            queue: Arc::new(Mutex::new(queue)),
        }
    }

    /// Waits for the tenant's permit, then for `pause`, then for a thread slot.
    ///
    /// # Cancellation
    /// A cancelled waiter passes its turn on.
    pub async fn take(&self, tenant: Tenant, pause: impl Future<Output = ()>) -> Turn {
        // The semaphore is never closed.
        let own = self.own.of(tenant.clone()).own.acquire_owned().await.ok();
        pause.await;
        let waits = {
            // Check and enqueue under one lock, or a slot freed in between would wake no waiter.
            let mut queue = lock(&self.queue);
            match queue.free.checked_sub(1) {
                Some(left) => {
                    queue.free = left;
                    None
                }
                None => {
                    let (sender, waits) = oneshot::channel();
                    queue.waiting.push((tenant.clone(), sender));
                    Some(waits)
                }
            }
        };
        let slot = match waits {
            None => Some(Slot::new(&self.queue, tenant)),
            Some(waits) => waits.await.ok(),
        };
        Turn::new(slot, own)
    }

    /// Waits for the tenant's permit, and takes a thread slot only if one is free.
    pub async fn take_own(&self, tenant: Tenant) -> Turn {
        let own = self.own.of(tenant.clone()).own.acquire_owned().await.ok();
        Turn::new(self.free(&tenant), own)
    }

    fn free(&self, tenant: &Tenant) -> Option<Slot> {
        let mut queue = lock(&self.queue);
        queue.free = queue.free.checked_sub(1)?;
        Some(Slot::new(&self.queue, tenant.clone()))
    }
}

impl Turn {
    fn new(slot: Option<Slot>, own: Option<OwnedSemaphorePermit>) -> Self {
        Self {
            slot,
            _own: own,
            meter: None,
        }
    }

    /// Charges the turn's duration to `meter`.
    pub fn charged_to(mut self, meter: Option<Arc<Meter>>) -> Self {
        self.meter = meter;
        self
    }

    /// Whether the turn holds a thread slot as well as the tenant's permit.
    pub fn has_slot(&self) -> bool {
        self.slot.is_some()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // Charged before the tenant's next request computes its pause.
        if let (Some(meter), Some(slot)) = (&self.meter, &self.slot) {
            meter.charge_turn(slot.since.elapsed());
        }
    }
}

impl Queue {
    fn has_taken(&self, tenant: &Tenant, now: Instant) -> f64 {
        self.taken.get(tenant).map_or(0.0, |taken| taken.left(now))
    }

    fn note(&mut self, tenant: &Tenant, time: Duration) {
        let now = Instant::now();
        let seconds = self.has_taken(tenant, now) + time.as_secs_f64();
        if self.taken.len() >= REMEMBERED {
            self.taken.retain(|_, taken| taken.left(now) > 0.001);
        }
        self.taken
            .insert(tenant.clone(), Usage { seconds, at: now });
    }

    /// Removes and returns the waiter with the least usage. Frees the slot if there is none.
    fn next(&mut self) -> Option<(Tenant, oneshot::Sender<Slot>)> {
        self.waiting.retain(|(_, waits)| !waits.is_closed());
        let now = Instant::now();
        let taken = self.waiting.iter().map(|(of, _)| self.has_taken(of, now));
        // The earliest waiter wins a tie.
        let least = taken.enumerate().min_by(|a, b| a.1.total_cmp(&b.1));
        match least {
            Some((index, _)) => Some(self.waiting.remove(index)),
            None => {
                self.free += 1;
                None
            }
        }
    }
}

impl Usage {
    fn left(&self, now: Instant) -> f64 {
        let half_lives = now.duration_since(self.at).as_secs_f64() / HALF_LIFE.as_secs_f64();
        self.seconds * 0.5_f64.powf(half_lives)
    }
}

impl Slot {
    fn new(queue: &Arc<Mutex<Queue>>, tenant: Tenant) -> Self {
        Self {
            queue: queue.clone(),
            tenant,
            since: Instant::now(),
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let next = {
            let mut queue = lock(&self.queue);
            queue.note(&self.tenant, self.since.elapsed());
            queue.next()
        };
        if let Some((tenant, waits)) = next {
            // If the waiter was cancelled meanwhile, the slot is dropped, which passes it on.
            let _ = waits.send(Self::new(&self.queue, tenant));
        }
    }
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_lightest_tenant_runs_next_and_a_cancelled_waiter_passes_its_turn_on() {
        let turns = Scheduler::new(1);
        let user = |name: &str| Tenant::User(name.into());
        let take = |name| turns.take(user(name), async {});
        let eve = take("eve").now_or_never().expect("it is free");
        assert!(take("eve").now_or_never().is_none(), "one at a time");
        let own = turns.take_own(user("bob")).now_or_never();
        assert!(!own.expect("nobody else's").has_slot());
        lock(&turns.queue).note(&user("bob"), Duration::from_secs(9));
        let (mut bob, mut gone, mut shop) = (
            pin!(take("bob")),
            Box::pin(take("gone")),
            pin!(take("shop")),
        );
        assert!(bob.as_mut().now_or_never().is_none());
        assert!(gone.as_mut().now_or_never().is_none());
        assert!(shop.as_mut().now_or_never().is_none());
        drop(eve);
        drop(gone);
        assert!(bob.as_mut().now_or_never().is_none(), "he has taken most");
        drop(shop.as_mut().now_or_never().expect("his turn"));
        drop(bob.as_mut().now_or_never().expect("his turn"));
        assert_eq!(lock(&turns.queue).free, 1);
    }
}
