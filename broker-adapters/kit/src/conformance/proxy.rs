//! A network that can be broken, between an adapter and its server.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The payload that [`Proxy::reset_on_marker`] looks for. It does not compress.
pub const MARKER: &str = "q7Zk2Vw9Xr4Tm1Bn8Lc5Hd3Jf6Gs0P";
/// Bytes that a slow link passes at a time.
const SEGMENT: usize = 4_096;

/// The network condition, for open and new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weather {
    /// Everything passes.
    Clear,
    /// Traffic is delayed by this much in each direction.
    Late(Duration),
    /// Connections are accepted, and nothing passes.
    Silent,
    /// Connections are reset.
    Closed,
    /// Connections are reset once this many bytes have passed to the server; then it is clear.
    CutAfter(usize),
}

/// What happens to bytes towards the server under [`Weather::Clear`].
#[derive(Clone, Copy, Debug)]
enum Uplink {
    Normal,
    Slow(usize),
    ResetOnMarker,
}

/// A TCP proxy that injects faults.
#[derive(Debug)]
pub struct Proxy {
    proxy: outbox_test_servers::Proxy,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    weather: watch::Sender<Weather>,
    uplink: Mutex<Uplink>,
    /// Counts the bytes to the server of connections accepted since the last move.
    since_move: Mutex<Arc<AtomicUsize>>,
    /// When a slow link has passed everything that is queued.
    idle_at: Mutex<Instant>,
}

impl Proxy {
    /// Starts a proxy on a free loopback port. It starts before the server, because some servers
    /// must be configured with their advertised address.
    pub async fn start() -> Self {
        let shared = Arc::new(Shared {
            weather: watch::Sender::new(Weather::Clear),
            uplink: Mutex::new(Uplink::Normal),
            since_move: Mutex::default(),
            idle_at: Mutex::new(Instant::now()),
        });
        let faults = shared.clone();
        let proxy = outbox_test_servers::Proxy::start(|client, server| faults.pass(client, server));
        let proxy = proxy.expect("a port is free");
        Self { proxy, shared }
    }

    /// Where clients connect.
    pub fn address(&self) -> SocketAddr {
        self.proxy.address()
    }

    /// Sets the upstream server.
    pub fn lead_to(&self, upstream: SocketAddr) {
        self.proxy.lead_to(upstream);
    }

    /// Acts as if the server's name had moved: open connections keep working, and only new ones
    /// count for [`Self::bytes_since_move`].
    pub fn move_name(&self) {
        *lock(&self.shared.since_move) = Arc::default();
    }

    /// Returns the bytes sent to the server on connections accepted since [`Self::move_name`].
    pub fn bytes_since_move(&self) -> usize {
        lock(&self.shared.since_move).load(Ordering::Relaxed)
    }

    /// Limits all connections together to `rate` bytes per second towards the server, until
    /// [`Self::set`].
    pub fn throttle(&self, rate: usize) {
        *lock(&self.shared.uplink) = Uplink::Slow(rate);
    }

    /// Resets each connection that sends [`MARKER`], as text or in Base64, until [`Self::set`].
    pub fn reset_on_marker(&self) {
        *lock(&self.shared.uplink) = Uplink::ResetOnMarker;
    }

    /// Changes the network condition, for open connections too.
    pub fn set(&self, weather: Weather) {
        *lock(&self.shared.uplink) = Uplink::Normal;
        self.shared.weather.send_replace(weather);
    }
}

impl Shared {
    async fn pass(self: Arc<Self>, client: TcpStream, server: TcpStream) -> io::Result<()> {
        // Dropping the socket then sends a reset instead of closing gracefully.
        client.set_zero_linger()?;
        if *self.weather.borrow() == Weather::Closed {
            return Ok(());
        }
        server.set_zero_linger()?;
        let (client_in, client_out) = client.into_split();
        let (server_in, server_out) = server.into_split();
        let mut weather = self.weather.subscribe();
        tokio::select! {
            ended = self.copy(client_in, server_out, true) => ended,
            ended = self.copy(server_in, client_out, false) => ended,
            _ = weather.wait_for(|now| *now == Weather::Closed) => Ok(()),
        }
    }

    async fn copy(
        &self,
        mut from: OwnedReadHalf,
        mut to: OwnedWriteHalf,
        to_server: bool,
    ) -> io::Result<()> {
        let mut weather = self.weather.subscribe();
        let mut buffer = vec![0; 64 * 1024];
        let (counter, mut recent) = (lock(&self.since_move).clone(), Vec::new());
        loop {
            let bytes = from.read(&mut buffer).await?;
            if bytes == 0 {
                return Ok(());
            }
            if to_server {
                counter.fetch_add(bytes, Ordering::Relaxed);
            }
            // The sender lives as long as we do.
            let now = weather.wait_for(|now| *now != Weather::Silent).await;
            match now.map_or(Weather::Closed, |now| *now) {
                Weather::Late(time) => tokio::time::sleep(time).await,
                Weather::CutAfter(left) if to_server => match left.checked_sub(bytes) {
                    Some(left) => drop(self.weather.send_replace(Weather::CutAfter(left))),
                    None => {
                        to.write_all(&buffer[..left]).await?;
                        self.weather.send_replace(Weather::Clear);
                        return Ok(());
                    }
                },
                _ => {}
            }
            let uplink = *lock(&self.uplink);
            match uplink {
                Uplink::Slow(rate) if to_server => {
                    for segment in buffer[..bytes].chunks(SEGMENT) {
                        sleep_until(self.reserve(segment.len(), rate)).await;
                        to.write_all(segment).await?;
                    }
                    continue;
                }
                Uplink::ResetOnMarker if to_server => {
                    // A marker may be split between two reads.
                    recent.drain(..recent.len().saturating_sub(2 * MARKER.len()));
                    recent.extend_from_slice(&buffer[..bytes]);
                    if has_marker(&recent) {
                        return Ok(());
                    }
                }
                _ => {}
            }
            to.write_all(&buffer[..bytes]).await?;
        }
    }

    /// Queues `bytes` on the slow link, and returns when they will have passed.
    fn reserve(&self, bytes: usize, rate: usize) -> Instant {
        let mut idle_at = lock(&self.idle_at);
        let duration = Duration::from_secs_f64(bytes as f64 / rate as f64);
        *idle_at = Instant::now().max(*idle_at) + duration;
        *idle_at
    }
}

fn has_marker(bytes: &[u8]) -> bool {
    let contains = |text: &str| {
        bytes
            .windows(text.len())
            .any(|part| part == text.as_bytes())
    };
    contains(MARKER) || contains(&BASE64.encode(MARKER))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
