//! A service that prepares messages: its token and its check URL.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outbox_core::TopicPattern;
use reqwest::{Client, RequestBuilder, Url};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use uuid::Uuid;

use crate::crypto::ensure_crypto_provider;
use crate::limits::{
    PREPARED_ANSWER_TIMEOUT, PREPARED_REQUESTS_AT_ONCE, PREPARED_REQUESTS_MAX,
    PREPARED_TOKEN_BYTES_MIN,
};

/// The placeholder for the message's ID in a check URL.
const ID: &str = "{id}";

/// A service that may prepare messages. Neither its token nor its check URL is ever shown: both may
/// hold a secret.
#[derive(Clone)]
pub struct PreparedClient {
    name: String,
    /// Shared by all clones, so that they can be rotated.
    secrets: Arc<Mutex<Secrets>>,
    topics: Vec<TopicPattern>,
    http: Client,
    /// Bounds its requests that are in progress or waiting.
    slots: Arc<Semaphore>,
    /// Bounds its requests that are in progress.
    turns: Arc<Semaphore>,
}

#[derive(Clone, PartialEq)]
struct Secrets {
    token: String,
    check_url: String,
}

/// The permits of one request that is in progress.
pub(crate) struct Turn {
    _slot: OwnedSemaphorePermit,
    _turn: OwnedSemaphorePermit,
}

/// Why a client was rejected. The text contains neither its token nor its check URL.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidPreparedClient {
    /// The token is short enough to be guessed.
    #[error(
        "token is {bytes} bytes long, but must be at least {PREPARED_TOKEN_BYTES_MIN}. Hint: \
         generate one with `openssl rand -hex 32`"
    )]
    Token {
        /// Its length.
        bytes: usize,
    },
    /// The check URL lacks `{id}`, or lets the ID choose the host.
    #[error("check_url needs {ID} in its path or query, as the placeholder for the message id")]
    NoId,
    /// The check URL is not an HTTP URL.
    #[error("check_url is not a valid URL: it must start with https:// or http://")]
    Url,
    /// TLS or the HTTP client could not be set up.
    #[error("cannot create an HTTP client for check_url: {0}")]
    Client(String),
}

impl PreparedClient {
    /// Returns a client that authenticates with `token`, and may prepare messages of `topics`. The
    /// relay checks its undecided messages at `check_url`, with their ID in place of `{id}`.
    ///
    /// # Errors
    /// If the token is too short, or the URL is invalid.
    pub fn new(
        name: impl Into<String>,
        token: impl Into<String>,
        topics: Vec<TopicPattern>,
        check_url: impl Into<String>,
    ) -> Result<Self, InvalidPreparedClient> {
        let (token, check_url) = (token.into(), check_url.into());
        let bytes = token.len();
        if bytes < PREPARED_TOKEN_BYTES_MIN {
            return Err(InvalidPreparedClient::Token { bytes });
        }
        check(&check_url)?;
        ensure_crypto_provider();
        let http = Client::builder()
            .timeout(PREPARED_ANSWER_TIMEOUT)
            // Only the configuration may choose the host.
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .map_err(|e| InvalidPreparedClient::Client(e.without_url().to_string()))?;
        Ok(Self {
            name: name.into(),
            secrets: Arc::new(Mutex::new(Secrets { token, check_url })),
            topics,
            http,
            slots: Arc::new(Semaphore::new(PREPARED_REQUESTS_MAX)),
            turns: Arc::new(Semaphore::new(PREPARED_REQUESTS_AT_ONCE)),
        })
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Gives this client and all its clones the token and check URL of `newer`. Returns whether
    /// either has changed.
    pub fn rotate_secrets(&self, newer: &Self) -> bool {
        let newer = newer.secrets().clone();
        std::mem::replace(&mut *self.secrets(), newer.clone()) != newer
    }

    fn secrets(&self) -> MutexGuard<'_, Secrets> {
        // Plain data: a panic elsewhere cannot leave it half-written.
        self.secrets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The topics of which it may prepare messages.
    pub(crate) fn topics(&self) -> &[TopicPattern] {
        &self.topics
    }

    /// Waits until fewer than [`PREPARED_REQUESTS_AT_ONCE`] of its requests are in progress.
    /// Returns `None` if it already has [`PREPARED_REQUESTS_MAX`].
    pub(crate) async fn turn(&self) -> Option<Turn> {
        Some(Turn {
            _slot: self.slots.clone().try_acquire_owned().ok()?,
            _turn: self.store_turn().await,
        })
    }

    /// Waits until it has fewer than [`PREPARED_REQUESTS_AT_ONCE`] store calls in progress.
    pub(crate) async fn store_turn(&self) -> OwnedSemaphorePermit {
        let turn = self.turns.clone().acquire_owned().await;
        turn.expect("the semaphore is never closed")
    }

    /// Returns whether `token` is its own. Compares in constant time.
    pub(crate) fn has_token(&self, token: &[u8]) -> bool {
        let secrets = self.secrets();
        let own = secrets.token.as_bytes();
        let differ = own.iter().zip(token).fold(0, |diff, (a, b)| diff | (a ^ b));
        own.len() == token.len() && differ == 0
    }

    /// Returns the request for a message's state.
    pub(crate) fn check_request(&self, id: Uuid) -> RequestBuilder {
        let url = self.secrets().check_url.replace(ID, &id.to_string());
        self.http.get(url)
    }
}

impl fmt::Debug for PreparedClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreparedClient")
            .field("name", &self.name)
            .field("topics", &self.topics)
            .finish_non_exhaustive()
    }
}

/// Checks that the template has `{id}` where it cannot change the host.
fn check(template: &str) -> Result<(), InvalidPreparedClient> {
    let read = |id: Uuid| Url::parse(&template.replace(ID, &id.to_string()));
    let (Ok(one), Ok(other)) = (read(Uuid::nil()), read(Uuid::max())) else {
        return Err(InvalidPreparedClient::Url);
    };
    if !matches!(one.scheme(), "http" | "https") {
        return Err(InvalidPreparedClient::Url);
    }
    let path_and_query = |url: &Url| (url.path().to_owned(), url.query().map(str::to_owned));
    match one.authority() == other.authority() && path_and_query(&one) != path_and_query(&other) {
        true => Ok(()),
        false => Err(InvalidPreparedClient::NoId),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "a-token-of-thirty-two-characters";

    fn client(token: &str, url: &str) -> Result<PreparedClient, InvalidPreparedClient> {
        PreparedClient::new("shop", token, Vec::new(), url)
    }

    #[test]
    fn a_token_is_told_from_others_and_never_shown() {
        let client = client(TOKEN, "http://shop/{id}?key=hush").expect("valid");
        assert!(client.has_token(TOKEN.as_bytes()));
        for other in [
            "",
            "a-token",
            "a-token-of-thirty-two-characterS",
            &TOKEN.repeat(2),
        ] {
            assert!(!client.has_token(other.as_bytes()), "{other}");
        }
        let shown = format!("{client:?}");
        assert!(
            !shown.contains("token") && !shown.contains("hush"),
            "{shown}"
        );
    }

    #[test]
    fn a_check_url_without_a_place_for_the_id_is_refused_and_not_repeated() {
        for wrong in [
            "http://shop/hush",
            "http://{id}.hush/",
            "http://hush/#{id}",
            "ftp://hush/{id}",
            "hush {id}",
        ] {
            let error = client(TOKEN, wrong).expect_err(wrong).to_string();
            assert!(
                error.contains("check_url") && !error.contains("hush"),
                "{error}"
            );
        }
        client(TOKEN, "https://shop/outbox?message={id}").expect("a query will do");
        let short = client("short", "http://shop/{id}").expect_err("it could be guessed");
        assert!(short.to_string().contains("5 bytes long"), "{short}");
    }
}
