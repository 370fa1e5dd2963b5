//! The committed offsets of all groups, with their owners and their size in a checkpoint.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::tables::groups::CommittedOffset;
use crate::tables::sharded_map::ShardedMap;
use crate::tables::shares::{Shares, Taken};
use crate::tables::weight;

/// By topic and partition.
pub(crate) type GroupOffsets = BTreeMap<PartitionKey, CommittedOffset>;

type PartitionKey = (Arc<str>, u32);

/// The offsets of every group, by its name. No group is empty.
#[derive(Debug, Default)]
pub(crate) struct Offsets {
    groups: ShardedMap<Group>,
    /// The groups that have committed something for a topic. No set is empty.
    by_topic: HashMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// The quota usage of offsets and group names.
    shares: Shares,
}

/// A group's offsets and owner.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    /// The user that committed first, if the server identifies users.
    pub owner: Option<Arc<str>>,
    pub offsets: GroupOffsets,
}

impl Offsets {
    /// The number of offsets and their size in a checkpoint.
    pub fn taken(&self) -> Taken {
        self.shares.all()
    }

    /// The usage of one user.
    pub fn taken_by(&self, user: &Arc<str>) -> Taken {
        self.shares.of(Some(user))
    }

    /// The usage of all other users.
    pub fn taken_by_others(&self, user: &Arc<str>) -> Taken {
        self.shares.of_others(user)
    }

    /// A group's owner, or `user` if the group is new.
    pub fn owner<'a>(&'a self, group: &str, user: Option<&'a Arc<str>>) -> Option<&'a Arc<str>> {
        match self.groups.get(group) {
            Some(group) => group.owner.as_ref(),
            None => user,
        }
    }

    /// The offsets of a group.
    pub fn get(&self, group: &str) -> Option<&GroupOffsets> {
        self.groups.get(group).map(|group| &group.offsets)
    }

    /// Whether a group has committed nothing since `before_ms`, but did before.
    pub fn is_idle(&self, group: &str, before_ms: i64) -> bool {
        let offsets = self.get(group);
        offsets.is_some_and(|all| all.values().all(|o| o.committed_ms < before_ms))
    }

    /// Every group, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &GroupOffsets)> {
        self.groups
            .iter()
            .map(|(name, group)| (name, &group.offsets))
    }

    /// A snapshot of all groups.
    pub fn snapshot(&self) -> ShardedMap<Group> {
        self.groups.clone()
    }

    /// The checkpoint size of a group's offset for a partition, or 0 if it has none.
    pub fn held_bytes(&self, group: &str, key: &PartitionKey) -> usize {
        let held = self.get(group).and_then(|offsets| offsets.get(key));
        held.map_or(0, |held| weight::offset(group, &key.0, &held.metadata))
    }

    /// Makes `user` the owner of a group, if the group is new.
    pub fn own(&mut self, group: &Arc<str>, user: &Arc<str>) {
        if self.groups.get(group).is_none() {
            let bytes = Taken::bytes(weight::owner(group, user));
            self.shares.take(Some(user), bytes);
            self.groups.get_or_default(group).owner = Some(user.clone());
        }
    }

    /// A group commits.
    pub fn set(&mut self, name: &Arc<str>, key: PartitionKey, offset: CommittedOffset) {
        let topic = key.0.clone();
        let weigh = |offset: &CommittedOffset| weight::offset(name, &topic, &offset.metadata);
        let more = taken(weigh(&offset));
        let group = self.groups.get_or_default(name);
        let old = group.offsets.insert(key, offset);
        let owner = group.owner.as_ref();
        self.shares.take(owner, more);
        match old {
            Some(old) => self.shares.give_back(owner, taken(weigh(&old))),
            None => {
                let groups = self.by_topic.entry(topic.clone()).or_default();
                groups.insert(name.clone());
            }
        }
    }

    /// Deletes a group's offset for one partition, or for all.
    pub fn forget(&mut self, group: &Arc<str>, of: Option<&PartitionKey>) {
        self.retain(group, |key| of.is_some_and(|of| of != key));
    }

    /// Deletes a topic's offsets. This blocks the log, so it visits only the groups that have read
    /// the topic.
    pub fn forget_topic(&mut self, name: &Arc<str>) {
        for group in self.by_topic.get(name).cloned().into_iter().flatten() {
            self.retain(&group, |(topic, _)| topic != name);
        }
    }

    /// Deletes the offsets of a group for which `stays` is false.
    fn retain(&mut self, name: &Arc<str>, stays: impl Fn(&PartitionKey) -> bool) {
        let Some(group) = self.groups.get_mut(name) else {
            return;
        };
        let (shares, owner) = (&mut self.shares, group.owner.as_ref());
        let mut left = BTreeSet::new();
        group.offsets.retain(|key, offset| {
            let stays = stays(key);
            if !stays {
                let less = weight::offset(name, &key.0, &offset.metadata);
                shares.give_back(owner, taken(less));
                left.insert(key.0.clone());
            }
            stays
        });
        for topic in left {
            let of_topic = (topic.clone(), 0)..=(topic.clone(), u32::MAX);
            if group.offsets.range(of_topic).next().is_none()
                && let Some(groups) = self.by_topic.get_mut(&topic)
            {
                groups.remove(name);
                if groups.is_empty() {
                    self.by_topic.remove(&topic);
                }
            }
        }
        if group.offsets.is_empty() {
            if let Some(owner) = owner {
                let less = Taken::bytes(weight::owner(name, owner));
                shares.give_back(Some(owner), less);
            }
            self.groups.remove(name);
        }
    }
}

/// The usage of one offset of this size.
fn taken(bytes: usize) -> Taken {
    Taken { count: 1, bytes }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::groups::OffsetCommit;

    #[test]
    fn the_books_are_right_whatever_is_committed_and_forgotten() {
        let mut offsets = Offsets::default();
        let name = |text: &str| Arc::<str>::from(text);
        let set = |offsets: &mut Offsets, group: &str, topic: &str, metadata: &str| {
            let commit = OffsetCommit {
                metadata: metadata.into(),
                ..OffsetCommit::new(topic.into(), 0, 7)
            };
            offsets.set(
                &name(group),
                (name(topic), 0),
                CommittedOffset::of(&commit, 1),
            );
        };
        let (shop, mail) = (name("shop"), name("mail"));
        offsets.own(&name("a"), &shop);
        set(&mut offsets, "a", "t", "long words");
        set(&mut offsets, "a", "t", "short");
        set(&mut offsets, "a", "u", "");
        set(&mut offsets, "b", "t", "\u{1}");
        // This group already has an owner, and the other one permanently has none.
        offsets.own(&name("a"), &mail);
        offsets.own(&name("b"), &mail);
        assert_eq!(offsets.taken_by(&mail), Taken::default());
        let [at, au, bt] = [("a", "t", "short"), ("a", "u", ""), ("b", "t", "\u{1}")]
            .map(|(group, topic, text)| weight::offset(group, topic, text));
        let owned = weight::owner("a", "shop");
        let taken = |count, bytes| Taken { count, bytes };
        assert_eq!(offsets.taken(), taken(3, at + au + bt + owned));
        assert_eq!(offsets.taken_by(&shop), taken(2, at + au + owned));
        offsets.forget_topic(&name("t"));
        assert_eq!(offsets.taken(), taken(1, au + owned));
        assert!(offsets.get("b").is_none(), "no group is without any");
        assert_eq!(offsets.by_topic.len(), 1, "no topic is without any");
        offsets.forget(&name("a"), Some(&(name("u"), 0)));
        assert_eq!(offsets.taken(), Taken::default());
        offsets.own(&name("a"), &mail);
        set(&mut offsets, "a", "t", "");
        offsets.forget(&name("a"), None);
        assert_eq!(
            (offsets.taken(), offsets.taken_by(&mail)),
            Default::default()
        );
        assert!(offsets.by_topic.is_empty());
    }
}
