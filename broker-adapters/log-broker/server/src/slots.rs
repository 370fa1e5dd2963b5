//! Connection slots. No user or address can take them all, and pending connections are evictable.
//!
//! A connection is *pending* until its client authenticates, or sends its first request if
//! authentication is disabled. After that it is *established*. A pending connection is evicted when
//! another client needs its slot, so silent connections cannot lock clients out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use outbox_log_broker::share_of;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::limits::{CONNECTIONS_LEAST, NEWCOMERS_OF_ONE_MAX};

/// The connection slots of one broker.
pub(crate) struct Places {
    /// Maximum concurrent connections.
    pub max: usize,
    taken: Mutex<Taken>,
    /// Notified when a slot is released.
    freed: Notify,
}

#[derive(Default)]
struct Taken {
    count: usize,
    /// The number of pending connections that have not been evicted.
    newcomers: usize,
    next: u64,
    addresses: HashMap<IpAddr, FromOne>,
    users: HashMap<Arc<str>, usize>,
}

/// The connections from one address. Those of authenticated users are excluded, so that a user with
/// many connections does not lock out other users at that address.
#[derive(Default)]
struct FromOne {
    count: usize,
    /// The eviction signals of the pending connections, oldest first.
    newcomers: BTreeMap<u64, CancellationToken>,
    /// A client with some permission has connected from this address.
    is_known: bool,
}

/// The slot of one connection, released on drop.
pub(crate) struct Place {
    places: Arc<Places>,
    number: u64,
    address: IpAddr,
    /// The user, once the client has authenticated as one.
    user: OnceLock<Arc<str>>,
    /// Cancelled when the connection is evicted.
    pub given_up: CancellationToken,
}

/// No slot is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full {
    /// The limit that was reached: the total, or that of one user or address.
    pub limit: usize,
}

impl Places {
    /// Allows `max` concurrent connections.
    pub fn new(max: usize) -> Self {
        Self {
            max,
            taken: Mutex::default(),
            freed: Notify::new(),
        }
    }

    /// Returns a slot for a client at `ip`, evicting a pending connection if necessary. The victim
    /// is the oldest one from the same address if that address is at its limit, and otherwise from
    /// the address that [has the most](FromOne::crowd). Only one task may call this.
    ///
    /// # Cancellation
    /// An eviction that was already signalled still happens.
    pub async fn take(self: &Arc<Self>, ip: IpAddr, is_known: bool) -> Result<Place, Full> {
        let address = network(ip);
        loop {
            if let Some(place) = self.try_take(address, is_known) {
                return Ok(place);
            }
            // This can repeat, if the address is above a limit that has since shrunk.
            self.lock().make_way(address, self.max)?;
            // The wait is short, because an evicted connection is dropped immediately.
            self.freed.notified().await;
        }
    }

    fn try_take(self: &Arc<Self>, address: IpAddr, is_known: bool) -> Option<Place> {
        let mut taken = self.lock();
        if taken.count >= self.max || taken.is_full(address, self.max) {
            return None;
        }
        let (number, given_up) = (taken.next, CancellationToken::new());
        taken.next += 1;
        taken.count += 1;
        taken.newcomers += 1;
        let from = taken.addresses.entry(address).or_default();
        from.count += 1;
        from.is_known = is_known;
        from.newcomers.insert(number, given_up.clone());
        Some(Place {
            places: self.clone(),
            number,
            address,
            user: OnceLock::new(),
            given_up,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Taken {
    /// Returns the limit for a user or address with `own` established connections: half of what all
    /// other established connections leave. However many clients take their full share, slots
    /// remain for the next.
    fn limit(&self, max: usize, own: usize) -> usize {
        let others = self.count.saturating_sub(own + self.newcomers);
        share_of(max, others, 2).max(CONNECTIONS_LEAST).min(max)
    }

    /// Whether an address has reached its limit.
    fn is_full(&self, address: IpAddr, max: usize) -> bool {
        self.addresses.get(&address).is_some_and(|from| {
            let begun = from.count.saturating_sub(from.newcomers.len());
            from.count >= self.limit(max, begun)
        })
    }

    /// Evicts a pending connection to free a slot for `address`.
    fn make_way(&mut self, address: IpAddr, max: usize) -> Result<(), Full> {
        let held = self.addresses.get(&address).map_or(0, |from| from.count);
        let (limit, from) = match self.is_full(address, max) {
            true => (held, self.addresses.get_mut(&address)),
            false => {
                let most = self.addresses.values_mut();
                (max, most.max_by_key(|from| from.crowd()))
            }
        };
        let oldest = from.and_then(|from| from.newcomers.pop_first());
        let (_, given_up) = oldest.ok_or(Full { limit })?;
        self.newcomers -= 1;
        given_up.cancel();
        Ok(())
    }

    fn keep(&mut self, place: &Place) {
        if let Some(from) = self.addresses.get_mut(&place.address)
            && from.newcomers.remove(&place.number).is_some()
        {
            self.newcomers -= 1;
        }
    }

    /// Stops counting a slot against its address.
    fn leave(&mut self, place: &Place) {
        self.keep(place);
        if let Some(from) = self.addresses.get_mut(&place.address) {
            from.count -= 1;
            if from.count == 0 {
                self.addresses.remove(&place.address);
            }
        }
    }
}

impl FromOne {
    /// The address with the highest value loses a connection. Compares pending connections per
    /// admission token, then the age of the oldest. Without the age, a flood from changing
    /// addresses would make each new connection evict the previous one.
    fn crowd(&self) -> (usize, Option<Reverse<u64>>) {
        let weight = match self.is_known {
            true => 1,
            false => NEWCOMERS_OF_ONE_MAX,
        };
        let oldest = self.newcomers.keys().next().copied();
        (weight * self.newcomers.len(), oldest.map(Reverse))
    }
}

impl Place {
    /// Marks the connection as established, so that it cannot be evicted.
    pub fn keep(&self) {
        self.places.lock().keep(self);
    }

    /// As [`Place::keep`], for a user.
    ///
    /// # Errors
    /// When the user has reached the per-user connection limit.
    pub fn keep_for(&self, user: &Arc<str>) -> Result<(), Full> {
        let mut taken = self.places.lock();
        let held = taken.users.get(user).copied().unwrap_or_default();
        let limit = taken.limit(self.places.max, held);
        if held >= limit {
            return Err(Full { limit });
        }
        if self.user.set(user.clone()).is_ok() {
            taken.users.insert(user.clone(), held + 1);
            taken.leave(self);
        }
        Ok(())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.places.lock();
        taken.count -= 1;
        match self.user.get() {
            None => taken.leave(self),
            Some(user) => {
                if let Some(held) = taken.users.get_mut(user) {
                    *held -= 1;
                    if *held == 0 {
                        taken.users.remove(user);
                    }
                }
            }
        }
        drop(taken);
        self.places.freed.notify_one();
    }
}

/// Returns the key for per-address limits. For IPv6 that is the /64 network, because one client
/// controls all addresses in it.
pub(crate) fn network(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V4(ip) => IpAddr::V4(ip),
        IpAddr::V6(ip) => {
            let network = ip.to_bits() >> 64 << 64;
            IpAddr::V6(Ipv6Addr::from_bits(network))
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    /// Returns `None` if taking a slot would wait.
    fn take(places: &Arc<Places>, from: u8) -> Option<Result<Place, Full>> {
        places.take(ip(from), false).now_or_never()
    }

    fn taken(places: &Arc<Places>, from: u8) -> Place {
        take(places, from).expect("at once").expect("a place")
    }

    #[test]
    fn an_address_and_a_user_have_half_of_what_others_left_at_most() {
        let places = Arc::new(Places::new(1_000));
        for users in [false, true] {
            let mut all = Vec::new();
            for (one, limit) in (0..).zip([500, 250, 125, 62]) {
                let held = all.len();
                // Authenticated users may all share one address.
                let from = if users { 9 } else { one };
                let user: Arc<str> = one.to_string().into();
                let refused = loop {
                    let place = match take(&places, from).expect("at once") {
                        Ok(place) => place,
                        Err(full) => break full,
                    };
                    if users && let Err(full) = place.keep_for(&user) {
                        break full;
                    }
                    place.keep();
                    all.push(place);
                };
                assert_eq!((all.len() - held, refused.limit), (limit, limit));
            }
        }
    }

    #[test]
    fn the_oldest_newcomer_of_whoever_has_most_gives_way_and_nobody_who_has_begun() {
        let places = Arc::new(Places::new(100));
        let mut silent: Vec<Place> = (0..49).map(|_| taken(&places, 1)).collect();
        let honest: Vec<Place> = (0..51).map(|n| taken(&places, 2 + n)).collect();
        for place in &honest[1..] {
            place.keep();
        }
        assert!(take(&places, 99).is_none(), "until the other one is gone");
        assert!(silent[0].given_up.is_cancelled());
        assert!(!silent[1].given_up.is_cancelled() && !honest[0].given_up.is_cancelled());
        silent.remove(0);
        let new = taken(&places, 99);
        for place in silent.iter().chain([&new, &honest[0]]) {
            place.keep();
        }
        let full = take(&places, 98).expect("at once").err();
        assert_eq!(full, Some(Full { limit: 100 }));
    }

    #[test]
    fn among_ever_new_addresses_the_oldest_gives_way_and_not_those_of_a_known_one() {
        let places = Arc::new(Places::new(100));
        let known = |_| places.take(ip(0), true).now_or_never()?.ok();
        let known: Vec<Place> = (1..NEWCOMERS_OF_ONE_MAX).filter_map(known).collect();
        let mut addresses = 1..=u8::MAX;
        let first = addresses.by_ref().take(100 - known.len());
        let mut flood: Vec<Place> = first.map(|from| taken(&places, from)).collect();
        for from in addresses {
            let mut new = Box::pin(places.take(ip(from), false));
            assert!(new.as_mut().now_or_never().is_none(), "until one is gone");
            assert!(flood.remove(0).given_up.is_cancelled(), "for {from}");
            flood.push(new.now_or_never().expect("at once").expect("a place"));
        }
        drop((known, flood));
        assert_eq!(places.lock().newcomers, 0);
    }

    #[test]
    fn as_many_give_way_as_have_to_when_others_have_begun_since() {
        let places = Arc::new(Places::new(100));
        let mut silent: Vec<Place> = (0..45).map(|_| taken(&places, 1)).collect();
        let begun: Vec<Place> = (0..50).map(|_| taken(&places, 2)).collect();
        begun.iter().for_each(Place::keep);
        let mut new = Box::pin(places.take(ip(1), false));
        let mut gone = 0;
        while new.as_mut().now_or_never().is_none() {
            let before = silent.len();
            silent.retain(|place| !place.given_up.is_cancelled());
            assert!(silent.len() < before, "nobody was told to go");
            gone += before - silent.len();
        }
        // The address keeps a quarter of all slots.
        assert_eq!((gone, silent.len()), (21, 24));
    }

    #[test]
    fn all_addresses_of_an_ipv6_network_are_one() {
        let same = ["2001:db8:1:2::1", "2001:db8:1:2:ffff::", "2001:db8:1:3::1"];
        let same = same.map(|ip| network(ip.parse().expect("an address")));
        assert_eq!(same[0], same[1]);
        assert_ne!(same[0], same[2]);
        let mapped = "::ffff:10.0.0.1".parse().expect("an address");
        assert_eq!(network(mapped), ip(1));
    }
}
