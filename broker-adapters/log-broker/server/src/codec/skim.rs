//! Reads an oversized Produce request in order to reject it, because a client that gets no response
//! retries forever. Records are discarded as they arrive. Only what the response needs is kept.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::{CodecError, ErrorCode, PartitionOutcome, at_most};
use crate::error::ConnectionError;
use crate::limits::{CONTROL_BYTES_MAX, PRODUCE_PARTITIONS_MAX, READ_BYTES, TAGS_MAX};

/// The first version with compact lengths and tagged fields.
const FLEXIBLE: i16 = 9;
/// The first version with a transactional id.
const TRANSACTIONAL: i16 = 3;

/// Maximum bytes kept per request: topic names and per-partition outcomes.
pub(super) const KEPT_BYTES_MAX: usize =
    CONTROL_BYTES_MAX + PRODUCE_PARTITIONS_MAX * size_of::<PartitionOutcome>();

/// The contents of the error response.
pub(crate) struct Skimmed {
    pub correlation_id: i32,
    pub version: i16,
    /// Whether the client expects a response (`acks` is not 0).
    pub answered: bool,
    /// In the order of the request, each with its error.
    pub outcomes: Vec<PartitionOutcome>,
}

/// The unread part of a request.
pub(super) struct Skim<'a, W> {
    pub transport: &'a mut W,
    /// Received bytes, which can extend into the next request.
    pub buffer: &'a mut BytesMut,
    /// Bytes of the request that have not been read.
    pub left: usize,
    flexible: bool,
    /// How many more bytes may be kept.
    budget: usize,
}

impl<'a, W: AsyncRead + Unpin> Skim<'a, W> {
    /// Starts on a request of `left` bytes, excluding its length prefix.
    pub fn new(transport: &'a mut W, buffer: &'a mut BytesMut, left: usize) -> Self {
        Self {
            transport,
            buffer,
            left,
            flexible: false,
            budget: CONTROL_BYTES_MAX,
        }
    }

    /// Reads the request to its end. `text` is the error message for the response.
    pub async fn request(mut self, text: &str) -> Result<Skimmed, ConnectionError> {
        self.i16().await?;
        let version = self.i16().await?;
        let correlation_id = self.i32().await?;
        // The client id has a two-byte length, even in flexible versions.
        self.text().await?;
        self.flexible = version >= FLEXIBLE;
        self.tags().await?;
        if version >= TRANSACTIONAL {
            self.text().await?;
        }
        let answered = self.i16().await? != 0;
        self.i32().await?;
        let outcomes = self.topics(text).await?;
        self.skip(self.left).await?;
        Ok(Skimmed {
            correlation_id,
            version,
            answered,
            outcomes,
        })
    }

    async fn topics(&mut self, text: &str) -> Result<Vec<PartitionOutcome>, ConnectionError> {
        let mut outcomes = Vec::new();
        let topics = self.length().await?;
        for _ in 0..at_most(PRODUCE_PARTITIONS_MAX, topics, "number of topics")? {
            let topic = self.text().await?;
            let topic: Arc<str> = String::from_utf8_lossy(&topic).into();
            for _ in 0..self.length().await? {
                if outcomes.len() == PRODUCE_PARTITIONS_MAX {
                    let (field, value) = ("number of partitions", outcomes.len() as i64 + 1);
                    return Err(CodecError::Field { field, value }.into());
                }
                let partition = self.i32().await?;
                let records = self.length().await?;
                self.skip(records).await?;
                self.tags().await?;
                // Only the first partition gets the message, to save memory.
                let text = outcomes.is_empty().then(|| text.into());
                outcomes.push(PartitionOutcome {
                    error_code: ErrorCode::MessageTooLarge.code(),
                    error_message: text,
                    ..PartitionOutcome::unstored(topic.clone(), partition)
                });
            }
            self.tags().await?;
        }
        Ok(outcomes)
    }

    async fn i16(&mut self) -> Result<i16, ConnectionError> {
        Ok(self.take(2).await?.get_i16())
    }

    async fn i32(&mut self) -> Result<i32, ConnectionError> {
        Ok(self.take(4).await?.get_i32())
    }

    /// Reads a string, treating null as empty.
    async fn text(&mut self) -> Result<Bytes, ConnectionError> {
        let length = match self.flexible {
            true => self.length().await?,
            false => usize::try_from(self.i16().await?).unwrap_or(0),
        };
        self.take(length).await
    }

    /// The length of an array or of bytes; null counts as empty.
    async fn length(&mut self) -> Result<usize, ConnectionError> {
        Ok(match self.flexible {
            true => self.varint().await?.saturating_sub(1),
            false => usize::try_from(self.i32().await?).unwrap_or(0),
        })
    }

    async fn tags(&mut self) -> Result<(), ConnectionError> {
        let count = if self.flexible {
            self.varint().await?
        } else {
            0
        };
        for _ in 0..at_most(TAGS_MAX, count, "number of tagged fields")? {
            self.varint().await?;
            let length = self.varint().await?;
            self.skip(length).await?;
        }
        Ok(())
    }

    async fn varint(&mut self) -> Result<usize, ConnectionError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.take(1).await?.get_u8();
            value |= usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        let (field, value) = ("length", -1);
        Err(CodecError::Field { field, value }.into())
    }

    async fn take(&mut self, bytes: usize) -> Result<Bytes, ConnectionError> {
        self.check(bytes)?;
        if bytes > self.budget {
            let (field, value) = ("length", bytes as i64);
            return Err(CodecError::Field { field, value }.into());
        }
        self.budget -= bytes;
        while self.buffer.len() < bytes {
            self.receive().await?;
        }
        self.left -= bytes;
        // Copied, because a slice would pin the buffer.
        Ok(Bytes::copy_from_slice(&self.buffer.split_to(bytes)))
    }

    async fn skip(&mut self, mut bytes: usize) -> Result<(), ConnectionError> {
        self.check(bytes)?;
        self.left -= bytes;
        while bytes > self.buffer.len() {
            bytes -= self.buffer.len();
            self.buffer.clear();
            self.receive().await?;
        }
        self.buffer.advance(bytes);
        Ok(())
    }

    fn check(&self, bytes: usize) -> Result<(), CodecError> {
        match bytes <= self.left {
            true => Ok(()),
            false => Err(CodecError::Short { field: "records" }),
        }
    }

    async fn receive(&mut self) -> io::Result<()> {
        self.buffer.reserve(READ_BYTES);
        match self.transport.read_buf(self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}
