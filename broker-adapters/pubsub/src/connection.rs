//! One connection, over which many calls go concurrently.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::http::uri::PathAndQuery;
use hyper::rt::Executor;
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, join};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_util::io::InspectReader;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic_prost::ProstCodec;

use crate::classify::Refusal;
use crate::protocol::Call;

/// How long name, connection and TLS may take together.
const CONNECTED_WITHIN: Duration = Duration::from_secs(5);
/// Routers silently drop idle connections, after which the next call would hang.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Silence is counted in steps of this length, so that a stall of this process does not count
/// against the server.
const SILENCE_STEP: Duration = Duration::from_millis(500);
/// A response with more bytes is rejected: as many messages as are pulled at once have no more.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A connection. Its clones share it, and the last one ends it.
#[derive(Clone)]
pub struct Connection {
    origin: Uri,
    requests: SendRequest<Body>,
    /// When the server last sent a byte.
    last_read: LastRead,
    tasks: Tasks,
    _ends: Arc<DropGuard>,
}

/// A connection's tasks. Ending them closes the socket and drops unsent data.
#[derive(Clone)]
struct Tasks(CancellationToken);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Tasks {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

impl Connection {
    /// Connects to `server`, with TLS when there is a configuration for it.
    ///
    /// # Errors
    /// Why the connection failed.
    pub async fn open(server: &Uri, tls: Option<Arc<ClientConfig>>) -> Result<Self, String> {
        let problem = match timeout(CONNECTED_WITHIN, connect(server, tls)).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {CONNECTED_WITHIN:?}"),
        };
        Err(format!("cannot connect to Pub/Sub at {server}: {problem}"))
    }

    /// Whether another one is needed.
    pub fn is_closed(&self) -> bool {
        let is_idle = lock(&self.last_read).elapsed() > IDLE_MAX;
        is_idle || self.requests.is_closed() || self.tasks.0.is_cancelled()
    }

    /// Sends `request`. If the server is silent for [`Call::SILENCE_MAX`], the connection ends with
    /// all its calls, and nothing more of them is sent.
    pub async fn call<C: Call>(&self, request: tonic::Request<C>) -> Result<C::Answer, Refusal> {
        let silence = || {
            let text = format!("no response from Pub/Sub for {:?}", C::SILENCE_MAX);
            Err(Refusal::outage(text))
        };
        let mut grpc = Grpc::with_origin(Requests(self.requests.clone()), self.origin.clone())
            .max_decoding_message_size(ANSWER_BYTES_MAX);
        let path = PathAndQuery::from_static(C::PATH);
        let mut answer = pin!(grpc.unary(request, path, ProstCodec::default()));
        let (mut last_read, mut silent) = (Instant::now(), Duration::ZERO);
        while silent < C::SILENCE_MAX {
            tokio::select! {
                biased;
                () = self.tasks.0.cancelled() => return silence(),
                answer = &mut answer => return Ok(answer?.into_inner()),
                () = sleep(SILENCE_STEP) => silent += SILENCE_STEP,
            }
            let last = *lock(&self.last_read);
            if last > last_read {
                (last_read, silent) = (last, Duration::ZERO);
            }
        }
        self.tasks.0.cancel();
        silence()
    }
}

type Error = Box<dyn std::error::Error + Send + Sync>;
type LastRead = Arc<Mutex<Instant>>;

async fn connect(server: &Uri, tls: Option<Arc<ClientConfig>>) -> Result<Connection, Error> {
    let last_read = LastRead::new(Mutex::new(Instant::now()));
    let stream = stream(server, tls, last_read.clone()).await?;
    let ended = CancellationToken::new();
    let (tasks, ends) = (Tasks(ended.clone()), Arc::new(ended.drop_guard()));
    let connecting = Builder::new(tasks.clone()).handshake(TokioIo::new(stream));
    let (requests, connection) = connecting.await?;
    tasks.execute(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "the connection to Pub/Sub closed");
        }
    });
    Ok(Connection {
        origin: server.clone(),
        requests,
        last_read,
        tasks,
        _ends: ends,
    })
}

async fn stream(
    server: &Uri,
    tls: Option<Arc<ClientConfig>>,
    last_read: LastRead,
) -> Result<Box<dyn Stream>, Error> {
    let host = server.host().unwrap_or_default();
    // An IPv6 address has brackets in a URL only.
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let usual = if tls.is_some() { 443 } else { 80 };
    let stream = match crate::proxy::tunnel(server).await? {
        Some(stream) => stream,
        None => TcpStream::connect((host, server.port_u16().unwrap_or(usual))).await?,
    };
    stream.set_nodelay(true)?;
    let (read, write) = stream.into_split();
    let hear = move |_: &[u8]| *lock(&last_read) = Instant::now();
    let stream = join(InspectReader::new(read, hear), write);
    let Some(config) = tls else {
        return Ok(Box::new(stream));
    };
    let name = ServerName::try_from(host.to_owned())?;
    let encrypted = TlsConnector::from(config).connect(name, stream).await?;
    Ok(Box::new(encrypted))
}

fn lock(last_read: &LastRead) -> MutexGuard<'_, Instant> {
    last_read.lock().unwrap_or_else(PoisonError::into_inner)
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Adapts the connection to the gRPC client.
struct Requests(SendRequest<Body>);

impl GrpcService<Body> for Requests {
    type ResponseBody = Incoming;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = hyper::Result<Response<Incoming>>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
