//! Access tokens. Each lasts an hour, and every call carries one.

use std::error::Error;
use std::time::Duration;

use outbox_broker_kit::{ConnectError, Tls};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder};
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};

use crate::credentials::Credentials;

/// A token is renewed this long before it expires. The metadata server returns the old one until
/// four minutes before that.
const RENEWED_BEFORE: Duration = Duration::from_secs(225);
/// The retry interval of a renewal while the old token is still valid.
const PAUSE: Duration = Duration::from_secs(10);
/// How long a response may take.
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);

/// Gets tokens, and keeps the newest.
pub struct Tokens {
    credentials: Credentials,
    client: Client,
    newest: Mutex<Option<Token>>,
}

/// An access token.
#[derive(Clone)]
pub struct Token {
    pub header: MetadataValue<Ascii>,
    ends: Instant,
    renewed: Instant,
}

#[derive(Deserialize)]
struct Answer {
    access_token: String,
    expires_in: u64,
}

#[derive(Deserialize)]
struct Problem {
    error: String,
    #[serde(default)]
    error_description: String,
}

impl Token {
    /// The errors do not show what was read.
    fn read(answer: &[u8], asked: Instant) -> Result<Self, String> {
        let unreadable = "cannot get a token from Google: invalid response";
        let answer: Answer = serde_json::from_slice(answer).map_err(|_| unreadable)?;
        let header = format!("Bearer {}", answer.access_token).parse();
        let mut header: MetadataValue<Ascii> = header.map_err(|_| unreadable)?;
        header.set_sensitive(true);
        let life = Duration::from_secs(answer.expires_in);
        Ok(Self {
            header,
            ends: asked + life,
            renewed: asked + life.saturating_sub(RENEWED_BEFORE),
        })
    }
}

impl Tokens {
    /// Requests no token yet.
    pub fn new(credentials: Credentials) -> Result<Self, ConnectError> {
        let client = match credentials {
            // Only this machine can reach its metadata server.
            Credentials::Machine { .. } => Client::builder().no_proxy(),
            _ => Client::builder(),
        };
        let client = client
            .timeout(ANSWERED_WITHIN)
            .redirect(reqwest::redirect::Policy::none())
            // The option `ca` applies to Pub/Sub's endpoint, not to the token endpoint.
            .tls_backend_preconfigured(Tls::default().client_config()?)
            .build();
        let client = client.map_err(|error| ConnectError::Local(Box::new(error)))?;
        Ok(Self {
            credentials,
            client,
            newest: Mutex::default(),
        })
    }

    /// Returns a token that is not about to expire.
    ///
    /// # Errors
    /// Why there is none, without secrets.
    pub async fn get(&self) -> Result<Token, String> {
        let (mut newest, now) = (self.newest.lock().await, Instant::now());
        if let Some(token) = newest.as_ref().filter(|token| now < token.renewed) {
            return Ok(token.clone());
        }
        let token = match (self.ask().await, newest.take()) {
            (Ok(token), _) => token,
            (Err(error), Some(old)) if Instant::now() < old.ends => {
                tracing::warn!(
                    error,
                    "cannot renew the Google token; the current one is still valid"
                );
                Token {
                    renewed: Instant::now() + PAUSE,
                    ..old
                }
            }
            (Err(error), _) => return Err(error),
        };
        Ok(newest.insert(token).clone())
    }

    /// `token` was rejected: the next call gets another one.
    pub async fn forget(&self, token: &Token) {
        let mut newest = self.newest.lock().await;
        newest.take_if(|newest| newest.header == token.header);
    }

    async fn ask(&self) -> Result<Token, String> {
        let asked = Instant::now();
        let answer = self.request()?.send().await;
        let answer = answer.map_err(|error| self.unanswered(&error))?;
        let status = answer.status();
        let body = answer.bytes().await;
        let body = body.map_err(|error| self.unanswered(&error))?;
        match status.is_success() {
            true => Token::read(&body, asked),
            false => {
                let problem = serde_json::from_slice(&body).map(|problem: Problem| {
                    format!(": {}: {}", problem.error, problem.error_description)
                });
                let problem = problem.unwrap_or_default();
                Err(format!("cannot get a token from Google: {status}{problem}"))
            }
        }
    }

    fn request(&self) -> Result<RequestBuilder, String> {
        let (place, form) = match &self.credentials {
            Credentials::Account(account) => (&account.token_uri, account.form()?),
            Credentials::Person { form, token_uri } => (token_uri, form.clone()),
            Credentials::Machine { host } => {
                let path = "computeMetadata/v1/instance/service-accounts/default/token";
                let asked = self.client.get(format!("http://{host}/{path}"));
                return Ok(asked.header("metadata-flavor", "Google"));
            }
        };
        let asked = self.client.post(place);
        let asked = asked.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        Ok(asked.body(form))
    }

    fn unanswered(&self, error: &reqwest::Error) -> String {
        let mut cause: &dyn Error = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        match self.credentials {
            Credentials::Machine { .. } => format!(
                "no credentials: no file is configured, and the metadata server provided none: \
                 {cause}. Hint: set the `credentials` option or GOOGLE_APPLICATION_CREDENTIALS"
            ),
            _ => format!("cannot get a token from Google: no response: {cause}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn tokens_come_from_the_metadata_server() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let host = listener.local_addr().expect("it listens").to_string();
        let tokens = Tokens::new(Credentials::Machine { host }).expect("a client");
        let machine = async {
            let (mut caller, _) = listener.accept().await.expect("a caller");
            let mut request = vec![0; 4_096];
            let bytes = caller.read(&mut request).await.expect("a request");
            let request = String::from_utf8_lossy(&request[..bytes]).into_owned();
            let body = r#"{"access_token":"ya29.x","expires_in":3599,"token_type":"Bearer"}"#;
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
            let answer = head + body;
            caller.write_all(answer.as_bytes()).await.expect("written");
            request
        };
        let (token, request) = tokio::join!(tokens.get(), machine);
        assert!(request.contains("metadata-flavor: Google"), "{request}");
        assert_eq!(token.expect("a token").header, "Bearer ya29.x");
    }
}
