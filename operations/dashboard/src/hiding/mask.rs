//! Replaces values in JSON text, and keeps its numbers, its order and its duplicate names.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

use super::HIDDEN;

/// Returns `json` with the values at `paths` replaced, or `None` if it cannot be taken apart.
pub(super) fn masked(json: &RawValue, paths: &[&[String]]) -> Option<String> {
    if paths.iter().any(|path| path.is_empty()) || !paths.is_empty() && is_encoded(json) {
        return Some(Value::from(HIDDEN).to_string());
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

/// Returns whether `json` is a string that may hold JSON, and so the field that a path leads to.
fn is_encoded(json: &RawValue) -> bool {
    let is_json = |text: String| text.trim_start().starts_with(['{', '[', '"']);
    json.get().starts_with('"') && serde_json::from_str(json.get()).map_or(true, is_json)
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
