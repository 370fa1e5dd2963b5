//! What has been taken of something that is bounded: by all, and by each user, so that nobody takes the room of all
//! others.

use std::collections::HashMap;
use std::ops::{AddAssign, SubAssign};
use std::sync::Arc;

/// How much has been taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    /// How many.
    pub count: usize,
    /// What they take, in bytes.
    pub bytes: usize,
}

/// The most that one may have of `max`, of which others have taken so much: the `share`-th part of what they left. So however many
/// take all that they can get, there is something left for the next.
pub fn share_of(max: usize, others: usize, share: usize) -> usize {
    max.saturating_sub(others) / share
}

/// What all have taken, and each user of it.
#[derive(Debug, Default)]
pub struct Shares {
    all: Taken,
    /// Nobody is here without anything.
    users: HashMap<Arc<str>, Taken>,
}

impl Taken {
    /// Nothing but bytes.
    pub fn bytes(bytes: usize) -> Self {
        Self { count: 0, bytes }
    }
}

impl Shares {
    /// What all have taken.
    pub fn all(&self) -> Taken {
        self.all
    }

    /// What a user has taken; nothing when users are not told apart.
    pub fn of(&self, user: Option<&Arc<str>>) -> Taken {
        let taken = user.and_then(|user| self.users.get(user));
        taken.copied().unwrap_or_default()
    }

    /// What others than this user have taken.
    pub fn of_others(&self, user: &Arc<str>) -> Taken {
        let mut others = self.all;
        others -= self.of(Some(user));
        others
    }

    /// More is taken for `user`, or for nobody in particular.
    pub fn take(&mut self, user: Option<&Arc<str>>, more: Taken) {
        self.all += more;
        if let Some(user) = user {
            match self.users.get_mut(user) {
                Some(taken) => *taken += more,
                None => drop(self.users.insert(user.clone(), more)),
            }
        }
    }

    /// What was taken for `user` is given back.
    pub fn give_back(&mut self, user: Option<&Arc<str>>, less: Taken) {
        self.all -= less;
        let Some(user) = user else {
            return;
        };
        if let Some(taken) = self.users.get_mut(user) {
            *taken -= less;
            if *taken == Taken::default() {
                self.users.remove(user);
            }
        }
    }
}

impl AddAssign for Taken {
    fn add_assign(&mut self, more: Self) {
        self.count += more.count;
        self.bytes += more.bytes;
    }
}

impl SubAssign for Taken {
    fn sub_assign(&mut self, less: Self) {
        self.count -= less.count;
        self.bytes -= less.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn however_many_take_all_they_can_get_something_is_left_for_the_next() {
        let (mut taken, max) = (0, 50_000);
        let shares: Vec<usize> = (0..10)
            .map(|_| {
                let share = share_of(max, taken, 4);
                taken += share;
                share
            })
            .collect();
        assert_eq!((shares[0], shares[3]), (12_500, 5_273));
        assert!(shares[9] > 900, "{shares:?}");
    }

    #[test]
    fn what_one_takes_counts_for_him_and_for_all_and_leaves_nothing_behind() {
        let (mut shares, shop) = (Shares::default(), Arc::<str>::from("shop"));
        let taken = |count, bytes| Taken { count, bytes };
        shares.take(Some(&shop), taken(1, 10));
        shares.take(Some(&shop), Taken::bytes(5));
        shares.take(None, taken(2, 7));
        assert_eq!(
            (shares.of(Some(&shop)), shares.all()),
            (taken(1, 15), taken(3, 22))
        );
        assert_eq!(shares.of(None), Taken::default());
        assert_eq!(shares.of_others(&shop), taken(2, 7));
        shares.give_back(None, taken(2, 7));
        shares.give_back(Some(&shop), taken(1, 15));
        assert_eq!(shares.all(), Taken::default());
        assert!(shares.users.is_empty());
    }
}
