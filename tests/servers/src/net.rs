//! Free ports, and readiness probes.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Below the ephemeral range. An outgoing connection could otherwise take the port of a server that
/// is being restarted.
const PORTS: Range<u32> = 16_000..32_000;

/// Timeout of a read from a server that has accepted the connection.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// Timeout for the nodes of a cluster to converge.
const HOLDS_WITHIN: Duration = Duration::from_secs(60);

/// The pause between two probes.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The longest pause of [`poll_interval`]. A test may miss a state that lasts less long.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(400);

/// A readiness probe in the server's own protocol. An open port does not prove that it is ready.
#[derive(Clone, Copy, Debug)]
pub struct Greeting {
    /// The request. Empty if the server speaks first.
    pub say: &'static [u8],
    /// Bytes that occur in the response of a ready server.
    pub hear: &'static [u8],
}

/// For every server that speaks gRPC: the beginning of HTTP/2, and the server's settings.
pub(crate) const GRPC: Greeting = Greeting {
    say: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
    hear: b"\x04\0\0\0\0\0",
};

impl Greeting {
    /// Whether a server on `port` of loopback answers as expected.
    pub fn is_answered_at(self, port: u16) -> bool {
        hears(port, self.say, self.hear)
    }
}

/// Returns whether a loopback port accepts connections.
pub(crate) fn listens(port: u16) -> bool {
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Sends a request to a loopback port. Returns whether the response has `expected` within seconds.
pub fn hears(port: u16, say: &[u8], expected: &[u8]) -> bool {
    ask(port, say, expected, ANSWERS_WITHIN).unwrap_or(false)
}

/// The same for a request that must not be repeated. It waits for a minute, for busy machines.
pub fn hears_once(port: u16, say: &[u8], expected: &[u8]) -> bool {
    ask(port, say, expected, HOLDS_WITHIN).unwrap_or(false)
}

fn ask(port: u16, say: &[u8], expected: &[u8], patience: Duration) -> std::io::Result<bool> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut stream = TcpStream::connect_timeout(&address, patience)?;
    stream.set_read_timeout(Some(patience))?;
    stream.write_all(say)?;
    let (mut heard, mut buffer) = (Vec::new(), [0; 4096]);
    while !heard.windows(expected.len()).any(|part| part == expected) {
        let read = stream.read(&mut buffer)?;
        if read == 0 {
            return Ok(false);
        }
        heard.extend_from_slice(&buffer[..read]);
    }
    Ok(true)
}

/// Polls until a condition holds. `what` describes it in the error.
///
/// # Errors
/// When it does not hold within a minute.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
    let started = Instant::now();
    while !holds() {
        if started.elapsed() > HOLDS_WITHIN {
            bail!("waited {HOLDS_WITHIN:?} in vain until {what}");
        }
        std::thread::sleep(poll_interval(started));
    }
    Ok(())
}

/// Returns the pause before the next check of a wait that `began` then. It grows with the wait,
/// because a check may start a process or a query, and takes CPU time from what the test waits for.
pub fn poll_interval(began: Instant) -> Duration {
    (began.elapsed() / 5).clamp(LOOK_EVERY, POLL_INTERVAL_MAX)
}

/// Returns a free loopback port, which no other test gets while this process runs.
///
/// # Errors
/// When there is none.
pub fn free_port() -> Result<u16> {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let count = PORTS.end - PORTS.start;
    for _ in 0..count {
        // Processes that run side by side have neighbouring ids, and so begin far from each other.
        let next = std::process::id() * 97 + GIVEN.fetch_add(1, Ordering::Relaxed);
        let port = (PORTS.start + next % count) as u16;
        let address = (Ipv4Addr::LOCALHOST, port);
        if let (Ok(_), Ok(token)) = (TcpListener::bind(address), UdpSocket::bind(address)) {
            // A server takes seconds to listen. Until then, and while it is down, the same port of UDP, which no
            // server here uses, tells others that this one is taken.
            std::mem::forget(token);
            return Ok(port);
        }
    }
    bail!("no port from {} to {} is free", PORTS.start, PORTS.end)
}
