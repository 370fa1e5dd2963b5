//! Consumer lag by topic.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::groups::GroupDetail;
use super::topics::{EARLIEST, LATEST};
use super::{Admin, ClientError};

/// A group's lag on a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backlog {
    /// Its id.
    pub group: String,
    /// The lag in offsets, summed over all partitions.
    pub lag: i64,
}

/// A partition for which a group has committed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unread {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset after the last record.
    pub end: i64,
    /// How many offsets it holds.
    pub lag: i64,
}

impl Admin {
    /// Returns the groups that lag on `topic`. Considers groups with a committed offset there, or
    /// with a member subscribed to it.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if the request fails.
    pub async fn backlog(&mut self, topic: &str) -> Result<Vec<Backlog>, ClientError> {
        let partitions = self.partitions(topic).await?;
        let mut readers = Vec::new();
        for group in self.groups().await? {
            match self.describe_group(&group.group).await {
                Ok(found) if reads(&found, topic) => readers.push(found),
                Ok(_) | Err(ClientError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let held = self.held(topic, &partitions).await?;
        let backlogs = readers.iter().map(|reader| Backlog {
            group: reader.group.clone(),
            lag: held.unread_by(reader, topic),
        });
        Ok(backlogs.filter(|backlog| backlog.lag > 0).collect())
    }

    /// Returns the lag of `group` on `topic`, summed over all partitions.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if the request fails.
    pub async fn lag(&mut self, group: &str, topic: &str) -> Result<i64, ClientError> {
        let partitions = self.partitions(topic).await?;
        let held = self.held(topic, &partitions).await?;
        let reader = self.describe_group(group).await?;
        Ok(held.unread_by(&reader, topic))
    }

    /// Returns the partitions that lack a committed offset, in topics where `reader` has committed
    /// others. All their records are unread.
    ///
    /// # Errors
    /// [`ClientError`] if the request fails.
    pub async fn unread(&mut self, reader: &GroupDetail) -> Result<Vec<Unread>, ClientError> {
        let topics: BTreeSet<&String> = reader.offsets.iter().map(|o| &o.topic).collect();
        let mut unread = Vec::new();
        for topic in topics {
            let mut partitions = match self.partitions(topic).await {
                Err(ClientError::NotFound { .. }) => continue,
                partitions => partitions?,
            };
            let committed = reader.offsets.iter().filter(|o| o.topic == *topic);
            let committed: BTreeSet<i32> = committed.map(|o| o.partition).collect();
            partitions.retain(|partition| !committed.contains(partition));
            let held = self.held(topic, &partitions).await?;
            unread.extend(held.end.iter().map(|(&partition, &end)| Unread {
                topic: topic.clone(),
                partition,
                end,
                lag: end - held.first.get(&partition).copied().unwrap_or(end),
            }));
        }
        Ok(unread)
    }

    async fn held(&mut self, topic: &str, partitions: &[i32]) -> Result<OffsetRanges, ClientError> {
        Ok(OffsetRanges {
            first: self.offsets(topic, partitions, EARLIEST).await?,
            end: self.offsets(topic, partitions, LATEST).await?,
        })
    }
}

/// First and end offset of each partition of a topic.
struct OffsetRanges {
    first: BTreeMap<i32, i64>,
    end: BTreeMap<i32, i64>,
}

impl OffsetRanges {
    fn unread_by(&self, reader: &GroupDetail, topic: &str) -> i64 {
        let committed = |partition: i32| {
            let offsets = reader.offsets.iter().filter(|o| o.topic == topic);
            let mut offsets = offsets.filter(|o| o.partition == partition && o.committed >= 0);
            offsets.next().map(|o| o.committed)
        };
        let unread = self.end.iter().map(|(&partition, &end)| {
            let first = self.first.get(&partition).copied().unwrap_or(end);
            (end - committed(partition).unwrap_or(first).max(first)).max(0)
        });
        unread.sum()
    }
}

fn reads(group: &GroupDetail, topic: &str) -> bool {
    let subscribed = group.members.iter().flat_map(|m| &m.topics);
    let committed = group.offsets.iter().map(|o| &o.topic);
    subscribed.chain(committed).any(|t| t == topic)
}
