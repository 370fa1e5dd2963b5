//! Somebody else at the address: another protocol's port, or one without TLS. Most servers say nothing to a
//! greeting that they do not understand, and would be taken for dead.

use std::future::pending;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep;

/// The right server has usually answered by then, and is not asked.
const ASKED_AFTER: Duration = Duration::from_millis(700);

/// Runs beside a connection's opening, and ends when somebody else is recognised at `address` (`host:port`): with
/// what is to be said. It never ends otherwise.
pub async fn stranger(address: &str) -> String {
    sleep(ASKED_AFTER).await;
    let answer = first_byte(address).await.ok();
    let Some(who) = answer.and_then(known) else {
        return pending().await;
    };
    format!("this port speaks {who}. Hint: check that the address's scheme matches its port")
}

/// Whose answers begin so.
fn known(first: u8) -> Option<&'static str> {
    match first {
        b'H' => Some("HTTP"),
        b'+' | b'-' => Some("Redis without TLS"),
        _ => None,
    }
}

/// Of the answer to what Redis takes for a command and a web server for a bad request. It reveals nothing.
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
