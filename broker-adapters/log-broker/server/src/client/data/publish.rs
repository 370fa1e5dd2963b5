//! Deduplicated publish: a Produce request that carries a publication.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use outbox_log_broker::{Publication, Slice};

use super::Client;
use super::topics::topic_name;
use crate::client::ClientError;
use crate::client::connection::Connection;
use crate::codec::messages::produce_request::{PartitionProduceData, TopicProduceData};
use crate::codec::messages::{DescribeAclsRequest, ProduceRequest, ProduceResponse};
use crate::codec::{self, PUBLICATION, PUBLICATION_FROM, PublicationVersion, Published};

/// `acks=all`, which on this broker means written to disk.
const ACKS_ALL: i16 = -1;
/// `acks=1`, used for probes. The broker rejects such a publication, because publications must be
/// durable.
const ACKS_REFUSED: i16 = 1;

/// The result of an accepted publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PublishAnswer {
    /// The records are durable.
    Stored {
        /// The first offset of each slice, in slice order.
        first_offsets: Vec<i64>,
    },
    /// Nothing was stored, because the records at these indexes are already durable.
    Duplicates {
        /// Zero-based indexes among all records of the append.
        indexes: Vec<usize>,
    },
}

/// Why a publish failed. Nothing was stored, unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PublishRefusal {
    /// The request failed or got no response. The records may or may not be stored.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A newer epoch has published.
    #[error("publish: epoch {epoch} is fenced, because epoch {newer} has already published")]
    Fenced {
        /// The epoch of the rejected append.
        epoch: i64,
        /// The publisher's latest epoch.
        newer: i64,
    },
    /// A store with a diverged history has published under the same publisher name.
    #[error(
        "publish: seq {seq} is already stored for a different record: two store histories share \
         one publisher name"
    )]
    Forked {
        /// The conflicting seq.
        seq: i64,
    },
    /// A batch exceeds its topic's size limit. Nothing is stored.
    #[error("publish: topic {topic} accepts batches of at most {limit} bytes")]
    TooLarge {
        /// The topic.
        topic: String,
        /// Its `max.message.bytes`.
        limit: u32,
    },
    /// A record for a compacted topic has no key. Nothing is stored.
    #[error("publish: topic {topic} is compacted and rejects records without a key")]
    NoKey {
        /// The topic.
        topic: String,
    },
    /// The user has no permission to write to a topic. Nothing is stored.
    #[error("publish: this user has no permission to write to topic {topic}")]
    Forbidden {
        /// The topic.
        topic: String,
    },
    /// The broker rejected the publish temporarily.
    #[error("publish to the broker at {address}: {problem}")]
    Unavailable {
        /// The broker.
        address: String,
        /// The broker's error message.
        problem: String,
    },
    /// The broker rejected the publish permanently.
    #[error("publish to the broker at {address}: {problem}")]
    Refused {
        /// The broker.
        address: String,
        /// The broker's error message.
        problem: String,
    },
    /// The server is not the bundled broker. It would store duplicates, so it must not receive
    /// publications.
    #[error(
        "publish to the broker at {address}: it is not the bundled log broker (its response has \
         no publication result), so it would store duplicates. Hint: point the destination's \
         log:// URL at an `outbox broker`"
    )]
    NotOurs {
        /// The broker.
        address: String,
    },
}

impl Client {
    /// Checks that the server is the bundled broker, which drops duplicates, and not another
    /// Kafka-compatible one. Sends a probe that the broker must reject, so nothing is written and
    /// no epoch is fenced.
    ///
    /// # Errors
    /// [`PublishRefusal::NotOurs`] for another broker, [`PublishRefusal::Unavailable`] if the user
    /// may not publish, and [`PublishRefusal::Client`] if the request fails.
    pub async fn check_publishes(&self) -> Result<(), PublishRefusal> {
        let nothing = Publication::default();
        let mut answer = self.call_ours(self.probe(), &nothing).await?;
        let reported = answer.unknown_tagged_fields.remove(&PUBLICATION);
        let reported = reported.ok_or_else(|| self.not_ours())?;
        match codec::read_published(reported) {
            Ok(Published::Unavailable(problem)) => Err(PublishRefusal::Unavailable {
                address: self.address().to_owned(),
                problem,
            }),
            _ => Ok(()),
        }
    }

    /// Builds a probe: a request whose publication the broker must reject.
    fn probe(&self) -> ProduceRequest {
        ProduceRequest::default()
            .with_acks(ACKS_REFUSED)
            .with_timeout_ms(self.timeout_ms())
    }

    /// Sends a publication after probing that the broker supports it. Each new connection is
    /// probed, because it may reach a different broker, which would store every retry.
    async fn call_ours(
        &self,
        mut request: ProduceRequest,
        publication: &Publication,
    ) -> Result<ProduceResponse, PublishRefusal> {
        let mut slot = self.connection.lock().await;
        loop {
            let (mut connection, is_new) = self.take(&mut slot).await?;
            match self
                .probe_and_call(&mut connection, &mut request, publication)
                .await
            {
                Ok(answer) => {
                    *slot = Some(connection);
                    return answer.ok_or_else(|| self.not_ours());
                }
                Err(ClientError::Unreachable { .. }) if !is_new => {
                    self.repeats.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns `None` if the broker does not support publications.
    async fn probe_and_call(
        &self,
        connection: &mut Connection,
        request: &mut ProduceRequest,
        publication: &Publication,
    ) -> Result<Option<ProduceResponse>, ClientError> {
        let version = version_of(connection);
        if request.acks == ACKS_ALL && !connection.knows_publications {
            let nothing = codec::write_publication(&Publication::default(), version);
            let probe = self.probe().with_unknown_tagged_field(PUBLICATION, nothing);
            let answer = connection.call(PUBLICATION_FROM, &probe).await?;
            if !answer.unknown_tagged_fields.contains_key(&PUBLICATION) {
                return Ok(None);
            }
            connection.knows_publications = true;
            if version == PublicationVersion::V1 {
                tracing::warn!(
                    broker = self.address(),
                    "the broker deduplicates by seq alone, so it cannot detect a store that was \
                     restored from backup. Hint: upgrade the broker"
                );
            }
        }
        let field = codec::write_publication(publication, version);
        request.unknown_tagged_fields.insert(PUBLICATION, field);
        let answer = connection.call(PUBLICATION_FROM, &*request).await?;
        Ok(Some(answer))
    }

    fn not_ours(&self) -> PublishRefusal {
        PublishRefusal::NotOurs {
            address: self.address().to_owned(),
        }
    }

    /// Atomically appends batches with their publication, like
    /// [`Log::append`](outbox_log_broker::Log::append). The slices must be sorted by topic and
    /// partition. Safe to retry: records that are already stored are reported as duplicates.
    /// Records are sent only to the bundled broker.
    ///
    /// # Errors
    /// [`PublishRefusal`].
    pub async fn publish(
        &self,
        batches: Bytes,
        slices: &[Slice],
        publication: &Publication,
    ) -> Result<PublishAnswer, PublishRefusal> {
        let request = ProduceRequest::default()
            .with_acks(ACKS_ALL)
            .with_timeout_ms(self.timeout_ms())
            .with_topic_data(topics(batches, slices));
        let answer = self.call_ours(request, publication).await?;
        let address = || self.address().to_owned();
        let Some(outcome) = answer.unknown_tagged_fields.get(&PUBLICATION) else {
            return Err(self.not_ours());
        };
        let outcome = codec::read_published(outcome.clone());
        match outcome.map_err(|e| self.protocol_error(&e))? {
            Published::Stored => {
                let partitions = answer.responses.iter().flat_map(|t| &t.partition_responses);
                let first_offsets = partitions.map(|p| p.base_offset).collect();
                Ok(PublishAnswer::Stored { first_offsets })
            }
            Published::Duplicates(indexes) => Ok(PublishAnswer::Duplicates { indexes }),
            Published::Fenced { epoch, newer } => Err(PublishRefusal::Fenced { epoch, newer }),
            Published::Forked { seq } => Err(PublishRefusal::Forked { seq }),
            Published::TooLarge { topic, limit } => Err(PublishRefusal::TooLarge { topic, limit }),
            Published::NoKey { topic } => Err(PublishRefusal::NoKey { topic }),
            Published::Forbidden { topic } => Err(PublishRefusal::Forbidden { topic }),
            Published::Refused(problem) => Err(PublishRefusal::Refused {
                address: address(),
                problem,
            }),
            Published::Unavailable(problem) => Err(PublishRefusal::Unavailable {
                address: address(),
                problem,
            }),
        }
    }
}

/// Returns the version of publications that a broker reads.
///
/// Released brokers do not announce it, and they close the connection on a version that they do not
/// know. The only release that lacks version 2 is also the only one without DescribeAcls.
fn version_of(connection: &Connection) -> PublicationVersion {
    const DESCRIBE_ACLS_VERSION: i16 = 3;
    match connection.serves::<DescribeAclsRequest>(DESCRIBE_ACLS_VERSION) {
        true => PublicationVersion::V2,
        false => PublicationVersion::V1,
    }
}

/// One entry for each topic, and in it one for each slice.
fn topics(mut batches: Bytes, slices: &[Slice]) -> Vec<TopicProduceData> {
    let mut topics = Vec::new();
    for same_topic in slices.chunk_by(|a, b| a.topic == b.topic) {
        let mut partitions = Vec::with_capacity(same_topic.len());
        for slice in same_topic {
            let records = batches.split_to(slice.bytes.min(batches.len()));
            let partition = PartitionProduceData::default()
                .with_index(slice.partition as i32)
                .with_records(Some(records));
            partitions.push(partition);
        }
        topics.push(
            TopicProduceData::default()
                .with_name(topic_name(&same_topic[0].topic))
                .with_partition_data(partitions),
        );
    }
    topics
}
