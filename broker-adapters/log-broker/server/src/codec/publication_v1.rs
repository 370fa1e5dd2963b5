//! Version 1 of the publication field, which relays and brokers of release 3d6b46d use.
//!
//! ```text
//! publication  u8 version = 1, publisher (u16 length, UTF-8), epoch i64, low_water i64,
//!              done u8 (0 none, 1: lo i64, hi i64),
//!              n u32, n × (lo i64, hi i64)              exceptions to `done`
//!              n u32, n × (seq i64, redelivery u32)     one for each record
//! outcome      0 to 4 of version 2
//! ```
//! `low_water`, `done` and the exceptions only kept the seq ranges of log format 1 compact. This
//! module skips them when reading and leaves them empty when writing.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use outbox_log_broker::{Publication, Sequence};

use super::CodecError;
use super::publication::{Published, bad, count_of, i64_of, need, u8_of, u32_of};

const RANGE_BYTES: usize = 16;
const SEQUENCE_BYTES: usize = 12;

/// Writes everything after the epoch.
pub(super) fn put_rest(out: &mut BytesMut, publication: &Publication) {
    // The broker keeps the highest low water that it has seen, so 0 changes nothing.
    out.put_i64(0);
    out.put_u8(0);
    out.put_u32(0);
    out.put_u32(publication.sequences.len() as u32);
    for sequence in &publication.sequences {
        out.put_i64(sequence.seq);
        out.put_u32(sequence.redelivery);
    }
}

/// Reads everything after the epoch. Every [`Sequence::id`] is 0, because version 1 has no ids.
pub(super) fn take_rest(rest: &mut Bytes) -> Result<Vec<Sequence>, CodecError> {
    const FIELD: &str = "publication";
    i64_of(rest, FIELD)?;
    let done = match u8_of(rest, FIELD)? {
        0 => 0,
        1 => RANGE_BYTES,
        other => return Err(bad("publication range type", i64::from(other))),
    };
    need(rest, done, FIELD)?;
    rest.advance(done);
    let exceptions = count_of(rest, RANGE_BYTES, "number of redelivery ranges")?;
    rest.advance(exceptions * RANGE_BYTES);
    let records = count_of(rest, SEQUENCE_BYTES, "number of sequences")?;
    let sequence = |_| {
        Ok(Sequence {
            seq: i64_of(rest, FIELD)?,
            redelivery: u32_of(rest, FIELD)?,
            id: 0,
        })
    };
    (0..records).map(sequence).collect()
}

impl Published {
    /// Replaces an outcome that version 1 lacks with a rejection that names the cause.
    pub(super) fn in_v1(self) -> Self {
        Self::Refused(match self {
            Self::Forked { seq } => format!(
                "seq {seq} is already stored for a different message: the store was restored from \
                 backup, or copied. Hint: upgrade the relay, then run `outbox adopt`"
            ),
            Self::TooLarge { topic, limit } => format!(
                "topic {topic} accepts batches of at most {limit} bytes. Hint: raise its \
                 max.message.bytes, or upgrade the relay"
            ),
            Self::NoKey { topic } => format!(
                "topic {topic} is compacted and rejects records without a key. Hint: change its \
                 cleanup.policy, or upgrade the relay"
            ),
            Self::Forbidden { topic } => format!(
                "this user has no permission to write to topic {topic}. Hint: add the topic to a \
                 [[broker.allow]] rule of the user"
            ),
            known => return known,
        })
    }
}
