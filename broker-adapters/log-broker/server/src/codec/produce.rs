//! Produce, versions 0 to 9. The records are slices of the request; nothing is reserved in
//! proportion to a count that the client sent.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use outbox_log_broker::Publication;

use super::publication::{
    PUBLICATION, PUBLICATION_FROM, PublicationVersion, Published, read_publication, write_published,
};
use super::read::Fields;
use super::{CodecError, NO_ERROR, StrBytes, at_most};
use crate::limits::PRODUCE_PARTITIONS_MAX;

/// The first version with compact lengths and tagged fields.
const FLEXIBLE: i16 = 9;

/// Maximum length of one partition's error message, in bytes.
const ERROR_BYTES_MAX: usize = 1_000;

/// A request to store records.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ProduceRequest {
    pub transactional_id: Option<StrBytes>,
    pub acks: i16,
    /// In the order of the request.
    pub partitions: Vec<PartitionRecords>,
    /// Set for a deduplicated publish.
    pub publication: Option<(Publication, PublicationVersion)>,
}

/// The records for one partition.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PartitionRecords {
    /// Partitions of the same topic entry share this `Arc`.
    pub topic: Arc<str>,
    pub partition: i32,
    /// Record batches.
    pub records: Bytes,
}

impl ProduceRequest {
    /// Reads the body of a request.
    pub fn decode(body: Bytes, version: i16) -> Result<Self, CodecError> {
        let mut fields = Fields {
            rest: body,
            flexible: version >= FLEXIBLE,
        };
        let transactional_id = match version >= 3 {
            true => fields.text("transactional id")?,
            false => None,
        };
        let acks = fields.i16("acks")?;
        fields.i32("timeout")?;
        let mut partitions = Vec::new();
        let topics = fields.count(3, "topics")?;
        // Topics are limited too, because even one without partitions takes time to parse.
        for _ in 0..at_most(PRODUCE_PARTITIONS_MAX, topics, "number of topics")? {
            let topic = fields.text("topic")?;
            let topic: Arc<str> = topic.as_deref().unwrap_or_default().into();
            for _ in 0..fields.count(5, "partitions")? {
                if partitions.len() == PRODUCE_PARTITIONS_MAX {
                    let (field, value) = ("number of partitions", partitions.len() as i64 + 1);
                    return Err(CodecError::Field { field, value });
                }
                partitions.push(PartitionRecords {
                    topic: topic.clone(),
                    partition: fields.i32("partition")?,
                    records: fields.bytes("records")?.unwrap_or_default(),
                });
                fields.tags()?;
            }
            fields.tags()?;
        }
        let publication = fields.tag(PUBLICATION)?.map(read_publication);
        Ok(Self {
            transactional_id,
            acks,
            partitions,
            publication: publication.transpose()?,
        })
    }
}

/// The result of producing to one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionOutcome {
    pub topic: Arc<str>,
    pub partition: i32,
    /// 0 when they are stored.
    pub error_code: i16,
    /// The first record's offset, or -1 if nothing is stored.
    pub base_offset: i64,
    /// The timestamp that the log assigned, or -1 if the producer's timestamps are used.
    pub log_append_time: i64,
    pub log_start_offset: i64,
    /// The error message.
    pub error_message: Option<Arc<str>>,
    /// Zero-based indexes of the records that caused the error. Empty if none did, or if they are
    /// unknown.
    pub blamed: Vec<i32>,
}

impl PartitionOutcome {
    /// Returns the initial outcome, with no offsets and no error.
    pub fn unstored(topic: Arc<str>, partition: i32) -> Self {
        Self {
            topic,
            partition,
            error_code: NO_ERROR,
            base_offset: -1,
            log_append_time: -1,
            log_start_offset: -1,
            error_message: None,
            blamed: Vec::new(),
        }
    }
}

/// The response to a [`ProduceRequest`].
#[derive(Debug)]
pub(crate) struct ProduceReply<'a> {
    pub correlation_id: i32,
    pub version: i16,
    /// The throttle time, in ms.
    pub throttle_ms: i32,
    /// In the order of the request.
    pub partitions: &'a [PartitionOutcome],
    /// The publication's result, if the request had one.
    pub published: Option<&'a Published>,
}

impl ProduceReply<'_> {
    /// Appends the whole frame.
    pub fn write(&self, out: &mut BytesMut) {
        let start = out.len();
        out.put_i32(0);
        out.put_i32(self.correlation_id);
        self.tags(out);
        // Compare pointers first, because thousands of partitions can share a 32 KiB name.
        let same_topic = |a: &PartitionOutcome, b: &PartitionOutcome| {
            Arc::ptr_eq(&a.topic, &b.topic) || a.topic == b.topic
        };
        let topics = self.partitions.chunk_by(same_topic);
        self.count(out, topics.clone().count());
        let mut last_message = None;
        for partitions in topics {
            self.text(out, partitions.first().map_or("", |p| &p.topic));
            self.count(out, partitions.len());
            for partition in partitions {
                // Omit an error message that repeats the previous one.
                let text = partition.error_message.as_deref();
                let is_repeated = text.is_none() || text == last_message;
                last_message = text.or(last_message);
                self.partition(out, partition, text.filter(|_| !is_repeated));
            }
            self.tags(out);
        }
        if self.version >= 1 {
            out.put_i32(self.throttle_ms);
        }
        match self.published {
            Some(published) if self.version >= PUBLICATION_FROM => {
                let field = write_published(published);
                out.put_u8(1);
                unsigned_varint(out, PUBLICATION as u32);
                unsigned_varint(out, field.len() as u32);
                out.put_slice(&field);
            }
            _ => self.tags(out),
        }
        let length = (out.len() - start - 4) as i32;
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }

    fn partition(&self, out: &mut BytesMut, outcome: &PartitionOutcome, text: Option<&str>) {
        out.put_i32(outcome.partition);
        out.put_i16(outcome.error_code);
        out.put_i64(outcome.base_offset);
        if self.version >= 2 {
            out.put_i64(outcome.log_append_time);
        }
        if self.version >= 5 {
            out.put_i64(outcome.log_start_offset);
        }
        if self.version >= 8 {
            self.count(out, outcome.blamed.len());
            for &index in &outcome.blamed {
                out.put_i32(index);
                // No per-record message, since the partition's message covers it.
                self.optional_text(out, None);
                self.tags(out);
            }
            let text = text.map(|text| &text[..text.floor_char_boundary(ERROR_BYTES_MAX)]);
            self.optional_text(out, text);
        }
        self.tags(out);
    }

    fn optional_text(&self, out: &mut BytesMut, text: Option<&str>) {
        match text {
            Some(text) => self.text(out, text),
            None if self.version >= FLEXIBLE => out.put_u8(0),
            None => out.put_i16(-1),
        }
    }

    fn count(&self, out: &mut BytesMut, count: usize) {
        match self.version >= FLEXIBLE {
            true => unsigned_varint(out, count as u32 + 1),
            false => out.put_i32(count as i32),
        }
    }

    fn text(&self, out: &mut BytesMut, text: &str) {
        // Kafka's maximum string length.
        let text = &text[..text.floor_char_boundary(i16::MAX as usize)];
        match self.version >= FLEXIBLE {
            true => unsigned_varint(out, text.len() as u32 + 1),
            false => out.put_i16(text.len() as i16),
        }
        out.put_slice(text.as_bytes());
    }

    fn tags(&self, out: &mut BytesMut) {
        if self.version >= FLEXIBLE {
            out.put_u8(0);
        }
    }
}

pub(super) fn unsigned_varint(out: &mut BytesMut, mut value: u32) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blocking::thread_time;

    #[test]
    fn a_long_name_is_not_paid_for_with_each_of_its_partitions() {
        let time = |name_bytes: usize| {
            let topic: Arc<str> = "x".repeat(name_bytes).into();
            let outcome = |partition| PartitionOutcome::unstored(topic.clone(), partition);
            let outcomes: Vec<_> = (0..1_000).map(outcome).collect();
            let answer = ProduceReply {
                correlation_id: 0,
                version: 9,
                throttle_ms: 0,
                partitions: &outcomes,
                published: None,
            };
            let once = |_| {
                let began = thread_time();
                answer.write(&mut BytesMut::new());
                thread_time() - began
            };
            (0..5).map(once).min().expect("five")
        };
        // Far longer than the protocol allows, so that no noise hides it.
        let (short, long) = (time(1), time(1 << 20));
        assert!(long < 5 * short, "{long:?} against {short:?}");
    }
}
