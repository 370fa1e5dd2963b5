//! What the audit log records of a repair: the cause of the failures, and the patch.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use outbox_core::{Admin, WAITING_FOR_TARGET};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::cause::cause;
use crate::dead::edit::Patch;

/// The limit of [`Inspect::with_audit_detail`](outbox_core::Inspect::with_audit_detail).
const DETAIL_BYTES_MAX: usize = 16 * 1024;
/// The most distinct causes that are counted.
const CAUSES_MAX: usize = 1_000;
/// Steps of a patch that are recorded.
const STEPS_MAX: usize = 50;
/// A value with longer JSON is recorded as the start of that text.
const VALUE_CHARACTERS_MAX: usize = 200;

/// The cause and the patch of a repair. Stores keep it as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Detail {
    /// The topic, if all messages are known to have the same.
    pub topic: Option<String>,
    /// The most frequent cause among the messages that were read.
    pub cause: Option<String>,
    /// How many other causes those had.
    pub other_causes: u64,
    /// The first steps of an edit's JSON Patch. Long values are cut.
    pub patch: Vec<Value>,
    /// How many steps follow those.
    pub other_steps: u64,
}

/// Counts the causes of the messages that a repair selects.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    causes: BTreeMap<String, u64>,
    topic: Option<String>,
    /// The messages have several topics, or not all of them were counted.
    pub is_mixed: bool,
}

impl Tally {
    pub fn count(&mut self, topic: &str, error: Option<&str>) {
        self.is_mixed |= self.topic.get_or_insert_with(|| topic.to_owned()) != topic;
        let error = error.filter(|error| !error.is_empty() && *error != WAITING_FOR_TARGET);
        if let Some(cause) = error.map(cause)
            && (self.causes.len() < CAUSES_MAX || self.causes.contains_key(&cause))
        {
            *self.causes.entry(cause).or_default() += 1;
        }
    }

    /// Returns a store that audits its actions with these causes and `patch`, if `admin` can.
    pub fn audited(&self, admin: &dyn Admin, patch: Option<&Patch>) -> Option<Arc<dyn Admin>> {
        admin.inspect()?.with_audit_detail(&self.text(patch))
    }

    /// Audits a change of `count` messages of a consumer. It comes before the change, because the
    /// inbox may be in another database, and no change may go unaudited.
    pub async fn record(
        &self,
        admin: &dyn Admin,
        action: &'static str,
        consumer: &str,
        count: usize,
        patch: Option<&Patch>,
    ) -> Result<(), crate::Error> {
        let audited = self.audited(admin, patch);
        let store = crate::inspect(audited.as_deref().unwrap_or(admin))?;
        Ok(store.audit_letters(action, consumer, count as u64).await?)
    }

    fn text(&self, patch: Option<&Patch>) -> String {
        let steps = patch.map_or(&[][..], Patch::steps);
        let first = steps.iter().take(STEPS_MAX);
        let most = self.causes.iter().max_by_key(|(_, count)| **count);
        let mut detail = Detail {
            topic: self.topic.clone().filter(|_| !self.is_mixed),
            cause: most.map(|(cause, _)| cause.clone()),
            other_causes: self.causes.len().saturating_sub(1) as u64,
            patch: first.map(|step| cut(serde_json::json!(step))).collect(),
            other_steps: 0,
        };
        loop {
            detail.other_steps = (steps.len() - detail.patch.len()) as u64;
            let text = ascii(&serde_json::json!(detail).to_string());
            if text.len() <= DETAIL_BYTES_MAX || detail.patch.pop().is_none() {
                return text;
            }
        }
    }
}

fn cut(mut step: Value) -> Value {
    if let Some(value) = step.get_mut("value") {
        let text = value.to_string();
        if let Some((end, _)) = text.char_indices().nth(VALUE_CHARACTERS_MAX) {
            *value = format!("{}…", &text[..end]).into();
        }
    }
    step
}

/// Escapes JSON text so that every database encoding can store it.
fn ascii(json: &str) -> String {
    let mut text = String::new();
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => text.push(byte.into()),
            _ => _ = write!(text, "\\u{unit:04x}"),
        }
    }
    text
}
