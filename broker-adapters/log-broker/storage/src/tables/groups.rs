//! What consumer groups have committed, and whether there is room for more.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::base::error::AppendError;
use crate::limits;
use crate::tables::Tables;
use crate::tables::shares::{Taken, share_of};
use crate::tables::weight;
use crate::wal::Entry;

/// The next offset that a group wants to read of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCommit {
    /// The topic.
    pub topic: Arc<str>,
    /// The id of the topic that was read, if the consumer supplies it. Nothing is committed if the
    /// topic was recreated since. The id is not stored.
    #[serde(skip)]
    pub topic_id: Option<Uuid>,
    /// The partition.
    pub partition: u32,
    /// The next offset to read.
    pub next_offset: i64,
    /// Epoch of the leader that the last record was read from, if the consumer supplies it.
    pub leader_epoch: Option<i32>,
    /// The consumer's metadata, at most [`limits::OFFSET_METADATA_BYTES_MAX`] bytes.
    pub metadata: Arc<str>,
}

impl OffsetCommit {
    /// A commit of nothing but the offset.
    pub fn new(topic: Arc<str>, partition: u32, next_offset: i64) -> Self {
        Self {
            topic,
            topic_id: None,
            partition,
            next_offset,
            leader_epoch: None,
            metadata: "".into(),
        }
    }

    /// Runs the checks that do not need the log's state.
    pub(crate) fn check(&self) -> Result<(), AppendError> {
        let (bytes, limit) = (self.metadata.len(), limits::OFFSET_METADATA_BYTES_MAX);
        if bytes > limit {
            let text = format!("offset metadata of {bytes} bytes exceeds the limit of {limit}");
            return Err(AppendError::Invalid(text));
        }
        if self.next_offset < 0 {
            let text = format!("group offset {} is negative", self.next_offset);
            return Err(AppendError::Invalid(text));
        }
        Ok(())
    }
}

/// What a group committed last for a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    /// The next offset to read.
    pub next_offset: i64,
    /// Epoch of the leader that the last record was read from, if the consumer supplied it.
    pub leader_epoch: Option<i32>,
    /// The consumer's metadata.
    pub metadata: Arc<str>,
    /// When it was committed, in ms of wall time.
    pub committed_ms: i64,
}

impl CommittedOffset {
    pub(crate) fn of(commit: &OffsetCommit, committed_ms: i64) -> Self {
        Self {
            next_offset: commit.next_offset,
            leader_epoch: commit.leader_epoch,
            metadata: commit.metadata.clone(),
            committed_ms,
        }
    }
}

/// Validates a group's name.
pub(crate) fn checked_group(group: &str) -> Result<Arc<str>, AppendError> {
    let (bytes, limit) = (group.len(), limits::GROUP_NAME_BYTES_MAX);
    if bytes == 0 || bytes > limit {
        let text = format!("the group name has {bytes} bytes, but must have 1 to {limit}");
        return Err(AppendError::Invalid(text));
    }
    Ok(group.into())
}

/// The owner of a group that these entries create.
pub(crate) fn new_owner(entries: &[Entry]) -> Option<&Arc<str>> {
    entries.iter().find_map(|entry| match entry {
        Entry::GroupOwner { user, .. } => Some(user),
        _ => None,
    })
}

/// Checks that a commit's partition exists in the topic that was read, and that it fits the limits
/// of the log and of `user`.
pub(crate) fn check_commit(
    tables: &Tables,
    user: Option<&Arc<str>>,
    group: &str,
    commit: &OffsetCommit,
) -> Result<(), AppendError> {
    let read = tables.topics.get(&commit.topic);
    let read = read.filter(|topic| commit.topic_id.is_none_or(|id| id == topic.id));
    if read.is_none_or(|topic| commit.partition as usize >= topic.partitions.len()) {
        return Err(AppendError::Unknown {
            topic: commit.topic.clone(),
            partition: commit.partition,
        });
    }
    let key = (commit.topic.clone(), commit.partition);
    let held = tables.groups.held_bytes(group, &key);
    let wanted = weight::offset(group, &commit.topic, &commit.metadata);
    // A commit that is no larger than the one it replaces is always allowed.
    if wanted <= held {
        return Ok(());
    }
    let fits = |taken: Taken, count, bytes| {
        let few = held > 0 || taken.count < count;
        few && taken.bytes + wanted - held <= bytes
    };
    let (count, bytes) = (limits::GROUP_OFFSETS_MAX, limits::GROUP_OFFSETS_BYTES_MAX);
    let too_many = |whose, taken| AppendError::TooManyOffsets { whose, taken };
    let all = tables.groups.taken();
    if !fits(all, count, bytes) {
        return Err(too_many("all groups".to_owned(), all));
    }
    let Some(owner) = tables.groups.owner(group, user) else {
        return Ok(());
    };
    let own = tables.groups.taken_by(owner);
    let (others, share) = (
        tables.groups.taken_by_others(owner),
        limits::GROUP_OFFSETS_SHARES,
    );
    let (count, bytes) = (
        share_of(count, others.count, share),
        share_of(bytes, others.bytes, share),
    );
    match fits(own, count, bytes) {
        true => Ok(()),
        false => Err(too_many(format!("the groups of user {owner:?}"), own)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::layout::Layout;
    use crate::tables::Topic;

    #[test]
    fn groups_take_no_more_of_a_checkpoint_than_they_may_and_can_go_on_committing() {
        let (mut tables, layout) = (Tables::default(), Layout { dir: "/x".into() });
        let topic = Topic::new(&layout, "t", Uuid::nil(), Default::default());
        tables.add_topic("t".into(), topic);
        // JSON escaping makes this six times larger in a checkpoint.
        let long: Arc<str> = "\u{1}".repeat(limits::OFFSET_METADATA_BYTES_MAX).into();
        let commit = |metadata: &Arc<str>| OffsetCommit {
            metadata: metadata.clone(),
            ..OffsetCommit::new("t".into(), 0, 1)
        };
        let held = commit(&long);
        let mut groups = 0;
        while check_commit(&tables, None, &groups.to_string(), &held).is_ok() {
            let key = (held.topic.clone(), 0);
            let group = groups.to_string().into();
            tables
                .groups
                .set(&group, key, CommittedOffset::of(&held, 0));
            groups += 1;
        }
        let bytes = tables.groups.taken().bytes;
        assert!(bytes <= limits::GROUP_OFFSETS_BYTES_MAX, "{bytes}");
        assert!(
            bytes > limits::GROUP_OFFSETS_BYTES_MAX / 100 * 99,
            "{bytes}"
        );
        let refused = check_commit(&tables, None, "new", &held);
        assert!(matches!(refused, Err(AppendError::TooManyOffsets { .. })));
        check_commit(&tables, None, "0", &held).expect("as much as before");
    }

    #[test]
    fn the_groups_of_one_user_leave_room_for_those_of_others() {
        let (mut tables, layout) = (Tables::default(), Layout { dir: "/x".into() });
        let options = crate::TopicOptions {
            partitions: 5_000,
            ..Default::default()
        };
        tables.add_topic("t".into(), Topic::new(&layout, "t", Uuid::nil(), options));
        let [shop, mail] = ["shop", "mail"].map(Arc::<str>::from);
        let (commit, mut held) = (|partition| OffsetCommit::new("t".into(), partition, 1), 0);
        let refused = loop {
            let group = Arc::<str>::from(format!("g-{}", held / 5_000));
            let commit = commit(held % 5_000);
            if let Err(error) = check_commit(&tables, Some(&shop), &group, &commit) {
                break error;
            }
            let key = (commit.topic.clone(), commit.partition);
            tables.groups.own(&group, &shop);
            tables
                .groups
                .set(&group, key, CommittedOffset::of(&commit, 0));
            held += 1;
        };
        assert_eq!(
            held as usize,
            limits::GROUP_OFFSETS_MAX / limits::GROUP_OFFSETS_SHARES
        );
        assert!(refused.to_string().contains("user \"shop\""), "{refused}");
        check_commit(&tables, Some(&shop), "g-0", &commit(0)).expect("as many as before");
        check_commit(&tables, Some(&mail), "new", &commit(0)).expect("room for others");
    }
}
