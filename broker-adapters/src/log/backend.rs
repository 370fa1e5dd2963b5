//! Access to the bundled log, in this process or over the network.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use outbox_broker::client::{Client, ClientError, PublishAnswer, PublishRefusal};
use outbox_core::{CheckError, Class, Failure, Stopped};
use outbox_log_broker::{Append, AppendError, Log, TopicError, TopicOptions, limits};

/// How long topic creation pauses after reaching the partition limit. A service that invents names
/// has thousands in a page, and each would delay the other messages by two round trips.
const FULL_FOR: Duration = Duration::from_secs(1);

/// How long a topic's partition count is cached. It only grows, and only by an operator's action.
const TOPICS_TTL: Duration = Duration::from_secs(60);

/// The bundled log, wherever it is.
#[derive(Debug)]
pub(super) enum Backend {
    /// Opened by this process.
    Local(Arc<Log>),
    /// Served by a broker.
    Remote(Box<Remote>),
}

/// The result of an append.
pub(super) enum Stored {
    /// Everything was stored. The buffer can be reused.
    New {
        buffer: Vec<u8>,
        /// The offset of the first record of each slice.
        first_offsets: Vec<i64>,
    },
    /// Nothing was stored, because these records are duplicates. With `retried`, they may come from
    /// this append's first attempt, whose response was lost.
    Already { indexes: Vec<usize>, retried: bool },
    /// Nothing was stored, because a batch exceeds its topic's limit.
    TooLarge { topic: Arc<str>, limit: usize },
    /// Nothing was stored, because a compacted topic got a record without a key.
    NoKey { topic: Arc<str> },
    /// Nothing was stored, because the relay's user may not write to the topic.
    Forbidden { topic: Arc<str> },
}

impl Backend {
    /// A log that is reached through `client`.
    pub fn remote(client: Client) -> Self {
        Self::Remote(Box::new(Remote {
            client,
            topics: Mutex::default(),
            full: Mutex::default(),
        }))
    }

    /// Whether it could be published to.
    pub async fn check(&self) -> Result<(), CheckError> {
        let Self::Remote(remote) = self else {
            return Ok(());
        };
        let checked = remote.client.check_publishes().await;
        checked.map_err(|refusal| match refusal {
            PublishRefusal::NotOurs { .. } => CheckError::Unfit(refusal.to_string()),
            refusal => CheckError::Unavailable(refusal.to_string()),
        })
    }

    /// Returns a topic's partition count, or why it is unusable. A missing topic is created for
    /// `destination`.
    pub async fn topic(
        &self,
        name: &Arc<str>,
        partitions: u32,
        destination: &str,
    ) -> Result<Result<u32, Failure>, Stopped> {
        match self {
            Self::Local(log) => {
                let options = TopicOptions {
                    partitions,
                    made_for: Some(format!("destination {destination:?}").into()),
                    ..TopicOptions::default()
                };
                match log.create_topic(name, options).await {
                    Ok(options) => Ok(Ok(options.partitions)),
                    Err(TopicError::Append(error)) => Err(outage(&error)),
                    // Deleting a topic can free partitions, so these messages wait while others
                    // continue.
                    Err(error @ (TopicError::Full { .. } | TopicError::FullFor { .. })) => {
                        Ok(Err(passing(error.to_string())))
                    }
                    Err(error) => Ok(Err(permanent(error.to_string()))),
                }
            }
            Self::Remote(remote) => remote.topic(name, partitions, destination).await,
        }
    }

    /// Appends records that carry a publication.
    pub async fn append(&self, append: Append) -> Result<Stored, Stopped> {
        match self {
            Self::Local(log) => match log.append(append).await {
                Ok(appended) => Ok(Stored::New {
                    buffer: appended.buffer,
                    first_offsets: appended.first_offsets,
                }),
                // The log reports a duplicate only when the original is durable.
                Err(AppendError::Duplicates { indexes }) => Ok(Stored::Already {
                    indexes,
                    retried: false,
                }),
                Err(AppendError::BatchTooLarge { topic, limit, .. }) => Ok(Stored::TooLarge {
                    topic,
                    limit: limit as usize,
                }),
                Err(AppendError::NoKey { topic }) => Ok(Stored::NoKey { topic }),
                Err(AppendError::Fenced { newer, .. }) => {
                    Err(Stopped::Fenced { newer: Some(newer) })
                }
                Err(AppendError::Forked { seq, .. }) => Err(Stopped::Forked { seq }),
                Err(error) => Err(outage(&error)),
            },
            Self::Remote(remote) => remote.append(append).await,
        }
    }

    /// Most bytes of one append.
    pub fn append_bytes_max(&self) -> usize {
        match self {
            Self::Local(log) => log.append_bytes_max().min(limits::PUBLICATION_BYTES_MAX),
            // The broker's log has WAL files of the default size, which take the largest append.
            Self::Remote(_) => limits::PUBLICATION_BYTES_MAX,
        }
    }
}

/// A log that a broker serves.
#[derive(Debug)]
pub(super) struct Remote {
    client: Client,
    /// Existing topics, with their partition counts and the time of the lookup.
    topics: Mutex<HashMap<Arc<str>, (u32, Instant)>>,
    /// When topic creation last reached the limit, and the error. `topics` has all topics that
    /// existed then.
    full: Mutex<Option<(Instant, String)>>,
}

impl Remote {
    async fn topic(
        &self,
        name: &Arc<str>,
        partitions: u32,
        destination: &str,
    ) -> Result<Result<u32, Failure>, Stopped> {
        let known = self.known().get(name).copied();
        if let Some((partitions, since)) = known
            && since.elapsed() < TOPICS_TTL
        {
            return Ok(Ok(partitions));
        }
        if let Some(why) = self.is_full() {
            let text = format!("topic {name:?} does not exist and cannot be created now: {why}");
            return Ok(Err(passing(text)));
        }
        match self
            .client
            .create_topic(name, partitions, destination)
            .await
        {
            Ok(partitions) => {
                let now = Instant::now();
                self.known().insert(name.clone(), (partitions, now));
                Ok(Ok(partitions))
            }
            Err(error) if is_permanent(&error) => Ok(Err(permanent(error.to_string()))),
            Err(error) if is_of_the_topic(&error) => {
                if error.code() == Some(POLICY_VIOLATION) {
                    self.found_full(&error).await?;
                }
                Ok(Err(passing(error.to_string())))
            }
            Err(error) => Err(Stopped::Outage(error.to_string())),
        }
    }

    fn is_full(&self) -> Option<String> {
        let full = self.full();
        let full = full.as_ref().filter(|(at, _)| at.elapsed() < FULL_FOR);
        full.map(|(_, why)| why.clone())
    }

    /// Loads the existing topics, so that the pause in topic creation does not affect them.
    async fn found_full(&self, error: &ClientError) -> Result<(), Stopped> {
        let topics = self.client.topics().await;
        let topics = topics.map_err(|error| Stopped::Outage(error.to_string()))?;
        let now = Instant::now();
        let there = topics.into_iter().map(|(name, n)| (name, (n, now)));
        self.known().extend(there);
        *self.full() = Some((now, error.to_string()));
        Ok(())
    }

    async fn append(&self, append: Append) -> Result<Stored, Stopped> {
        let publication = append.publication.unwrap_or_default();
        let batches = Bytes::from(append.buffer);
        let repeats = self.client.repeats();
        let published = self
            .client
            .publish(batches, &append.slices, &publication)
            .await;
        let refusal = match published {
            Ok(PublishAnswer::Stored { first_offsets }) => {
                return Ok(Stored::New {
                    buffer: Vec::new(),
                    first_offsets,
                });
            }
            Ok(PublishAnswer::Duplicates { indexes }) => {
                let retried = self.client.repeats() > repeats;
                return Ok(Stored::Already { indexes, retried });
            }
            Err(PublishRefusal::TooLarge { topic, limit }) => {
                return Ok(Stored::TooLarge {
                    topic: topic.into(),
                    limit: limit as usize,
                });
            }
            Err(PublishRefusal::NoKey { topic }) => {
                let topic = topic.into();
                return Ok(Stored::NoKey { topic });
            }
            Err(PublishRefusal::Forbidden { topic }) => {
                let topic = topic.into();
                return Ok(Stored::Forbidden { topic });
            }
            Err(refusal) => refusal,
        };
        // A topic may have been deleted or recreated. The list from when the limit was reached is
        // stale too.
        self.known().clear();
        *self.full() = None;
        Err(refused(refusal))
    }

    fn full(&self) -> MutexGuard<'_, Option<(Instant, String)>> {
        self.full.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn known(&self) -> MutexGuard<'_, HashMap<Arc<str>, (u32, Instant)>> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn refused(refusal: PublishRefusal) -> Stopped {
    match refusal {
        PublishRefusal::Fenced { newer, .. } => Stopped::Fenced { newer: Some(newer) },
        PublishRefusal::Forked { seq } => Stopped::Forked { seq },
        other => Stopped::Outage(other.to_string()),
    }
}

/// Whether the topic can never be created: Kafka's codes for an invalid name or number.
fn is_permanent(error: &ClientError) -> bool {
    const INVALID_TOPIC: i16 = 17;
    const INVALID_PARTITIONS: i16 = 37;
    [INVALID_TOPIC, INVALID_PARTITIONS]
        .map(Some)
        .contains(&error.code())
}

/// Kafka's code for what a policy forbids: here, more partitions.
const POLICY_VIOLATION: i16 = 44;

/// Whether the error affects only this topic, until an operator grants a permission or frees
/// partitions: Kafka's authorization and policy errors.
fn is_of_the_topic(error: &ClientError) -> bool {
    const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
    let codes = [TOPIC_AUTHORIZATION_FAILED, POLICY_VIOLATION];
    codes.map(Some).contains(&error.code())
}

fn outage(error: &AppendError) -> Stopped {
    Stopped::Outage(error.to_string())
}

/// A failure that lasts until an operator fixes the topic.
pub(super) fn passing(text: String) -> Failure {
    Failure {
        class: Class::Outage,
        text,
    }
}

/// A failure that no retry can fix.
pub(super) fn permanent(text: String) -> Failure {
    Failure {
        class: Class::Permanent,
        text,
    }
}
