//! From options to an open connection.

use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use fe2o3_amqp::connection::{ConnectionHandle, OpenError};
use fe2o3_amqp::sasl_profile::SaslProfile;
use fe2o3_amqp::session::{BeginError, SessionHandle};
use fe2o3_amqp::types::sasl::SaslCode;
use fe2o3_amqp::{Connection, Session};
use outbox_broker_kit::stranger;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use uuid::Uuid;

use crate::classify::{error_text, stopped};
use crate::options::Options;

/// The total timeout for connecting and authenticating, across all servers.
pub const CONNECTED_WITHIN: Duration = Duration::from_secs(5);
/// The timeout of a graceful close. The server also detects a dropped connection.
const CLOSED_WITHIN: Duration = Duration::from_secs(2);
/// The idle timeout in ms. It matches Microsoft's clients, because Service Bus rejects one that is
/// too short. A publish detects a silent server sooner.
const IDLE: u32 = 60_000;

/// A connection that a server has accepted.
pub struct OpenConnection {
    /// The client's side of it.
    pub amqp: ConnectionHandle<()>,
    socket: std::net::TcpStream,
}

impl OpenConnection {
    /// Closes the connection gracefully.
    pub async fn close(mut self) {
        if let Ok(Err(error)) = timeout(CLOSED_WITHIN, self.amqp.close()).await {
            tracing::debug!(%error, "the server did not confirm the close");
        }
    }
}

impl Drop for OpenConnection {
    /// Otherwise the client would still flush buffered messages whose outcome was already reported.
    fn drop(&mut self) {
        if let Err(error) = self.socket.shutdown(Shutdown::Both) {
            tracing::debug!(%error, "the connection was already closed");
        }
    }
}

/// Connects to the first server that accepts the login.
///
/// # Errors
/// Each server's error, without secrets.
pub async fn connect(
    options: &Options,
    tls: Option<&Arc<ClientConfig>>,
) -> Result<OpenConnection, String> {
    let servers = u32::try_from(options.servers.len()).unwrap_or(u32::MAX);
    let each = CONNECTED_WITHIN / servers.max(1);
    let mut problems = Vec::new();
    for server in &options.servers {
        let place = match server.0.contains(':') {
            true => format!("[{}]:{}", server.0, server.1),
            false => format!("{}:{}", server.0, server.1),
        };
        let problem = tokio::select! {
            connected = timeout(each, connect_to(server, options, tls)) => match connected {
                Ok(Ok(conn)) => return Ok(conn),
                Ok(Err(problem)) => problem,
                Err(_) => format!("no response within {each:?}"),
            },
            problem = stranger(&place) => problem,
        };
        problems.push(format!("{place}: {problem}"));
    }
    let problems = problems.join("; ");
    Err(format!(
        "cannot connect to the AMQP 1.0 server at {problems}"
    ))
}

async fn connect_to(
    (host, port): &(String, u16),
    options: &Options,
    tls: Option<&Arc<ClientConfig>>,
) -> Result<OpenConnection, String> {
    let (stream, socket) = dial(host, *port).await.map_err(|e| e.to_string())?;
    let profile = match &options.login {
        None => SaslProfile::Anonymous,
        Some(login) => SaslProfile::Plain {
            username: login.user.clone(),
            password: login.password.clone().unwrap_or_default(),
        },
    };
    let opening = Connection::builder()
        // A unique container id, because ActiveMQ Classic rejects one that is already connected.
        .container_id(format!("outbox-{}", Uuid::now_v7().simple()))
        .hostname(host.as_str())
        .sasl_hostname(host.as_str())
        .sasl_profile(profile)
        .idle_time_out(IDLE);
    let opened = match tls {
        None => opening.open_with_stream(stream).await,
        Some(tls) => {
            let name = ServerName::try_from(host.clone()).map_err(|e| e.to_string())?;
            let stream = TlsConnector::from(tls.clone()).connect(name, stream).await;
            let stream = stream.map_err(|error| format!("TLS: {error}"))?;
            opening.open_with_stream(stream).await
        }
    };
    let amqp = opened.map_err(|error| unopened(&error))?;
    Ok(OpenConnection { amqp, socket })
}

/// Returns a connection, and a second handle for shutting it down.
async fn dial(host: &str, port: u16) -> std::io::Result<(TcpStream, std::net::TcpStream)> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    let stream = stream.into_std()?;
    let socket = stream.try_clone()?;
    Ok((TcpStream::from_std(stream)?, socket))
}

/// Begins a session, which proves that the server is responsive.
///
/// # Errors
/// If the server does not begin it.
pub async fn begin(
    conn: &mut ConnectionHandle<()>,
    within: Duration,
) -> Result<SessionHandle<()>, String> {
    let problem = match timeout(within, Session::begin(conn)).await {
        Ok(Ok(session)) => return Ok(session),
        Ok(Err(BeginError::RemoteEndedWithError(error))) => error_text(&error),
        Ok(Err(BeginError::ConnectionStopped(reason))) => stopped(&reason.into()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {within:?}"),
    };
    Err(format!("cannot open an AMQP 1.0 session: {problem}"))
}

fn unopened(error: &OpenError) -> String {
    match error {
        OpenError::SaslError {
            code: SaslCode::Auth,
            ..
        } => "authentication failed".to_owned(),
        OpenError::RemoteClosedWithError(error) => error_text(error),
        OpenError::NotImplemented(Some(text)) | OpenError::DecodeError(text) => text.clone(),
        OpenError::Io(error) => error.to_string(),
        other => other.to_string(),
    }
}
