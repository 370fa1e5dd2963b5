//! Requests from a stream of bytes.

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
use crate::aside::aside_if;
use crate::error::ConnectionError;
use crate::group::limits::GROUP_BYTES_MAX;
use crate::limits::{
    BYTES_AT_ONCE_MAX, CONTROL_BYTES_MAX, METADATA_BYTES_MAX, NAMES_BYTES_MAX, READ_BYTES,
    RECEIVE_TIME_MAX, SKIMMED_BYTES_MAX,
};
use crate::tenant::Share;

/// Bytes of the length in front of each frame.
const LENGTH_BYTES: usize = 4;
/// A frame's length and API key: what must be there to tell how large it may be.
const PEEK_BYTES: usize = LENGTH_BYTES + 2;
/// API key, API version, correlation id.
pub(super) const FRAME_BYTES_MIN: usize = 8;
/// The room for large frames is counted in units of this, for a semaphore counts to 2³².
const ROOM_BYTES: usize = 1024;
/// A buffer is at most so many times what has arrived of its frame.
const GROWTH: usize = 4;

thread_local! {
    /// What a read brings comes here first: clients who send little, or nothing, have no buffer for more.
    static ARRIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// The permits of a semaphore that has room for so many bytes of frames.
pub(crate) fn frame_room(bytes: usize) -> usize {
    // One more for each partly used unit would not matter; one less would block the largest frame.
    bytes.div_ceil(ROOM_BYTES) + 1
}

/// The room that a frame has taken, given back when this is dropped.
#[derive(Default)]
pub(crate) struct TakenRoom {
    /// Of the sender's own share, from when its length is known.
    own: Option<OwnedSemaphorePermit>,
    /// Of that of all, from when a good part of it has arrived: who only announces much keeps nobody else waiting.
    all: Option<OwnedSemaphorePermit>,
}

/// Takes whole frames from what was received. It never holds more than one frame that is larger
/// than [`READ_BYTES`], and no more room for it than its bytes are worth.
pub(crate) struct FrameReader {
    buffer: BytesMut,
    request_bytes_max: usize,
    /// For frames that are larger than [`READ_BYTES`].
    room: Share,
    taken: TakenRoom,
    /// When the frame that has begun to arrive must be whole.
    deadline: Option<Instant>,
}

/// One request, without its length.
pub(crate) struct Frame {
    pub bytes: Bytes,
    /// To be dropped when the request has been dealt with.
    pub room: TakenRoom,
}

impl FrameReader {
    /// For requests of at most `request_bytes_max`; larger ones than [`READ_BYTES`] wait for
    /// `room`.
    pub fn new(request_bytes_max: usize, room: Share) -> Self {
        Self {
            buffer: BytesMut::new(),
            request_bytes_max,
            room,
            taken: TakenRoom::default(),
            deadline: None,
        }
    }

    /// For another client from now on: nobody yet has become somebody.
    pub fn serve(&mut self, request_bytes_max: usize, room: Share) {
        self.request_bytes_max = request_bytes_max;
        self.room = room;
    }

    /// When the frame that has begun to arrive must be whole, however often something of it comes.
    pub fn deadline(&mut self) -> Instant {
        let begins = || Instant::now() + RECEIVE_TIME_MAX;
        *self.deadline.get_or_insert_with(begins)
    }

    /// Whether nothing of a frame has been received.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// The bytes of a Produce request that it has begun to receive, if that is too large to be taken, but not to be answered.
    pub fn oversized(&self) -> Option<usize> {
        let (length, key) = self.head()?;
        let length = usize::try_from(length).ok()?;
        let oversized = self.request_bytes_max + 1..=SKIMMED_BYTES_MAX;
        (key == ApiKey::Produce as i16 && oversized.contains(&length)).then_some(length)
    }

    /// Reads through such a request.
    ///
    /// Cancellation: the connection is of no more use.
    pub async fn skim(
        &mut self,
        wire: &mut (impl AsyncRead + Unpin),
    ) -> Result<Skimmed, ConnectionError> {
        let length = self.head().map_or(0, |(length, _)| length as usize);
        let text = format!(
            "a request of {length} bytes exceeds the limit of {}. Hint: lower the producer's \
             max.request.size (message.max.bytes in librdkafka), or raise broker.request_bytes_max",
            self.request_bytes_max
        );
        take(&mut self.taken.own, &self.room.own, KEPT_BYTES_MAX).await?;
        self.buffer.advance(LENGTH_BYTES);
        let skim = Skim::new(wire, &mut self.buffer, length);
        let skimmed = skim.request(&text).await?;
        self.deadline = None;
        self.taken = TakenRoom::default();
        self.release();
        Ok(skimmed)
    }

    /// The next whole frame, if it is there.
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
            room: std::mem::take(&mut self.taken),
        }))
    }

    /// Gives the buffer up if nothing is in it: an idle connection has none.
    fn release(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }

    /// Receives more. Answers how many bytes; 0 when the other side has closed.
    ///
    /// Cancellation: nothing that was received is lost.
    pub async fn receive(&mut self, wire: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
        let whole = match self.length() {
            Ok(Some(length)) => LENGTH_BYTES + length,
            _ => 0,
        };
        if whole > READ_BYTES {
            self.make_room(whole).await?;
            // Others have their turn between any two reads.
            yield_now().await;
            let mut part = (&mut self.buffer).limit(BYTES_AT_ONCE_MAX);
            return wire.read_buf(&mut part).await;
        }
        let most = READ_BYTES - self.buffer.len();
        poll_fn(|context| {
            ARRIVED.with_borrow_mut(|arrived| {
                let mut arrived = ReadBuf::new(&mut arrived[..most]);
                ready!(Pin::new(&mut *wire).poll_read(context, &mut arrived))?;
                self.buffer.extend_from_slice(arrived.filled());
                Poll::Ready(Ok(arrived.filled().len()))
            })
        })
        .await
    }

    async fn make_room(&mut self, whole: usize) -> io::Result<()> {
        let arrived = self.buffer.len();
        let ahead = arrived.saturating_mul(GROWTH).max(READ_BYTES);
        take(&mut self.taken.own, &self.room.own, whole).await?;
        if ahead >= whole {
            take(&mut self.taken.all, &self.room.all, whole).await?;
        }
        if arrived == self.buffer.capacity() || ahead >= whole {
            let more = ahead.min(whole) - arrived;
            aside_if(arrived > BYTES_AT_ONCE_MAX, || self.buffer.reserve(more));
        }
        Ok(())
    }

    /// Length of the frame that the buffer starts with, if so much is there.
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

/// Takes room for so many bytes, unless it is taken already.
async fn take(
    taken: &mut Option<OwnedSemaphorePermit>,
    from: &Arc<Semaphore>,
    bytes: usize,
) -> io::Result<()> {
    if taken.is_none() {
        let units = bytes.div_ceil(ROOM_BYTES) as u32;
        let permit = from.clone().acquire_many_owned(units).await;
        *taken = Some(permit.map_err(io::Error::other)?);
    }
    Ok(())
}

/// Largest request of this API; `None` where the configuration says it.
fn bytes_max(key: i16) -> Option<usize> {
    use ApiKey::{
        AddPartitionsToTxn, DeleteRecords, Fetch, JoinGroup, ListOffsets, OffsetCommit,
        OffsetDelete, OffsetFetch, OffsetForLeaderEpoch, Produce, SyncGroup, TxnOffsetCommit,
    };
    /// These say something about each partition.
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
    /// These bring what others are told.
    const SHARED: [ApiKey; 2] = [JoinGroup, SyncGroup];
    match LARGE.iter().any(|large| *large as i16 == key) {
        true => Some(CONTROL_BYTES_MAX),
        false if SHARED.iter().any(|shared| *shared as i16 == key) => Some(GROUP_BYTES_MAX),
        false if key == Produce as i16 => None,
        false if key == ApiKey::Metadata as i16 => Some(METADATA_BYTES_MAX),
        false => Some(NAMES_BYTES_MAX),
    }
}

/// What the client probably takes this server for.
pub(super) fn likely(length: i32) -> &'static str {
    match length.to_be_bytes() {
        [0x16, 3, ..] => "; it looks like a TLS handshake",
        [b'G', b'E', b'T', b' '] | [b'P', b'O', b'S', b'T'] | [b'H', b'E', b'A', b'D'] => {
            "; it looks like HTTP"
        }
        _ => "",
    }
}
