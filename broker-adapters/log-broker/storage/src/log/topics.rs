//! The topics of a log: created, changed, trimmed and deleted.

use std::sync::Arc;

use tokio::sync::oneshot;
use uuid::Uuid;

use crate::base::error::{AppendError, FetchError, TopicError};
use crate::log::Log;
use crate::tables::checks::check_room;
use crate::tables::topic::{TopicOptions, check_topic_name};
use crate::wal::Entry;
use crate::writer::Request;

/// The offsets of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// First offset held.
    pub first: i64,
    /// Offset after the last visible record.
    pub end: i64,
    /// The offset before which no transaction is open: the end for readers of committed records.
    pub stable: i64,
}

impl Log {
    /// Creates a topic, durably. If it exists, returns its options unchanged.
    ///
    /// # Errors
    /// If the name or an option is invalid, or the log rejects the write.
    pub async fn create_topic(
        &self,
        name: &str,
        options: TopicOptions,
    ) -> Result<TopicOptions, TopicError> {
        if let Some(existing) = self.topic(name) {
            return Ok(existing);
        }
        match self.create_new_topic(name, options.clone()).await {
            Ok(_) => Ok(options),
            Err(TopicError::Exists { .. }) => Ok(self.topic(name).unwrap_or(options)),
            Err(error) => Err(error),
        }
    }

    /// Creates a topic, durably; returns its id.
    ///
    /// # Errors
    /// If the topic exists, the name or an option is invalid, or the log rejects the write.
    pub async fn create_new_topic(
        &self,
        name: &str,
        options: TopicOptions,
    ) -> Result<Uuid, TopicError> {
        check_topic_name(name)?;
        options.check()?;
        let id = Uuid::now_v7();
        let entry = Entry::Topic {
            name: name.into(),
            id,
            options,
        };
        self.change_topic(entry, true).await?;
        Ok(id)
    }

    /// Whether a topic could be created with these options now, or be given them. Changes nothing.
    ///
    /// # Errors
    /// If an option is invalid, or the partitions would exceed a limit.
    pub fn check_topic(&self, name: &str, options: &TopicOptions) -> Result<(), TopicError> {
        options.check()?;
        check_room(&self.tables(), name, options)
    }

    /// Changes the options of a topic, durably; returns the new ones. `change` is given the present
    /// ones: if it leaves them as they are, nothing is written. The number of partitions can only
    /// grow.
    ///
    /// # Errors
    /// If the topic does not exist, an option is invalid, or the log rejects the write.
    pub async fn alter_topic(
        &self,
        name: &str,
        change: impl FnOnce(&mut TopicOptions),
    ) -> Result<TopicOptions, TopicError> {
        // Serialize changes, so that concurrent ones do not undo each other.
        let _one = self.altering.lock().await;
        let (id, held) = self.known(name)?;
        let mut options = held.clone();
        change(&mut options);
        if options == held {
            return Ok(held);
        }
        options.check()?;
        let entry = Entry::Topic {
            name: name.into(),
            id,
            options: options.clone(),
        };
        self.change_topic(entry, false).await?;
        Ok(options)
    }

    /// Grows a topic to `partitions` partitions. It then counts towards the share of the user that
    /// grew it: see [`TopicOptions::made_for`].
    ///
    /// # Errors
    /// As [`Log::alter_topic`], and when it has as many already.
    pub async fn create_partitions(
        &self,
        name: &str,
        partitions: u32,
        made_for: Option<Arc<str>>,
    ) -> Result<(), TopicError> {
        let mut held = 0;
        let grow = |options: &mut TopicOptions| {
            held = options.partitions;
            if partitions > held {
                options.partitions = partitions;
                options.made_for = made_for;
            }
        };
        self.alter_topic(name, grow).await?;
        if partitions <= held {
            return Err(TopicError::Partitions {
                name: name.into(),
                partitions: held,
                wanted: partitions,
            });
        }
        Ok(())
    }

    /// Deletes a topic with its records and what groups have committed for it, durably. One that
    /// is created again under its name is another topic, and starts empty at offset 0.
    ///
    /// # Errors
    /// If the topic does not exist, or the log rejects the write.
    pub async fn delete_topic(&self, name: &str) -> Result<(), TopicError> {
        let (id, _) = self.known(name)?;
        self.delete_topic_with_id(name, id).await
    }

    /// As [`Log::delete_topic`], but only if the topic has this id, so a recreated topic is not
    /// deleted.
    ///
    /// # Errors
    /// As [`Log::delete_topic`].
    pub async fn delete_topic_with_id(&self, name: &str, id: Uuid) -> Result<(), TopicError> {
        let name = name.into();
        self.change_topic(Entry::TopicDeleted { name, id }, false)
            .await
    }

    /// Durably discards the records before `offset`, and returns the new first offset. The next
    /// checkpoint removes the files of fully discarded segments.
    ///
    /// # Errors
    /// When the partition does not exist or ends before `offset`, or the log rejects the write.
    pub async fn trim(&self, topic: &str, partition: u32, offset: i64) -> Result<i64, AppendError> {
        let entry = Entry::Trim {
            topic: topic.into(),
            partition,
            start_offset: offset,
        };
        self.change(vec![entry]).await?;
        let offsets = self.offsets(topic, partition);
        Ok(offsets.map_or(offset, |(first, _)| first))
    }

    /// The options of a topic.
    pub fn topic(&self, name: &str) -> Option<TopicOptions> {
        let tables = self.tables();
        tables.topics.get(name).map(|t| t.options.clone())
    }

    /// The id of a topic: one that is created again under an old name has a new one.
    pub fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.tables().topics.get(name).map(|t| t.id)
    }

    /// The name of the topic with this id.
    pub fn topic_name(&self, id: Uuid) -> Option<Arc<str>> {
        self.tables().names.get(&id).cloned()
    }

    /// Every topic, by name, with its options.
    pub fn topics(&self) -> Vec<(Arc<str>, TopicOptions)> {
        let tables = self.tables();
        let topics = tables.topics.iter();
        topics
            .map(|(n, t)| (n.clone(), t.options.clone()))
            .collect()
    }

    /// First offset held and offset after the last visible record.
    ///
    /// # Errors
    /// When the partition does not exist.
    pub fn offsets(&self, topic: &str, partition: u32) -> Result<(i64, i64), FetchError> {
        let tables = self.tables();
        let p = tables.partition(topic, partition);
        p.map(|p| (p.start, p.end))
            .ok_or_else(|| FetchError::Unknown {
                topic: topic.into(),
                partition,
            })
    }

    /// Returns the offsets of these partitions from one snapshot; `None` for those that do not
    /// exist.
    pub fn standings(&self, topic: &str, partitions: &[i32]) -> Vec<Option<Standing>> {
        let tables = self.tables();
        let held = tables.topics.get(topic).map_or(&[][..], |t| &t.partitions);
        let standing = |number: &i32| {
            let partition = held.get(usize::try_from(*number).ok()?)?;
            Some(Standing {
                first: partition.start,
                end: partition.end,
                stable: partition.last_stable(),
            })
        };
        partitions.iter().map(standing).collect()
    }

    /// Bytes that a partition's segments take.
    ///
    /// # Errors
    /// When the partition does not exist.
    pub fn partition_bytes(&self, topic: &str, partition: u32) -> Result<u64, FetchError> {
        let tables = self.tables();
        let p = tables.partition(topic, partition);
        p.map(|p| p.bytes()).ok_or_else(|| FetchError::Unknown {
            topic: topic.into(),
            partition,
        })
    }

    fn known(&self, name: &str) -> Result<(Uuid, TopicOptions), TopicError> {
        let tables = self.tables();
        let topic = tables.topics.get(name);
        let known = topic.map(|t| (t.id, t.options.clone()));
        known.ok_or_else(|| TopicError::Unknown { name: name.into() })
    }

    async fn change_topic(&self, entry: Entry, new: bool) -> Result<(), TopicError> {
        self.check_writable()?;
        let (reply, answer) = oneshot::channel();
        self.send(Request::Topic { entry, new, reply }).await?;
        answer.await.unwrap_or(Err(AppendError::Closed.into()))
    }
}
