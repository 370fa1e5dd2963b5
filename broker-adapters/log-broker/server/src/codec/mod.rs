//! The wire format of requests and responses. Only this module uses the codec crate directly.
//!
//! Untrusted input is bounded before it is decoded. A frame's length is checked before the frame is
//! received, and each count against the remaining bytes. Produce and Fetch are hot, and have custom
//! codecs. The Produce decoder neither copies records nor allocates by a claimed count. The Fetch
//! encoder sends records without copying them.

mod consumer;
mod fetch;
mod frame;
mod header;
mod members;
mod produce;
mod publication;
mod publication_v1;
mod publishers;
mod read;
mod reply;
mod skim;

pub(crate) use consumer::{
    Subscription, read_assignment, read_subscription, write_assignment, write_subscription,
};
pub(crate) use fetch::{FetchReply, FetchedPartition, FetchedTopic, TOPIC_IDS};
pub(crate) use frame::{Frame, FrameReader, Reservation, frame_permits};
pub(crate) use header::RequestHeader;
pub(crate) use produce::{PartitionOutcome, PartitionRecords, ProduceReply, ProduceRequest};
pub(crate) use proto_kafka::ResponseError as ErrorCode;
pub(crate) use proto_kafka::messages::{self, ApiKey};
pub(crate) use proto_kafka::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
#[cfg(fuzzing)]
pub(crate) use publication::read_publication;
pub(crate) use publication::{
    PUBLICATION, PUBLICATION_FROM, PublicationVersion, Published, read_published, write_publication,
};
pub(crate) use publishers::{PUBLISHERS, PublisherListed, PublishersRequest, PublishersResponse};
pub(crate) use reply::{Front, Reply};
pub(crate) use skim::Skimmed;

use bytes::{BufMut, Bytes, BytesMut};

use crate::blocking::block_in_place_if;
use crate::limits::BYTES_AT_ONCE_MAX;

/// The result of an encoder.
pub(crate) type EncodeResult<T> = Result<T, proto_kafka::ProtoError>;

/// The tagged field of CreateTopics in which a relay passes its destination. Such topics count as
/// auto-created, because a message's topic name caused them.
pub(crate) const MADE_FOR: i32 = 10_002;

/// The per-topic tagged field of OffsetCommit in which a consumer passes the id of the topic that
/// it read. A recreated topic has different records at the same offsets.
pub(crate) const READ_TOPIC: i32 = 10_003;

/// No error, on the wire.
pub(crate) const NO_ERROR: i16 = 0;

/// A failure to decode a request or encode a response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CodecError {
    /// A frame's length is out of range.
    #[error(
        "a frame declares {length} bytes, but must have {} to {limit}{}",
        frame::FRAME_BYTES_MIN,
        frame::likely(*length)
    )]
    Length { length: i32, limit: usize },
    /// A frame ends before its request does.
    #[error("a request is truncated in its {field}")]
    Short { field: &'static str },
    /// A field has an invalid value.
    #[error("a request has an invalid {field}: {value}")]
    Field { field: &'static str, value: i64 },
    /// The codec crate rejected the request.
    #[error("a request for API {api:?} version {version} cannot be decoded: {source}")]
    Decode {
        api: ApiKey,
        version: i16,
        #[source]
        source: proto_kafka::ProtoError,
    },
    /// A response could not be encoded, which is a bug in the broker.
    #[error("a response cannot be encoded: {0}")]
    Encode(#[source] proto_kafka::ProtoError),
}

/// Returns `count`, or an error if it exceeds `limit`.
fn at_most(limit: usize, count: usize, field: &'static str) -> Result<usize, CodecError> {
    let value = count as i64;
    (count <= limit)
        .then_some(count)
        .ok_or(CodecError::Field { field, value })
}

/// A response that can be encoded.
pub(crate) trait IntoReply {
    /// Encodes the complete frame.
    fn reply(self, correlation_id: i32, version: i16) -> Result<Reply, CodecError>;
}

/// Reads the body of a request.
pub(crate) fn decode<R: Decodable>(
    mut body: Bytes,
    api: ApiKey,
    version: i16,
) -> Result<R, CodecError> {
    members::check(api, &body, version)?;
    R::decode(&mut body, version).map_err(|source| CodecError::Decode {
        api,
        version,
        source,
    })
}

impl<A: Encodable + HeaderVersion> IntoReply for A {
    fn reply(self, correlation_id: i32, version: i16) -> Result<Reply, CodecError> {
        let size = self.compute_size(version).map_err(CodecError::Encode)?;
        block_in_place_if(size > BYTES_AT_ONCE_MAX, || {
            let mut frame = BytesMut::with_capacity(size + 16);
            frame.put_i32(0);
            frame.put_i32(correlation_id);
            if A::header_version(version) >= 1 {
                // No tagged fields.
                frame.put_u8(0);
            }
            self.encode(&mut frame, version)
                .map_err(CodecError::Encode)?;
            let length = (frame.len() - 4) as i32;
            frame[..4].copy_from_slice(&length.to_be_bytes());
            Ok(Reply::from(frame.freeze()))
        })
    }
}
