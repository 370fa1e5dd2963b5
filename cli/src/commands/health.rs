//! `outbox health`: checks that the local daemon is alive, for images that have no HTTP client.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::args::Health;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;

/// A live daemon responds at once. Docker's own timeout is 30 s, and that of Kubernetes 1 s.
const TIMEOUT: Duration = Duration::from_secs(5);

/// More than the status line of any response.
const ANSWER_BYTES_MAX: u64 = 4_096;

#[derive(Debug, Serialize)]
struct Answer {
    alive: bool,
    address: SocketAddr,
    /// `200 OK`
    status: String,
}

/// Runs the command.
pub async fn run(args: &Health, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let address = match args.listen {
        Some(address) => address.0,
        None => configured(settings)?,
    };
    let address = reachable(address);
    let asked = tokio::time::timeout(TIMEOUT, ask(address)).await;
    let status = asked
        .unwrap_or_else(|_| Err(io::Error::other(format!("no response within {TIMEOUT:?}"))))
        .map_err(|error| {
            let text = format!("check the health of {address}: {error}");
            Problem::new(Exit::Unreachable, text)
        })?;
    let answer = Answer {
        alive: status.starts_with("200"),
        address,
        status,
    };
    output.emit(&answer, |a| match a.alive {
        true => format!("alive: {}", a.address),
        false => format!("NOT ALIVE: {} returned {:?}", a.address, a.status),
    })?;
    Ok(match answer.alive {
        true => Exit::Ok,
        false => Exit::Failed,
    })
}

/// Returns the configured address of `/livez`.
fn configured(settings: &Settings) -> Result<SocketAddr, Problem> {
    let address = settings.relay.listen.or(settings.broker.http_listen);
    match address.filter(|address| address.0.port() != 0) {
        Some(address) => Ok(address.0),
        None => {
            let text = "find the daemon: neither relay.listen nor broker.http_listen has a port. \
                Hint: set the one that the local daemon uses, or pass --listen ADDRESS";
            Err(Problem::new(Exit::Config, text))
        }
    }
}

/// Replaces a wildcard address with the loopback address.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

/// Returns the HTTP status of `/livez`.
async fn ask(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET /livez HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream
        .take(ANSWER_BYTES_MAX)
        .read_to_end(&mut answer)
        .await?;
    let answer = String::from_utf8_lossy(&answer);
    let status = answer
        .strip_prefix("HTTP/1.1 ")
        .and_then(|rest| rest.lines().next());
    status
        .map(str::to_owned)
        .ok_or_else(|| io::Error::other("the response is not HTTP"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_that_listens_everywhere_is_asked_on_loopback() {
        for (listened, asked) in [
            ("0.0.0.0:9187", "127.0.0.1:9187"),
            ("[::]:9187", "[::1]:9187"),
            ("10.0.0.7:9187", "10.0.0.7:9187"),
        ] {
            let address = listened.parse().expect("an address");
            assert_eq!(reachable(address).to_string(), asked);
        }
    }
}
