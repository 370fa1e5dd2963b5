//! Whose turn it is to keep a thread busy.
//!
//! Each tenant has one turn at a time. Of those who wait, the one comes next who has lately kept others waiting least: who asks for
//! little now and then does not stand behind many who ask for much all the time. And where a user has a quota of time,
//! his turns are held to it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::quotas::Meter;
use crate::tenant::{Room, Tenant};

/// Half of what somebody has taken is forgotten after so long.
const HALF_LIFE: Duration = Duration::from_secs(1);

/// So many are remembered before those who have taken next to nothing are looked for.
const REMEMBERED: usize = 1_024;

/// The turns of all.
pub(crate) struct Turns {
    /// One for each tenant.
    own: Room,
    queue: Arc<Mutex<Queue>>,
}

struct Queue {
    /// Turns that nobody has.
    free: usize,
    waiting: Vec<(Tenant, oneshot::Sender<Place>)>,
    taken: HashMap<Tenant, Taken>,
}

/// How much time somebody had, in seconds, as of then.
#[derive(Clone, Copy)]
struct Taken {
    seconds: f64,
    at: Instant,
}

/// A turn, over when this is dropped.
pub(crate) struct Turn {
    /// `None`: it is his own alone.
    place: Option<Place>,
    _own: Option<OwnedSemaphorePermit>,
    /// Whose quota it counts for.
    meter: Option<Arc<Meter>>,
}

struct Place {
    queue: Arc<Mutex<Queue>>,
    tenant: Tenant,
    since: Instant,
}

impl Turns {
    /// So many at a time.
    pub fn new(count: usize) -> Self {
        let queue = Queue {
            free: count,
            waiting: Vec::new(),
            taken: HashMap::new(),
        };
        Self {
            own: Room::new(Semaphore::MAX_PERMITS, 1),
            queue: Arc::new(Mutex::new(queue)),
        }
    }

    /// Waits for a turn; for `pause`, too, when none of the same tenant is before it.
    ///
    /// # Cancellation
    /// Whoever waits no longer passes it on.
    pub async fn take(&self, tenant: Tenant, pause: impl Future<Output = ()>) -> Turn {
        // It is never closed.
        let own = self.own.of(tenant.clone()).own.acquire_owned().await.ok();
        pause.await;
        let waits = {
            // In one look: nobody wakes who misses a turn that becomes free in between.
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
        let place = match waits {
            None => Some(Place::new(&self.queue, tenant)),
            Some(waits) => waits.await.ok(),
        };
        Turn::new(place, own)
    }

    /// Waits for a turn among those of the same tenant, and has one among all if one is free.
    pub async fn take_own(&self, tenant: Tenant) -> Turn {
        let own = self.own.of(tenant.clone()).own.acquire_owned().await.ok();
        Turn::new(self.free(&tenant), own)
    }

    fn free(&self, tenant: &Tenant) -> Option<Place> {
        let mut queue = lock(&self.queue);
        queue.free = queue.free.checked_sub(1)?;
        Some(Place::new(&self.queue, tenant.clone()))
    }
}

impl Turn {
    fn new(place: Option<Place>, own: Option<OwnedSemaphorePermit>) -> Self {
        Self {
            place,
            _own: own,
            meter: None,
        }
    }

    /// Its time counts for this quota.
    pub fn counting_for(mut self, meter: Option<Arc<Meter>>) -> Self {
        self.meter = meter;
        self
    }

    /// Whether it is one among all, too.
    pub fn is_whole(&self) -> bool {
        self.place.is_some()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // Before the tenant's next one begins to pause.
        if let (Some(meter), Some(place)) = (&self.meter, &self.place) {
            meter.had_turn(place.since.elapsed());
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
            .insert(tenant.clone(), Taken { seconds, at: now });
    }

    /// Who comes next.
    fn next(&mut self) -> Option<(Tenant, oneshot::Sender<Place>)> {
        self.waiting.retain(|(_, waits)| !waits.is_closed());
        let now = Instant::now();
        let taken = self.waiting.iter().map(|(of, _)| self.has_taken(of, now));
        // Among equals the first one.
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

impl Taken {
    fn left(&self, now: Instant) -> f64 {
        let half_lives = now.duration_since(self.at).as_secs_f64() / HALF_LIFE.as_secs_f64();
        self.seconds * 0.5_f64.powf(half_lives)
    }
}

impl Place {
    fn new(queue: &Arc<Mutex<Queue>>, tenant: Tenant) -> Self {
        Self {
            queue: queue.clone(),
            tenant,
            since: Instant::now(),
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let next = {
            let mut queue = lock(&self.queue);
            queue.note(&self.tenant, self.since.elapsed());
            queue.next()
        };
        if let Some((tenant, waits)) = next {
            // Who has gone meanwhile drops it, and so passes it on.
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
    fn who_has_taken_least_comes_next_and_who_has_gone_passes_it_on() {
        let turns = Turns::new(1);
        let user = |name: &str| Tenant::User(name.into());
        let take = |name| turns.take(user(name), async {});
        let eve = take("eve").now_or_never().expect("it is free");
        assert!(take("eve").now_or_never().is_none(), "one at a time");
        let own = turns.take_own(user("bob")).now_or_never();
        assert!(!own.expect("nobody else's").is_whole());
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
