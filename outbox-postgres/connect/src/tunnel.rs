//! Performs the handshake for options that sqlx cannot enforce.
//!
//! sqlx has no channel binding, no `require_auth` and no way to trust only one authority, and it
//! does not accept an open stream. For such options it connects to a Unix socket that only this
//! process may use, and sends a [`Route`] as its password. The tunnel connects to the real server,
//! negotiates TLS, authenticates, and then copies bytes in both directions.
//!
//! The tunnel keeps no state between connections and runs on its own thread. Options that point
//! to it therefore stay valid in any sqlx pool, on any runtime, until the process ends.

mod auth;
mod tls;
mod wire;

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use socket2::{SockRef, TcpKeepalive};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufReader};
use tokio::net::{TcpStream, UnixListener, UnixStream};

use crate::config::{Host, Keepalive};
use crate::security::Security;

/// The SQLSTATE with which the tunnel reports a failed TLS handshake.
pub(crate) const TLS_FAILED: &str = "08T01";
/// The SQLSTATE for a server that does not satisfy `channel_binding` or `require_auth`.
pub(crate) const WEAK_AUTHENTICATION: &str = "28T01";
const CONNECTION_FAILED: &str = "08006";

/// sqlx derives the socket's name from a port.
const SOCKET_PORT: u16 = 5432;
const BUFFER_BYTES: usize = 64 * 1024;

/// Where one connection goes, and how it is secured.
#[derive(Serialize, Deserialize)]
pub(crate) struct Route {
    pub host: Host,
    pub user: String,
    pub password: String,
    pub keepalive: Option<Keepalive>,
    pub security: Security,
}

impl Route {
    /// Points `options` to the tunnel, which is started on first use.
    pub fn apply(&self, options: PgConnectOptions) -> io::Result<PgConnectOptions> {
        Ok(options
            // sqlx ignores the host if there is a socket. Callers may still read it.
            .host(&self.host.name)
            .socket(directory()?)
            .port(SOCKET_PORT)
            .ssl_mode(PgSslMode::Disable)
            .password(&serde_json::to_string(self)?))
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Why a handshake ended. sqlx receives it as an `ErrorResponse`.
enum Abort {
    /// The body of the server's own `ErrorResponse`.
    Server(Vec<u8>),
    /// A SQLSTATE and a message.
    Local(&'static str, String),
}

impl From<io::Error> for Abort {
    fn from(error: io::Error) -> Self {
        Self::Local(CONNECTION_FAILED, error.to_string())
    }
}

fn directory() -> io::Result<PathBuf> {
    static DIRECTORY: Mutex<Option<PathBuf>> = Mutex::new(None);
    let mut directory = DIRECTORY.lock().unwrap_or_else(PoisonError::into_inner);
    match &*directory {
        Some(directory) => Ok(directory.clone()),
        None => Ok(directory.insert(start()?).clone()),
    }
}

fn start() -> io::Result<PathBuf> {
    let name = format!("outbox-{:016x}", rand::random::<u64>());
    // An abstract socket needs no writable file system, and leaves no file behind.
    let directory = if cfg!(target_os = "linux") {
        PathBuf::from(format!("\0{name}"))
    } else {
        let directory = std::env::temp_dir().join(name);
        std::fs::DirBuilder::new().mode(0o700).create(&directory)?;
        directory
    };
    let socket = directory.join(format!(".s.PGSQL.{SOCKET_PORT}"));
    let (report, started) = std::sync::mpsc::channel();
    let thread = std::thread::Builder::new().name("postgres-tunnel".to_owned());
    thread.spawn(move || match listen(&socket) {
        Ok((runtime, listener)) => {
            let _ = report.send(Ok(()));
            runtime.block_on(accept(listener));
        }
        Err(error) => drop(report.send(Err(error))),
    })?;
    started.recv().map_err(io::Error::other)??;
    Ok(directory)
}

fn listen(socket: &Path) -> io::Result<(tokio::runtime::Runtime, UnixListener)> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
    let listener = runtime.block_on(async { UnixListener::bind(socket) })?;
    Ok((runtime, listener))
}

async fn accept(listener: UnixListener) {
    let own = Some(std::process::id().cast_signed());
    loop {
        match listener.accept().await {
            Ok((client, _)) if client.peer_cred().is_ok_and(|peer| peer.pid() == own) => {
                tokio::spawn(serve(client));
            }
            Ok(_) => {}
            // Usually the process is out of file descriptors.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// An error closes both sockets, which sqlx reports as a dropped connection.
async fn serve(mut client: UnixStream) -> io::Result<()> {
    let startup = wire::read_body(&mut client).await?;
    wire::write(&mut client, b"R", &auth::CLEARTEXT.to_be_bytes()).await?;
    let (_, route) = wire::read(&mut client).await?;
    let route: Route = serde_json::from_slice(route.strip_suffix(&[0]).unwrap_or_default())?;
    let server = tokio::select! {
        server = handshake(&route, &startup) => server,
        // sqlx sends nothing now, so this is its hang-up after a timeout.
        _ = client.read_u8() => return Ok(()),
    };
    let server = match server {
        Ok(server) => server,
        Err(Abort::Server(body)) => return wire::write(&mut client, b"E", &body).await,
        Err(Abort::Local(code, text)) => {
            let body = format!("SFATAL\0VFATAL\0C{code}\0M{}\0\0", text.replace('\0', ""));
            return wire::write(&mut client, b"E", body.as_bytes()).await;
        }
    };
    wire::write(&mut client, b"R", &auth::OK.to_be_bytes()).await?;
    let (from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = tokio::io::split(server);
    let mut from_client = BufReader::with_capacity(BUFFER_BYTES, from_client);
    let mut from_server = BufReader::with_capacity(BUFFER_BYTES, from_server);
    // The first end closes both: a silent server would never answer a half-close.
    tokio::select! {
        biased;
        copied = tokio::io::copy_buf(&mut from_server, &mut to_client) => copied.map(drop),
        copied = tokio::io::copy_buf(&mut from_client, &mut to_server) => copied.map(drop),
    }
}

async fn handshake(route: &Route, startup: &[u8]) -> Result<Box<dyn Stream>, Abort> {
    let host = &route.host;
    let (mut server, certificate): (Box<dyn Stream>, _) = if host.is_socket() {
        (Box::new(UnixStream::connect(host.to_string()).await?), None)
    } else {
        let socket = match host.address {
            Some(address) => TcpStream::connect((address, host.port)).await?,
            None => TcpStream::connect((host.name.as_str(), host.port)).await?,
        };
        socket.set_nodelay(true)?;
        if let Some(keepalive) = &route.keepalive {
            keep_alive(&socket, keepalive)?;
        }
        tls::negotiate(socket, &host.name, &route.security).await?
    };
    wire::write(&mut server, b"", startup).await?;
    auth::authenticate(&mut server, route, certificate.as_deref()).await?;
    Ok(server)
}

fn keep_alive(socket: &TcpStream, settings: &Keepalive) -> io::Result<()> {
    let mut keepalive = TcpKeepalive::new();
    if let Some(seconds) = settings.idle_seconds {
        keepalive = keepalive.with_time(Duration::from_secs(seconds.into()));
    }
    if let Some(seconds) = settings.interval_seconds {
        keepalive = keepalive.with_interval(Duration::from_secs(seconds.into()));
    }
    if let Some(count) = settings.count {
        keepalive = keepalive.with_retries(count);
    }
    let socket = SockRef::from(socket);
    #[cfg(target_os = "linux")]
    if let Some(millis) = settings.user_timeout_millis {
        socket.set_tcp_user_timeout(Some(Duration::from_millis(millis.into())))?;
    }
    socket.set_tcp_keepalive(&keepalive)
}
