//! Authenticated calls to Pub/Sub.

use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use outbox_broker_kit::{ConnectError, deadline};
use rustls::ClientConfig;
use tokio::sync::Mutex;
use tonic::{Code, Request};

use crate::classify::Refusal;
use crate::connection::Connection;
use crate::credentials::Credentials;
use crate::options::Options;
use crate::protocol::{Call, TIME_MAX};
use crate::tokens::{Token, Tokens};

/// Keeps one connection open.
pub struct Client {
    endpoint: Uri,
    tls: Option<Arc<ClientConfig>>,
    /// `None` without authentication, as with the emulator.
    tokens: Option<Tokens>,
    connection: Mutex<Option<Connection>>,
}

impl Client {
    /// Does not connect yet.
    pub fn new(options: &Options) -> Result<Self, ConnectError> {
        let tls = match options.is_secure() {
            false => None,
            true => {
                let mut config = options.tls.client_config()?;
                config.alpn_protocols = vec![b"h2".to_vec()];
                Some(Arc::new(config))
            }
        };
        // Send a token without TLS only if the options name credentials explicitly.
        let tokens = match options.is_secure() || options.credentials.is_some() {
            false => None,
            true => Some(Tokens::new(Credentials::find(options)?)?),
        };
        Ok(Self {
            endpoint: options.endpoint.clone(),
            tls,
            tokens,
            connection: Mutex::default(),
        })
    }

    /// Connects and gets a token, if necessary.
    ///
    /// # Errors
    /// The cause of the failure, without secrets.
    pub async fn session(&self) -> Result<Session<'_>, Refusal> {
        let token = match &self.tokens {
            None => None,
            Some(tokens) => Some(tokens.get().await.map_err(Refusal::outage)?),
        };
        let mut kept = self.connection.lock().await;
        let open = kept.take().filter(|connection| !connection.is_closed());
        let open = match open {
            Some(open) => open,
            None => Connection::open(&self.endpoint, self.tls.clone())
                .await
                .map_err(Refusal::outage)?,
        };
        Ok(Session {
            client: self,
            connection: kept.insert(open).clone(),
            token,
            timeout: TIME_MAX,
        })
    }
}

/// For a few calls, many at a time.
pub struct Session<'c> {
    client: &'c Client,
    connection: Connection,
    token: Option<Token>,
    timeout: Duration,
}

impl Session<'_> {
    /// Gives each call time for `bytes` on a slow link. A silent server is still detected as soon.
    pub fn carrying(self, bytes: usize) -> Self {
        let timeout = deadline::for_bytes(TIME_MAX, bytes);
        Self { timeout, ..self }
    }

    /// Sends `call`, and returns its response.
    ///
    /// # Errors
    /// The failure and its scope.
    pub async fn call<C: Call>(&self, call: C) -> Result<C::Answer, Refusal> {
        let mut request = Request::new(call);
        request.set_timeout(self.timeout);
        if let Some(token) = &self.token {
            let metadata = request.metadata_mut();
            metadata.insert("authorization", token.header.clone());
        }
        let answer = self.connection.call(request).await;
        if let (Err(refusal), Some(tokens), Some(token)) =
            (&answer, &self.client.tokens, &self.token)
            && refusal.code == Code::Unauthenticated
        {
            tokens.forget(token).await;
        }
        answer
    }
}
