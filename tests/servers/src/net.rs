//! Free ports, and asking a port whether its server is there.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Below the ports that systems lend to outgoing connections: one of those could take the port of
/// a server that was killed and is to be started again.
const PORTS: Range<u32> = 16_000..32_000;

/// Longest silence of a server that has taken a connection.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// Longest wait for servers that must come to terms with each other.
const HOLDS_WITHIN: Duration = Duration::from_secs(60);

/// Between two looks at a server.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The longest pause of [`poll_interval`]. A test may miss a state that lasts less long.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(400);

/// The first words with a server, in its own protocol: an open port alone promises nothing.
#[derive(Clone, Copy, Debug)]
pub struct Greeting {
    /// What we say; nothing when the server speaks first.
    pub say: &'static [u8],
    /// What occurs in the answer of a server that is ready.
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

/// Whether anybody listens at a port of loopback.
pub(crate) fn listens(port: u16) -> bool {
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Says something to a port of loopback, and waits for `expected` in the answer; `false` when it does not come
/// within seconds.
pub fn hears(port: u16, say: &[u8], expected: &[u8]) -> bool {
    ask(port, say, expected, ANSWERS_WITHIN).unwrap_or(false)
}

/// The same for what must not be said twice: a busy machine has a minute for it.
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

/// Waits for what nobody announces; `what` is a sentence that then holds.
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

/// A port of loopback that nobody listens on, and that no other test gets while this process lives.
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
