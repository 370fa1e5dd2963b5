//! A client's TCP or TLS stream.

use std::io;

#[cfg(target_os = "linux")]
use bytes::Buf;
use bytes::Bytes;
use outbox_log_broker::FileRange;
#[cfg(target_os = "linux")]
use rustix::fs::sendfile;
use tokio::io::Interest;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

use crate::codec::{Front, Reply};
use crate::error::ConnectionError;
#[cfg(target_os = "linux")]
use crate::limits::SEND_FILE_BYTES;
use crate::limits::{CLOSE_LOOK, SEND_READ_BYTES, SEND_STALL_MAX};

/// A stream that can detect a disconnect without being read, and can send file ranges.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + Sized {
    /// Waits until the peer closes the connection. With unread data, detection takes up to a
    /// second.
    ///
    /// Cancel-safe.
    fn closed(&self) -> impl Future<Output = ()> + Send;

    /// Sends a prefix of `piece`, which a file range follows immediately. Returns the bytes sent.
    fn send_ahead(&mut self, piece: &mut Bytes) -> impl Future<Output = io::Result<usize>> + Send {
        async { self.write_buf(piece).await }
    }

    /// Sends a prefix of a file range, and returns the bytes sent. Blocks on the disk if they are
    /// not in the page cache.
    fn send_file(
        &mut self,
        range: &mut FileRange,
    ) -> impl Future<Output = io::Result<usize>> + Send {
        async {
            let mut read = range.read(SEND_READ_BYTES)?;
            // After a partial write, the next call reads the remainder again.
            let sent = self.write_buf(&mut read).await?;
            range.advance(sent);
            Ok(sent)
        }
    }
}

impl Transport for TcpStream {
    async fn closed(&self) {
        while let Ok(1..) = self.peek(&mut [0]).await {
            let ready = self.ready(Interest::READABLE).await;
            if ready.is_ok_and(|ready| ready.is_read_closed()) {
                return;
            }
            tokio::time::sleep(CLOSE_LOOK).await;
        }
    }

    /// Uses `MSG_MORE` to avoid a separate packet.
    #[cfg(target_os = "linux")]
    async fn send_ahead(&mut self, piece: &mut Bytes) -> io::Result<usize> {
        use rustix::net::{SendFlags, send};
        let flags = SendFlags::MORE | SendFlags::NOSIGNAL;
        let sending = || Ok(send(&*self, piece, flags)?);
        let sent = self.async_io(Interest::WRITABLE, sending).await?;
        piece.advance(sent);
        Ok(sent)
    }

    /// Uses `sendfile`, which copies nothing through this process.
    #[cfg(target_os = "linux")]
    async fn send_file(&mut self, range: &mut FileRange) -> io::Result<usize> {
        let Some(file) = range.descriptor() else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let most = range.len().min(SEND_FILE_BYTES);
        let mut position = range.position();
        let sending = || Ok(sendfile(&*self, file, Some(&mut position), most)?);
        let sent = self.async_io(Interest::WRITABLE, sending).await?;
        if sent == 0 {
            // The file was truncated.
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        range.advance(sent);
        Ok(sent)
    }
}

impl Transport for TlsStream<TcpStream> {
    async fn closed(&self) {
        Transport::closed(self.get_ref().0).await;
    }
}

/// Sends the whole response. Fails if the client reads nothing for [`SEND_STALL_MAX`].
pub(crate) async fn send_reply(
    transport: &mut impl Transport,
    mut reply: Reply,
) -> Result<(), ConnectionError> {
    while let Some(front) = reply.front() {
        let sent = timeout(SEND_STALL_MAX, async {
            match front {
                Front::Last(mut run) => transport.write_buf(&mut run).await,
                Front::Ahead(piece) => transport.send_ahead(piece).await,
                Front::File(range) => transport.send_file(range).await,
            }
        });
        match sent.await {
            Ok(Ok(0)) => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => return Err(ConnectionError::SendStalled(SEND_STALL_MAX)),
        }
    }
    // TLS may still buffer data, and nothing else would flush it.
    match timeout(SEND_STALL_MAX, transport.flush()).await {
        Ok(flushed) => Ok(flushed?),
        Err(_) => Err(ConnectionError::SendStalled(SEND_STALL_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rcgen::{CertificateParams, KeyPair};
    use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
    use rustls::{ClientConfig, RootCertStore, ServerConfig};
    use socket2::SockRef;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpSocket};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    /// Returns both ends of a TLS connection with small socket buffers.
    async fn encrypted() -> (
        TlsStream<TcpStream>,
        tokio_rustls::client::TlsStream<TcpStream>,
    ) {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("params");
        let certificate = params.self_signed(&key).expect("signed");
        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone()).expect("a root");
        #[allow(deprecated, reason = "ring is our one crypto library")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der())),
            )
            .expect("a pair");
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();

        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(4_096).expect("a small one");
        let connecting = socket.connect(listener.local_addr().expect("an address"));
        let (accepted, connected) = tokio::join!(listener.accept(), connecting);
        let (accepted, _) = accepted.expect("accepted");
        let sends = SockRef::from(&accepted).set_send_buffer_size(4_096);
        sends.expect("a small one");
        let name = ServerName::try_from("localhost").expect("a name");
        let accepting = TlsAcceptor::from(Arc::new(server)).accept(accepted);
        let connecting = TlsConnector::from(Arc::new(client));
        let connecting = connecting.connect(name, connected.expect("connected"));
        let (server, client) = tokio::join!(accepting, connecting);
        (server.expect("a server"), client.expect("a client"))
    }

    #[tokio::test]
    async fn the_end_of_an_answer_does_not_wait_for_the_next_one() {
        let (mut server, mut client) = encrypted().await;
        let answer = vec![7; 60_000];
        let sent = send_reply(&mut server, Bytes::from(answer.clone()).into());
        let mut read = vec![0; answer.len()];
        let both = async { tokio::join!(sent, client.read_exact(&mut read)) };
        let (sent, received) = timeout(SEND_STALL_MAX, both).await.expect("all of it");
        sent.expect("sent");
        received.expect("received");
        assert_eq!(read, answer);
    }
}
