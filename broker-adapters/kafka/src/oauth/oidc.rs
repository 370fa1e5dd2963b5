//! The client credentials grant of OAuth 2.0 (RFC 6749, section 4.4).

use std::time::Duration;

use outbox_broker_kit::{Address, AddressError, Tls};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, Url, redirect};
use serde_json::Value;

use super::Token;
use crate::http::{describe, is_loopback};

/// The options that apply only with `oauth_endpoint`.
pub(super) const OPTIONS: [&str; 5] = [
    "oauth_client_id",
    "oauth_client_secret",
    "oauth_scope",
    "oauth_audience",
    "oauth_ca",
];

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
/// The largest response that is read.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A client of an identity provider.
#[derive(PartialEq)]
pub(crate) struct Oidc {
    endpoint: Url,
    client_id: String,
    client_secret: String,
    form: String,
    tls: Tls,
}

impl Oidc {
    pub(super) fn of_address(address: &Address, endpoint: &str) -> Result<Self, AddressError> {
        let endpoint = Url::parse(endpoint).ok();
        let endpoint = endpoint.filter(|url| match url.scheme() {
            "https" => true,
            "http" => is_loopback(url) && address.option("oauth_ca").is_none(),
            _ => false,
        });
        let endpoint = endpoint.ok_or_else(|| {
            address.error(
                "oauth_endpoint must be an https:// URL; http:// is accepted only on loopback and \
                 without oauth_ca",
            )
        })?;
        let required = |name| {
            let value = address.option(name).map(str::to_owned);
            value.ok_or_else(|| address.error(format!("oauth_endpoint requires {name}")))
        };
        let mut form = "grant_type=client_credentials".to_owned();
        for name in ["scope", "audience"] {
            if let Some(value) = address.option(&format!("oauth_{name}")) {
                form += &format!("&{name}={}", utf8_percent_encode(value, RESERVED));
            }
        }
        Ok(Self {
            endpoint,
            client_id: required("oauth_client_id")?,
            client_secret: required("oauth_client_secret")?,
            form,
            tls: Tls {
                ca: address.option("oauth_ca").map(Into::into),
                ..Tls::default()
            },
        })
    }

    pub(super) async fn fetch(&self) -> Result<Token, String> {
        let tls = self
            .tls
            .client_config()
            .map_err(|error| error.to_string())?;
        let mut client = Client::builder()
            .redirect(redirect::Policy::none())
            .tls_backend_preconfigured(tls);
        if is_loopback(&self.endpoint) {
            client = client.no_proxy();
        }
        // Like librdkafka and Kafka's Java client, this does not URL-encode the credentials.
        let request = client
            .build()
            .map_err(describe)?
            .post(self.endpoint.clone())
            .basic_auth(&self.client_id, Some(&self.client_secret))
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json")
            .body(self.form.clone());
        let mut response = request.send().await.map_err(describe)?;
        let mut body = Vec::new();
        while body.len() < RESPONSE_BYTES_MAX
            && let Some(chunk) = response.chunk().await.map_err(describe)?
        {
            body.extend_from_slice(&chunk);
        }
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let status = response.status();
        let Some(token) = body["access_token"]
            .as_str()
            .filter(|_| status.is_success())
        else {
            let error = body["error"].as_str().unwrap_or("no access_token");
            return Err(format!(
                "it returned {status}: {:.100}. Hint: check the URL, oauth_client_id, \
                 oauth_client_secret and oauth_scope",
                error.replace(&self.client_secret, "***")
            ));
        };
        // Some providers return the number as a string.
        let seconds = &body["expires_in"];
        let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
        Token::new(token, seconds.map(Duration::from_secs))
    }
}
