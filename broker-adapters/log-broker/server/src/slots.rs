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
pub(crate) struct Slots {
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
    pending: usize,
    next: u64,
    addresses: HashMap<IpAddr, AddressSlots>,
    users: HashMap<Arc<str>, usize>,
}

/// The connections from one address. Those of authenticated users are excluded, so that a user with
/// many connections does not lock out other users at that address.
#[derive(Default)]
struct AddressSlots {
    count: usize,
    /// The eviction signals of the pending connections, oldest first.
    pending: BTreeMap<u64, CancellationToken>,
    /// A client with some permission has connected from this address.
    is_known: bool,
}

/// The slot of one connection, released on drop.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    number: u64,
    address: IpAddr,
    /// The user, once the client has authenticated as one.
    user: OnceLock<Arc<str>>,
    /// Cancelled when the connection is evicted.
    pub evicted: CancellationToken,
}

/// No slot is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full {
    /// The limit that was reached: the total, or that of one user or address.
    pub limit: usize,
}

impl Slots {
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
    /// the address that [has the most](AddressSlots::eviction_rank). Only one task may call this.
    ///
    /// # Cancellation
    /// An eviction that was already signalled still happens.
    pub async fn take(self: &Arc<Self>, ip: IpAddr, is_known: bool) -> Result<Slot, Full> {
        let address = network(ip);
        loop {
            if let Some(slot) = self.try_take(address, is_known) {
                return Ok(slot);
            }
            // This can repeat, if the address is above a limit that has since shrunk.
            self.lock().evict_for(address, self.max)?;
            // The wait is short, because an evicted connection is dropped immediately.
            self.freed.notified().await;
        }
    }

    fn try_take(self: &Arc<Self>, address: IpAddr, is_known: bool) -> Option<Slot> {
        let mut taken = self.lock();
        if taken.count >= self.max || taken.is_full(address, self.max) {
            return None;
        }
        let (number, evicted) = (taken.next, CancellationToken::new());
        taken.next += 1;
        taken.count += 1;
        taken.pending += 1;
        let from = taken.addresses.entry(address).or_default();
        from.count += 1;
        from.is_known = is_known;
        from.pending.insert(number, evicted.clone());
        Some(Slot {
            slots: self.clone(),
            number,
            address,
            user: OnceLock::new(),
            evicted,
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
        let others = self.count.saturating_sub(own + self.pending);
        share_of(max, others, 2).max(CONNECTIONS_LEAST).min(max)
    }

    /// Whether an address has reached its limit.
    fn is_full(&self, address: IpAddr, max: usize) -> bool {
        self.addresses.get(&address).is_some_and(|from| {
            let begun = from.count.saturating_sub(from.pending.len());
            from.count >= self.limit(max, begun)
        })
    }

    /// Evicts a pending connection to free a slot for `address`.
    fn evict_for(&mut self, address: IpAddr, max: usize) -> Result<(), Full> {
        let held = self.addresses.get(&address).map_or(0, |from| from.count);
        let (limit, from) = match self.is_full(address, max) {
            true => (held, self.addresses.get_mut(&address)),
            false => {
                let most = self.addresses.values_mut();
                (max, most.max_by_key(|from| from.eviction_rank()))
            }
        };
        let oldest = from.and_then(|from| from.pending.pop_first());
        let (_, evicted) = oldest.ok_or(Full { limit })?;
        self.pending -= 1;
        evicted.cancel();
        Ok(())
    }

    fn establish(&mut self, slot: &Slot) {
        if let Some(from) = self.addresses.get_mut(&slot.address)
            && from.pending.remove(&slot.number).is_some()
        {
            self.pending -= 1;
        }
    }

    /// Stops counting a slot against its address.
    fn leave(&mut self, slot: &Slot) {
        self.establish(slot);
        if let Some(from) = self.addresses.get_mut(&slot.address) {
            from.count -= 1;
            if from.count == 0 {
                self.addresses.remove(&slot.address);
            }
        }
    }
}

impl AddressSlots {
    /// The address with the highest value loses a connection. Compares pending connections per
    /// admission token, then the age of the oldest. Without the age, a flood from changing
    /// addresses would make each new connection evict the previous one.
    fn eviction_rank(&self) -> (usize, Option<Reverse<u64>>) {
        let weight = match self.is_known {
            true => 1,
            false => NEWCOMERS_OF_ONE_MAX,
        };
        let oldest = self.pending.keys().next().copied();
        (weight * self.pending.len(), oldest.map(Reverse))
    }
}

impl Slot {
    /// Marks the connection as established, so that it cannot be evicted.
    pub fn establish(&self) {
        self.slots.lock().establish(self);
    }

    /// As [`Slot::establish`], for a user.
    ///
    /// # Errors
    /// When the user has reached the per-user connection limit.
    pub fn establish_for(&self, user: &Arc<str>) -> Result<(), Full> {
        let mut taken = self.slots.lock();
        let held = taken.users.get(user).copied().unwrap_or_default();
        let limit = taken.limit(self.slots.max, held);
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

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.slots.lock();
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
        self.slots.freed.notify_one();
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
    fn take(slots: &Arc<Slots>, from: u8) -> Option<Result<Slot, Full>> {
        slots.take(ip(from), false).now_or_never()
    }

    fn taken(slots: &Arc<Slots>, from: u8) -> Slot {
        take(slots, from).expect("at once").expect("a place")
    }

    #[test]
    fn an_address_and_a_user_have_half_of_what_others_left_at_most() {
        let slots = Arc::new(Slots::new(1_000));
        for users in [false, true] {
            let mut all = Vec::new();
            for (one, limit) in (0..).zip([500, 250, 125, 62]) {
                let held = all.len();
                // Authenticated users may all share one address.
                let from = if users { 9 } else { one };
                let user: Arc<str> = one.to_string().into();
                let refused = loop {
                    let slot = match take(&slots, from).expect("at once") {
                        Ok(slot) => slot,
                        Err(full) => break full,
                    };
                    if users && let Err(full) = slot.establish_for(&user) {
                        break full;
                    }
                    slot.establish();
                    all.push(slot);
                };
                assert_eq!((all.len() - held, refused.limit), (limit, limit));
            }
        }
    }

    #[test]
    fn eviction_takes_the_oldest_pending_connection_of_the_busiest_address() {
        let slots = Arc::new(Slots::new(100));
        let mut silent: Vec<Slot> = (0..49).map(|_| taken(&slots, 1)).collect();
        let honest: Vec<Slot> = (0..51).map(|n| taken(&slots, 2 + n)).collect();
        for slot in &honest[1..] {
            slot.establish();
        }
        assert!(take(&slots, 99).is_none(), "until the other one is gone");
        assert!(silent[0].evicted.is_cancelled());
        assert!(!silent[1].evicted.is_cancelled() && !honest[0].evicted.is_cancelled());
        silent.remove(0);
        let new = taken(&slots, 99);
        for slot in silent.iter().chain([&new, &honest[0]]) {
            slot.establish();
        }
        let full = take(&slots, 98).expect("at once").err();
        assert_eq!(full, Some(Full { limit: 100 }));
    }

    #[test]
    fn changing_addresses_evict_their_oldest_and_spare_known_ones() {
        let slots = Arc::new(Slots::new(100));
        let known = |_| slots.take(ip(0), true).now_or_never()?.ok();
        let known: Vec<Slot> = (1..NEWCOMERS_OF_ONE_MAX).filter_map(known).collect();
        let mut addresses = 1..=u8::MAX;
        let first = addresses.by_ref().take(100 - known.len());
        let mut flood: Vec<Slot> = first.map(|from| taken(&slots, from)).collect();
        for from in addresses {
            let mut new = Box::pin(slots.take(ip(from), false));
            assert!(new.as_mut().now_or_never().is_none(), "until one is gone");
            assert!(flood.remove(0).evicted.is_cancelled(), "for {from}");
            flood.push(new.now_or_never().expect("at once").expect("a place"));
        }
        drop((known, flood));
        assert_eq!(slots.lock().pending, 0);
    }

    #[test]
    fn an_address_over_its_shrunken_limit_loses_all_excess_connections() {
        let slots = Arc::new(Slots::new(100));
        let mut silent: Vec<Slot> = (0..45).map(|_| taken(&slots, 1)).collect();
        let begun: Vec<Slot> = (0..50).map(|_| taken(&slots, 2)).collect();
        begun.iter().for_each(Slot::establish);
        let mut new = Box::pin(slots.take(ip(1), false));
        let mut gone = 0;
        while new.as_mut().now_or_never().is_none() {
            let before = silent.len();
            silent.retain(|slot| !slot.evicted.is_cancelled());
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
