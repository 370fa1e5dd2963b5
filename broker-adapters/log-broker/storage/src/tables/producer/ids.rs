//! The ids that are issued to producers.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use crate::base::checksum::crc32c;
use crate::limits::{PRODUCER_ID_MAX, PRODUCER_IDS_A_SECOND, PRODUCERS_MAX, PRODUCERS_SHARES};

/// An id modulo this identifies its owner, so no owner is stored. Without owners, one user could
/// use another's id, and the victim's batches would be dropped as duplicates.
const OWNERS: i64 = 1 << 16;

/// Ids go up, and are never issued twice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProducerIds {
    /// No id from this one on was issued.
    next: i64,
    /// Recently issued ids with their times. Their first batch may still be in flight.
    recent: BTreeMap<i64, i64>,
    /// The same ids, by owner.
    #[serde(skip)]
    owners: HashMap<i64, BTreeSet<i64>>,
    /// When the last one was issued, or the log was opened, in ms.
    #[serde(default)]
    as_of_ms: Option<i64>,
    /// Lower ids do not encode an owner. `None` in a checkpoint of a release whose ids never did.
    #[serde(default)]
    owned_from: Option<i64>,
}

impl ProducerIds {
    /// The ids of a new log. They start at a random value, so that a client with an id from an
    /// earlier log at this address is not mistaken for another.
    pub fn fresh(random: u64) -> Self {
        Self {
            // Far below 2⁵³, up to which every client can represent them.
            next: ((random & 0xf_ffff) << 32) as i64,
            recent: BTreeMap::new(),
            owners: HashMap::new(),
            as_of_ms: None,
            owned_from: Some(0),
        }
    }

    /// Skips ids when the log is opened. It may be an old copy, whose original has since issued ids
    /// that are still in use. This skips as many as the original can have issued.
    pub fn resume(&mut self, wall_ms: i64) {
        // Ids of log format 1 have no owner. They include those replayed from the WAL.
        self.owned_from.get_or_insert(self.next);
        let away = self
            .as_of_ms
            .map_or(0, |as_of| wall_ms.saturating_sub(as_of).max(0));
        let passed = (away / 1000 + 1)
            .saturating_mul(PRODUCER_IDS_A_SECOND)
            .saturating_mul(OWNERS);
        // Up to there every client can represent them.
        if self.next.saturating_add(passed) < PRODUCER_ID_MAX {
            self.next += passed;
        }
        self.as_of_ms = Some(wall_ms);
    }

    /// The form in a checkpoint.
    pub fn to_record(&self) -> Self {
        Self {
            recent: self.recent.clone(),
            // Rebuilt from the other fields.
            owners: HashMap::new(),
            ..*self
        }
    }

    /// As a checkpoint holds them.
    pub fn from_record(record: &Self) -> Self {
        let mut owners = HashMap::<_, BTreeSet<_>>::new();
        for &id in record.recent.keys() {
            owners.entry(owner(id)).or_default().insert(id);
        }
        Self {
            owners,
            ..record.clone()
        }
    }

    /// The next id for `user`, when `given` ones are about to be issued before it.
    pub fn next(&self, given: i64, user: Option<&str>) -> i64 {
        let free = (self.next + OWNERS - 1) / OWNERS + given;
        free * OWNERS + owner_tag(user)
    }

    /// Whether an id belongs to `user` or has no owner.
    pub fn may_use(&self, id: i64, user: &str) -> bool {
        let owned = self.owned_from.is_some_and(|from| id >= from);
        !owned || [NO_OWNER, owner_tag(Some(user))].contains(&owner(id))
    }

    /// Notes that `id` is issued.
    pub fn give(&mut self, id: i64, wall_ms: i64) {
        self.next = self.next.max(id + 1);
        self.as_of_ms = self.as_of_ms.max(Some(wall_ms));
        self.recent.insert(id, wall_ms);
        let own = self.owners.entry(owner(id)).or_default();
        own.insert(id);
        let too_many = owner(id) != NO_OWNER && own.len() > PRODUCERS_MAX / PRODUCERS_SHARES;
        let oldest = own.first().copied().filter(|_| too_many);
        oldest.into_iter().for_each(|oldest| self.remove(oldest));
        while self.recent.len() > PRODUCERS_MAX
            && let Some((&oldest, _)) = self.recent.first_key_value()
        {
            self.remove(oldest);
        }
    }

    fn remove(&mut self, id: i64) {
        self.recent.remove(&id);
        if let Some(own) = self.owners.get_mut(&owner(id)) {
            own.remove(&id);
            if own.is_empty() {
                self.owners.remove(&owner(id));
            }
        }
    }

    /// Whether it was issued recently.
    pub fn is_recent(&self, id: i64) -> bool {
        self.recent.contains_key(&id)
    }

    /// Forgets those issued before `bound_ms`.
    pub fn forget(&mut self, bound_ms: i64) {
        while let Some((&first, given_ms)) = self.recent.first_key_value()
            && *given_ms <= bound_ms
        {
            self.remove(first);
        }
    }
}

/// The owner tag of anonymous users.
pub(super) const NO_OWNER: i64 = 0;

/// The owner tag in an id.
pub(super) fn owner(id: i64) -> i64 {
    id % OWNERS
}

/// The owner tag of a user.
fn owner_tag(user: Option<&str>) -> i64 {
    user.map_or(NO_OWNER, |user| {
        1 + i64::from(crc32c(user.as_bytes())) % (OWNERS - 1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_its_users_and_never_given_out_twice() {
        let mut ids = ProducerIds::fresh(7);
        let mut last = -1;
        for user in [Some("shop"), None, Some("mail"), Some("shop")] {
            let (first, second) = (ids.next(0, user), ids.next(1, user));
            assert!(last < first && first < second);
            for other in ["shop", "mail"] {
                let may = user.is_none_or(|user| user == other);
                assert_eq!(ids.may_use(second, other), may, "{user:?} and {other}");
            }
            ids.give(first, 0);
            ids.give(second, 0);
            last = second;
        }
    }

    #[test]
    fn a_log_that_was_restored_gives_out_no_id_a_second_time() {
        let mut ids = ProducerIds::fresh(7);
        ids.resume(1_000);
        let mut copy = ids.clone();
        let mut last = 0;
        // An hour of a busy log.
        for n in 0..100_000 {
            last = ids.next(0, None);
            ids.give(last, 1_000 + n * 36);
        }
        copy.resume(1_000 + 3_600_000);
        assert!(copy.next(0, None) > last);
        // Opened every minute for thirty years, it still has some left.
        for minute in 0..30 * 365 * 24 * 60 {
            copy.resume(3_601_000 + minute * 60_000);
        }
        assert!(copy.next(0, None) + (1 << 40) < PRODUCER_ID_MAX);
    }

    #[test]
    fn a_user_with_many_new_ids_evicts_only_its_own() {
        let mut ids = ProducerIds::fresh(7);
        let first = ids.next(0, Some("mail"));
        ids.give(first, 0);
        let mut last = 0;
        for _ in 0..2 * PRODUCERS_MAX {
            last = ids.next(0, Some("shop"));
            ids.give(last, 0);
        }
        assert!(ids.is_recent(first) && ids.is_recent(last));
        assert_eq!(ids.recent.len(), 1 + PRODUCERS_MAX / PRODUCERS_SHARES);
        assert_eq!(ProducerIds::from_record(&ids), ids);
        ids.forget(0);
        assert!(ids.recent.is_empty() && ids.owners.is_empty());
    }

    #[test]
    fn ids_of_an_earlier_program_are_still_taken() {
        let old = "{\"next\":100000,\"recent\":{}}";
        let old: ProducerIds = serde_json::from_str(old).expect("a record");
        let mut ids = ProducerIds::from_record(&old);
        // As a replay of the WAL does.
        ids.give(100_001, 0);
        ids.resume(0);
        assert!(ids.may_use(100_001, "shop"));
        assert!(ids.may_use(99_999, "shop"));
        assert!(!ids.may_use(ids.next(0, Some("mail")), "shop"));
    }
}
