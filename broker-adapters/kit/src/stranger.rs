//! Detects the wrong server at an address: another protocol's port, or one without TLS. Most
//! servers ignore a handshake that they do not understand, and would look dead.

use std::future::pending;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep;

/// The probe starts after this delay, by which the right server has usually responded.
const ASKED_AFTER: Duration = Duration::from_millis(700);

/// Run this while a connection opens. Returns an error text if it recognises another protocol at
/// `address` (`host:port`), and otherwise never completes.
pub async fn stranger(address: &str) -> String {
    sleep(ASKED_AFTER).await;
    let answer = first_byte(address).await.ok();
    let Some(who) = answer.and_then(known) else {
        return pending().await;
    };
    format!("this port speaks {who}. Hint: check that the address's scheme matches its port")
}

/// The kind of server whose response starts with this byte.
fn known(first: u8) -> Option<&'static str> {
    match first {
        b'H' => Some("HTTP"),
        b'+' | b'-' => Some("Redis without TLS"),
        _ => None,
    }
}

/// The first byte of the response to a probe, which is a command to Redis and a bad request to a
/// web server. The probe contains no secrets.
async fn first_byte(address: &str) -> io::Result<u8> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"PING\r\n\r\n").await?;
    stream.read_u8().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_server_that_could_be_the_right_one_is_accused() {
        // RabbitMQ, NATS, and any server with TLS.
        for answer in ["AMQP", "INFO", "\x15\x03\x03"] {
            assert_eq!(known(answer.as_bytes()[0]), None, "{answer:?}");
        }
    }
}
