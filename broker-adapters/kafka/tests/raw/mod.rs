//! Kafka's framing, for the requests that librdkafka lacks and for a proxy that inspects them.

use std::io;

use bytes::{Bytes, BytesMut};
use proto_kafka::messages::{RequestHeader, ResponseHeader};
use proto_kafka::protocol::{Decodable, Encodable, HeaderVersion, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub async fn read(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

pub async fn write(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    let length = (frame.len() as u32).to_be_bytes();
    stream.write_all(&[&length, frame].concat()).await
}

/// Sends one request on a new connection.
pub async fn call<R: Request>(address: &str, version: i16, request: &R) -> R::Response {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version);
    let mut frame = BytesMut::new();
    let encoded = header.encode(&mut frame, R::header_version(version));
    encoded
        .and(request.encode(&mut frame, version))
        .expect("encoded");
    let mut stream = TcpStream::connect(address).await.expect("connected");
    write(&mut stream, &frame).await.expect("sent");
    let mut body = Bytes::from(read(&mut stream).await.expect("a response"));
    ResponseHeader::decode(&mut body, R::Response::header_version(version)).expect("a header");
    R::Response::decode(&mut body, version).expect("a response")
}
