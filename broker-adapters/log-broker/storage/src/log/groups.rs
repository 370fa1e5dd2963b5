//! Offsets of consumer groups: stored durably, by group, topic and partition.

use std::collections::HashSet;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::base::error::AppendError;
use crate::limits::QUEUE_COMMITS;
use crate::log::Log;
use crate::tables::groups::{CommittedOffset, OffsetCommit, checked_group};
use crate::wal::Entry;
use crate::writer::Request;

/// A user's permit to commit offsets. See [`Log::commit_turn`].
#[derive(Debug)]
pub struct CommitTurn {
    pub(super) user: Option<Arc<str>>,
    pub(super) _held: [Option<OwnedSemaphorePermit>; 2],
}

impl Log {
    /// Stores the next offsets to read for a consumer group, durably and all or none.
    ///
    /// # Errors
    /// If a partition does not exist, the group's name is invalid, or the log rejects the write.
    pub async fn commit(&self, group: &str, next: &[OffsetCommit]) -> Result<(), AppendError> {
        let turn = self.commit_turn(None, next.len()).await;
        self.commit_as(turn, group, next).await
    }

    /// Waits until `user` may queue this many more offsets. Call it before taking any lock that
    /// other users wait for. `None` means this process or an anonymous user.
    pub async fn commit_turn(&self, user: Option<Arc<str>>, offsets: usize) -> CommitTurn {
        let share = self.turns.take(user.as_ref(), offsets / QUEUE_COMMITS);
        CommitTurn {
            _held: [share.await, None],
            user,
        }
    }

    /// As [`Log::commit`], for a user of a server. A group belongs to the user that first committed
    /// for it, and counts towards that user's limits.
    ///
    /// # Errors
    /// As [`Log::commit`].
    pub async fn commit_as(
        &self,
        CommitTurn { user, _held }: CommitTurn,
        group: &str,
        next: &[OffsetCommit],
    ) -> Result<(), AppendError> {
        let group = checked_group(group)?;
        let mut entries = Vec::with_capacity(next.len() + 1);
        if let Some(user) = user
            && !next.is_empty()
            && self.tables().groups.get(&group).is_none()
        {
            let group = group.clone();
            entries.push(Entry::GroupOwner { group, user });
        }
        for commit in next {
            commit.check()?;
            entries.push(Entry::Commit {
                group: group.clone(),
                commit: commit.clone(),
            });
        }
        self.change(entries).await
    }

    /// What a group committed last for a partition, if it ever did.
    pub fn committed(&self, group: &str, topic: &str, partition: u32) -> Option<CommittedOffset> {
        let tables = self.tables();
        let offsets = tables.groups.get(group)?;
        offsets.get(&(topic.into(), partition)).cloned()
    }

    /// Every group that has committed an offset, by name.
    pub fn groups(&self) -> Vec<Arc<str>> {
        let mut names: Vec<_> = {
            let tables = self.tables();
            let groups = tables.groups.iter();
            groups.map(|(name, _)| name.clone()).collect()
        };
        names.sort_unstable();
        names
    }

    /// What a group has committed, by topic and partition.
    pub fn group_offsets(&self, group: &str) -> Vec<(Arc<str>, u32, CommittedOffset)> {
        let tables = self.tables();
        let offsets = tables.groups.get(group).into_iter().flatten();
        offsets
            .map(|((topic, partition), offset)| (topic.clone(), *partition, offset.clone()))
            .collect()
    }

    /// Deletes a group, durably. Returns whether it had committed anything.
    ///
    /// # Errors
    /// If the log rejects the write.
    pub async fn delete_group(&self, group: &str) -> Result<bool, AppendError> {
        if self.tables().groups.get(group).is_none() {
            return Ok(false);
        }
        let group = group.into();
        self.change(vec![Entry::GroupForgotten { group, of: None }])
            .await?;
        Ok(true)
    }

    /// Durably deletes a group's offsets for these partitions. Partitions without an offset are
    /// ignored.
    ///
    /// # Errors
    /// If the log rejects the write.
    pub async fn delete_group_offsets(
        &self,
        group: &str,
        of: &[(Arc<str>, u32)],
    ) -> Result<(), AppendError> {
        let held: HashSet<(Arc<str>, u32)> = {
            let held = self.group_offsets(group).into_iter();
            held.map(|(topic, partition, _)| (topic, partition))
                .collect()
        };
        let known = |of: &&(Arc<str>, u32)| held.contains(*of);
        let group: Arc<str> = group.into();
        let forgotten = |of: &(Arc<str>, u32)| Entry::GroupForgotten {
            group: group.clone(),
            of: Some(of.clone()),
        };
        let entries: Vec<_> = of.iter().filter(known).map(forgotten).collect();
        if entries.is_empty() {
            return Ok(());
        }
        self.change(entries).await
    }

    /// Deletes and returns the groups that have not committed since `before_ms`, unless `keep`
    /// returns `true`. A group that commits concurrently is kept.
    ///
    /// # Errors
    /// If the log rejects the write.
    pub async fn expire_groups(
        &self,
        before_ms: i64,
        keep: impl Fn(&str) -> bool,
    ) -> Result<Vec<Arc<str>>, AppendError> {
        let mut idle = self.groups();
        {
            let tables = self.tables();
            idle.retain(|name| tables.groups.is_idle(name, before_ms) && !keep(name));
        }
        for groups in idle.chunks(self.shared.identity.entries_at_once()) {
            let (reply, answer) = oneshot::channel();
            self.check_writable()?;
            self.send(Request::ExpireGroups {
                groups: groups.to_vec(),
                before_ms,
                reply,
            })
            .await?;
            answer.await.unwrap_or(Err(AppendError::Closed))?;
        }
        let tables = self.tables();
        idle.retain(|name| tables.groups.get(name).is_none());
        Ok(idle)
    }
}
