//! Authenticates to the server, and enforces `channel_binding` and `require_auth`.

use std::io;

use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding as Binding, SCRAM_SHA_256 as SCRAM, SCRAM_SHA_256_PLUS as SCRAM_PLUS,
    ScramSha256,
};
use ring::digest;

use super::{Abort, Route, Stream, WEAK_AUTHENTICATION, wire};
use crate::security::ChannelBinding;

// The codes of authentication requests.
pub(super) const OK: u32 = 0;
pub(super) const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// Returns after the server's `AuthenticationOk`. Sends no password to a server whose method is
/// not allowed. `certificate` is the server's, if the stream is encrypted.
pub(super) async fn authenticate(
    server: &mut impl Stream,
    route: &Route,
    certificate: Option<&[u8]>,
) -> Result<(), Abort> {
    let security = &route.security;
    let (code, data) = request(server).await?;
    let offers = |name: &str| data.split(|b| *b == 0).any(|one| one == name.as_bytes());
    let method = match code {
        OK => "none",
        CLEARTEXT => "password",
        MD5 => "md5",
        SASL if offers(SCRAM) || offers(SCRAM_PLUS) => "scram-sha-256",
        _ => return Err(io::Error::other("unsupported authentication method").into()),
    };
    if let Some(allowed) = &security.methods
        && !allowed.iter().any(|allowed| allowed == method)
    {
        let text = format!("require_auth does not allow the server's method {method:?}");
        return Err(Abort::Local(WEAK_AUTHENTICATION, text));
    }
    let certificate = certificate.filter(|_| security.channel_binding != ChannelBinding::Disable);
    let hash = certificate.and_then(end_point_hash);
    let (mechanism, binding) = match hash {
        Some(hash) if code == SASL && offers(SCRAM_PLUS) => (
            SCRAM_PLUS,
            Binding::tls_server_end_point(hash.as_ref().to_vec()),
        ),
        _ if security.channel_binding == ChannelBinding::Require => {
            let transport = certificate.map_or("without", |_| "with");
            let text = format!(
                "channel_binding=require, but the server's method {method:?} {transport} TLS \
                 offers no channel binding"
            );
            return Err(Abort::Local(WEAK_AUTHENTICATION, text));
        }
        // Reporting that the client could bind lets the server detect a downgrade.
        Some(_) => (SCRAM, Binding::unrequested()),
        None => (SCRAM, Binding::unsupported()),
    };
    match code {
        OK => return Ok(()),
        CLEARTEXT => wire::write(server, b"p", format!("{}\0", route.password).as_bytes()).await?,
        MD5 => {
            let salt = data[..].try_into().map_err(|_| wire::unexpected())?;
            let hash = md5_hash(route.user.as_bytes(), route.password.as_bytes(), salt);
            wire::write(server, b"p", format!("{hash}\0").as_bytes()).await?;
        }
        _ => {
            let exchange = ScramSha256::new(route.password.as_bytes(), binding);
            scram(server, mechanism, exchange).await?;
        }
    }
    expect(server, OK).await.map(drop)
}

/// Reads the next authentication request, and returns its code and data.
async fn request(server: &mut impl Stream) -> Result<(u32, Vec<u8>), Abort> {
    loop {
        let (kind, body) = wire::read(server).await?;
        match (kind, body.split_first_chunk()) {
            (b'R', Some((code, data))) => return Ok((u32::from_be_bytes(*code), data.to_vec())),
            (b'E', _) => return Err(Abort::Server(body)),
            (b'N', _) => {}
            _ => return Err(wire::unexpected().into()),
        }
    }
}

async fn expect(server: &mut impl Stream, expected: u32) -> Result<Vec<u8>, Abort> {
    match request(server).await? {
        (code, data) if code == expected => Ok(data),
        _ => Err(wire::unexpected().into()),
    }
}

/// Runs the exchange of RFC 5802, and verifies that the server knows the password too.
async fn scram(
    server: &mut impl Stream,
    mechanism: &str,
    mut exchange: ScramSha256,
) -> Result<(), Abort> {
    let initial = exchange.message();
    let length = (initial.len() as u32).to_be_bytes();
    let message = [mechanism.as_bytes(), &[0], &length, initial].concat();
    wire::write(server, b"p", &message).await?;

    let challenge = expect(server, SASL_CONTINUE).await?;
    // Salting the password takes milliseconds, and this thread serves every tunnel.
    let salting =
        tokio::task::spawn_blocking(move || exchange.update(&challenge).map(|()| exchange));
    let mut exchange = salting.await.map_err(io::Error::other)??;
    wire::write(server, b"p", exchange.message()).await?;

    let proof = expect(server, SASL_FINAL).await?;
    exchange.finish(&proof).map_err(|_| {
        let text = "the server did not prove that it knows the password";
        Abort::Local(WEAK_AUTHENTICATION, text.to_owned())
    })
}

/// Hashes a certificate with the hash function of its signature, as RFC 5929 defines for
/// `tls-server-end-point`. MD5 and SHA-1 are replaced by SHA-256. Ed25519 has no such function.
fn end_point_hash(certificate: &[u8]) -> Option<digest::Digest> {
    // Object identifiers without their last number.
    const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01];
    const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03];
    // RSA-PSS names its hash function in its parameters.
    const SHA2: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02];
    let (fields, _) = der_element(certificate)?;
    let (_signed_part, rest) = der_element(fields)?;
    let (algorithm, _) = der_element(rest)?;
    let last = |prefix: &[u8]| {
        let mut windows = algorithm.windows(prefix.len() + 1);
        windows.find_map(|window| window.strip_prefix(prefix)?.first().copied())
    };
    let function = match (last(RSA), last(ECDSA), last(SHA2)) {
        (Some(4 | 5 | 11), ..) | (_, Some(2), _) | (.., Some(1)) => &digest::SHA256,
        (Some(12), ..) | (_, Some(3), _) | (.., Some(2)) => &digest::SHA384,
        (Some(13), ..) | (_, Some(4), _) | (.., Some(3)) => &digest::SHA512,
        _ => return None,
    };
    Some(digest::digest(function, certificate))
}

/// Returns the content of the first DER element, and the bytes after it.
fn der_element(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let ([_tag, first], rest) = bytes.split_first_chunk()?;
    if *first < 0x80 {
        return rest.split_at_checked(usize::from(*first));
    }
    let (length, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
    let length = length.iter().fold(0, |sum, b| sum << 8 | usize::from(*b));
    rest.split_at_checked(length)
}
