//! Exports a span for each attempt to send a traced message, over OTLP.
//!
//! The standard `OTEL_*` variables configure it. Platforms inject them into every container, so an
//! unusable value logs a warning and never stops the relay.

mod broker;
mod client;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{SpanExporter, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use outbox_core::Broker;

use crate::config::DestinationSettings;
use broker::Traced;

/// How long a stopping relay exports its last spans.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

/// Starts the exporter if an endpoint is set. `instance` is the relay's name.
pub fn start(instance: &str) {
    let is_off = variable("OTEL_SDK_DISABLED").is_some_and(|v| v.eq_ignore_ascii_case("true"))
        || variable("OTEL_TRACES_EXPORTER").is_some_and(|names| !names.contains("otlp"));
    if is_off || otlp_variable("ENDPOINT").is_none() {
        return;
    }
    match provider(instance) {
        Ok(provider) => {
            tracing::info!("exporting traces over OTLP");
            PROVIDER.get_or_init(|| provider);
        }
        Err(error) => tracing::warn!(error, "traces are not exported"),
    }
}

/// Returns `broker` with spans, if they are exported.
pub fn traced(destination: &DestinationSettings, broker: Arc<dyn Broker>) -> Arc<dyn Broker> {
    match PROVIDER.get() {
        Some(provider) => Arc::new(Traced::new(destination, broker, provider.tracer("outbox"))),
        None => broker,
    }
}

/// Exports the spans that are still queued.
pub async fn flush() {
    if let Some(provider) = PROVIDER.get() {
        // The client has logged a failed request.
        let _ = tokio::task::spawn_blocking(|| provider.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
    }
}

fn provider(instance: &str) -> Result<SdkTracerProvider, String> {
    if let Some(protocol) = otlp_variable("PROTOCOL").filter(|name| name != "http/protobuf") {
        return Err(format!(
            "the OTLP protocol {protocol:?} is not supported. Hint: set \
             OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf, and use the collector's HTTP port, \
             usually 4318"
        ));
    }
    // The exporter's own error would show the URL, which may contain a token.
    let endpoint = otlp_variable("ENDPOINT").and_then(|url| reqwest::Url::parse(&url).ok());
    if !endpoint.is_some_and(|url| matches!(url.scheme(), "http" | "https")) {
        return Err("the OTLP endpoint is not an HTTP URL. Hint: set \
                    OTEL_EXPORTER_OTLP_ENDPOINT=http://HOST:4318"
            .to_owned());
    }
    let client = client::Client::new().map_err(|error| error.to_string())?;
    let exporter = SpanExporter::builder().with_http().with_http_client(client);
    let exporter = exporter.build().map_err(|error| error.to_string())?;
    let mut resource = Resource::builder().with_attributes([
        KeyValue::new("service.instance.id", instance.to_owned()),
        KeyValue::new("service.version", env!("OUTBOX_VERSION")),
    ]);
    let attributes = variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    if variable("OTEL_SERVICE_NAME").is_none() && !attributes.contains("service.name=") {
        resource = resource.with_service_name("outbox-relay");
    }
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter);
    Ok(provider.with_resource(resource.build()).build())
}

/// The variable for traces takes precedence over the one for all signals.
fn otlp_variable(name: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
