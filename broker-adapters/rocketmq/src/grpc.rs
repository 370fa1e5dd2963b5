//! gRPC on one connection: as much of it as RocketMQ needs.

use std::error::Error;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request, StatusCode};
use percent_encoding::percent_decode_str;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;

/// The HTTP/2 flow-control window, which fits a batch of large messages.
const WINDOW: u32 = 8 << 20;
/// In front of each message: whether it is compressed, and its length.
const PREFIX: usize = 5;
/// gRPC's status for a message that is larger than the server takes.
const RESOURCE_EXHAUSTED: &str = "8";

/// A call without a response.
#[derive(Clone, Debug, PartialEq)]
pub struct Unanswered {
    pub fault: Fault,
    pub text: String,
}

/// Why there is no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The request is too large for the server.
    TooLarge,
    /// The server ended only this call.
    Call,
    /// The connection is unusable.
    Connection,
}

impl<E: Error + 'static> From<E> for Unanswered {
    fn from(error: E) -> Self {
        let ended = (&error as &dyn Error).downcast_ref::<h2::Error>();
        let is_call = ended.is_some_and(|ended| ended.is_reset() && ended.is_remote());
        Self {
            fault: if is_call {
                Fault::Call
            } else {
                Fault::Connection
            },
            text: error.to_string(),
        }
    }
}

/// One connection. Dropping it ends its calls.
pub struct Connection {
    requests: SendRequest<Bytes>,
    driver: AbortOnDropHandle<()>,
}

impl Connection {
    pub async fn open<T>(stream: T) -> Result<Self, Unanswered>
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (requests, connection) = Builder::new()
            .enable_push(false)
            .initial_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .handshake(stream)
            .await?;
        let driver = tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a connection to RocketMQ closed");
            }
        });
        Ok(Self {
            requests,
            driver: AbortOnDropHandle::new(driver),
        })
    }

    pub fn is_open(&self) -> bool {
        !self.driver.is_finished()
    }

    /// Sends `message`, and waits for the response's headers. Unless `last` is set, the request
    /// stream stays open for the life of the call.
    pub async fn call(
        &self,
        request: Request<()>,
        message: &impl Message,
        last: bool,
    ) -> Result<Call, Unanswered> {
        let mut requests = self.requests.clone().ready().await?;
        let (answer, mut send_stream) = requests.send_request(request, false)?;
        send_stream.send_data(framed(message)?, last)?;
        let (head, recv_stream) = answer.await?.into_parts();
        if head.status != StatusCode::OK {
            let is_too_large = head.status == StatusCode::PAYLOAD_TOO_LARGE;
            return Err(Unanswered {
                fault: if is_too_large {
                    Fault::TooLarge
                } else {
                    Fault::Connection
                },
                text: format!(
                    "expected a gRPC response, but received HTTP {}",
                    head.status
                ),
            });
        }
        // A response without a body has its status in the headers.
        ended(&head.headers)?;
        Ok(Call {
            _send_stream: send_stream,
            recv_stream,
            unread: BytesMut::new(),
        })
    }
}

/// One call, whose response is read message by message.
pub struct Call {
    _send_stream: SendStream<Bytes>,
    recv_stream: RecvStream,
    unread: BytesMut,
}

impl Call {
    /// The next message; `None` after the last one.
    pub async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Unanswered> {
        loop {
            if let Some(message) = unframed(&mut self.unread) {
                return Ok(Some(M::decode(message)?));
            }
            match self.recv_stream.data().await {
                Some(part) => {
                    let part = part?;
                    self.recv_stream
                        .flow_control()
                        .release_capacity(part.len())?;
                    self.unread.extend_from_slice(&part);
                }
                None => {
                    ended(&self.recv_stream.trailers().await?.unwrap_or_default())?;
                    return Ok(None);
                }
            }
        }
    }
}

fn framed(message: &impl Message) -> Result<Bytes, Unanswered> {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length)?);
    message.encode(&mut frame)?;
    Ok(frame.freeze())
}

/// The next complete message. It is never compressed, because the client does not offer
/// compression.
fn unframed(unread: &mut BytesMut) -> Option<Bytes> {
    let length = unread.get(1..PREFIX)?.get_u32() as usize;
    if unread.len() - PREFIX < length {
        return None;
    }
    unread.advance(PREFIX);
    Some(unread.split_to(length).freeze())
}

/// Returns the error in a call's trailers, if any.
fn ended(trailers: &HeaderMap) -> Result<(), Unanswered> {
    let text = |name| trailers.get(name).and_then(|value| value.to_str().ok());
    let Some(status) = text("grpc-status").filter(|status| *status != "0") else {
        return Ok(());
    };
    let message = percent_decode_str(text("grpc-message").unwrap_or_default());
    let is_too_large = status == RESOURCE_EXHAUSTED;
    Err(Unanswered {
        fault: if is_too_large {
            Fault::TooLarge
        } else {
            Fault::Connection
        },
        text: format!("gRPC status {status}: {}", message.decode_utf8_lossy()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Resource;

    #[test]
    fn messages_are_told_apart_however_they_come() {
        let named = |name: &str| Resource {
            name: name.to_owned(),
            ..Resource::default()
        };
        let frames = ["a", "bc"].map(|name| framed(&named(name)).expect("short"));
        let (mut unread, mut names) = (BytesMut::new(), Vec::new());
        for byte in frames.concat() {
            unread.put_u8(byte);
            if let Some(message) = unframed(&mut unread) {
                names.push(Resource::decode(message).expect("whole").name);
            }
        }
        assert_eq!((names, unread.len()), (vec!["a".into(), "bc".into()], 0));
    }
}
