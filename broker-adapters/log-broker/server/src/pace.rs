//! Work for somebody of whom nothing is known but his address, and that may come to nothing: all of that together gets a part of a
//! processor, however many addresses it comes from.
//!
//! Such work needs a ticket of its address. A ticket that was of no use rests before the address has it again, and the longer the
//! more tickets of all addresses rest: so an address waits for its own failures. That does not hold back whoever has ever new
//! addresses. So those from which nobody with a right has come yet need one of a few common tickets as well, which rest likewise.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::limits::{KNOWN_ADDRESSES_MAX, TICKET_REST_MAX};
use crate::places::network;
use crate::tenant::{Held, Room, Tenant};

/// Addresses' own tickets rest so many times as long as the common ones, so that floods leave some of these to others.
const OWN_REST: u32 = 2;

/// The addresses from which a client with some right has come.
#[derive(Default)]
pub(crate) struct KnownAddresses(Mutex<HashSet<IpAddr>>);

/// The tickets for one kind of work.
pub(crate) struct Pace {
    known: Room,
    unknown: Room,
    resting: Arc<Counts>,
}

/// How many tickets rest.
#[derive(Default)]
struct Counts {
    own: Arc<AtomicU32>,
    common: Arc<AtomicU32>,
}

/// Lets one piece of work be done. Dropped, it is there for the next one at once.
pub(crate) struct Ticket {
    held: Option<Held>,
    is_known: bool,
    resting: Arc<Counts>,
}

/// The rest of a ticket. It goes on when this is dropped.
pub(crate) struct Rest(AbortHandle);

/// One that is counted among those that rest.
struct Resting {
    _ticket: OwnedSemaphorePermit,
    count: Arc<AtomicU32>,
}

impl KnownAddresses {
    pub fn add(&self, ip: IpAddr) {
        let mut known = self.lock();
        if known.len() >= KNOWN_ADDRESSES_MAX {
            // Those that are in use are soon known again.
            known.clear();
        }
        known.insert(network(ip));
    }

    pub fn has(&self, ip: IpAddr) -> bool {
        self.lock().contains(&network(ip))
    }

    /// All of them, unless they are more than `max`.
    pub fn list(&self, max: usize) -> Option<Vec<IpAddr>> {
        let known = self.lock();
        (known.len() <= max).then(|| known.iter().copied().collect())
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<IpAddr>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pace {
    /// So many are in use at a time, for known addresses and again for all others. A known one has `of_known`, another has one.
    pub fn new(in_use_max: usize, of_known: usize) -> Self {
        Self {
            known: Room::new(in_use_max, of_known),
            unknown: Room::new(in_use_max, 1),
            resting: Arc::default(),
        }
    }

    /// Waits for a ticket.
    pub async fn take(&self, ip: IpAddr, known: &KnownAddresses) -> Ticket {
        let address = || Tenant::Address(network(ip));
        let ticket = |held, is_known| Ticket {
            held,
            is_known,
            resting: self.resting.clone(),
        };
        if !known.has(ip) {
            let held = self.unknown.of(address()).take().await;
            // All clients behind a proxy come at once, and need not go one by one when the first of them is in.
            if !known.has(ip) {
                return ticket(held, false);
            }
        }
        ticket(self.known.of(address()).take().await, true)
    }
}

impl Ticket {
    /// Lets it rest so long that, of all addresses together, no more than one is back in `each`.
    pub fn rest(self, each: Duration) -> Rest {
        let (own, common) = self.held.map(Held::into_parts).unzip();
        let common = common.filter(|_| !self.is_known);
        let own = rest(own, &self.resting.own, OWN_REST * each);
        let common = rest(common, &self.resting.common, each);
        let task = tokio::spawn(async { tokio::join!(own, common) });
        Rest(task.abort_handle())
    }
}

/// Keeps a ticket for `each`, and for as long again for each other one that is counted.
fn rest(
    ticket: Option<OwnedSemaphorePermit>,
    count: &Arc<AtomicU32>,
    each: Duration,
) -> impl Future<Output = ()> + use<> {
    let resting = ticket.map(|ticket| {
        let time = each * (count.fetch_add(1, Ordering::Relaxed) + 1);
        let resting = Resting {
            _ticket: ticket,
            count: count.clone(),
        };
        (resting, sleep(time.min(TICKET_REST_MAX)))
    });
    async {
        if let Some((_resting, over)) = resting {
            over.await;
        }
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
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;
    use tokio::time::{Instant, timeout};

    use super::*;

    const EACH: Duration = Duration::from_millis(50);
    const IN_USE: usize = 8;
    /// A flood lasts so many times [`EACH`].
    const LENGTH: u32 = 4_000;

    fn ip(number: u32) -> IpAddr {
        IpAddr::V4(number.into())
    }

    /// Addresses from 1 on fail as often as they can. Answers how often that was, and how long address 0 waits in the end.
    async fn flood(addresses: u32, known: &KnownAddresses) -> (u32, Duration) {
        let (pace, failed) = (Pace::new(IN_USE, 4), Cell::new(0));
        let fail = async |number| {
            loop {
                pace.take(ip(number), known).await.rest(EACH);
                failed.set(failed.get() + 1);
            }
        };
        let honest = async {
            sleep(LENGTH * EACH).await;
            let (failed, began) = (failed.get(), Instant::now());
            pace.take(ip(0), known).await;
            (failed, began.elapsed())
        };
        tokio::select! {
            _ = join_all((1..=addresses).map(fail)) => unreachable!("they go on for ever"),
            seen = honest => seen,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failures_keep_their_pace_from_however_many_addresses_and_a_known_one_never_waits() {
        for addresses in [1, 10, 100, 3_000] {
            let known = KnownAddresses::default();
            known.add(ip(0));
            let (failed, waited) = flood(addresses, &known).await;
            let paced = LENGTH / 3..=LENGTH + LENGTH / 10;
            assert!(paced.contains(&failed), "{failed} from {addresses}");
            assert_eq!(waited, Duration::ZERO, "among {addresses}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_address_hardly_waits_for_a_flood_from_some_others_known_or_not() {
        for addresses in [1, 10, 100] {
            let known = KnownAddresses::default();
            known.add(ip(1));
            let (failed, waited) = flood(addresses, &known).await;
            assert!(failed <= LENGTH, "{failed} from {addresses}");
            assert!(
                waited <= IN_USE as u32 * EACH,
                "{waited:?} among {addresses}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clients_of_one_address_log_in_side_by_side_once_the_first_is_known() {
        let (pace, known) = (Pace::new(IN_USE, 4), KnownAddresses::default());
        let log_in = async |_| {
            let rest = pace.take(ip(0), &known).await.rest(EACH);
            sleep(EACH).await;
            known.add(ip(0));
            rest.end();
        };
        let began = Instant::now();
        join_all((0..=40).map(log_in)).await;
        assert_eq!(began.elapsed(), 11 * EACH);
    }

    #[tokio::test(start_paused = true)]
    async fn rests_and_known_addresses_are_bounded() {
        let (pace, known) = (Pace::new(1, 1), KnownAddresses::default());
        pace.take(ip(0), &known).await.rest(100 * TICKET_REST_MAX);
        let back = timeout(TICKET_REST_MAX + EACH, pace.take(ip(0), &known)).await;
        assert!(back.is_ok());
        (0..=KNOWN_ADDRESSES_MAX as u32).for_each(|number| known.add(ip(number)));
        assert_eq!(known.lock().len(), 1);
    }
}
