//! Negotiates TLS, and verifies the server certificate as libpq does.

use std::fmt::Display;
use std::sync::Arc;

use outbox_credentials::{Pem, Verifier, identity, system_certificates, tls_hint, trust_store};
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::{Abort, CONNECTION_FAILED, Stream, TLS_FAILED, wire};
use crate::security::{Security, SslMode};

const SSL_REQUEST: u32 = 80_877_103;
const ALPN: &[u8] = b"postgresql";

/// Returns the stream, and the server certificate if the stream is encrypted.
pub(super) async fn negotiate(
    mut socket: TcpStream,
    host: &str,
    security: &Security,
) -> Result<(Box<dyn Stream>, Option<Vec<u8>>), Abort> {
    if security.mode == SslMode::Disable {
        return Ok((Box::new(socket), None));
    }
    if !security.direct {
        wire::write(&mut socket, b"", &SSL_REQUEST.to_be_bytes()).await?;
        match socket.read_u8().await? {
            b'S' => {}
            b'N' if security.mode < SslMode::Require => return Ok((Box::new(socket), None)),
            b'N' => return Err(failed("the server does not support TLS")),
            _ => return Err(wire::unexpected().into()),
        }
    }
    let owned = security.clone();
    let config = tokio::task::spawn_blocking(move || client_config(&owned)).await;
    let config = config.map_err(unusable)?.map_err(unusable)?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let name = ServerName::try_from(host.to_owned()).map_err(failed)?;
    let stream = connector.connect(name, socket).await.map_err(failed)?;
    let session = stream.get_ref().1;
    if security.direct && session.alpn_protocol() != Some(ALPN) {
        return Err(failed("the server does not support sslnegotiation=direct"));
    }
    let certificate = session.peer_certificates().and_then(<[_]>::first);
    let certificate = certificate.map(|certificate| certificate.to_vec());
    Ok((Box::new(stream), certificate))
}

fn failed(error: impl Display) -> Abort {
    let mut text = format!("TLS handshake failed: {error}");
    if let Some(hint) = tls_hint(&text) {
        text += &format!(". Hint: {hint}");
    }
    Abort::Local(TLS_FAILED, text)
}

/// A mistake in the client's own files must not make `sslmode=prefer` fall back to plain text.
fn unusable(error: impl Display) -> Abort {
    Abort::Local(CONNECTION_FAILED, error.to_string())
}

/// Reads the files. Blocks.
fn client_config(security: &Security) -> Result<ClientConfig, String> {
    #[allow(deprecated, reason = "ring is our one crypto library")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let versions = [
        security.allows_tls13.then_some(&rustls::version::TLS13),
        security.allows_tls12.then_some(&rustls::version::TLS12),
    ];
    let versions: Vec<_> = versions.into_iter().flatten().collect();
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier(security)?));
    let mut config = match &security.identity {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let chain = certificate.read(Pem::certificates)?;
            let own = key.read(|pem| identity(chain.clone(), &pem.private_key()?))?;
            builder.with_client_cert_resolver(own)
        }
    };
    config.enable_sni = security.sends_sni;
    if security.direct {
        config.alpn_protocols = vec![ALPN.to_vec()];
    }
    Ok(config)
}

fn verifier(security: &Security) -> Result<Verifier, String> {
    let (store, mut pinned) = match &security.roots {
        Some(roots) => roots.read(|pem| {
            let certificates = pem.certificates()?;
            Ok((trust_store(&certificates)?, certificates))
        })?,
        None if security.mode >= SslMode::VerifyCa => {
            let (mut store, certificates) = (RootCertStore::empty(), system_certificates());
            store.add_parsable_certificates(certificates.iter().cloned());
            (store, certificates)
        }
        None => return Ok(Verifier::accepting_any()),
    };
    #[allow(deprecated, reason = "ring is our one crypto library")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut chain = WebPkiServerVerifier::builder_with_provider(store.into(), provider);
    if let Some(lists) = &security.revocations {
        let lists = lists.read(Pem::revocation_lists)?;
        chain = chain.with_crls(lists).enforce_revocation_expiration();
        // A pinned certificate would not be checked against the lists.
        pinned.clear();
    }
    let chain = chain.build().map_err(|error| error.to_string())?;
    let checks_name = security.mode == SslMode::VerifyFull;
    Ok(Verifier::new(chain, pinned, checks_name))
}
