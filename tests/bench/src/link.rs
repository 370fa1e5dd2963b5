//! A proxy on loopback that delays each direction, as a network between zones does. It does not
//! limit the bandwidth.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::{LazyLock, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use outbox_tests::postgres::PgBouncer;
use outbox_tests::servers::Proxy;
use tokio::runtime::Runtime;

/// The round trip to a broker.
pub const TO_BROKER: Duration = Duration::from_millis(5);
/// The round trip to a database.
pub const TO_DATABASE: Duration = Duration::from_millis(2);

const READ_BYTES: usize = 256 << 10;

/// Accepts connections even while a benchmark blocks its own runtime.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime"));

/// Starts a proxy for the loopback port in `url`, and returns `url` with the proxy's port. The proxy
/// runs until the process ends. Without a `round_trip`, returns `url` unchanged.
pub fn delayed(url: &str, round_trip: Option<Duration>) -> Result<String> {
    let Some(round_trip) = round_trip else {
        return Ok(url.to_owned());
    };
    let _entered = RUNTIME.enter();
    let proxy = Proxy::start(move |client, server| async move {
        connect(client.into_std()?, server.into_std()?, round_trip / 2)
    })?;
    proxy.lead_to_url(url)
}

/// Starts PgBouncer in transaction mode before the server at `url`, with its default pool size.
pub async fn pooler(url: &str) -> Result<PgBouncer> {
    let program = PgBouncer::program().context("PgBouncer is missing. Hint: install pgbouncer")?;
    PgBouncer::start(&program, url, 20).await
}

fn connect(client: TcpStream, server: TcpStream, delay: Duration) -> io::Result<()> {
    client.set_nonblocking(false)?;
    server.set_nonblocking(false)?;
    forward(client.try_clone()?, server.try_clone()?, delay);
    forward(server, client, delay);
    Ok(())
}

/// Uses threads, because tokio's timer has a resolution of a millisecond.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, queue) = mpsc::channel::<(Instant, Vec<u8>)>();
    spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender
                .send((Instant::now() + delay, buffer[..length].to_vec()))
                .is_ok()
        {}
    });
    spawn(move || {
        for (due, bytes) in queue {
            sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
