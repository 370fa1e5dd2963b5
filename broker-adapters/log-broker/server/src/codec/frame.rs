//! Splits a byte stream into request frames.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::skim::{KEPT_BYTES_MAX, Skim, Skimmed};
use super::{ApiKey, CodecError};
use crate::blocking::block_in_place_if;
use crate::error::ConnectionError;
use crate::group::limits::GROUP_BYTES_MAX;
use crate::limits::{
    BYTES_AT_ONCE_MAX, CONTROL_BYTES_MAX, METADATA_BYTES_MAX, NAMES_BYTES_MAX, READ_BYTES,
    RECEIVE_TIME_MAX, SKIMMED_BYTES_MAX,
};
use crate::tenant::Share;

/// Bytes of the length in front of each frame.
const LENGTH_BYTES: usize = 4;
/// The length and API key, which are needed to check a frame's size limit.
const PEEK_BYTES: usize = LENGTH_BYTES + 2;
/// API key, API version, correlation id.
pub(super) const FRAME_BYTES_MIN: usize = 8;
/// Bytes per permit of the receive budget, because permit counts are limited to 2³².
const PERMIT_BYTES: usize = 1024;
/// A buffer's capacity is at most this multiple of the frame's bytes received so far.
const GROWTH: usize = 4;

thread_local! {
    /// Reads go into this per-thread buffer first, so that a connection allocates only for the
    /// bytes that it receives.
    static ARRIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// Converts a receive budget from bytes to permits.
pub(crate) fn frame_permits(bytes: usize) -> usize {
    // Round up generously. A spare permit is harmless, but one too few would block the largest
    // frame.
    bytes.div_ceil(PERMIT_BYTES) + 1
}

/// A frame's reservation in the receive budget, released on drop.
#[derive(Default)]
pub(crate) struct Reservation {
    /// The tenant's permit, taken once the frame's length is known.
    own: Option<OwnedSemaphorePermit>,
    /// The global permit, taken once a good part of the frame has arrived. Merely announcing a
    /// large frame therefore blocks no other tenant.
    all: Option<OwnedSemaphorePermit>,
}

/// Extracts complete frames from received bytes. It holds at most one frame larger than
/// [`READ_BYTES`], and allocates in proportion to the bytes that have arrived.
pub(crate) struct FrameReader {
    buffer: BytesMut,
    request_bytes_max: usize,
    /// For frames that are larger than [`READ_BYTES`].
    budget: Share,
    taken: Reservation,
    /// The deadline for receiving the rest of the current frame.
    deadline: Option<Instant>,
}

/// One request, without its length.
pub(crate) struct Frame {
    pub bytes: Bytes,
    /// Drop this when the request has been handled.
    pub budget: Reservation,
}

impl FrameReader {
    /// Accepts requests of up to `request_bytes_max`. Those larger than [`READ_BYTES`] wait for
    /// `budget`.
    pub fn new(request_bytes_max: usize, budget: Share) -> Self {
        Self {
            buffer: BytesMut::new(),
            request_bytes_max,
            budget,
            taken: Reservation::default(),
            deadline: None,
        }
    }

    /// Switches to the limits of the user who has just authenticated.
    pub fn serve(&mut self, request_bytes_max: usize, budget: Share) {
        self.request_bytes_max = request_bytes_max;
        self.budget = budget;
    }

    /// Returns the deadline for the current frame. Arriving bytes do not extend it.
    pub fn deadline(&mut self) -> Instant {
        let begins = || Instant::now() + RECEIVE_TIME_MAX;
        *self.deadline.get_or_insert_with(begins)
    }

    /// Whether nothing of a frame has been received.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Returns the size of the current frame if it is a Produce request that is over the size
    /// limit, but small enough to get an error response.
    pub fn oversized(&self) -> Option<usize> {
        let (length, key) = self.head()?;
        let length = usize::try_from(length).ok()?;
        let oversized = self.request_bytes_max + 1..=SKIMMED_BYTES_MAX;
        (key == ApiKey::Produce as i16 && oversized.contains(&length)).then_some(length)
    }

    /// Reads an oversized Produce request, discarding its records.
    ///
    /// Cancellation leaves the connection unusable.
    pub async fn skim(
        &mut self,
        transport: &mut (impl AsyncRead + Unpin),
    ) -> Result<Skimmed, ConnectionError> {
        let length = self.head().map_or(0, |(length, _)| length as usize);
        let text = format!(
            "a request of {length} bytes exceeds the limit of {}. Hint: lower the producer's \
             max.request.size (message.max.bytes in librdkafka), or raise broker.request_bytes_max",
            self.request_bytes_max
        );
        take(&mut self.taken.own, &self.budget.own, KEPT_BYTES_MAX).await?;
        self.buffer.advance(LENGTH_BYTES);
        let skim = Skim::new(transport, &mut self.buffer, length);
        let skimmed = skim.request(&text).await?;
        self.deadline = None;
        self.taken = Reservation::default();
        self.release();
        Ok(skimmed)
    }

    /// Returns the next frame, if it has arrived completely.
    pub fn next(&mut self) -> Result<Option<Frame>, CodecError> {
        let Some(length) = self.length()? else {
            return Ok(None);
        };
        if self.buffer.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        let mut bytes = self.buffer.split_to(LENGTH_BYTES + length).freeze();
        self.release();
        self.deadline = None;
        Ok(Some(Frame {
            bytes: bytes.split_off(LENGTH_BYTES),
            budget: std::mem::take(&mut self.taken),
        }))
    }

    /// Frees an empty buffer, so that an idle connection holds none.
    fn release(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }

    /// Reads from the socket. Returns the number of bytes, or 0 at the end of the stream.
    ///
    /// Cancellation: nothing that was received is lost.
    pub async fn receive(&mut self, transport: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
        let whole = match self.length() {
            Ok(Some(length)) => LENGTH_BYTES + length,
            _ => 0,
        };
        if whole > READ_BYTES {
            self.make_room(whole).await?;
            // Let other tasks run between reads.
            yield_now().await;
            let mut part = (&mut self.buffer).limit(BYTES_AT_ONCE_MAX);
            return transport.read_buf(&mut part).await;
        }
        let most = READ_BYTES - self.buffer.len();
        poll_fn(|context| {
            ARRIVED.with_borrow_mut(|arrived| {
                let mut arrived = ReadBuf::new(&mut arrived[..most]);
                ready!(Pin::new(&mut *transport).poll_read(context, &mut arrived))?;
                self.buffer.extend_from_slice(arrived.filled());
                Poll::Ready(Ok(arrived.filled().len()))
            })
        })
        .await
    }

    async fn make_room(&mut self, whole: usize) -> io::Result<()> {
        let arrived = self.buffer.len();
        let ahead = arrived.saturating_mul(GROWTH).max(READ_BYTES);
        take(&mut self.taken.own, &self.budget.own, whole).await?;
        if ahead >= whole {
            take(&mut self.taken.all, &self.budget.all, whole).await?;
        }
        if arrived == self.buffer.capacity() || ahead >= whole {
            let more = ahead.min(whole) - arrived;
            block_in_place_if(arrived > BYTES_AT_ONCE_MAX, || self.buffer.reserve(more));
        }
        Ok(())
    }

    /// Returns the first buffered frame's length, once its length and API key have arrived.
    fn length(&self) -> Result<Option<usize>, CodecError> {
        let Some((length, key)) = self.head() else {
            return Ok(None);
        };
        let limit = bytes_max(key);
        let limit = limit.map_or(self.request_bytes_max, |l| l.min(self.request_bytes_max));
        match usize::try_from(length) {
            Ok(length) if (FRAME_BYTES_MIN..=limit).contains(&length) => Ok(Some(length)),
            _ => Err(CodecError::Length { length, limit }),
        }
    }

    /// Length and API key of the frame that the buffer starts with.
    fn head(&self) -> Option<(i32, i16)> {
        let head = self.buffer.first_chunk::<PEEK_BYTES>()?;
        let length = i32::from_be_bytes([head[0], head[1], head[2], head[3]]);
        Some((length, i16::from_be_bytes([head[4], head[5]])))
    }
}

/// Acquires permits for `bytes`, unless `taken` already holds them.
async fn take(
    taken: &mut Option<OwnedSemaphorePermit>,
    from: &Arc<Semaphore>,
    bytes: usize,
) -> io::Result<()> {
    if taken.is_none() {
        let units = bytes.div_ceil(PERMIT_BYTES) as u32;
        let permit = from.clone().acquire_many_owned(units).await;
        *taken = Some(permit.map_err(io::Error::other)?);
    }
    Ok(())
}

/// Returns an API's maximum request size, or `None` if only the configured limit applies.
fn bytes_max(key: i16) -> Option<usize> {
    use ApiKey::{
        AddPartitionsToTxn, DeleteRecords, Fetch, JoinGroup, ListOffsets, OffsetCommit,
        OffsetDelete, OffsetFetch, OffsetForLeaderEpoch, Produce, SyncGroup, TxnOffsetCommit,
    };
    /// These carry per-partition data.
    const LARGE: [ApiKey; 9] = [
        AddPartitionsToTxn,
        DeleteRecords,
        Fetch,
        ListOffsets,
        OffsetCommit,
        OffsetDelete,
        OffsetFetch,
        OffsetForLeaderEpoch,
        TxnOffsetCommit,
    ];
    /// These carry member metadata and assignments.
    const SHARED: [ApiKey; 2] = [JoinGroup, SyncGroup];
    match LARGE.iter().any(|large| *large as i16 == key) {
        true => Some(CONTROL_BYTES_MAX),
        false if SHARED.iter().any(|shared| *shared as i16 == key) => Some(GROUP_BYTES_MAX),
        false if key == Produce as i16 => None,
        false if key == ApiKey::Metadata as i16 => Some(METADATA_BYTES_MAX),
        false => Some(NAMES_BYTES_MAX),
    }
}

/// Guesses from an invalid length which other protocol the client speaks.
pub(super) fn likely(length: i32) -> &'static str {
    match length.to_be_bytes() {
        [0x16, 3, ..] => "; it looks like a TLS handshake",
        [b'G', b'E', b'T', b' '] | [b'P', b'O', b'S', b'T'] | [b'H', b'E', b'A', b'D'] => {
            "; it looks like HTTP"
        }
        _ => "",
    }
}
