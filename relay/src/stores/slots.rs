//! Bounds the stores that are awake, and picks the ones that make room for others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::set::lock;

/// Why a store could give up its slot. The least offer is taken first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Offer {
    /// It has been idle since then.
    Idle(Instant),
    /// It woke then, and its time slice is over.
    Busy(Instant),
}

/// A busy store makes room only after stores have waited this long, because an idle one may.
const BUSY_AFTER: Duration = Duration::from_millis(500);

/// An offer that is not repeated for this long is from a store that is ending anyway.
const OFFER_VALID: Duration = Duration::from_millis(200);

/// Stores get a slot in the order in which they asked.
#[derive(Debug)]
pub(super) struct Slots {
    permits: Semaphore,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    /// Since when each store has waited, in order.
    waiting: BTreeMap<u64, Instant>,
    /// With the time when each was made.
    offers: BTreeMap<u64, (Offer, Instant)>,
    leaving: BTreeSet<u64>,
}

/// A store's slot, or its request for one.
#[derive(Debug)]
pub(super) struct Slot<'a> {
    slots: &'a Slots,
    id: u64,
    permit: Option<SemaphorePermit<'a>>,
}

impl Slots {
    pub fn new(count: usize) -> Self {
        Self {
            permits: Semaphore::new(count),
            state: Mutex::default(),
        }
    }

    pub fn has_room(&self) -> bool {
        self.permits.available_permits() > 0
    }

    /// Waits for a slot. Cancel-safe, except that the request loses its position.
    pub async fn acquire(&self) -> Slot<'_> {
        let id = {
            let mut state = lock(&self.state);
            let id = state.next_id;
            state.next_id += 1;
            state.waiting.insert(id, Instant::now());
            id
        };
        let mut slot = Slot {
            slots: self,
            id,
            permit: None,
        };
        // The semaphore is never closed.
        slot.permit = self.permits.acquire().await.ok();
        lock(&self.state).waiting.remove(&id);
        slot
    }
}

impl Slot<'_> {
    /// Replaces this store's offer, and returns whether it is taken. One is taken for each store
    /// that waits.
    pub fn must_yield(&self, offer: Option<Offer>) -> bool {
        let mut state = lock(&self.slots.state);
        state.offers.remove(&self.id);
        let Some(offer) = offer else { return false };
        let unserved = state.waiting.values().nth(state.leaving.len());
        let is_needed = unserved.is_some_and(|since| match offer {
            Offer::Idle(_) => true,
            Offer::Busy(_) => since.elapsed() >= BUSY_AFTER,
        });
        let is_before =
            |(other, at): &(Offer, Instant)| *other < offer && at.elapsed() < OFFER_VALID;
        let is_taken = is_needed && !state.offers.values().any(is_before);
        if is_taken {
            state.leaving.insert(self.id);
        } else {
            state.offers.insert(self.id, (offer, Instant::now()));
        }
        is_taken
    }

    /// Withdraws the offer of a store that ends its wake, so that no other makes room in vain.
    pub fn leave(&self) {
        let mut state = lock(&self.slots.state);
        state.offers.remove(&self.id);
        state.leaving.insert(self.id);
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.slots.state);
        state.waiting.remove(&self.id);
        state.offers.remove(&self.id);
        state.leaving.remove(&self.id);
        if self.permit.is_some() {
            // The permit goes to the first store that waits, which may not run at once.
            state.waiting.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::{advance, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_store_yields_for_one_that_waits_and_an_idle_one_first() {
        let (slots, at) = (Slots::new(3), Instant::now());
        let (busy, idle, other) = (
            slots.acquire().await,
            slots.acquire().await,
            slots.acquire().await,
        );
        assert!(!busy.must_yield(Some(Offer::Busy(at))));
        let mut waiting = pin!(slots.acquire());
        assert!(timeout(BUSY_AFTER, &mut waiting).await.is_err());
        lock(&slots.state)
            .offers
            .insert(idle.id, (Offer::Idle(at), Instant::now()));
        assert!(!busy.must_yield(Some(Offer::Busy(at))));
        assert!(idle.must_yield(Some(Offer::Idle(at))));
        assert!(!other.must_yield(Some(Offer::Idle(at))));
        drop(idle);
        assert!(!other.must_yield(Some(Offer::Idle(at))));
        drop(waiting.await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_store_yields_only_after_another_has_waited() {
        let (slots, offer) = (Slots::new(1), Some(Offer::Busy(Instant::now())));
        let busy = slots.acquire().await;
        let mut waiting = pin!(slots.acquire());
        assert!(timeout(Duration::ZERO, &mut waiting).await.is_err());
        assert!(!busy.must_yield(offer));
        advance(BUSY_AFTER).await;
        assert!(!busy.must_yield(None));
        assert!(busy.must_yield(offer));
    }
}
