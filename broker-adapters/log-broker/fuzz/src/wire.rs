//! A client that sends arbitrary request bodies.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use proto_kafka::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use proto_kafka::protocol::{Decodable, HeaderVersion, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::requests::Body;

/// The password of every user.
pub const PASSWORD: &str = "correct horse";
/// The timeout for a required response, long enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// One user's connection, reopened whenever it becomes unusable.
pub struct Wire {
    broker: SocketAddr,
    /// `None` skips authentication.
    user: Option<&'static str>,
    stream: Option<TcpStream>,
}

/// The outcome of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard {
    Answer(Bytes),
    Closed,
    /// No response in time. Many requests wait, and some never get one.
    Nothing,
}

impl Wire {
    pub fn new(broker: SocketAddr, user: Option<&'static str>) -> Self {
        Self {
            broker,
            user,
            stream: None,
        }
    }

    pub async fn send(&mut self, body: &Body, patience: Duration) -> Heard {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.connect().await,
        };
        let heard = exchange(&mut stream, body, patience).await;
        // Never reuse a connection after a second login attempt, whatever the response.
        let logs_in = [SaslHandshakeRequest::KEY, SaslAuthenticateRequest::KEY];
        if matches!(heard, Heard::Answer(_)) && !logs_in.contains(&i16::from(body.key)) {
            self.stream = Some(stream);
        }
        heard
    }

    async fn connect(&self) -> TcpStream {
        let mut stream = TcpStream::connect(self.broker).await.expect("it listens");
        stream.set_nodelay(true).expect("an option");
        let Some(user) = self.user else {
            return stream;
        };
        let plain = SaslHandshakeRequest::default().with_mechanism("PLAIN".into());
        let plain = Body::of(&plain, 1).expect("a request");
        exchange(&mut stream, &plain, PATIENCE).await;
        let proof = SaslAuthenticateRequest::default()
            .with_auth_bytes(format!("\0{user}\0{PASSWORD}").into());
        let proof = Body::of(&proof, 1).expect("a request");
        let heard = exchange(&mut stream, &proof, PATIENCE).await;
        let answer = heard.answer::<SaslAuthenticateRequest>(1);
        assert_eq!(answer.error_code, 0, "{user} logs in");
        stream
    }
}

impl Heard {
    /// Decodes the response, and panics if there is none.
    pub fn answer<R: Request>(self, version: i16) -> R::Response {
        let Self::Answer(bytes) = self else {
            panic!("request {} is answered: {self:?}", R::KEY);
        };
        // Skip the correlation id and the empty tagged fields.
        let head = 4 + usize::from(R::Response::header_version(version) >= 1);
        R::Response::decode(&mut bytes.slice(head..), version).expect("an answer")
    }
}

async fn exchange(stream: &mut TcpStream, body: &Body, patience: Duration) -> Heard {
    let Some(frame) = body.frame() else {
        return Heard::Nothing;
    };
    let answer = async {
        stream.write_all(&frame).await?;
        let mut answer = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut answer).await?;
        std::io::Result::Ok(answer)
    };
    match timeout(patience, answer).await {
        Ok(Ok(answer)) => Heard::Answer(answer.into()),
        Ok(Err(_)) => Heard::Closed,
        Err(_) => Heard::Nothing,
    }
}
