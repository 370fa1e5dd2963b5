//! Which messages of each queue fit into the record batches of one round.

use std::collections::BTreeMap;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use outbox_log_broker::batch::{HEADER_BYTES, HeaderBlock};

use super::batch::{Builder, Records};
use super::sequences::{Unconfirmed, default_expiry, order_key};
use super::{Call, Producer, Queue};
use crate::client::NodeId;
use crate::format::Encoded;
use crate::work::{Identity, Work};

/// The usual size of a record's headers and framing, to size a buffer.
const RECORD_OVERHEAD: usize = 320;

/// A record batch of a round.
pub(crate) struct Outgoing {
    pub queue: Queue,
    /// The messages in it. `None` for a batch of an earlier round that is sent again.
    pub(super) numbers: Option<Vec<usize>>,
    pub(super) bytes: Bytes,
    /// Its size before compression.
    pub(super) size: usize,
    pub(super) records: usize,
}

impl Outgoing {
    /// Returns the numbers of its messages.
    pub fn numbers(&self) -> &[usize] {
        self.numbers.as_deref().unwrap_or_default()
    }
}

/// The bytes of the request to one broker.
#[derive(Clone, Copy)]
struct Request {
    used: usize,
    limit: usize,
}

impl Request {
    /// Any one message fits into an empty request: only the broker finds a message too large.
    fn room(self) -> usize {
        match self.used {
            0 => usize::MAX,
            used => self.limit.saturating_sub(used),
        }
    }
}

/// What a new batch holds.
struct Contents {
    numbers: Vec<usize>,
    messages: Vec<(u32, Identity)>,
    expires_at: DateTime<Utc>,
}

/// A new batch while it is being filled.
struct Draft<'a> {
    builder: Builder<'a>,
    contents: Contents,
    leader: NodeId,
    bytes_max: usize,
    /// It drops to 0 when a message does not fit, so that no later one overtakes it.
    records_max: usize,
}

impl Producer {
    /// Returns at most one batch for each queue, in their order. Together they have at most
    /// `records_max` new messages.
    pub fn encode(
        &mut self,
        call: &mut Call<'_>,
        queues: Vec<Queue>,
        records_max: usize,
    ) -> Vec<Outgoing> {
        let mut requests = BTreeMap::new();
        let (mut repeated, mut buffers) = (Vec::new(), Vec::new());
        for queue in &queues {
            let limit = self.request_bytes.get(&queue.leader);
            let request = requests
                .entry(queue.leader)
                .or_insert(Request { used: 0, limit });
            let earlier = self.sequences.unconfirmed(&queue.partition);
            let earlier = earlier.filter(|batch| batch.bytes.len() <= request.room());
            request.used += earlier.map_or(0, |batch| batch.bytes.len());
            repeated.push(earlier.map(|batch| (batch.bytes.clone(), batch.messages.len())));
            let sizes = queue
                .numbers
                .iter()
                .map(|&n| call.work.message(n).payload.len());
            let size = sizes.sum::<usize>() + RECORD_OVERHEAD * queue.numbers.len();
            let most = self.batch_bytes.get(&queue.partition.topic).min(limit);
            buffers.push(Vec::with_capacity(size.min(most)));
        }
        let drafts = queues.iter().zip(&mut buffers);
        let mut drafts: Vec<_> = drafts
            .map(|(queue, buffer)| self.draft(queue, buffer))
            .collect();
        self.fill(
            &mut call.work,
            &queues,
            &mut drafts,
            &mut requests,
            records_max,
        );
        let filled = drafts
            .into_iter()
            .map(|draft| (draft.builder.finish(), draft.contents));
        let filled: Vec<_> = filled.collect();

        let all = queues.into_iter().zip(repeated).zip(filled).zip(buffers);
        let batches =
            all.filter_map(
                |(((queue, repeated), (records, contents)), buffer)| match repeated {
                    Some((bytes, records)) => {
                        let size = bytes.len();
                        Some(Outgoing {
                            queue,
                            numbers: None,
                            bytes,
                            size,
                            records,
                        })
                    }
                    None if contents.numbers.is_empty() => None,
                    None => self.seal(queue, buffer, &records, contents),
                },
            );
        batches.collect()
    }

    fn draft<'a>(&self, queue: &Queue, buffer: &'a mut Vec<u8>) -> Draft<'a> {
        let records_max = match self.sequences.unconfirmed(&queue.partition) {
            Some(_) => 0,
            None => self
                .batch_records
                .get(&queue.partition)
                .min(queue.numbers.len()),
        };
        Draft {
            builder: Builder::new(buffer),
            contents: Contents {
                numbers: Vec::with_capacity(records_max),
                messages: Vec::with_capacity(records_max),
                expires_at: default_expiry(),
            },
            leader: queue.leader,
            bytes_max: self.batch_bytes.get(&queue.partition.topic),
            records_max,
        }
    }

    /// Encodes the messages in the order of the page, which is also their order in memory.
    fn fill(
        &self,
        work: &mut Work<'_>,
        queues: &[Queue],
        drafts: &mut [Draft<'_>],
        requests: &mut BTreeMap<NodeId, Request>,
        mut records_max: usize,
    ) {
        let mut draft_of = vec![None; work.batch().messages.len()];
        for (index, queue) in queues.iter().enumerate() {
            queue
                .numbers
                .iter()
                .for_each(|&number| draft_of[number] = Some(index));
        }
        let mut headers = HeaderBlock::default();
        for (number, index) in draft_of.into_iter().enumerate() {
            let Some(draft) = index.map(|index| &mut drafts[index]) else {
                continue;
            };
            let (contents, message) = (&mut draft.contents, work.message(number));
            let has_room = records_max > 0 && contents.numbers.len() < draft.records_max;
            let (true, Some(request)) = (
                has_room && work.may_go(number),
                requests.get_mut(&draft.leader),
            ) else {
                continue;
            };
            let record = match self.options.format.encode(message, &mut headers) {
                Ok(record) => record,
                Err(failure) => {
                    work.failed(number, failure);
                    continue;
                }
            };
            let (header, room) = match contents.numbers.is_empty() {
                true => (HEADER_BYTES, usize::MAX),
                false => (0, draft.bytes_max.saturating_sub(draft.builder.bytes())),
            };
            let Some(bytes) = draft
                .builder
                .add(&record, &headers, room.min(request.room()))
            else {
                draft.records_max = 0;
                continue;
            };
            request.used += header + bytes;
            records_max -= 1;
            contents.numbers.push(number);
            contents
                .messages
                .push((order_key(message), message.identity()));
            if let Some(at) = message.expires_at {
                contents.expires_at = contents.expires_at.min(at);
            }
        }
    }

    /// Returns a batch with one internal record, such as a position.
    pub fn encode_record(&mut self, queue: Queue, key: &[u8], value: Bytes) -> Option<Outgoing> {
        let (key, value, mut buffer) = (Some(key.into()), Some(value), Vec::new());
        let mut builder = Builder::new(&mut buffer);
        builder.add(&Encoded { key, value }, &HeaderBlock::default(), usize::MAX)?;
        let records = builder.finish();
        let contents = Contents {
            numbers: Vec::new(),
            messages: vec![(0, Identity::default())],
            expires_at: default_expiry(),
        };
        self.seal(queue, buffer, &records, contents)
    }

    /// Gives a batch its sequence number. Returns `None` if the producer has no ID.
    fn seal(
        &mut self,
        queue: Queue,
        buffer: Vec<u8>,
        records: &Records,
        contents: Contents,
    ) -> Option<Outgoing> {
        let sequence = self.sequences.next(&queue.partition)?;
        let (size, compression) = (buffer.len(), self.options.compression);
        let bytes = records.seal(
            buffer,
            compression,
            sequence,
            self.sequences.is_transactional(),
        );
        let records = contents.messages.len();
        let unconfirmed = Unconfirmed {
            bytes: bytes.clone(),
            sequence,
            messages: contents.messages,
            layout: (queue.topic.id, queue.topic.leaders.len()),
            expires_at: contents.expires_at,
        };
        self.sequences.sending(queue.partition.clone(), unconfirmed);
        let numbers = Some(contents.numbers);
        Some(Outgoing {
            queue,
            numbers,
            bytes,
            size,
            records,
        })
    }
}
