//! The CloudEvents attributes of a message. [`crate::envelope`] has their table.

use std::borrow::Cow;

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_core::Pending;
use uuid::Uuid;

/// How a message's own headers name attributes.
pub(crate) const OWN_PREFIX: &str = "ce_";
/// Value of `source` unless a message brings its own.
pub(crate) const SOURCE: &str = "outbox";

/// Attributes that a message's own headers cannot set, because consumers rely on them.
const FIXED: [&str; 6] = [
    "specversion",
    "id",
    "time",
    "expirytime",
    "topic",
    "partitionkey",
];

/// The number of attributes that the relay sets.
const STANDARD: usize = 8;

macro_rules! names {
    ($($prefix:literal),*) => {
        [$(($prefix, [
            concat!($prefix, "specversion"),
            concat!($prefix, "id"),
            concat!($prefix, "type"),
            concat!($prefix, "source"),
            concat!($prefix, "time"),
            concat!($prefix, "expirytime"),
            concat!($prefix, "topic"),
            concat!($prefix, "partitionkey"),
        ])),*]
    };
}

/// Their names with each prefix that an adapter uses, so that no message has to format them.
static NAMES: [(&str, [&str; STANDARD]); 6] =
    names!("", "ce_", "ce-", "CE_", "cloudEvents:", "cloudEvents_");

/// A name and a value.
pub(crate) type Header<'a> = (Cow<'a, str>, Cow<'a, str>);

/// Returns the attributes of `message`, with `prefix` before each name. No name occurs twice.
pub(crate) fn attributes<'a>(message: &'a Pending, prefix: &str) -> Vec<Header<'a>> {
    let own = message.headers.as_deref();
    let unless_set = |header: &str, value: &'a str| {
        let is_set = own.and_then(|own| own.get(header));
        is_set.is_none_or(String::is_empty).then(|| value.into())
    };
    let time = |at: DateTime<Utc>| at.to_rfc3339_opts(SecondsFormat::Micros, true).into();
    let mut id = Uuid::encode_buffer();
    let id: &str = message.id.hyphenated().encode_lower(&mut id);
    let values: [Option<Cow<'a, str>>; STANDARD] = [
        Some("1.0".into()),
        Some(id.to_owned().into()),
        unless_set("ce_type", &message.topic),
        unless_set("ce_source", SOURCE),
        Some(time(message.created_at)),
        message.expires_at.map(time),
        Some((&*message.topic).into()),
        message.key.as_deref().map(Into::into),
    ];
    let prefixed = |name: &str| Cow::from([prefix, name].concat());
    let known = NAMES.iter().find(|(known, _)| *known == prefix);
    let mut all = Vec::with_capacity(STANDARD + own.map_or(0, |own| own.len()));
    for (at, value) in values.into_iter().enumerate() {
        if let Some(value) = value {
            let name = known.map_or_else(|| prefixed(NAMES[0].1[at]), |(_, all)| all[at].into());
            all.push((name, value));
        }
    }
    for (header, value) in own.into_iter().flatten() {
        if let Some(name) = attribute_of(header).filter(|_| !is_empty_attribute(header, value)) {
            all.push((prefixed(name), value.into()));
        }
    }
    all
}

/// Returns the attribute that a message's own header sets: `ce_subject` sets `subject`. The other
/// members of a JSON document are no attributes, because a name must not occur there twice.
pub(crate) fn attribute_of(header: &str) -> Option<&str> {
    let name = header.strip_prefix(OWN_PREFIX)?;
    let legal = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let is_member = matches!(name, "data" | "datacontenttype");
    let is_own = !is_member && !FIXED.contains(&name);
    (!name.is_empty() && name.bytes().all(legal) && is_own).then_some(name)
}

/// Returns whether a message's header is an empty value for an attribute that CloudEvents requires
/// to be non-empty. Such a header counts as not set.
pub fn is_empty_attribute(header: &str, value: &str) -> bool {
    value.is_empty()
        && matches!(
            header,
            "ce_type" | "ce_source" | "ce_subject" | "ce_dataschema"
        )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::pending;

    #[test]
    fn listed_and_other_prefixes_give_the_same_attributes() {
        let mut message = pending(1, "orders", Some("k"));
        message.expires_at = Some(DateTime::UNIX_EPOCH);
        let bare = attributes(&message, "");
        assert_eq!(bare.len(), STANDARD);
        for prefix in NAMES.iter().map(|(prefix, _)| *prefix).chain(["other."]) {
            let prefixed = |(name, value)| (Cow::from(format!("{prefix}{name}")), value);
            let expected: Vec<Header<'_>> = bare.iter().cloned().map(prefixed).collect();
            assert_eq!(attributes(&message, prefix), expected);
        }
    }
}
