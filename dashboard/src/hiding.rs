//! Turns payloads into responses, without what `ui.hidden_payloads` hides.

use std::fmt;
use std::str::FromStr;

use outbox_core::TopicPattern;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::error::{Problem, ProblemKind};

/// The JSON that replaces a hidden value.
const MASK: &str = "\"[hidden]\"";

/// A rule that hides the payloads of some topics (`payments.*`), or one field of them
/// (`orders.*:/customer/email`). The field is a JSON Pointer in which `*` matches any name or index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HiddenPayload {
    topics: TopicPattern,
    pointer: String,
}

impl FromStr for HiddenPayload {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (topics, pointer) = text.split_once(':').unwrap_or((text, ""));
        let hint = "Hint: write a topic pattern, with a JSON Pointer for one field, as in \
                    orders.*:/customer/email";
        if text.contains(':') && !pointer.starts_with('/') {
            return Err(format!(
                "the field in {text:?} does not start with /. {hint}"
            ));
        }
        Ok(Self {
            topics: topics.parse().map_err(|error| format!("{error}. {hint}"))?,
            pointer: pointer.to_owned(),
        })
    }
}

impl fmt::Display for HiddenPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.pointer.is_empty() { "" } else { ":" };
        write!(f, "{}{colon}{}", self.topics, self.pointer)
    }
}

/// A payload as text. JSON is not parsed, so its numbers and its order are exact.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct Payload {
    pub format: PayloadFormat,
    /// The content. Empty if the format is `hidden`.
    pub text: String,
    /// Whether a rule of `ui.hidden_payloads` applies. Hidden JSON values are `"[hidden]"`.
    pub restricted: bool,
}

/// How to read the text of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PayloadFormat {
    Json,
    Text,
    Hex,
    Hidden,
}

pub(crate) struct Hiding(Vec<HiddenPayload>);

impl Hiding {
    pub fn new(rules: Vec<HiddenPayload>) -> Self {
        Self(rules)
    }

    /// Returns the topics with any rule. A text search skips them, or it could confirm a guess.
    pub fn topics(&self) -> Vec<TopicPattern> {
        self.0.iter().map(|rule| rule.topics.clone()).collect()
    }

    pub fn restricts(&self, topic: &str) -> bool {
        self.0.iter().any(|rule| rule.topics.matches(topic))
    }

    fn paths(&self, topic: &str) -> Vec<Vec<String>> {
        let rules = self.0.iter().filter(|rule| rule.topics.matches(topic));
        rules.map(|rule| segments(&rule.pointer)).collect()
    }

    /// A payload that has a rule and is not valid JSON is hidden entirely.
    pub fn payload(&self, topic: &str, bytes: &[u8]) -> Payload {
        let (paths, text) = (self.paths(topic), std::str::from_utf8(bytes).ok());
        let json = text.and_then(|text| serde_json::from_str::<&RawValue>(text).ok());
        let restricted = !paths.is_empty();
        let (format, text) = match (json, text) {
            _ if restricted => {
                let paths: Vec<&[String]> = paths.iter().map(Vec::as_slice).collect();
                let json = json.filter(|_| paths.iter().all(|path| !path.is_empty()));
                match json.and_then(|json| masked(json, &paths)) {
                    Some(text) => (PayloadFormat::Json, text),
                    None => (PayloadFormat::Hidden, String::new()),
                }
            }
            (Some(json), _) => (PayloadFormat::Json, json.get().to_owned()),
            (_, Some(text)) => (PayloadFormat::Text, text.to_owned()),
            _ => (PayloadFormat::Hex, hex(bytes)),
        };
        Payload {
            format,
            text,
            restricted,
        }
    }

    /// Rejects a patch that could reveal, move or overwrite something hidden.
    pub fn check_patch(&self, topic: &str, patch: &[Value]) -> Result<(), Problem> {
        let hidden = self.paths(topic);
        let is_hidden = |pointer: &str| {
            let path = segments(pointer);
            let (root, rest) = path
                .split_first()
                .map_or(("payload", &[][..]), |(a, b)| (&**a, b));
            root == "payload" && hidden.iter().any(|hidden| overlap(hidden, rest))
        };
        let pointers = patch.iter().flat_map(|step| [&step["path"], &step["from"]]);
        match pointers
            .filter_map(Value::as_str)
            .find(|p| !hidden.is_empty() && is_hidden(p))
        {
            None => Ok(()),
            Some(pointer) => Err(ProblemKind::Forbidden.because(format!(
                "{pointer:?} cannot be edited here, because ui.hidden_payloads hides it or a part \
                 of it. Hint: use `outbox dead edit`."
            ))),
        }
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    let digit = |nibble: u8| char::from_digit(nibble.into(), 16).unwrap_or('0');
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(digit).collect()
}

fn segments(pointer: &str) -> Vec<String> {
    let unescape = |segment: &str| segment.replace("~1", "/").replace("~0", "~");
    pointer.split('/').skip(1).map(unescape).collect()
}

/// Whether one path is inside the other. All array indexes count as equal, because adding or
/// removing an element would move a hidden one to a visible index.
fn overlap(hidden: &[String], path: &[String]) -> bool {
    let is_index = |segment: &str| segment == "-" || segment.parse::<usize>().is_ok();
    let mut pairs = hidden.iter().zip(path);
    pairs.all(|(a, b)| a == "*" || a == b || (is_index(a) && is_index(b)))
}

/// Returns `json` with the values at `paths` replaced, or `None` if it cannot be taken apart.
fn masked(json: &RawValue, paths: &[&[String]]) -> Option<String> {
    if paths.iter().any(|path| path.is_empty()) {
        return Some(MASK.to_owned());
    }
    let child = |name: &str, value: &RawValue| {
        let matching = paths.iter().filter(|p| p[0] == "*" || p[0] == name);
        masked(value, &matching.map(|path| &path[1..]).collect::<Vec<_>>())
    };
    let text = json.get();
    match text.as_bytes().first() {
        Some(b'{') if !paths.is_empty() => {
            let Members(members) = serde_json::from_str(text).ok()?;
            let member = |(name, value): &(String, &RawValue)| {
                Some(format!("{}:{}", Value::from(&**name), child(name, value)?))
            };
            let members: Option<Vec<_>> = members.iter().map(member).collect();
            Some(format!("{{{}}}", members?.join(",")))
        }
        Some(b'[') if !paths.is_empty() => {
            let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            let items = items.iter().enumerate();
            let items: Option<Vec<_>> = items.map(|(at, v)| child(&at.to_string(), v)).collect();
            Some(format!("[{}]", items?.join(",")))
        }
        _ => Some(text.to_owned()),
    }
}

/// The members of a JSON object in their order, with duplicates.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
