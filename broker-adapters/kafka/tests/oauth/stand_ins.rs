//! An identity provider and the IAM front end of Amazon MSK, both built from their documentation.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::{digest, hmac};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

pub const SECRET: &str = "hush-hush";
pub const KEY_ID: &str = "AKIDEXAMPLE";
pub const REGION: &str = "eu-west-1";

/// An unsigned JWT, which Kafka's default validator accepts.
pub fn jwt(seconds: i64) -> String {
    padded_jwt(seconds, 0, 0)
}

fn padded_jwt(seconds: i64, header: usize, claims: usize) -> String {
    let expires = chrono::Utc::now().timestamp() + seconds;
    let header = format!(r#"{{"alg":"none"{}}}"#, " ".repeat(header));
    let claims = format!(r#"{{"sub":"shop","exp":{expires}{}}}"#, " ".repeat(claims));
    let [header, claims] = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part));
    format!("{header}.{claims}.")
}

/// Starts a token endpoint. Returns its URL and the number of tokens it has issued.
pub async fn identity_provider(seconds: i64) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}/token", listener.local_addr().expect("bound"));
    let issued = Arc::new(AtomicUsize::new(0));
    let counter = issued.clone();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\ngrant_type=client_credentials&scope=kafka%20write")
                && client.read_buf(&mut request).await.is_ok_and(|n| n > 0)
            {}
            let login = format!("Basic {}\r\n", STANDARD.encode(format!("shop:{SECRET}")));
            let (status, body) = if String::from_utf8_lossy(&request).contains(&login) {
                counter.fetch_add(1, Ordering::SeqCst);
                let body = serde_json::json!({"access_token": jwt(seconds), "expires_in": seconds});
                ("200 OK", body.to_string())
            } else {
                (
                    "401 Unauthorized",
                    r#"{"error":"invalid_client"}"#.to_owned(),
                )
            };
            let length = body.len();
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
            client.write_all(response.as_bytes()).await.ok();
        }
    });
    (url, issued)
}

/// Terminates TLS in front of Kafka, and replaces each correctly signed IAM token with a JWT.
pub fn msk(listener: TcpListener, certificates: &Path, kafka: String) {
    let chain = CertificateDer::from_pem_file(certificates.join("server.pem")).expect("PEM");
    let key = PrivateKeyDer::from_pem_file(certificates.join("server.key")).expect("PEM");
    #[allow(deprecated, reason = "ring is our one crypto library")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("versions").with_no_client_auth();
    let tls = TlsAcceptor::from(Arc::new(
        config.with_single_cert(vec![chain], key).expect("a key"),
    ));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, tls.clone(), kafka.clone()));
        }
    });
}

async fn forward(client: TcpStream, tls: TlsAcceptor, kafka: String) -> io::Result<()> {
    const BEARER: &[u8] = b"auth=Bearer ";
    let (mut requests, mut to_client) = tokio::io::split(tls.accept(client).await?);
    let (mut responses, mut to_kafka) = TcpStream::connect(kafka).await?.into_split();
    let upstream = async {
        loop {
            let length = requests.read_u32().await?;
            let mut frame = vec![0; length as usize];
            requests.read_exact(&mut frame).await?;
            if let Some(at) = frame.windows(BEARER.len()).position(|part| part == BEARER) {
                let mut fields = frame[at + BEARER.len()..].split_mut(|byte| *byte == 1);
                let token = fields.next().expect("a token");
                if is_signed(token) == Some(true) {
                    token.copy_from_slice(jwt_of_length(token.len()).as_bytes());
                }
            }
            to_kafka
                .write_all(&[&length.to_be_bytes()[..], &frame].concat())
                .await?;
        }
    };
    tokio::select! {
        ended = upstream => ended,
        ended = tokio::io::copy(&mut responses, &mut to_client) => ended.map(drop),
    }
}

/// With the same length, the frame's length fields stay correct.
fn jwt_of_length(length: usize) -> String {
    let paddings = (0..length).flat_map(|claims| [(0, claims), (1, claims)]);
    let mut tokens = paddings.map(|(header, claims)| padded_jwt(900, header, claims));
    tokens
        .find(|token| token.len() == length)
        .expect("a padding fits")
}

/// Verifies Signature Version 4 without the AWS crates.
fn is_signed(token: &[u8]) -> Option<bool> {
    let url = String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
    let host = format!("kafka.{REGION}.amazonaws.com");
    let query = url.strip_prefix(&format!("https://{host}/?"))?;
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let mut query: BTreeMap<_, _> = pairs.collect();
    let (signature, _) = (
        query.remove("X-Amz-Signature")?,
        query.remove("User-Agent")?,
    );
    let time = *query.get("X-Amz-Date")?;
    let scope = format!("{}/{REGION}/kafka-cluster/aws4_request", time.get(..8)?);
    let credential = format!("{KEY_ID}/{scope}").replace('/', "%2F");
    let is_connect = *query.get("Action")? == "kafka-cluster%3AConnect"
        && *query.get("X-Amz-Expires")? == "900"
        && *query.get("X-Amz-Credential")? == credential;
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<String>()
    };
    let hash = |text: &str| hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
    let query: Vec<_> = query
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let request = format!(
        "GET\n/\n{}\nhost:{host}\n\nhost\n{}",
        query.join("&"),
        hash("")
    );
    let signed = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&request));
    let sign = |key: Vec<u8>, text: &str| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
    };
    let key = scope
        .split('/')
        .fold(format!("AWS4{SECRET}").into_bytes(), sign);
    Some(is_connect && hex(&sign(key, &signed)) == signature)
}
