//! One connection to a broker: framing and version negotiation, one request at a time.

use std::collections::HashMap;
use std::io;
use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes};
use proto_kafka::ResponseError;
use proto_kafka::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
};
use proto_kafka::protocol::{Decodable, Encodable, HeaderVersion, Request, SegmentedBuf};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use super::{CLIENT_ID, Error};

/// The metadata of 100,000 partitions takes about 5 MB.
const RESPONSE_BYTES_MAX: u32 = 64 << 20;
/// The start of a TLS alert, which is how a TLS listener responds to plaintext.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for T {}

/// It is unusable after a failed or cancelled call.
pub(super) struct Connection {
    /// `host:port`.
    pub address: String,
    stream: BufReader<Box<dyn Stream>>,
    versions: HashMap<i16, RangeInclusive<i16>>,
    correlation_id: i32,
}

impl Connection {
    /// Reads the versions that the broker supports. That needs no login.
    pub async fn begin(address: &str, stream: Box<dyn Stream>) -> Result<Self, Error> {
        let mut connection = Self {
            address: address.to_owned(),
            stream: BufReader::new(stream),
            versions: HashMap::new(),
            correlation_id: 0,
        };
        let request = ApiVersionsRequest::default()
            .with_client_software_name(CLIENT_ID.into())
            .with_client_software_version(env!("CARGO_PKG_VERSION").into());
        let body = connection.send(3, &request).await?;
        // A broker without version 3 reports that in version 0, after the correlation ID.
        let unsupported = ResponseError::UnsupportedVersion.code().to_be_bytes();
        let response = match body.get(4..6) == Some(&unsupported) {
            true => connection.call(0, &ApiVersionsRequest::default()).await?,
            false => connection.decode::<ApiVersionsResponse>(3, body)?,
        };
        let versions = response.api_keys.iter();
        let versions = versions.map(|api| (api.api_key, api.min_version..=api.max_version));
        connection.versions = versions.collect();
        Ok(connection)
    }

    /// Returns the newest of the `usable` versions that the broker supports.
    pub fn version<R: Request>(&self, usable: RangeInclusive<i16>) -> Result<i16, Error> {
        let supported = self.versions.get(&R::KEY);
        let newest = supported.and_then(|known| usable.clone().rfind(|v| known.contains(v)));
        newest.ok_or_else(|| {
            let name = ApiKey::try_from(R::KEY).map_or(R::KEY.to_string(), |k| format!("{k:?}"));
            Error::Unsupported(format!(
                "{}: the broker does not support {name} requests in versions {} to {}",
                self.address,
                usable.start(),
                usable.end()
            ))
        })
    }

    pub async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Error> {
        let body = self.send(version, request).await?;
        self.decode(version, body)
    }

    /// Returns the response with its header.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<Bytes, Error> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let mut frame = encode(version, self.correlation_id, request)
            .map_err(|error| Error::Unsupported(format!("cannot encode a request: {error}")))?;
        let response = self.exchange(&mut frame).await;
        response.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => Error::Unavailable(format!("{}: {error}", self.address)),
            io::ErrorKind::UnexpectedEof => Error::Dropped(format!(
                "{}: the broker closed the connection",
                self.address
            )),
            _ => Error::Dropped(format!("{}: {error}", self.address)),
        })
    }

    pub fn decode<R: Decodable + HeaderVersion>(
        &self,
        version: i16,
        mut body: Bytes,
    ) -> Result<R, Error> {
        let malformed = |text: String| {
            Error::Unavailable(format!("{}: malformed response: {text}", self.address))
        };
        let header = ResponseHeader::decode(&mut body, R::header_version(version));
        if header.map_err(|e| malformed(e.to_string()))?.correlation_id != self.correlation_id {
            return Err(malformed("it belongs to another request".to_owned()));
        }
        R::decode(&mut body, version).map_err(|error| malformed(error.to_string()))
    }

    async fn exchange(&mut self, frame: &mut SegmentedBuf) -> io::Result<Bytes> {
        self.stream.write_all_buf(frame).await?;
        self.stream.flush().await?;
        let length = self.stream.read_u32().await?;
        if length.to_be_bytes().starts_with(&TLS_ALERT) {
            return Err(invalid("this port expects TLS. Hint: use kafkas://"));
        }
        if length > RESPONSE_BYTES_MAX {
            return Err(invalid("this port does not speak Kafka's protocol"));
        }
        let mut body = vec![0; length as usize];
        self.stream.read_exact(&mut body).await?;
        Ok(body.into())
    }
}

/// Record batches are shared with the frame, not copied.
fn encode<R: Request>(
    version: i16,
    correlation_id: i32,
    request: &R,
) -> Result<SegmentedBuf, Box<dyn std::error::Error>> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(CLIENT_ID.into()));
    let mut frame = SegmentedBuf::new();
    frame.put_i32(0);
    header.encode(&mut frame, R::header_version(version))?;
    request.encode(&mut frame, version)?;
    frame.patch_i32(0, i32::try_from(frame.remaining() - 4)?)?;
    Ok(frame)
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}
