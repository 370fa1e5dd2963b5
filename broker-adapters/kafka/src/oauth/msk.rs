//! IAM access control of Amazon MSK: the token is a presigned `kafka-cluster:Connect` URL.

use std::time::{Duration, SystemTime};

use aws_config::profile::ProfileFileCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::{BehaviorVersion, Region};
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use aws_sigv4::http_request::{
    SignableBody, SignableRequest, SignatureLocation, SigningSettings, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::Provider;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::{Builder, Connector};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use outbox_broker_kit::{Address, AddressError};
use reqwest::Url;

use super::Token;
use crate::http::causes;

/// The lifetime that AWS's own signers use.
const LIFETIME: Duration = Duration::from_secs(900);

/// An AWS identity that connects to clusters in one region.
#[derive(PartialEq)]
pub(crate) struct Msk {
    region: String,
    profile: Option<String>,
    keys: Option<Credentials>,
}

impl Msk {
    pub(super) fn of_address(address: &Address) -> Result<Self, AddressError> {
        let mut hosts = address.hosts().iter();
        let region = address.option("aws_region");
        let region = region.or_else(|| hosts.find_map(|host| region_of(&host.name)));
        let is_legal =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let Some(region) = region.filter(|region| region.bytes().all(is_legal)) else {
            return Err(address.error(
                "AWS_MSK_IAM requires the cluster's region. Hint: set aws_region, such as eu-west-1",
            ));
        };
        let profile = address.option("aws_profile").map(str::to_owned);
        let keys = match address.login().map(|login| (&login.user, &login.password)) {
            None => None,
            Some((id, Some(secret))) if profile.is_none() => {
                Some(Credentials::new(id, secret, None, None, "address"))
            }
            Some(_) => {
                return Err(address.error(
                    "AWS_MSK_IAM accepts either ACCESS_KEY_ID:SECRET_ACCESS_KEY@ before the \
                     servers, or aws_profile",
                ));
            }
        };
        Ok(Self {
            region: region.to_owned(),
            profile,
            keys,
        })
    }

    pub(super) async fn fetch(&self) -> Result<Token, String> {
        let credentials = self.credentials().await?;
        let now = SystemTime::now();
        let remaining = |expiry: SystemTime| expiry.duration_since(now).unwrap_or_default();
        let lifetime = credentials.expiry().map_or(LIFETIME, remaining);
        let url = self.presign(credentials, now);
        let url = url.map_err(|error| format!("cannot sign the token: {error}"))?;
        Token::new(&URL_SAFE_NO_PAD.encode(url), Some(lifetime.min(LIFETIME)))
    }

    /// From the address, else from `aws_profile`, else from the SDK's default chain.
    async fn credentials(&self) -> Result<Credentials, String> {
        if let Some(keys) = &self.keys {
            return Ok(keys.clone());
        }
        let region = Region::new(self.region.clone());
        let client = Builder::new().build_with_connector_fn(|settings, components| {
            let mut connector = Connector::builder().proxy_config(ProxyConfig::from_env());
            connector.set_connector_settings(settings.cloned());
            connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
            connector
                .tls_provider(Provider::Rustls(CryptoMode::Ring))
                .build()
        });
        let credentials = match &self.profile {
            // The default chain would prefer keys in the environment to the profile.
            Some(profile) => {
                let config = ProviderConfig::without_region()
                    .with_behavior_version(Some(BehaviorVersion::latest()))
                    .with_region(Some(region))
                    .with_http_client(client);
                let provider = ProfileFileCredentialsProvider::builder().configure(&config);
                let provider = provider.profile_name(profile).build();
                provider.provide_credentials().await
            }
            None => {
                let config = aws_config::defaults(BehaviorVersion::latest());
                let config = config.http_client(client).region(region).load().await;
                let provider = config.credentials_provider();
                let provider = provider.ok_or("there is no AWS credentials provider")?;
                provider.provide_credentials().await
            }
        };
        credentials.map_err(|error| format!("cannot load AWS credentials: {}", causes(&error)))
    }

    fn presign(
        &self,
        credentials: Credentials,
        now: SystemTime,
    ) -> Result<String, Box<dyn std::error::Error>> {
        let mut settings = SigningSettings::default();
        settings.signature_location = SignatureLocation::QueryParams;
        settings.expires_in = Some(LIFETIME);
        let identity = credentials.into();
        let params = SigningParams::builder()
            .identity(&identity)
            .region(&self.region)
            .name("kafka-cluster")
            .time(now)
            .settings(settings)
            .build()?;
        let mut url = Url::parse(&format!(
            "https://kafka.{}.amazonaws.com/?Action=kafka-cluster%3AConnect",
            self.region
        ))?;
        let request = SignableRequest::new(
            "GET",
            url.as_str(),
            std::iter::empty(),
            SignableBody::empty(),
        )?;
        let (instructions, _) = sign(request, &params.into())?.into_parts();
        url.query_pairs_mut()
            .extend_pairs(instructions.params())
            .append_pair("User-Agent", "outbox");
        Ok(url.into())
    }
}

/// Returns the region in a host name such as `b-1.shop.abc123.c2.kafka.eu-west-1.amazonaws.com`.
fn region_of(host: &str) -> Option<&str> {
    let (start, _) = host.rsplit_once(".amazonaws.com")?;
    let mut labels = start.rsplit('.');
    let region = labels.next()?;
    labels.next()?.starts_with("kafka").then_some(region)
}
