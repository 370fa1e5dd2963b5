//! What is appended, and what can be checked of it without the writer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::base::error::AppendError;
use crate::batch::{BatchError, BatchHeader, Contents};
use crate::limits;
use crate::log::{Log, PERMIT_BYTES, turns};
use crate::tables::producer::ProducerBatch;
use crate::tables::publisher::Publication;
use crate::writer::{AppendRequest, Appended, QueuePermits, Request, Run};

/// Batches to append. All of it is stored, or nothing.
#[derive(Clone, Debug, Default)]
pub struct Append {
    /// Whole record batches, one after the other, at most [`crate::limits::APPEND_BYTES_MAX`]. Base
    /// offsets are stamped into it.
    pub buffer: Vec<u8>,
    /// Which parts of the buffer go where; together they are the buffer. A batch with a producer id
    /// must be the only one.
    pub slices: Vec<Slice>,
    /// For deduplication: the publisher and the seqs of its records.
    pub publication: Option<Publication>,
}

/// Consecutive bytes of the buffer of an [`Append`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slice {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: u32,
    /// Bytes of whole batches, at least one.
    pub bytes: usize,
}

/// An append in the writer's queue. Dropping this does not cancel it.
#[derive(Debug)]
pub struct Submitted {
    pub(crate) answer: oneshot::Receiver<Result<Appended, AppendError>>,
}

impl Future for Submitted {
    type Output = Result<Appended, AppendError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = Pin::new(&mut self.answer).poll(cx);
        answer.map(|answer| answer.unwrap_or(Err(AppendError::Closed)))
    }
}

impl Log {
    /// Appends batches; returns when they are durable and visible.
    ///
    /// # Errors
    /// [`AppendError`]; nothing is stored then, but after [`AppendError::Failed`] that is not
    /// known until the log is opened again.
    ///
    /// # Cancellation
    /// Once the future has been polled, dropping it leaves it unknown whether the batches are
    /// stored.
    pub async fn append(&self, append: Append) -> Result<Appended, AppendError> {
        self.submit(append).await?.await
    }

    /// Queues batches for the writer, after everything submitted earlier. The returned value
    /// completes when they are durable and visible.
    ///
    /// # Errors
    /// If a check that does not need the writer fails. Nothing is stored then.
    ///
    /// # Cancellation
    /// Once the future has been polled, dropping it leaves it unknown whether the batches are
    /// stored.
    pub async fn submit(&self, append: Append) -> Result<Submitted, AppendError> {
        self.submit_owned(None, append).await
    }

    pub(crate) async fn submit_owned(
        &self,
        user: Option<Arc<str>>,
        append: Append,
    ) -> Result<Submitted, AppendError> {
        self.shared.check_writable()?;
        let runs = self.check(&append)?;
        let files = {
            let tables = self.tables();
            let slices = append.slices.iter();
            slices
                .map(|s| turns::files(&tables, &s.topic, s.partition))
                .sum()
        };
        let alone = match &append.publication {
            Some(publication) => self.turn_of(user.as_ref(), &publication.publisher).await,
            None => None,
        };
        let share = self.turns.take(user.as_ref(), files).await;
        let turn = match append.buffer.len() > self.shared.identity.large_append_bytes() {
            true => Some(self.large.clone().acquire_owned().await),
            false => None,
        };
        let turn = turn.transpose().map_err(|_| AppendError::Closed)?;
        let permits = append.buffer.len().div_ceil(PERMIT_BYTES).max(1) as u32;
        let room = self.room.clone().acquire_many_owned(permits);
        let permit = room.await.map_err(|_| AppendError::Closed)?;
        let (reply, answer) = oneshot::channel();
        self.send(Request::Append(AppendRequest {
            buffer: append.buffer,
            runs,
            publication: append.publication,
            user,
            reply,
            place: QueuePermits {
                permit,
                turn,
                share,
                alone,
            },
        }))
        .await?;
        Ok(Submitted { answer })
    }

    /// Serializes a user's publications. Two publications of one publisher never share a frame, nor
    /// do two new publishers, so a queue of them would take a frame each and delay everyone else.
    /// Only the writer can check that the user owns the publisher.
    async fn turn_of(
        &self,
        user: Option<&Arc<str>>,
        publisher: &Arc<str>,
    ) -> Option<OwnedSemaphorePermit> {
        let user = user?;
        let is_known = self.tables().publishers.contains_key(publisher);
        // A user name never contains a NUL byte.
        let own: Arc<str> = match is_known {
            true => format!("{user}\0{publisher}").into(),
            false => user.clone(),
        };
        self.publishers.take(Some(&own), 1).await
    }

    /// Checks everything that can be checked without the writer.
    fn check(&self, append: &Append) -> Result<Vec<Run>, AppendError> {
        let bytes = append.buffer.len();
        if bytes > self.append_bytes_max {
            return Err(AppendError::TooLarge {
                bytes,
                limit: self.append_bytes_max,
            });
        }
        let mut rest = append.buffer.as_slice();
        let mut runs = Vec::with_capacity(append.slices.len());
        for slice in &append.slices {
            let data = rest.split_at_checked(slice.bytes);
            let (data, tail) = data.ok_or_else(|| {
                AppendError::Invalid("the slices are longer than the buffer".to_owned())
            })?;
            rest = tail;
            let (limit, compacts) = self.topic_rules(slice)?;
            runs.push(check_slice(slice, data, limit)?);
            if append.publication.is_some() {
                check_records(slice, data, compacts)?;
            }
        }
        if append.slices.is_empty() {
            return Err(AppendError::Invalid(
                "the request contains no batch".to_owned(),
            ));
        }
        if !rest.is_empty() {
            let text = format!("{} bytes of the buffer are in no slice", rest.len());
            return Err(AppendError::Invalid(text));
        }
        check_alone(append, &runs)?;
        check_publication(append.publication.as_ref(), &runs)?;
        Ok(runs)
    }

    /// The largest batch that the topic takes, and whether it is compacted.
    fn topic_rules(&self, slice: &Slice) -> Result<(u32, bool), AppendError> {
        let tables = self.shared.tables();
        let options = tables.topics.get(&slice.topic).map(|t| &t.options);
        let topic_rules = options.map(|o| (o.max_message_bytes, o.cleanup.compacts()));
        topic_rules.ok_or_else(|| AppendError::Unknown {
            topic: slice.topic.clone(),
            partition: slice.partition,
        })
    }
}

/// Checks that the batches of one slice are complete, valid and at most `limit` bytes each.
pub(crate) fn check_slice(slice: &Slice, data: &[u8], limit: u32) -> Result<Run, AppendError> {
    let bad = |source| AppendError::Batch {
        topic: slice.topic.clone(),
        partition: slice.partition,
        source,
    };
    let (mut rest, mut records, mut producer) = (data, 0, None);
    loop {
        let header = BatchHeader::verify(rest).map_err(bad)?;
        header.check_whole().map_err(bad)?;
        if header.bytes > limit as usize {
            return Err(AppendError::BatchTooLarge {
                topic: slice.topic.clone(),
                partition: slice.partition,
                bytes: header.bytes,
                limit,
            });
        }
        check_producer(&header).map_err(bad)?;
        producer = producer.or(ProducerBatch::of(&header));
        records += i64::from(header.records);
        rest = &rest[header.bytes..];
        if rest.is_empty() {
            break;
        }
    }
    Ok(Run {
        topic: slice.topic.clone(),
        partition: slice.partition,
        bytes: slice.bytes,
        records,
        producer,
    })
}

/// Rejects unreadable records, which would block consumers, and keyless records in a compacted
/// topic. Publishers do not compress, so this costs only one pass over the bytes.
fn check_records(slice: &Slice, data: &[u8], compacts: bool) -> Result<(), AppendError> {
    let (mut rest, topic) = (data, &slice.topic);
    while let Ok(header) = BatchHeader::parse(rest) {
        if header.is_compressed() {
            let text =
                format!("publish to {topic}: a publication's records must not be compressed");
            return Err(AppendError::Invalid(text));
        }
        let found = Contents::of(rest);
        let found =
            found.map_err(|error| AppendError::Invalid(format!("publish to {topic}: {error}")))?;
        if compacts && !found.keyless.is_empty() {
            let topic = topic.clone();
            return Err(AppendError::NoKey { topic });
        }
        rest = &rest[header.bytes..];
    }
    Ok(())
}

/// Validates a batch's producer fields, and rejects markers, which only the log may write.
fn check_producer(header: &BatchHeader) -> Result<(), BatchError> {
    if header.is_control() {
        return Err(BatchError::Marker);
    }
    let wrong = match header.producer_id {
        0.. => header.producer_epoch < 0 || header.base_sequence < 0,
        _ => header.is_transactional(),
    };
    if wrong {
        return Err(BatchError::Producer {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        });
    }
    Ok(())
}

/// A batch with a producer must be the only one in its append, because it is rejected or
/// deduplicated individually.
pub(crate) fn check_alone(append: &Append, runs: &[Run]) -> Result<(), AppendError> {
    let Some(batch) = runs.iter().find_map(|r| r.producer) else {
        return Ok(());
    };
    let whole = BatchHeader::parse(&append.buffer).map_or(0, |h| h.bytes);
    if whole == append.buffer.len() && append.publication.is_none() {
        return Ok(());
    }
    Err(AppendError::Invalid(format!(
        "a batch of producer {} must be the only batch in its append and must not have a \
         publication",
        batch.producer.id
    )))
}

/// Each record must have its sequence.
pub(crate) fn check_publication(
    publication: Option<&Publication>,
    runs: &[Run],
) -> Result<(), AppendError> {
    let Some(publication) = publication else {
        return Ok(());
    };
    let records: i64 = runs.iter().map(|r| r.records).sum();
    let (sequences, id) = (publication.sequences.len(), &publication.publisher);
    if sequences as i64 != records {
        let text =
            format!("{sequences} sequences for {records} records: each record needs exactly one");
        return Err(AppendError::Invalid(text));
    }
    if sequences > limits::PUBLISHER_RECORDS {
        let limit = limits::PUBLISHER_RECORDS;
        let text = format!("{sequences} records of one publisher exceed the limit of {limit}");
        return Err(AppendError::Invalid(text));
    }
    if id.is_empty() || id.len() > limits::PUBLISHER_BYTES_MAX {
        let (bytes, limit) = (id.len(), limits::PUBLISHER_BYTES_MAX);
        let text = format!("the publisher id has {bytes} bytes, but must have 1 to {limit}");
        return Err(AppendError::Invalid(text));
    }
    Ok(())
}
