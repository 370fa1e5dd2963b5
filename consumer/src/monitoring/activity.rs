//! What a process reports to `inbox_run_report`, and what it learns from the response.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outbox_core::{Record, Source};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::Uuid;

/// The database's limits for a report.
const REPORT_BYTES_MAX: usize = 32 * 1024;
const TYPES_MAX: usize = 100;
const OLDEST_MAX: usize = 3;

/// A broker's header can be of any length.
const TYPE_BYTES_MAX: usize = 255;

pub(crate) struct Activity {
    source: &'static str,
    topics: Vec<String>,
    workers: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The first message of each attempt, by the attempt's number in this process.
    running: BTreeMap<u64, (Uuid, Arc<Record>, Instant)>,
    attempts: u64,
    types: Vec<TypeCounts>,
    response: Response,
}

#[derive(Default, Serialize)]
struct TypeCounts {
    topic: String,
    r#type: String,
    applied: u64,
    failed: u64,
    total_ms: u128,
    max_ms: u128,
    #[serde(skip)]
    total: Duration,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Response {
    paused: bool,
    sequence: Option<i64>,
    warnings: Vec<String>,
}

/// An attempt counts as running until this is dropped.
pub(crate) struct Running<'a>(&'a Activity, u64);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.state().running.remove(&self.1);
    }
}

impl Activity {
    pub(crate) fn new(source: &dyn Source, topics: Vec<String>, workers: usize) -> Self {
        Self {
            source: source
                .inbox_name()
                .map_or_else(|| source.broker_kind(), |_| "inbox"),
            topics,
            workers,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.state().response.paused
    }

    pub(crate) fn start(&self, id: Uuid, record: Arc<Record>) -> Running<'_> {
        let mut state = self.state();
        state.attempts += 1;
        let number = state.attempts;
        state.running.insert(number, (id, record, Instant::now()));
        Running(self, number)
    }

    /// Counts the records of one attempt, and divides its `time` among them.
    pub(crate) fn count(&self, records: &[&Record], applied: bool, time: Duration) {
        let (mut state, each) = (self.state(), time / records.len().max(1) as u32);
        let types = &mut state.types;
        for record in records {
            let (topic, name) = (&*record.partition.topic, reported_type(record));
            let known = types
                .iter()
                .position(|counts| counts.r#type == name && counts.topic == topic);
            let at = known.unwrap_or(types.len());
            if known.is_none() && at < TYPES_MAX {
                types.push(TypeCounts {
                    topic: topic.to_owned(),
                    r#type: name.to_owned(),
                    ..TypeCounts::default()
                });
            }
            if let Some(counts) = types.get_mut(at) {
                counts.applied += u64::from(applied);
                counts.failed += u64::from(!applied);
                counts.total += each;
                counts.total_ms = counts.total.as_millis();
                counts.max_ms = counts.max_ms.max(each.as_millis());
            }
        }
    }

    /// Returns the report as JSON. Long names leave room for fewer types.
    pub(crate) fn report(&self) -> String {
        let state = self.state();
        let oldest = state.running.values().take(OLDEST_MAX);
        let oldest: Vec<Value> = oldest
            .map(|(id, record, since)| {
                json!({"id": id, "type": reported_type(record), "ms": since.elapsed().as_millis()})
            })
            .collect();
        let (mut types, mut topics) = (&state.types[..], &self.topics[..]);
        loop {
            let report = ascii(&json!({
                "source": self.source, "topics": topics, "workers": self.workers,
                "running": state.running.len(), "oldest": oldest,
                "start": (self.source == "kafka").then_some("beginning"),
                "sequence": state.response.sequence, "types": types,
            }));
            match types.len() {
                _ if report.len() <= REPORT_BYTES_MAX => return report,
                0 => topics = &[],
                count => types = &types[..count / 2],
            }
        }
    }

    /// Takes a report's response, and logs what has changed.
    pub(crate) fn receive(&self, consumer: &str, response: &str) -> Result<(), String> {
        let new: Response = serde_json::from_str(response)
            .map_err(|error| format!("inbox_run_report returned invalid JSON: {error}"))?;
        let mut state = self.state();
        let old = &mut state.response;
        for warning in new
            .warnings
            .iter()
            .filter(|text| !old.warnings.contains(text))
        {
            tracing::warn!(consumer, "{}", warning.replace(char::is_control, " "));
        }
        match (old.paused, new.paused) {
            (false, true) => tracing::warn!(
                "consumer {consumer:?} is paused. Hint: run `outbox resume {consumer}`"
            ),
            (true, false) => tracing::info!("consumer {consumer:?} is resumed"),
            _ => {}
        }
        *old = new;
        Ok(())
    }
}

/// Returns the empty text for a record without a type, to which a broker's format gives its topic.
pub(crate) fn reported_type(record: &Record) -> &str {
    match record.event_type() {
        name if name == &*record.partition.topic => "",
        name => &name[..name.floor_char_boundary(TYPE_BYTES_MAX)],
    }
}

/// Returns JSON that a database of any encoding accepts. PostgreSQL rejects an escaped NUL too.
fn ascii(value: &Value) -> String {
    let mut text = String::new();
    for unit in value
        .to_string()
        .replace(r"\u0000", r"\ufffd")
        .encode_utf16()
    {
        match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => text.push(byte.into()),
            _ => text += &format!("\\u{unit:04x}"),
        }
    }
    text
}
