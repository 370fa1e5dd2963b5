use std::time::Duration;

use chrono::Utc;
use commitsend::{Uuid, message_id, trace_context};
use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, TraceContextExt, TraceFlags};

use crate::support::*;

#[test]
fn delay_and_expiry_count_from_now() {
    let (minute, before) = (Duration::from_secs(60), Utc::now());
    let message = plain().delay(minute).expires_in(2 * minute);
    let now = before..=Utc::now();
    assert!(now.contains(&(message.deliver_after.expect("set") - minute)));
    assert!(now.contains(&(message.expires_at.expect("set") - 2 * minute)));
    assert_fails(plain().delay(Duration::MAX).validate(), "before the year");
}

#[test]
fn message_id_is_found_in_the_headers_of_each_binding() {
    let (id, other) = (Uuid::now_v7(), Uuid::now_v7().to_string());
    for name in ["ce_id", "cloudEvents:id", "cloudEvents_id", "Ce-Id"] {
        let headers = [("id", other.clone()), (name, id.to_string())];
        assert_eq!(message_id(headers), Some(id), "{name}");
    }
    let both = [("ce-id", other), ("ce_id", id.to_string())];
    assert_eq!(message_id(both), Some(id));
    assert_eq!(message_id([("ce_id", [0xff; 36])]), None);
}

#[test]
fn trace_context_is_that_of_the_current_span() -> Outcome {
    assert!(trace_context().is_empty());
    let state = "vendor=x".parse()?;
    let span = SpanContext::new(1.into(), 2.into(), TraceFlags::SAMPLED, true, state);
    let _current = Context::new().with_remote_span_context(span).attach();
    let headers = trace_context();
    let parent = "00-00000000000000000000000000000001-0000000000000002-01";
    assert_eq!(headers["traceparent"], parent);
    assert_eq!(headers["tracestate"], "vendor=x");
    Ok(())
}
