//! Chooses producers to evict when there are too many, starting with the owner that has the most.

use std::collections::HashMap;

use super::ids::owner;

/// For each owner, the time of last append up to which its producers are evicted.
#[derive(Debug, Default)]
pub(crate) struct Bounds(HashMap<i64, i64>);

impl Bounds {
    /// Computes bounds that evict `goes` of the `idle` producers (id and time of last append): the
    /// longest idle of the largest owners.
    pub fn new(idle: impl Iterator<Item = (i64, i64)>, goes: usize) -> Self {
        let mut owners = HashMap::<i64, Vec<i64>>::new();
        idle.for_each(|(id, ms)| owners.entry(owner(id)).or_default().push(ms));
        let beyond = |level: usize| -> usize {
            owners
                .values()
                .map(|held| held.len().saturating_sub(level))
                .sum()
        };
        // The most that each may keep.
        let (mut level, mut too_high) = (0, owners.values().map(Vec::len).max().unwrap_or(0));
        while level + 1 < too_high {
            let middle = usize::midpoint(level, too_high);
            match beyond(middle) >= goes {
                true => level = middle,
                false => too_high = middle,
            }
        }
        let bounds = owners.into_iter().filter_map(|(owner, mut held)| {
            let last = held.len().checked_sub(level + 1)?;
            Some((owner, *held.select_nth_unstable(last).1))
        });
        Self(bounds.collect())
    }

    /// Whether to evict a producer that last appended at `appended_ms`.
    pub fn forget(&self, id: i64, appended_ms: i64) -> bool {
        self.0
            .get(&owner(id))
            .is_some_and(|bound| appended_ms <= *bound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_owner_is_evicted_first() {
        // Owner 1 has a hundred, all later than the ten of owner 2.
        let many = (0..100).map(|n| (1 + (n << 16), 1_000 + n));
        let few = (0..10).map(|n| (2 + (n << 16), n));
        let left = |goes| {
            let bounds = Bounds::new(many.clone().chain(few.clone()), goes);
            let left = |all: &mut dyn Iterator<Item = (i64, i64)>| {
                all.filter(|(id, ms)| !bounds.forget(*id, *ms)).count()
            };
            (left(&mut many.clone()), left(&mut few.clone()))
        };
        assert_eq!(left(50), (50, 10));
        assert_eq!(left(90), (10, 10));
        assert_eq!(left(100), (5, 5));
        assert_eq!(Bounds::new(std::iter::empty(), 5).0.len(), 0);
    }
}
