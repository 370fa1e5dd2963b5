//! One JSON object for each log event, with the fields of its spans and its own at the top level.

use std::fmt::Debug;
use std::io::Write;

use chrono::{SecondsFormat, Utc};
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use super::is_json;
use crate::exit::Problem;

/// Logs why the command ended, whatever the filter is.
pub fn write_failure(problem: &Problem) {
    let fields = [
        ("message", format!("failed to {}", problem.text).into()),
        ("kind", problem.exit.word().into()),
        ("exit_code", problem.exit.code().into()),
    ];
    let fields = fields.map(|(name, value): (&str, Value)| (name.to_owned(), value));
    Fields(Map::from_iter(fields)).write(Level::ERROR, "outbox");
}

/// Writes events to stderr while the format is JSON.
pub struct JsonLines;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for JsonLines {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        if !is_json() {
            return;
        }
        let mut fields = Fields::default();
        let scope = context.event_scope(event);
        for span in scope.into_iter().flat_map(|scope| scope.from_root()) {
            if let Some(Fields(inherited)) = span.extensions().get() {
                fields.0.extend(inherited.clone());
            }
        }
        event.record(&mut fields);
        fields.write(*event.metadata().level(), event.metadata().target());
    }
}

#[derive(Default)]
struct Fields(Map<String, Value>);

impl Fields {
    fn set(&mut self, field: &Field, value: impl Into<Value>) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn write(mut self, level: Level, logger: &str) {
        let timestamp = Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true);
        let level = level.as_str();
        for (name, value) in [
            ("timestamp", &*timestamp),
            ("level", level),
            ("logger", logger),
        ] {
            self.0.insert(name.to_owned(), value.into());
        }
        let line = format!("{}\n", Value::Object(self.0));
        // There is nowhere to report that stderr is closed.
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.set(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.set(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field, value);
    }
}
