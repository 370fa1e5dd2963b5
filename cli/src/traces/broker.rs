//! A broker that records each attempt as a child of the span that enqueued the message.
//!
//! The message keeps its `traceparent`, so a consumer's span has the same parent. OpenTelemetry's
//! messaging conventions call that the creation context. A `send` span whose own context does not
//! travel with the message is of the kind `CLIENT`, and links to the creation context.

use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{Link, Span, SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracer;
use outbox_core::{
    Answer, Attempt, Batch, Broker, Capabilities, CheckError, Headers, Outcome, Pending, Response,
    Targets,
};

use crate::config::DestinationSettings;
use crate::redact::redact;

pub struct Traced {
    broker: Arc<dyn Broker>,
    tracer: SdkTracer,
    destination: String,
    /// The scheme of the broker's address.
    system: String,
}

impl Traced {
    pub fn new(settings: &DestinationSettings, broker: Arc<dyn Broker>, tracer: SdkTracer) -> Self {
        let scheme = settings.destination.broker.split(':').next();
        let system = match scheme.unwrap_or_default() {
            "kafkas" => "kafka",
            "amqp" | "amqps" => "rabbitmq",
            "sqs" => "aws_sqs",
            "sns" => "aws.sns",
            "pubsub" => "gcp_pubsub",
            other => other,
        };
        Self {
            broker,
            tracer,
            destination: settings.destination.name.clone(),
            system: system.to_owned(),
        }
    }

    async fn recorded(&self, batch: &Batch, publish: impl Future<Output = Answer>) -> Answer {
        let began = SystemTime::now();
        let answer = publish.await;
        self.record_all(batch, &answer, began);
        answer
    }

    fn record_all(&self, batch: &Batch, answer: &Answer, began: SystemTime) {
        let times = (began, SystemTime::now());
        // An outage would add a span to every waiting message on every try.
        let outcomes = batch.messages.iter().zip(&answer.outcomes);
        for (message, outcome) in outcomes.filter(|(_, outcome)| **outcome != Outcome::Untried) {
            if let Some(parent) = parent(message) {
                self.record(message, outcome, &parent, times);
            }
        }
    }

    fn record(
        &self,
        message: &Pending,
        outcome: &Outcome,
        parent: &Context,
        (began, ended): (SystemTime, SystemTime),
    ) {
        let span = self.tracer.span_builder(format!("send {}", message.topic));
        let creation = Link::with_context(parent.span().span_context().clone());
        let span = span.with_kind(SpanKind::Client).with_links(vec![creation]);
        let span = span.with_start_time(began);
        let mut span = span.start_with_context(&self.tracer, parent);
        if !span.is_recording() {
            return;
        }
        span.set_attributes([
            KeyValue::new("messaging.system", self.system.clone()),
            KeyValue::new("messaging.operation.name", "send"),
            KeyValue::new("messaging.operation.type", "send"),
            KeyValue::new("messaging.destination.name", message.topic.to_string()),
            KeyValue::new("messaging.message.id", message.id.to_string()),
            KeyValue::new("outbox.destination", self.destination.clone()),
            KeyValue::new("outbox.seq", message.seq),
            KeyValue::new("outbox.attempt", i64::from(message.attempts) + 1),
        ]);
        if let Outcome::Failed(failure) = outcome {
            let class = format!("{:?}", failure.class).to_lowercase();
            span.set_attribute(KeyValue::new("error.type", class));
            span.set_status(Status::error(redact(&failure.text)));
        }
        span.end_with_timestamp(ended);
    }
}

/// Returns the context of the span that enqueued `message`, if it has a valid one.
fn parent(message: &Pending) -> Option<Context> {
    let carrier = Carrier(message.headers.as_deref()?);
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier);
    let is_valid = context.span().span_context().is_valid();
    is_valid.then_some(context)
}

struct Carrier<'a>(&'a Headers);

impl Extractor for Carrier<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        let mut headers = self.0.iter();
        let (_, value) = headers.find(|(name, _)| name.eq_ignore_ascii_case(key))?;
        Some(value)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(String::as_str).collect()
    }
}

#[async_trait]
impl Broker for Traced {
    fn capabilities(&self) -> Capabilities {
        self.broker.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.broker.check().await
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.recorded(batch, self.broker.publish(batch)).await
    }

    fn targets(&self) -> Targets {
        self.broker.targets()
    }

    async fn deliver(&self, batch: &Batch, attempt: Attempt) -> Response {
        let began = SystemTime::now();
        let response = self.broker.deliver(batch, attempt).await;
        self.record_all(batch, &response.answer, began);
        response
    }

    fn can_overlap(&self) -> bool {
        self.broker.can_overlap()
    }

    async fn publish_overlapping(&self, batch: &Batch) -> Answer {
        let publish = self.broker.publish_overlapping(batch);
        self.recorded(batch, publish).await
    }

    fn announce(&self, fence: &outbox_core::Fence) {
        self.broker.announce(fence);
    }

    fn local_log(&self) -> Option<uuid::Uuid> {
        self.broker.local_log()
    }
}
