//! A client connection with one request in flight at a time.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use outbox_credentials::{Pem, shown, system_certificates, trust_store};
use rustls::client::WantsClientCert;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::error::ClientError;
use super::login;
use super::options::{ClientCertificate, ClientOptions, ClientTls};
use crate::codec::messages::{ApiVersionsRequest, RequestHeader};
use crate::codec::{Decodable, Encodable, EncodeResult, HeaderVersion, Request, StrBytes};
use crate::limits::CLIENT_ANSWER_BYTES_MAX;
use crate::security::Hash;
use crate::security::explain_tls;

/// The `client.id` that this client sends.
const CLIENT_ID: &str = "outbox";

/// Explains a connection closed without a response, which is how a broker rejects a client that
/// lacks SASL or TLS.
const HUNG_UP: &str = "the broker closed the connection without a response. It may require a user \
                       and password (--user, or in the destination's URL), or TLS. Hint: check \
                       the broker's log output";

/// A stream to a broker, encrypted or not.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// One connection to a broker.
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    pub address: String,
    timeout: Duration,
    /// Key → versions that the broker serves.
    versions: HashMap<i16, (i16, i16)>,
    next_id: i32,
    /// A probe has confirmed that the broker supports publications.
    pub knows_publications: bool,
}

impl Connection {
    /// Connects, and authenticates if `options` has credentials.
    pub async fn open(options: &ClientOptions) -> Result<Self, ClientError> {
        let mut connection = Self::connect(options).await?;
        let Some(credentials) = &options.login else {
            return Ok(connection);
        };
        // The user may have a credential for only one mechanism. The second attempt needs a new
        // connection, because a failed login closes the first.
        match login::log_in(&mut connection, credentials, Hash::Sha256).await {
            Err(ClientError::Login { .. }) => {}
            other => return other.map(|()| connection),
        }
        let mut connection = Self::connect(options).await?;
        login::log_in(&mut connection, credentials, Hash::Sha512).await?;
        Ok(connection)
    }

    async fn connect(options: &ClientOptions) -> Result<Self, ClientError> {
        let address = options.address.clone();
        let unreachable = |source| ClientError::Unreachable {
            address: address.clone(),
            source,
        };
        let connected = async {
            let stream = TcpStream::connect(&options.address)
                .await
                .map_err(unreachable)?;
            stream.set_nodelay(true).map_err(unreachable)?;
            match &options.tls {
                None => Ok(Box::new(stream) as Box<dyn Stream>),
                Some(tls) => encrypt(stream, &options.address, tls).await,
            }
        };
        let stream = in_time(&options.address, options.timeout, connected).await?;
        let mut connection = Self {
            stream,
            address: options.address.clone(),
            timeout: options.timeout,
            versions: HashMap::new(),
            next_id: 1,
            knows_publications: false,
        };
        connection.ask_versions().await?;
        Ok(connection)
    }

    async fn ask_versions(&mut self) -> Result<(), ClientError> {
        let answer = self
            .exchange(0, &ApiVersionsRequest::default(), self.timeout)
            .await?;
        let keys = answer.api_keys.iter();
        self.versions = keys
            .map(|k| (k.api_key, (k.min_version, k.max_version)))
            .collect();
        Ok(())
    }

    /// Sends a request and waits for its response. After an error the connection is unusable.
    pub async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.call_for(version, request, Duration::ZERO).await
    }

    /// Like [`Connection::call`], for a request that the broker may delay by up to `wait`.
    pub async fn call_for<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response, ClientError> {
        if !self.serves::<R>(version) {
            let key = R::KEY;
            return Err(self.protocol_error(format!(
                "the broker does not support API {key} version {version}"
            )));
        }
        self.exchange(version, request, self.timeout + wait).await
    }

    /// Returns whether the broker serves this version of a request.
    pub fn serves<R: Request>(&self, version: i16) -> bool {
        let served = self.versions.get(&R::KEY);
        served.is_some_and(|(min, max)| (*min..=*max).contains(&version))
    }

    async fn exchange<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        time: Duration,
    ) -> Result<R::Response, ClientError> {
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        let frame = frame(version, id, request);
        let frame = frame.map_err(|error| self.protocol_error(error.to_string()))?;
        let address = self.address.clone();
        let talk = async {
            let received = talk(&mut self.stream, &frame).await;
            received.map_err(|source| broken(address.clone(), source))
        };
        let mut answer = in_time(&address, time, talk).await?;
        let mut read = || -> Result<R::Response, String> {
            if answer.remaining() < 4 || answer.get_i32() != id {
                return Err("the response's correlation id does not match the request".to_owned());
            }
            if R::Response::header_version(version) >= 1 {
                // The header must have no tagged fields.
                if !answer.has_remaining() || answer.get_u8() != 0 {
                    return Err("the response header is malformed".to_owned());
                }
            }
            R::Response::decode(&mut answer, version).map_err(|error| error.to_string())
        };
        read().map_err(|reason| self.protocol_error(reason))
    }

    pub fn protocol_error(&self, reason: String) -> ClientError {
        let address = self.address.clone();
        ClientError::Protocol { address, reason }
    }
}

/// Classifies an I/O error. A rejected client certificate surfaces only when the first response is
/// read.
fn broken(address: String, source: io::Error) -> ClientError {
    let cause = source.get_ref().and_then(|cause| cause.downcast_ref());
    if let Some(alert @ rustls::Error::AlertReceived(_)) = cause {
        let reason = explain_tls(alert);
        return ClientError::Tls { address, reason };
    }
    let source = match source.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(source.kind(), HUNG_UP),
        _ => source,
    };
    ClientError::Unreachable { address, source }
}

/// The start of the alert that a TLS server sends to a plaintext client.
const TLS_ALERT: &[u8] = &[0x15, 0x03];

fn frame<R: Request>(version: i16, id: i32, request: &R) -> EncodeResult<BytesMut> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(id)
        .with_client_id(Some(StrBytes::from_static_str(CLIENT_ID)));
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    header.encode(&mut frame, R::header_version(version))?;
    request.encode(&mut frame, version)?;
    let length = (frame.len() - 4) as i32;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

async fn talk(stream: &mut Box<dyn Stream>, frame: &[u8]) -> io::Result<Bytes> {
    stream.write_all(frame).await?;
    stream.flush().await?;
    let length = stream.read_i32().await?;
    if length.to_be_bytes().starts_with(TLS_ALERT) {
        return Err(io::Error::other(
            "the port expects TLS. Hint: connect with TLS (--tls and --ca FILE, or the \
             destination options tls and ca)",
        ));
    }
    if length.to_be_bytes() == *b"HTTP" {
        return Err(io::Error::other(
            "the port serves HTTP, so it may be the broker's http_listen. Hint: use the address \
             in broker.listen",
        ));
    }
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length > CLIENT_ANSWER_BYTES_MAX {
        let text =
            format!("a response of {length} bytes exceeds the limit of {CLIENT_ANSWER_BYTES_MAX}");
        return Err(io::Error::other(text));
    }
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer).await?;
    Ok(answer.into())
}

async fn in_time<T>(
    address: &str,
    time: Duration,
    work: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let address = address.to_owned();
    let done = timeout(time, work).await;
    done.unwrap_or(Err(ClientError::Silent { address, time }))
}

async fn encrypt(
    stream: TcpStream,
    address: &str,
    tls: &ClientTls,
) -> Result<Box<dyn Stream>, ClientError> {
    let failed = |reason: String| ClientError::Tls {
        address: address.to_owned(),
        reason,
    };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .to_owned();
    let name = ServerName::try_from(host).map_err(|error| failed(error.to_string()))?;
    // Chosen explicitly, because rustls has no default when a program links two providers.
    #[allow(deprecated, reason = "ring is our one crypto library")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions();
    let config = config.map_err(|error| failed(error.to_string()))?;
    let roots = roots(tls.ca.as_deref()).map_err(failed)?;
    let config = config.with_root_certificates(roots);
    let config = match &tls.own {
        None => config.with_no_client_auth(),
        Some(own) => show(config, own).map_err(failed)?,
    };
    let connector = TlsConnector::from(Arc::new(config));
    let stream = connector.connect(name, stream).await;
    Ok(Box::new(
        stream.map_err(|error| failed(explain_tls(error)))?,
    ))
}

/// Adds the client certificate to the TLS configuration.
fn show(
    config: ConfigBuilder<ClientConfig, WantsClientCert>,
    own: &ClientCertificate,
) -> Result<ClientConfig, String> {
    let wrong = |path: &Path, error: &dyn std::fmt::Display| {
        format!("{}: {}", shown(path), explain_tls(error))
    };
    let (certificate, key) = (&own.certificate, &own.private_key);
    let chain = Pem::read(certificate).and_then(|pem| pem.certificates());
    let chain = chain.map_err(|error| wrong(certificate, &error))?;
    let private_key = Pem::read(key).and_then(|pem| pem.private_key());
    let key = private_key.map_err(|error| wrong(key, &error))?;
    let config = config.with_client_auth_cert(chain, key);
    config.map_err(|error| wrong(certificate, &error))
}

fn roots(ca: Option<&Path>) -> Result<RootCertStore, String> {
    let Some(path) = ca else {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(system_certificates());
        return Ok(roots);
    };
    let roots = Pem::read(path).and_then(|pem| trust_store(&pem.certificates()?));
    roots.map_err(|error| format!("{}: {error}", shown(path)))
}
