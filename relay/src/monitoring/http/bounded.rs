//! Bounds the number of connections and their idle time, so that silent clients cannot exhaust the
//! file descriptors.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::limits::{HTTP_ACCEPT_PAUSE, HTTP_GIVE_WAY, HTTP_STALL_MAX};
use crate::logger;

/// A listener that evicts its oldest connections when there are too many, so that idle clients
/// cannot block a health check.
pub(crate) struct BoundedListener {
    listener: TcpListener,
    room: Arc<Semaphore>,
    /// The token that evicts each connection, oldest first.
    open: VecDeque<Weak<CancellationToken>>,
}

/// A connection that ends when no response bytes were sent for [`HTTP_STALL_MAX`]. Its client sends
/// no request, sends it too slowly, or does not read the response.
pub(crate) struct BoundedStream {
    stream: TcpStream,
    deadline: Pin<Box<Sleep>>,
    /// Resolves when a new connection needs its slot.
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    _open: Arc<CancellationToken>,
    _permit: OwnedSemaphorePermit,
}

impl BoundedListener {
    /// Allows at most `connections_max` concurrent connections.
    pub(crate) fn new(listener: TcpListener, connections_max: usize) -> Self {
        Self {
            listener,
            room: Arc::new(Semaphore::new(connections_max)),
            open: VecDeque::new(),
        }
    }

    /// Returns a slot for a new connection, evicting the oldest if necessary. A connection whose
    /// request is waiting does no I/O and cannot notice that, so the next one is then evicted too.
    async fn slot(&mut self) -> Option<OwnedSemaphorePermit> {
        self.open.retain(|open| open.strong_count() > 0);
        while self.room.available_permits() == 0
            && let Some(oldest) = self.open.pop_front()
        {
            if let Some(oldest) = oldest.upgrade() {
                oldest.cancel();
            }
            // Only this listener takes slots, so one that became free stays free.
            let _ = timeout(HTTP_GIVE_WAY, self.room.acquire()).await;
        }
        self.room.clone().acquire_owned().await.ok()
    }
}

impl Listener for BoundedListener {
    type Io = BoundedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    if let Some(permit) = self.slot().await {
                        let open = Arc::new(CancellationToken::new());
                        self.open.push_back(Arc::downgrade(&open));
                        return (BoundedStream::new(stream, open, permit), peer);
                    }
                }
                Err(error) => {
                    tracing::warn!(
                        target: logger::HTTP_BOUNDED,
                        %error,
                        "failed to accept an HTTP connection"
                    );
                    sleep(HTTP_ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        self.listener.local_addr()
    }
}

impl BoundedStream {
    fn new(stream: TcpStream, open: Arc<CancellationToken>, permit: OwnedSemaphorePermit) -> Self {
        Self {
            stream,
            deadline: Box::pin(sleep(HTTP_STALL_MAX)),
            evicted: Box::pin((*open).clone().cancelled_owned()),
            _open: open,
            _permit: permit,
        }
    }

    /// Returns `polled`, or an error if the connection has stalled or was evicted.
    fn in_time<T>(
        &mut self,
        polled: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if polled.is_pending() {
            if self.evicted.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
            ready!(self.deadline.as_mut().poll(cx));
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        polled
    }

    fn sent(&mut self) {
        let next = Instant::now() + HTTP_STALL_MAX;
        self.deadline.set(sleep_until(next));
    }
}

impl AsyncRead for BoundedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.in_time(read, cx)
    }
}

impl AsyncWrite for BoundedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        if let Poll::Ready(Ok(1..)) = written {
            self.sent();
        }
        self.in_time(written, cx)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::limits::HTTP_CONNECTIONS_MAX;

    async fn listener() -> (BoundedListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addr = listener.local_addr().expect("an address");
        (BoundedListener::new(listener, HTTP_CONNECTIONS_MAX), addr)
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_brings_no_request_ends() {
        let (mut listener, addr) = listener().await;
        let _client = TcpStream::connect(addr).await.expect("connected");
        let (mut stream, _) = listener.accept().await;
        let began = Instant::now();
        let error = stream.read_u8().await.expect_err("silent");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(began.elapsed() >= HTTP_STALL_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_whose_answer_is_not_taken_ends() {
        let (mut listener, addr) = listener().await;
        let _client = TcpStream::connect(addr).await.expect("connected");
        let (mut stream, _) = listener.accept().await;
        let error = loop {
            if let Err(error) = stream.write_all(&[0; 1 << 16]).await {
                break error;
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn the_oldest_connection_gives_way_when_there_are_too_many() {
        let (mut listener, addr) = listener().await;
        let (mut clients, mut served) = (Vec::new(), Vec::new());
        for _ in 0..=HTTP_CONNECTIONS_MAX {
            clients.push(TcpStream::connect(addr).await.expect("connected"));
            let (mut stream, _) = listener.accept().await;
            // Like a server that waits for a request.
            served.push(tokio::spawn(async move { stream.read_u8().await }));
        }
        let oldest = served.remove(0).await.expect("no panic");
        let error = oldest.expect_err("it had to go");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        assert!(served.iter().all(|served| !served.is_finished()));
    }

    #[tokio::test]
    async fn one_that_does_not_notice_keeps_no_place_from_others() {
        let (mut listener, addr) = listener().await;
        let (mut clients, mut waiting, mut served) = (Vec::new(), Vec::new(), Vec::new());
        for nth in 0..=HTTP_CONNECTIONS_MAX {
            clients.push(TcpStream::connect(addr).await.expect("connected"));
            let (mut stream, _) = listener.accept().await;
            match nth {
                // Like a server whose response takes long.
                0..3 => waiting.push(stream),
                _ => served.push(tokio::spawn(async move { stream.read_u8().await })),
            }
        }
        let oldest = served.remove(0).await.expect("no panic");
        let error = oldest.expect_err("it had to go");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    }
}
