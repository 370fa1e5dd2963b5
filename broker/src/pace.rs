//! Work for somebody of whom nothing is known but his address, and that may come to nothing: all of that together gets a part of a
//! processor, however many addresses it comes from.
//!
//! Each address has a few tickets, and such work needs one. A ticket that was of no use rests before its address has it again, and
//! the longer the more tickets of all addresses rest. So an address waits for its own failures only.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::limits::TICKET_REST_MAX;
use crate::places::network;
use crate::tenant::{Held, Room, Tenant};

/// The tickets for one kind of work.
pub(crate) struct Pace {
    room: Room,
    resting: Arc<AtomicU32>,
}

/// Lets one piece of work be done. Dropped, it is there for the next one at once.
pub(crate) struct Ticket {
    held: Option<Held>,
    resting: Arc<AtomicU32>,
}

/// The rest of a ticket. It goes on when this is dropped.
pub(crate) struct Rest(AbortHandle);

/// A ticket that is counted among those that rest.
struct Resting(Ticket);

impl Pace {
    /// So many are in use at a time, and each address has so many.
    pub fn new(in_use_max: usize, of_one: usize) -> Self {
        Self {
            room: Room::new(in_use_max, of_one),
            resting: Arc::default(),
        }
    }

    /// Waits for a ticket.
    pub async fn take(&self, ip: IpAddr) -> Ticket {
        Ticket {
            held: self.room.of(Tenant::Address(network(ip))).take().await,
            resting: self.resting.clone(),
        }
    }
}

impl Ticket {
    /// Lets it rest so long that, of all addresses together, one ticket is back in `each`.
    pub fn rest(mut self, each: Duration) -> Rest {
        if let Some(held) = &mut self.held {
            held.let_others();
        }
        let count = self.resting.fetch_add(1, Ordering::Relaxed) + 1;
        let (resting, over) = (Resting(self), sleep((each * count).min(TICKET_REST_MAX)));
        let task = tokio::spawn(async move {
            over.await;
            drop(resting);
        });
        Rest(task.abort_handle())
    }
}

impl Rest {
    /// The work was of use after all.
    pub fn end(self) {
        self.0.abort();
    }
}

impl Drop for Resting {
    fn drop(&mut self) {
        self.0.resting.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;
    use tokio::time::{Instant, timeout};

    use super::*;

    const EACH: Duration = Duration::from_millis(10);

    fn ip(number: u32) -> IpAddr {
        IpAddr::V4(number.into())
    }

    #[tokio::test(start_paused = true)]
    async fn failures_have_the_same_pace_from_however_many_addresses_and_nobody_else_waits() {
        for (addresses, of_one) in [(1, 1), (1, 16), (250, 1), (50, 16)] {
            let (pace, failed) = (Pace::new(2, of_one), Cell::new(0));
            let fail = async |number| {
                loop {
                    pace.take(ip(number)).await.rest(EACH);
                    failed.set(failed.get() + 1);
                }
            };
            let honest = async {
                sleep(2_000 * EACH).await;
                failed.set(0);
                sleep(10_000 * EACH).await;
                let began = Instant::now();
                for _ in 0..100 {
                    pace.take(ip(addresses)).await.rest(EACH).end();
                }
                began.elapsed()
            };
            let waited = tokio::select! {
                _ = join_all((0..addresses).map(fail)) => unreachable!("they go on for ever"),
                waited = honest => waited,
            };
            assert_eq!(waited, Duration::ZERO);
            let failed = failed.get();
            assert!(
                (9_000..=11_000).contains(&failed),
                "{failed} of {addresses} x {of_one}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_rest_is_longer_than_its_bound() {
        let pace = Pace::new(1, 1);
        pace.take(ip(1)).await.rest(100 * TICKET_REST_MAX);
        let back = timeout(TICKET_REST_MAX + EACH, pace.take(ip(1))).await;
        assert!(back.is_ok());
        assert_eq!(pace.resting.load(Ordering::Relaxed), 0);
    }
}
