//! The HTTP client: where a request may go, and what an error may quote from a response.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use outbox_broker_kit::{CONNECTION_LIFETIME, ConnectError};
use reqwest::redirect::Policy;
use reqwest::{Request, Response, Url};

use crate::classify::{Refusal, refused, unanswered};
use crate::options::Options;
use crate::private::PublicOnly;

/// What is read of a response, so that its connection can be used again. A longer one costs a new
/// connection.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
/// What is shown of a response.
const WORDS_MAX: usize = 200;
/// Shorter parts of a URL are no secrets.
const SECRET_BYTES_MIN: usize = 8;
/// How long a connection is kept for the next request. Many servers close theirs after five
/// seconds, and a request that meets the end of its connection looks like an outage.
pub const IDLE_MAX: Duration = Duration::from_secs(4);
/// Redirects of one request.
const REDIRECTS_MAX: usize = 3;

/// One destination's connections.
pub struct Client {
    /// The connection pool, and when it was created.
    pool: Mutex<(reqwest::Client, Instant)>,
    options: Options,
    timeout: Duration,
    /// What no error may repeat, beside the path of the URL.
    secrets: Vec<String>,
}

impl Client {
    /// Does not connect yet.
    pub fn new(options: &Options) -> Result<Self, ConnectError> {
        Ok(Self {
            pool: Mutex::new((pool(options)?, Instant::now())),
            options: options.clone(),
            timeout: options.timeout,
            secrets: options.secrets.clone(),
        })
    }

    /// Returns the connection pool. It is replaced regularly, in case a server's name has moved.
    fn pool(&self) -> reqwest::Client {
        let mut current = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        // If a certificate file is unreadable for a moment, the old pool stays in use.
        if current.1.elapsed() >= CONNECTION_LIFETIME
            && let Ok(fresh) = pool(&self.options)
        {
            *current = (fresh, Instant::now());
        }
        current.0.clone()
    }

    /// Sends a request. Only a 2xx response is a success.
    pub async fn send(&self, request: Request) -> Result<(), Refusal> {
        let url = request.url().clone();
        let timeout = request.timeout().copied().unwrap_or(self.timeout);
        let answer = self.pool().execute(request).await;
        let mut answer = answer.map_err(|error| unanswered(&error, timeout))?;
        // Also after a success: a connection whose response was not read is not used again.
        let text = beginning(&mut answer).await;
        match answer.status().is_success() {
            true => Ok(()),
            false => Err(refused(&answer, &self.words(&text, &url))),
        }
    }

    /// An excerpt of the response body, unless it is a web page or may contain a secret.
    fn words(&self, text: &[u8], url: &Url) -> String {
        let text = String::from_utf8_lossy(text);
        let known = self.secrets.iter().map(String::as_str);
        let mut secrets = known
            .chain(url.path().split('/'))
            .filter(|part| part.len() >= SECRET_BYTES_MIN);
        if text.contains('<') || secrets.any(|secret| text.contains(secret)) {
            return String::new();
        }
        let words: Vec<_> = text.split_whitespace().collect();
        words.join(" ").chars().take(WORDS_MAX).collect()
    }
}

fn pool(options: &Options) -> Result<reqwest::Client, ConnectError> {
    let mut client = reqwest::Client::builder()
        .user_agent(concat!("outbox/", env!("CARGO_PKG_VERSION")))
        .timeout(options.timeout)
        // It must expire first: only this error shows that nothing was written.
        .connect_timeout(options.timeout * 9 / 10)
        .pool_idle_timeout(IDLE_MAX)
        // A proxy would resolve names by itself, and reach private addresses.
        .no_proxy()
        .referer(false)
        .redirect(redirects(options.follow_redirects))
        .tls_backend_preconfigured(options.tls.client_config()?);
    if !options.urls.allow_private {
        client = client.dns_resolver(PublicOnly);
    }
    client
        .build()
        .map_err(|error| ConnectError::Local(Box::new(error.without_url())))
}

/// A redirect that turns POST into GET would lose the message, and one to another server would show
/// it our signature and login.
fn redirects(are_followed: bool) -> Policy {
    if !are_followed {
        return Policy::none();
    }
    Policy::custom(|redirect| {
        let keeps_the_message = matches!(redirect.status().as_u16(), 307 | 308);
        let (before, next) = (redirect.previous(), redirect.url().origin());
        let stays = before.iter().all(|url| url.origin() == next);
        match keeps_the_message && stays && before.len() <= REDIRECTS_MAX {
            true => redirect.follow(),
            false => redirect.stop(),
        }
    })
}

async fn beginning(answer: &mut Response) -> Vec<u8> {
    let mut text = Vec::new();
    while text.len() < ANSWER_BYTES_MAX
        && let Ok(Some(part)) = answer.chunk().await
    {
        text.extend_from_slice(&part);
    }
    text
}
