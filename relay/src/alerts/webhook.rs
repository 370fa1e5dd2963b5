//! Alerts to a URL.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{Alert, AlertOrigin, AlertSink, AlertState};
use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Client, Url};

use crate::crypto::ensure_crypto_provider;
use crate::limits;

/// The format of a webhook's request body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WebhookFormat {
    /// The alert as a JSON object with the fields of [`Alert`].
    #[default]
    Json,
    /// `{"text": "…"}`: Slack, Mattermost, Discord's `/slack` endpoint, Google Chat.
    Slack,
}

/// Posts each alert to a URL.
///
/// The URL often holds a secret: it is never logged, and taken out of every error.
#[derive(Clone)]
pub struct WebhookSink {
    client: Client,
    url: Url,
    format: WebhookFormat,
}

/// Why a webhook was rejected. The URL is left out, because it may hold a secret.
#[derive(Debug, thiserror::Error)]
pub enum InvalidWebhook {
    /// Not a URL.
    #[error("use the webhook: its URL is invalid ({0})")]
    Url(String),
    /// The scheme is neither `http` nor `https`.
    #[error("use the webhook: its URL scheme is {0:?}, but must be http or https")]
    Scheme(String),
    /// TLS or the HTTP client could not be set up.
    #[error("use the webhook: {0}")]
    Client(String),
}

/// The webhook responded, but did not accept the alert.
#[derive(Debug, thiserror::Error)]
#[error("post the alert: the webhook returned {status}")]
pub(super) struct NotAccepted {
    status: reqwest::StatusCode,
    pub retry_after: Option<Duration>,
}

impl NotAccepted {
    /// Returns whether the same request may succeed later.
    pub(super) fn is_busy(&self) -> bool {
        self.status.is_server_error() || matches!(self.status.as_u16(), 408 | 425 | 429)
    }
}

/// Reads `Retry-After`: seconds, or an HTTP date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    match text.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => {
            let until = DateTime::parse_from_rfc2822(text).ok()?.to_utc();
            (until - Utc::now()).to_std().ok()
        }
    }
}

impl WebhookSink {
    /// A sink for `url`.
    ///
    /// # Errors
    /// When `url` is not an http(s) URL. The text never repeats it.
    pub fn new(url: &str, format: WebhookFormat) -> Result<Self, InvalidWebhook> {
        ensure_crypto_provider();
        let url = Url::parse(url).map_err(|e| InvalidWebhook::Url(e.to_string()))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(InvalidWebhook::Scheme(url.scheme().to_owned()));
        }
        let client = Client::builder()
            // Ends before the caller's timeout, so that the error shows an unreachable webhook.
            .timeout(limits::SINK_TIMEOUT - Duration::from_millis(500))
            // A redirect could carry the alert to another host.
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .map_err(|e| InvalidWebhook::Client(e.without_url().to_string()))?;
        Ok(Self {
            client,
            url,
            format,
        })
    }
}

impl fmt::Debug for WebhookSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format = self.format;
        f.debug_struct("WebhookSink")
            .field("format", &format)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl AlertSink for WebhookSink {
    fn name(&self) -> &str {
        "webhook"
    }

    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.send_from(&AlertOrigin::default(), alert).await
    }

    async fn send_for_store(
        &self,
        store: &str,
        alert: &Alert,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let origin = AlertOrigin::new(Some(store), None);
        self.send_from(&origin, alert).await
    }

    async fn send_from(
        &self,
        origin: &AlertOrigin,
        alert: &Alert,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let body = match self.format {
            WebhookFormat::Json => super::to_json(alert, origin)?,
            WebhookFormat::Slack => {
                serde_json::to_vec(&serde_json::json!({ "text": slack_text(alert) }))?
            }
        };
        let request = self.client.post(self.url.clone()).body(body);
        let request = request.header(reqwest::header::CONTENT_TYPE, "application/json");
        let response = request.send().await.map_err(reqwest::Error::without_url)?;
        let status = response.status();
        match status.is_success() {
            true => Ok(()),
            // A redirect is not followed, so the alert was not delivered.
            false => Err(NotAccepted {
                status,
                retry_after: retry_after(response.headers()),
            }
            .into()),
        }
    }
}

/// Returns one line, with a symbol that stands out in a channel.
fn slack_text(alert: &Alert) -> String {
    let mark = match alert.state {
        AlertState::Firing => ":rotating_light:",
        AlertState::Resolved => ":white_check_mark:",
    };
    // Slack reads these three as markup.
    let text = alert
        .text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    format!("{mark} outbox: {text}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Json;
    use axum::routing::post;
    use outbox_core::AlertKind;
    use tokio::sync::mpsc;

    fn alert() -> Alert {
        Alert {
            kind: AlertKind::Outage,
            state: AlertState::Firing,
            destination: Some("orders".to_owned()),
            text: "it is <down>".to_owned(),
            count: 1,
            at: chrono::DateTime::UNIX_EPOCH,
        }
    }

    /// Starts a server that passes on each request body. Its path is the secret.
    async fn server() -> (String, mpsc::Receiver<serde_json::Value>) {
        let (sender, received) = mpsc::channel(4);
        let take = move |Json(body): Json<serde_json::Value>| async move {
            let _ = sender.send(body).await;
        };
        let elsewhere = || async { axum::response::Redirect::temporary("/hook") };
        let app = axum::Router::new()
            .route("/hook", post(take))
            .route("/moved", post(elsewhere));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(async move { axum::serve(listener, app).await });
        (format!("http://{address}"), received)
    }

    #[tokio::test]
    async fn both_formats_arrive() {
        let (base, mut received) = server().await;
        let url = format!("{base}/hook");
        let json = WebhookSink::new(&url, WebhookFormat::Json).expect("valid");
        json.send(&alert()).await.expect("delivered");
        let body = received.recv().await.expect("a body");
        assert_eq!(body["kind"], "outage");
        assert_eq!(body["destination"], "orders");
        let slack = WebhookSink::new(&url, WebhookFormat::Slack).expect("valid");
        slack.send(&alert()).await.expect("delivered");
        let body = received.recv().await.expect("a body");
        assert_eq!(body["text"], ":rotating_light: outbox: it is &lt;down&gt;");
    }

    #[tokio::test]
    async fn a_redirect_is_no_delivery() {
        let (base, _received) = server().await;
        let sink = WebhookSink::new(&format!("{base}/moved"), WebhookFormat::Json);
        let error = sink.expect("valid").send(&alert()).await;
        let error = error.expect_err("it was not followed");
        assert!(error.to_string().contains("307"), "{error}");
    }

    #[tokio::test]
    async fn a_failure_never_shows_the_url() {
        let (base, _received) = server().await;
        let url = format!("{base}/top-secret-token");
        let sink = WebhookSink::new(&url, WebhookFormat::Json).expect("valid");
        let error = sink.send(&alert()).await.expect_err("no such path");
        assert!(error.to_string().contains("404"), "{error}");
        assert!(!format!("{error} {error:?} {sink:?}").contains("secret"));
        let refused = WebhookSink::new("http://127.0.0.1:1/top-secret", WebhookFormat::Json);
        let error = refused
            .expect("valid")
            .send(&alert())
            .await
            .expect_err("nobody listens");
        assert!(!format!("{error} {error:?}").contains("secret"));
    }

    #[test]
    fn a_url_that_is_none_is_refused_without_repeating_it() {
        let scheme = WebhookSink::new("ftp://secret", WebhookFormat::Json).expect_err("ftp");
        assert!(!scheme.to_string().contains("secret"));
        let junk = WebhookSink::new("top secret", WebhookFormat::Json).expect_err("junk");
        assert!(!junk.to_string().contains("secret"));
    }
}
