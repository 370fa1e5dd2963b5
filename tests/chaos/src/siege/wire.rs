//! A raw Kafka connection that sends any bytes, valid or not.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use proto_kafka::messages::{RequestHeader, SaslAuthenticateRequest, SaslHandshakeRequest};
use proto_kafka::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::limits::ANSWER_BYTES_MAX;

/// The correlation id of every request. One is enough, because responses arrive in order and calls
/// do not overlap.
const ID: i32 = 7;

/// One connection.
#[derive(Debug)]
pub struct Wire(TcpStream);

impl Wire {
    /// Connects from the loopback address `from`, because the broker distinguishes clients by
    /// address.
    ///
    /// # Errors
    /// The connection fails.
    pub async fn connect(broker: SocketAddr, from: Ipv4Addr) -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(IpAddr::V4(from), 0))?;
        let stream = socket.connect(broker).await?;
        stream.set_nodelay(true)?;
        Ok(Self(stream))
    }

    /// Its port is free at once when it is dropped.
    ///
    /// # Errors
    /// The socket option cannot be set.
    pub fn end_by_reset(&self) -> io::Result<()> {
        self.0.set_zero_linger()
    }

    /// Logs in by PLAIN.
    ///
    /// # Errors
    /// The broker rejects the login, or closes the connection.
    pub async fn log_in(&mut self, user: &str, password: &str) -> io::Result<()> {
        let mechanism = SaslHandshakeRequest::default().with_mechanism("PLAIN".into());
        self.call(1, &mechanism).await?;
        let message = Bytes::from(format!("\0{user}\0{password}"));
        let proof = SaslAuthenticateRequest::default().with_auth_bytes(message);
        match self.call(2, &proof).await?.error_code {
            0 => Ok(()),
            _ => Err(io::ErrorKind::PermissionDenied.into()),
        }
    }

    /// Sends bytes as they are.
    ///
    /// # Errors
    /// When the broker has hung up.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    /// The broker closes the connection, or sends an unexpected response.
    pub async fn call<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        self.write(&frame(version, request)).await?;
        let mut body = vec![0; self.answer_bytes().await? as usize];
        self.0.read_exact(&mut body).await?;
        // Skips the correlation id and the empty tagged fields.
        let head = 4 + usize::from(R::Response::header_version(version) >= 1);
        let mut body = Bytes::from(body);
        if body.len() < head {
            return Err(io::ErrorKind::InvalidData.into());
        }
        body.advance(head);
        R::Response::decode(&mut body, version).map_err(io::Error::other)
    }

    /// Discards the next response, and returns its size.
    ///
    /// # Errors
    /// When the broker hangs up.
    pub async fn skip(&mut self) -> io::Result<u64> {
        let bytes = self.answer_bytes().await?;
        let mut answer = (&mut self.0).take(bytes);
        tokio::io::copy(&mut answer, &mut tokio::io::sink()).await
    }

    async fn answer_bytes(&mut self) -> io::Result<u64> {
        let bytes = u64::from(self.0.read_u32().await?);
        match bytes <= ANSWER_BYTES_MAX {
            true => Ok(bytes),
            false => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// A whole request, its length in front.
pub fn frame<R: Request>(version: i16, request: &R) -> Vec<u8> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(ID)
        .with_client_id(Some(StrBytes::from_static_str("siege")));
    let mut body = BytesMut::new();
    let head = header.encode(&mut body, R::header_version(version));
    head.expect("a head can be written");
    let written = request.encode(&mut body, version);
    written.expect("what we ask for can be written in its version");
    framed(&body)
}

/// Puts the length in front.
pub fn framed(body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(body.len() + 4);
    frame.put_u32(body.len() as u32);
    frame.extend_from_slice(body);
    frame
}
