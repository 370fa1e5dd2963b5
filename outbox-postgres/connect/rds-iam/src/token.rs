//! A token is a presigned request for the action `connect` of the service `rds-db`.

use std::error::Error;
use std::fmt;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use aws_config::{BehaviorVersion, Region, SdkConfig};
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
use outbox_postgres_connect::{Login, PasswordProvider};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::sync::OnceCell;

/// The longest lifetime that RDS accepts.
const LIFETIME: Duration = Duration::from_secs(15 * 60);

/// The characters that Signature Version 4 escapes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

pub(crate) struct RdsIam {
    region: Option<String>,
    config: OnceCell<SdkConfig>,
}

impl fmt::Debug for RdsIam {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RDS IAM")
    }
}

impl RdsIam {
    pub fn new(region: Option<&str>) -> Self {
        Self {
            region: region.map(str::to_owned),
            config: OnceCell::new(),
        }
    }
}

#[async_trait]
impl PasswordProvider for RdsIam {
    async fn password(&self, login: &Login) -> Result<String, String> {
        let region = self.region.as_deref().or(region_of_host(&login.host));
        let config = self.config.get_or_init(|| load(region)).await;
        let region = region.or(config.region().map(Region::as_ref));
        let region = region.ok_or("RDS IAM needs a region. Hint: set rds_iam_region")?;
        let provider = config.credentials_provider();
        let provider = provider.ok_or("RDS IAM found no AWS credentials")?;
        let credentials = provider.provide_credentials().await.map_err(|error| {
            let cause = error.source().map(|cause| format!(": {cause}"));
            let cause = cause.unwrap_or_default();
            format!("RDS IAM found no AWS credentials: {error}{cause}")
        })?;
        token(login, region, credentials).map_err(|e| format!("cannot sign an RDS IAM token: {e}"))
    }

    fn requires_tls(&self) -> bool {
        true
    }
}

async fn load(region: Option<&str>) -> SdkConfig {
    let client = Builder::new().build_with_connector_fn(|settings, components| {
        let mut connector = Connector::builder()
            .proxy_config(ProxyConfig::from_env())
            .tls_provider(Provider::Rustls(CryptoMode::Ring));
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
        connector.build()
    });
    let mut loader = aws_config::defaults(BehaviorVersion::latest()).http_client(client);
    if let Some(region) = region {
        loader = loader.region(Region::new(region.to_owned()));
    }
    loader.load().await
}

/// Reads `name.id.REGION.rds.amazonaws.com` or, in China, `name.id.rds.REGION.amazonaws.com.cn`.
fn region_of_host(host: &str) -> Option<&str> {
    let labels: Vec<_> = host.trim_end_matches('.').split('.').collect();
    match labels[..] {
        [.., region, "rds", "amazonaws", "com"]
        | [.., region, "rds", "amazonaws", "com", "cn"]
        | [.., "rds", region, "amazonaws", "com", "cn"] => Some(region),
        _ => None,
    }
}

fn token(login: &Login, region: &str, credentials: Credentials) -> Result<String, Box<dyn Error>> {
    let user = utf8_percent_encode(&login.user, ESCAPED);
    let (host, port) = (&login.host, login.port);
    let mut token = format!("{host}:{port}/?Action=connect&DBUser={user}");
    let mut settings = SigningSettings::default();
    settings.signature_location = SignatureLocation::QueryParams;
    settings.expires_in = Some(LIFETIME);
    let identity = credentials.into();
    let parameters = SigningParams::builder()
        .identity(&identity)
        .region(region)
        .name("rds-db")
        .time(SystemTime::now())
        .settings(settings)
        .build()?;
    let url = format!("https://{token}");
    let request = SignableRequest::new("GET", url, std::iter::empty(), SignableBody::Bytes(&[]))?;
    let (signed, _) = sign(request, &parameters.into())?.into_parts();
    for (name, value) in signed.params() {
        token.push_str(&format!("&{name}={}", utf8_percent_encode(value, ESCAPED)));
    }
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn region_is_read_from_an_rds_host_name() {
        for (host, region) in [
            ("a.b.eu-west-1.rds.amazonaws.com", Some("eu-west-1")),
            ("a.proxy-b.us-east-2.rds.amazonaws.com.", Some("us-east-2")),
            ("a.b.rds.cn-north-1.amazonaws.com.cn", Some("cn-north-1")),
            ("db.example.com", None),
        ] {
            assert_eq!(region_of_host(host), region, "{host}");
        }
    }
}
