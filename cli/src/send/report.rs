//! What `outbox send` prints.

use std::collections::BTreeSet;

use outbox_core::Message;
use serde::Serialize;

use crate::config::StoreSettings;
use crate::config::store_url::StoreUrl;
use crate::output::thousands;
use crate::redact::redact;

/// Characters of the first payload that a dry run shows.
const EXAMPLE_CHARS: usize = 500;

/// The result of one run.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The file as given.
    pub file: String,
    /// The store, without secrets.
    pub store: String,
    /// Messages that this run enqueued, or that a dry run would enqueue.
    pub enqueued: u64,
    /// Records that earlier runs enqueued.
    #[serde(skip_serializing_if = "is_zero")]
    pub skipped: u64,
    /// The offset after those records.
    pub resumed_at_byte: u64,
    /// The offset after the last enqueued record.
    pub position: u64,
    /// A signal ended the run before the end of the input.
    pub interrupted: bool,
    /// How long it took.
    pub seconds: f64,
    /// Topics that no destination covers.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub uncovered: BTreeSet<String>,
    /// Nothing was written.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The first message of a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub example: Option<Example>,
}

/// A message as a dry run shows it.
#[derive(Debug, Serialize)]
pub struct Example {
    topic: String,
    key: Option<String>,
    payload: String,
}

impl From<&Message> for Example {
    fn from(message: &Message) -> Self {
        let payload = String::from_utf8_lossy(&message.payload);
        Self {
            topic: message.topic.clone(),
            key: message.key.clone(),
            payload: payload.chars().take(EXAMPLE_CHARS).collect(),
        }
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Returns the store's URL without secrets: with an absolute path, or with the schema.
pub fn store_name(store: &StoreSettings) -> String {
    match StoreUrl::parse(store.url.expose()) {
        Ok(StoreUrl::Sqlite(path)) => {
            let path = std::path::absolute(&path).unwrap_or(path);
            format!("sqlite:{}", path.display())
        }
        Ok(StoreUrl::MySql(_)) => redact(&store.url.masked_url()),
        _ => format!(
            "{} (schema {})",
            redact(&store.url.masked_url()),
            store.schema
        ),
    }
}

/// Returns the report as text.
pub fn human(report: &Report) -> String {
    let (count, file, store) = (thousands(report.enqueued), &report.file, &report.store);
    let mut text = match report.dry_run {
        true => format!("dry run: would enqueue {count} messages from {file} into {store}"),
        false => {
            let seconds = report.seconds;
            format!("enqueued {count} messages from {file} into {store} in {seconds:.1} s")
        }
    };
    if report.skipped > 0 {
        let skipped = thousands(report.skipped);
        text.push_str(&format!(
            "; skipped {skipped} records that were already enqueued"
        ));
    }
    if report.interrupted {
        text.push_str("; interrupted: repeat the command to resume");
    }
    if let Some(Example {
        topic,
        key,
        payload,
    }) = &report.example
    {
        let key = key
            .as_ref()
            .map_or("no key".to_owned(), |key| format!("key {key:?}"));
        text.push_str(&format!(
            "\nfirst message: topic {topic}, {key}, payload {payload}"
        ));
    }
    if !report.uncovered.is_empty() {
        let topics = report.uncovered.iter().cloned().collect::<Vec<_>>();
        text.push_str(&format!(
            "\nWARNING: no destination covers {}: these messages are not delivered. Hint: add the \
             topic to a destination's `topics`, or use another topic",
            topics.join(", ")
        ));
    }
    text
}
