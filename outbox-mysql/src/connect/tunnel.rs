//! Performs the TLS handshake for options that sqlx cannot enforce.
//!
//! sqlx does not accept an open stream. So it connects without TLS to a Unix socket that only this
//! process may use, and a task copies the bytes to and from the encrypted connection.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::{ConnectOptions, MySqlConnection};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use uuid::Uuid;

use super::url::Address;

/// The capability `CLIENT_SSL`, in the second byte of the flags.
const SSL: u8 = 0x08;
/// A request for TLS is the start of the login packet.
const SSL_REQUEST_BYTES: usize = 32;
const OK: u8 = 0x00;
const AUTH_SWITCH: u8 = 0xfe;
const ERROR: u8 = 0xff;
/// `caching_sha2_password` asks for the password itself.
const FULL_AUTHENTICATION: [u8; 2] = [1, 4];
/// The server switches to `sha256_password`, which takes the password itself over TLS.
const SWITCH_TO_SHA256: &[u8] = b"\xfesha256_password\0";
const BUFFER_BYTES: usize = 64 * 1024;

pub(super) async fn connect(
    options: MySqlConnectOptions,
    address: &Address,
) -> sqlx::Result<MySqlConnection> {
    let tls = address.tls.clone();
    let config = tokio::task::spawn_blocking(move || tls.client_config()).await;
    let config = config.map_err(io::Error::other)?.map_err(tls_error)?;
    let name = format!("outbox-{}", Uuid::now_v7().simple());
    // An abstract socket needs no writable file system.
    let path = match cfg!(target_os = "linux") {
        true => format!("\0{name}").into(),
        false => std::env::temp_dir().join(name),
    };
    let listener = UnixListener::bind(&path)?;
    let options = options.socket(&path).ssl_mode(MySqlSslMode::Disabled);
    let serve = async {
        let mut client = accept(&listener).await?;
        let _ = std::fs::remove_file(&path);
        if let Some(server) = log_in(&mut client, Arc::new(config).into(), address).await? {
            tokio::spawn(copy(client, server));
        }
        Ok::<_, sqlx::Error>(())
    };
    // `serve` is polled first, so its error wins over the dropped connection that sqlx then sees.
    let ((), connection) = futures_util::future::try_join(serve, options.connect()).await?;
    Ok(connection)
}

fn tls_error(text: impl Into<String>) -> sqlx::Error {
    sqlx::Error::Tls(text.into().into())
}

async fn accept(listener: &UnixListener) -> io::Result<UnixStream> {
    let own = Some(std::process::id().cast_signed());
    loop {
        let (client, _) = listener.accept().await?;
        if client.peer_cred().is_ok_and(|peer| peer.pid() == own) {
            return Ok(client);
        }
    }
}

/// Relays the login, with TLS inserted after the greeting. Returns `None` if the server sent an
/// error, which sqlx reports.
async fn log_in(
    client: &mut UnixStream,
    connector: TlsConnector,
    address: &Address,
) -> sqlx::Result<Option<TlsStream<TcpStream>>> {
    let mut socket = TcpStream::connect((address.host(), address.options.get_port())).await?;
    socket.set_nodelay(true)?;
    let (_, greeting) = read(&mut socket).await?;
    write(client, 0, &greeting).await?;
    if greeting.first() == Some(&ERROR) {
        return Ok(None);
    }
    // The flags follow the version's NUL, the connection id, 8 bytes of nonce and a filler.
    let version_end = greeting.iter().position(|&byte| byte == 0);
    let flags = version_end.and_then(|end| greeting.get(end + 15));
    let (_, mut login) = read(client).await?;
    if flags.is_none_or(|flags| flags & SSL == 0) || login.len() < SSL_REQUEST_BYTES {
        return Err(tls_error("the server does not support TLS"));
    }
    login[1] |= SSL;
    write(&mut socket, 1, &login[..SSL_REQUEST_BYTES]).await?;
    let name = ServerName::try_from(address.host().to_owned());
    let name = name.map_err(|error| tls_error(error.to_string()))?;
    let mut server = connector.connect(name, socket).await?;
    write(&mut server, 2, &login).await?;
    loop {
        let (number, packet) = read(&mut server).await?;
        let next = number.wrapping_add(1);
        if packet == FULL_AUTHENTICATION || packet.starts_with(SWITCH_TO_SHA256) {
            let password = format!("{}\0", address.password.as_deref().unwrap_or_default());
            write(&mut server, next, password.as_bytes()).await?;
            continue;
        }
        write(client, number, &packet).await?;
        match packet.first() {
            Some(&OK) => return Ok(Some(server)),
            Some(&ERROR) => return Ok(None),
            Some(&AUTH_SWITCH) => {
                let (_, response) = read(client).await?;
                write(&mut server, next, &response).await?;
            }
            _ => {}
        }
    }
}

/// When either side closes, both are closed: an unresponsive server would ignore a half-close.
async fn copy(mut client: UnixStream, server: TlsStream<TcpStream>) {
    let (mut from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = tokio::io::split(server);
    let mut from_server = BufReader::with_capacity(BUFFER_BYTES, from_server);
    tokio::select! {
        _ = tokio::io::copy_buf(&mut from_server, &mut to_client) => {}
        _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
    }
}

/// Returns a packet's sequence number and its body.
async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Vec<u8>)> {
    let header = stream.read_u32_le().await?;
    let mut body = vec![0; (header & 0x00ff_ffff) as usize];
    stream.read_exact(&mut body).await?;
    Ok((header.to_le_bytes()[3], body))
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), number: u8, body: &[u8]) -> io::Result<()> {
    let mut header = (body.len() as u32).to_le_bytes();
    header[3] = number;
    stream.write_all(&[&header[..], body].concat()).await?;
    stream.flush().await
}
