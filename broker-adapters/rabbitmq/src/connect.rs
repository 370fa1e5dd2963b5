//! From options to an open connection.

use lapin::tcp::{AsyncTcpStream, RustlsConnector};
use lapin::uri::AMQPUri;
use lapin::{Connection, ConnectionProperties, Error};
use outbox_broker_kit::stranger;
use tokio::time::timeout;

use crate::options::Options;

/// Connects to the first server that accepts the login.
///
/// # Errors
/// Each server's error, without secrets.
pub async fn connect(
    options: &Options,
    tls: Option<&RustlsConnector>,
) -> Result<Connection, String> {
    let servers = &options.servers;
    let each = options.connection_timeout / u32::try_from(servers.len()).unwrap_or(u32::MAX).max(1);
    let mut problems = Vec::new();
    for server in servers {
        let place = format!("{}:{}", server.authority.host, server.authority.port);
        let connecting = timeout(each, connect_to(server, options, tls));
        let problem = tokio::select! {
            connected = connecting => match connected {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {each:?}"),
            },
            problem = stranger(&place) => problem,
        };
        problems.push(format!("{place}: {problem}"));
    }
    Err(format!(
        "cannot connect to RabbitMQ at {}",
        problems.join("; ")
    ))
}

async fn connect_to(
    server: &AMQPUri,
    options: &Options,
    tls: Option<&RustlsConnector>,
) -> Result<Connection, Error> {
    let tls = tls.cloned();
    let name = options
        .server_name
        .as_ref()
        .unwrap_or(&server.authority.host)
        .clone();
    let properties = ConnectionProperties::default().with_connection_name("outbox".into());
    Connection::connector(
        server.clone(),
        lapin::runtime::default_runtime()?,
        async move |server, runtime| {
            let AMQPUri { authority, .. } = server;
            let place = runtime.to_socket_addrs((authority.host.clone(), authority.port));
            let stream = AsyncTcpStream::connect(&runtime, place).await?;
            match &tls {
                None => Ok(stream),
                Some(tls) => Ok(stream.into_rustls(tls, &name).await?),
            }
        },
        properties,
    )
    .await
}
