//! Tracks the total and per-user usage of a limited resource, so that one user cannot exhaust it.

use std::collections::HashMap;
use std::ops::{AddAssign, SubAssign};
use std::sync::Arc;

/// The usage of a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    /// How many.
    pub count: usize,
    /// What they take, in bytes.
    pub bytes: usize,
}

/// One user's limit: 1/`share` of what `others` have left of `max`. However many users reach their
/// limit, some is left for the next.
pub fn share_of(max: usize, others: usize, share: usize) -> usize {
    max.saturating_sub(others) / share
}

/// Total and per-user usage.
#[derive(Debug, Default)]
pub struct Shares {
    all: Taken,
    /// Users without usage have no entry.
    users: HashMap<Arc<str>, Taken>,
}

impl Taken {
    /// A usage of only bytes.
    pub fn bytes(bytes: usize) -> Self {
        Self { count: 0, bytes }
    }
}

impl Shares {
    /// The total usage.
    pub fn all(&self) -> Taken {
        self.all
    }

    /// The usage of `user`, or zero for `None`.
    pub fn of(&self, user: Option<&Arc<str>>) -> Taken {
        let taken = user.and_then(|user| self.users.get(user));
        taken.copied().unwrap_or_default()
    }

    /// The usage of all other users.
    pub fn of_others(&self, user: &Arc<str>) -> Taken {
        let mut others = self.all;
        others -= self.of(Some(user));
        others
    }

    /// Adds usage to the total, and to `user` if there is one.
    pub fn take(&mut self, user: Option<&Arc<str>>, more: Taken) {
        self.all += more;
        if let Some(user) = user {
            match self.users.get_mut(user) {
                Some(taken) => *taken += more,
                None => drop(self.users.insert(user.clone(), more)),
            }
        }
    }

    /// Releases usage that was added for `user`.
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
    fn usage_counts_per_user_and_in_total_until_released() {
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
