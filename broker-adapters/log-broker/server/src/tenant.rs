//! Whom what a client takes counts for, and room of which each has a share.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A user, or an address where nobody logs in.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Tenant {
    User(Arc<str>),
    Address(IpAddr),
}

/// Room for all, of which nobody takes more than his share.
pub(crate) struct Room {
    all: Arc<Semaphore>,
    of_one_max: usize,
    /// The shares of those who are here.
    shares: Mutex<HashMap<Tenant, Weak<Semaphore>>>,
}

/// The room of one tenant, the same for all of its connections.
#[derive(Clone)]
pub(crate) struct Share {
    /// To be taken first: who waits here keeps nobody else waiting.
    pub own: Arc<Semaphore>,
    pub all: Arc<Semaphore>,
    own_max: usize,
}

/// What was taken of it, given back when this is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    own: OwnedSemaphorePermit,
    all: OwnedSemaphorePermit,
}

impl Room {
    /// For so much in all, and so much of each.
    pub fn new(all: usize, of_one_max: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(all)),
            of_one_max,
            shares: Mutex::default(),
        }
    }

    /// What a tenant may take.
    pub fn of(&self, tenant: Tenant) -> Share {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        let known = shares.get(&tenant).and_then(Weak::upgrade);
        let own = known.unwrap_or_else(|| {
            // Whoever is gone leaves nothing behind.
            shares.retain(|_, share| share.strong_count() > 0);
            let share = Arc::new(Semaphore::new(self.of_one_max));
            shares.insert(tenant, Arc::downgrade(&share));
            share
        });
        Share {
            own,
            all: self.all.clone(),
            own_max: self.of_one_max,
        }
    }
}

impl Share {
    /// How much of it is taken.
    pub fn taken(&self) -> usize {
        self.own_max - self.own.available_permits()
    }

    /// Waits for a place.
    pub async fn take(self) -> Option<Held> {
        self.take_after(async {}).await
    }

    /// The same, and for `pause` when it is his own turn: nobody else waits for that.
    pub async fn take_after(self, pause: impl Future<Output = ()>) -> Option<Held> {
        self.take_much(1, pause).await
    }

    /// The same for so much, which is no more than his share.
    pub async fn take_much(self, much: usize, pause: impl Future<Output = ()>) -> Option<Held> {
        let own = self.own.acquire_many_owned(much as u32).await.ok()?;
        pause.await;
        let all = self.all.acquire_many_owned(much as u32).await.ok()?;
        Some(Held { own, all })
    }

    /// So much, if it is free.
    pub fn try_take(self, much: usize) -> Option<Held> {
        let own = self.own.try_acquire_many_owned(much as u32).ok()?;
        let all = self.all.try_acquire_many_owned(much as u32).ok()?;
        Some(Held { own, all })
    }

    /// As [`Share::try_take`]; but who holds nothing gets it whatever others hold, and however much it is. So everybody gets on,
    /// with one thing at a time.
    pub fn try_take_whole(self, much: usize) -> Option<Held> {
        let own = self.own.clone().try_acquire_many_owned(much as u32);
        let all = self.all.clone().try_acquire_many_owned(much as u32);
        if let (Ok(own), Ok(all)) = (own, all) {
            return Some(Held { own, all });
        }
        let own = self.own.try_acquire_many_owned(self.own_max as u32).ok()?;
        let all = self.all.try_acquire_many_owned(0).ok()?;
        Some(Held { own, all })
    }
}

impl Held {
    /// Keeps it to himself alone: others have what they wait for.
    pub fn let_others(&mut self) {
        drop(self.all.split(self.all.num_permits()));
    }

    /// What is held of his own share, and of the room of all.
    pub fn into_parts(self) -> (OwnedSemaphorePermit, OwnedSemaphorePermit) {
        (self.own, self.all)
    }

    /// Gives back all but so much.
    pub fn keep(&mut self, much: usize) {
        for permit in [&mut self.all, &mut self.own] {
            let unused = permit.num_permits().saturating_sub(much);
            drop(permit.split(unused));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_one_share_for_as_long_as_it_is_here() {
        let room = Room::new(3, 2);
        let user = |name: &str| Tenant::User(name.into());
        let mut held = room.of(user("shop")).try_take(2).expect("free");
        assert!(room.of(user("shop")).try_take(1).is_none(), "his share");
        let other = room.of(user("mail")).try_take(1).expect("free");
        assert!(room.of(user("mail")).try_take(1).is_none(), "all of it");
        held.keep(1);
        assert_eq!(room.of(user("shop")).taken(), 1);
        assert!(room.of(user("mail")).try_take(1).is_some());
        assert!(room.of(user("shop")).try_take(1).is_some());
        held.let_others();
        assert!(room.of(user("mail")).try_take(2).is_none(), "his share");
        assert!(room.of(user("shop")).try_take(2).is_none(), "still his");
        assert!(room.of(user("mail")).try_take_whole(3).is_none());
        drop(other);
        let whole = room
            .of(user("mail"))
            .try_take_whole(9)
            .expect("one at a time");
        assert!(room.of(user("mail")).try_take_whole(1).is_none());
        drop((held, whole));
        let _ = room.of(user("else"));
        assert_eq!(room.shares.lock().expect("no panic").len(), 1);
        assert_eq!(room.all.available_permits(), 3);
    }
}
