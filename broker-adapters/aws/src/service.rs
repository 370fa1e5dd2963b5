//! What SQS and SNS have in common: how they are reached, and that they take up to ten messages
//! with one request.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use aws_config::profile::ProfileFileCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::retry::RetryConfig;
use aws_config::timeout::TimeoutConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_sdk_sqs::config::{Credentials, SharedHttpClient};
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::tls::{Provider, TlsContext, TrustStore};
use aws_smithy_http_client::{Builder, Connector};
use outbox_broker_kit::ConnectError;
use outbox_core::Class;
use outbox_credentials::{Pem, Unusable, trust_store};

use crate::classify::{Refusal, Scope};
use crate::entry::Entry;
use crate::options::{Kind, Options};
use crate::queues::Queues;
use crate::topics::Topics;

/// Timeout of a small request. A frozen service is detected after this long.
pub const ANSWERED_WITHIN: Duration = Duration::from_secs(5);

/// Queues or topics.
#[async_trait]
pub trait Service: Send + Sync {
    /// Whether there is one called `name`.
    async fn find(&self, name: &str) -> Result<(), Refusal>;

    /// Sends up to ten messages to `name`, and returns a result for each.
    async fn send(&self, name: &str, entries: &[Entry]) -> Result<Results, Refusal>;
}

/// What became of each message of a request.
pub type Results = Vec<Result<(), Refusal>>;

/// The service that `options` select. Does not connect yet.
pub async fn service(options: &Options) -> Result<Box<dyn Service>, ConnectError> {
    // The caller sets each request's deadline from its size.
    let timeouts = TimeoutConfig::builder().connect_timeout(ANSWERED_WITHIN);
    let config = config(options).await?.into_builder();
    let config = config.timeout_config(timeouts.build()).build();
    let account = options.account.clone();
    Ok(match options.kind {
        Kind::Queue => Box::new(Queues::new(&config, account)),
        Kind::Topic => {
            let account = account.unwrap_or_default();
            Box::new(Topics::new(&config, &options.region, &account))
        }
    })
}

/// Credentials come from the address or, as everywhere at Amazon, from the environment, a profile,
/// a web identity, or the role of the container or machine.
pub async fn config(options: &Options) -> Result<SdkConfig, ConnectError> {
    let client = http_client(options)?;
    let region = Region::new(options.region.clone());
    let timeouts = TimeoutConfig::builder()
        .connect_timeout(ANSWERED_WITHIN)
        .operation_timeout(ANSWERED_WITHIN);
    let mut config = aws_config::defaults(BehaviorVersion::latest())
        .http_client(client.clone())
        .region(region.clone())
        // The relay retries, because it knows the ordering constraints.
        .retry_config(RetryConfig::disabled())
        .timeout_config(timeouts.build());
    if let Some(profile) = &options.profile {
        // The default chain would prefer keys in the environment. `aws --profile` does not.
        let provider = ProviderConfig::without_region()
            .with_behavior_version(Some(BehaviorVersion::latest()))
            .with_region(Some(region))
            .with_http_client(client);
        let credentials = ProfileFileCredentialsProvider::builder()
            .configure(&provider)
            .profile_name(profile);
        config = config
            .profile_name(profile)
            .credentials_provider(credentials.build());
    }
    if let Some(endpoint) = &options.endpoint {
        config = config.endpoint_url(endpoint);
    }
    if let Some(keys) = &options.keys {
        let secret = keys.password.clone().unwrap_or_default();
        let keys = Credentials::new(keys.user.clone(), secret, None, None, "the address");
        config = config.credentials_provider(keys);
    }
    Ok(config.load().await)
}

/// Returns a client that honours `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, as the SDK's own does.
fn http_client(options: &Options) -> Result<SharedHttpClient, ConnectError> {
    let mut tls = TlsContext::builder();
    if let Some(ca) = &options.ca {
        // The SDK panics on a certificate that is no usable authority.
        let authorities = Pem::read(ca).and_then(|pem| {
            trust_store(&pem.certificates()?)?;
            pem.certificates_text()
        });
        let authorities = authorities.map_err(|error| unusable(ca, &error))?;
        tls = tls.with_trust_store(TrustStore::empty().with_pem_certificate(authorities));
    }
    let tls = tls.build();
    let tls = tls.map_err(|error| ConnectError::Local(Box::new(error)))?;
    Ok(
        Builder::new().build_with_connector_fn(move |settings, runtime| {
            let mut connector = Connector::builder().proxy_config(ProxyConfig::from_env());
            connector.set_connector_settings(settings.cloned());
            connector.set_sleep_impl(runtime.and_then(|runtime| runtime.sleep_impl()));
            let connector = connector.tls_provider(Provider::Rustls(CryptoMode::Ring));
            connector.tls_context(tls.clone()).build()
        }),
    )
}

fn unusable(path: &Path, error: &Unusable) -> ConnectError {
    ConnectError::File {
        path: path.to_owned(),
        problem: error.to_string(),
    }
}

/// Orders the results of `count` messages, whose ids are their indexes. `refused` has id, code and
/// text.
pub fn results<'a>(
    count: usize,
    sent: impl Iterator<Item = &'a str>,
    refused: impl Iterator<Item = (&'a str, &'a str, Option<&'a str>)>,
) -> Results {
    let unanswered = Refusal {
        scope: Scope::Message(Class::Transient),
        text: "the AWS response has no result for this message".to_owned(),
    };
    let sent = sent.map(|id| (id, Ok(())));
    let refused = refused.map(|(id, code, text)| {
        let refusal = Refusal::by_code(code, text.unwrap_or_default());
        (id, Err(refusal))
    });
    let mut results = vec![Err(unanswered); count];
    for (id, result) in sent.chain(refused) {
        if let Some(place) = id.parse().ok().and_then(|n: usize| results.get_mut(n)) {
            *place = result;
        }
    }
    results
}
