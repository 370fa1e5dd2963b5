//! Who has which of the connections. Nobody takes them all, and whoever has not begun gives way.
//!
//! A connection begins when its client is known: by its log-in, or by its first request where nobody logs in.
//! Until then it keeps its place only as long as nobody else needs one, so that silent connections lock nobody
//! out, however many there are.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use outbox_log_broker::share_of;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::limits::{CONNECTIONS_LEAST, NEWCOMERS_OF_ONE_MAX};

/// The places of one broker.
pub(crate) struct Places {
    /// Connections at a time.
    pub max: usize,
    taken: Mutex<Taken>,
    /// A place has become free.
    freed: Notify,
}

#[derive(Default)]
struct Taken {
    count: usize,
    /// Those of them that have not begun, and were not told to go.
    newcomers: usize,
    next: u64,
    addresses: HashMap<IpAddr, FromOne>,
    users: HashMap<Arc<str>, usize>,
}

/// The connections from one address, but for those of users: whoever has many keeps nobody else away who comes from there too.
#[derive(Default)]
struct FromOne {
    count: usize,
    /// Those that have not begun, oldest first, and how they are told to go.
    newcomers: BTreeMap<u64, CancellationToken>,
    /// A client with a right has come from there.
    is_known: bool,
}

/// The place of one connection, free again when this is dropped.
pub(crate) struct Place {
    places: Arc<Places>,
    number: u64,
    address: IpAddr,
    /// Whose it is, once it has begun and where users are told apart.
    user: OnceLock<Arc<str>>,
    /// Somebody else needs it.
    pub given_up: CancellationToken,
}

/// Why there is no place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full {
    /// The most that there may be: of all, or of one.
    pub limit: usize,
}

impl Places {
    /// So many connections at a time.
    pub fn new(max: usize) -> Self {
        Self {
            max,
            taken: Mutex::default(),
            freed: Notify::new(),
        }
    }

    /// A place for a client that has connected from `ip`, if need be that of another one which has not begun:
    /// the oldest from the same address if that has as many as it may have, and otherwise from the address
    /// that [has most of them](FromOne::crowd). To be called by one task only.
    ///
    /// # Cancellation
    /// Whoever was told to go goes.
    pub async fn take(self: &Arc<Self>, ip: IpAddr, is_known: bool) -> Result<Place, Full> {
        let address = network(ip);
        loop {
            if let Some(place) = self.try_take(address, is_known) {
                return Ok(place);
            }
            // More than one, if the address has more than it may have by now.
            self.lock().make_way(address, self.max)?;
            // Soon: whoever gives way is dropped without waiting for anything.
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
    /// Most connections of one user, or from one address, that has begun so many: half of what all others left who have begun. So
    /// however many take all that they can get, there is room for the next.
    fn limit(&self, max: usize, own: usize) -> usize {
        let others = self.count.saturating_sub(own + self.newcomers);
        share_of(max, others, 2).max(CONNECTIONS_LEAST).min(max)
    }

    /// Whether one address has as many as it may have.
    fn is_full(&self, address: IpAddr, max: usize) -> bool {
        self.addresses.get(&address).is_some_and(|from| {
            let begun = from.count.saturating_sub(from.newcomers.len());
            from.count >= self.limit(max, begun)
        })
    }

    /// Tells somebody to go, so that there is a place for `address`.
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

    /// It no longer counts for its address.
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
    /// The address with the greatest gives way: its newcomers for each ticket that it has, and among equals the age of its oldest. Without
    /// the age, a flood from ever new addresses would have each connection give way to the next.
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
    /// The client has begun, and keeps its place.
    pub fn keep(&self) {
        self.places.lock().keep(self);
    }

    /// As [`Place::keep`], for a user.
    ///
    /// # Errors
    /// When the user has as many connections as one may have.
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

/// What counts as one address: of IPv6 the network, for whoever has one has all addresses in it.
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

    /// What is known at once.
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
                // Whoever logs in may come from the same address as all others.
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
        // A quarter of all is left to the address.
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
