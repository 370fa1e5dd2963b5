//! The bytes that Kafka Connect's converters write for the key and value of an outbox event.

use std::borrow::Cow;
use std::fmt::Write;

use bytes::Bytes;
use outbox_broker_kit::{Address, AddressError, OptionHelp};
use outbox_core::{Class, Failure};

use super::expand::expand;

/// The schema of the column `aggregateid varchar not null`.
const KEY_SCHEMA: &str = r#"{"type":"string","optional":false}"#;
/// The schema of the column `payload jsonb`.
const VALUE_SCHEMA: &str =
    r#"{"type":"string","optional":true,"name":"io.debezium.data.Json","version":1}"#;

/// The options `key_converter` and `value_converter`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Converters {
    key: Converter,
    value: Converter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Converter {
    String,
    Json,
    JsonWithSchema,
    JsonExpanded,
}

const NAMES: [(&str, Converter); 4] = [
    ("string", Converter::String),
    ("json", Converter::Json),
    ("json_with_schema", Converter::JsonWithSchema),
    ("json_expanded", Converter::JsonExpanded),
];

impl Converters {
    pub const OPTIONS: [OptionHelp; 2] = [
        OptionHelp {
            name: "key_converter",
            default: "string",
            text: "With `debezium`: the Kafka Connect converter to match for keys: `string`, \
                   `json` or `json_with_schema`.",
        },
        OptionHelp {
            name: "value_converter",
            default: "string",
            text: "With `debezium`: the converter to match for values: `string`, `json`, \
                   `json_with_schema` or `json_expanded`.",
        },
    ];

    pub fn of_address(address: &Address) -> Result<Self, AddressError> {
        let read = |option: &str, known: &[(&str, Converter)]| {
            let value = address.option(option).unwrap_or("string");
            let found = known.iter().find(|(name, _)| *name == value);
            found.map(|(_, converter)| *converter).ok_or_else(|| {
                let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
                let names = names.join(", ");
                address.error(format!("{option} must be one of {names}, not {value:?}"))
            })
        };
        Ok(Self {
            // Debezium expands only payloads.
            key: read("key_converter", &NAMES[..3])?,
            value: read("value_converter", &NAMES)?,
        })
    }

    pub fn key(self, key: Cow<'_, [u8]>) -> Result<Cow<'_, [u8]>, Failure> {
        let converted = self.key.convert("key", &key, KEY_SCHEMA)?;
        Ok(converted.map_or(key, |json| json.into_bytes().into()))
    }

    pub fn value(self, payload: &Bytes) -> Result<Bytes, Failure> {
        let converted = self.value.convert("value", payload, VALUE_SCHEMA)?;
        Ok(converted.map_or_else(|| payload.clone(), Bytes::from))
    }
}

impl Converter {
    /// Returns `None` if `bytes` stay as they are. `part` is `key` or `value`.
    fn convert(self, part: &str, bytes: &[u8], schema: &str) -> Result<Option<String>, Failure> {
        let text = || {
            std::str::from_utf8(bytes).map_err(|_| Failure {
                class: Class::Permanent,
                text: format!(
                    "the {part} is not UTF-8, which a JSON converter requires. Hint: set \
                     {part}_converter = \"string\" to send the bytes unchanged"
                ),
            })
        };
        Ok(Some(match self {
            Self::String => return Ok(None),
            Self::Json => quoted(text()?),
            Self::JsonWithSchema => {
                format!(r#"{{"schema":{schema},"payload":{}}}"#, quoted(text()?))
            }
            Self::JsonExpanded => {
                let text = text()?;
                expand(text).unwrap_or_else(|| quoted(text))
            }
        }))
    }
}

/// Returns `text` as a JSON string with Jackson's escapes. serde_json's differ, and would move some
/// keys to another partition.
pub(super) fn quoted(text: &str) -> String {
    let mut json = String::with_capacity(text.len() + 2);
    json.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => json.extend(['\\', c]),
            '\u{8}' => json.push_str("\\b"),
            '\t' => json.push_str("\\t"),
            '\n' => json.push_str("\\n"),
            '\u{c}' => json.push_str("\\f"),
            '\r' => json.push_str("\\r"),
            ' '..='\u{ffff}' => json.push(c),
            _ => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    // Writing to a string does not fail.
                    let _ = write!(json, "\\u{unit:04X}");
                }
            }
        }
    }
    json.push('"');
    json
}

#[cfg(test)]
mod tests {
    use outbox_broker_kit::testing::pending;

    use super::*;
    use crate::format::Format;

    fn format(query: &str) -> Result<Format, AddressError> {
        Format::of_address(&format!("kafka://a?{query}").parse().expect(query))
    }

    #[test]
    fn invalid_format_options_are_rejected() {
        for (query, expected) in [
            ("format=avro", "binary, structured, raw or debezium"),
            (
                "key_converter=json",
                "key_converter requires format = debezium",
            ),
            (
                "format=debezium&key_converter=json_expanded",
                "one of string, json, json_with_schema, not",
            ),
        ] {
            let error = format(query).expect_err(query).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn binary_payload_needs_the_string_converter() {
        let mut message = pending(1, "order", None);
        message.payload = Bytes::from_static(b"\xff");
        let plain = format("format=debezium").expect("valid").encode(&message);
        assert_eq!(plain.expect("encoded").value, Some(message.payload.clone()));
        let json = format("format=debezium&value_converter=json").expect("valid");
        let failure = json.encode(&message).err().expect("not UTF-8");
        assert_eq!(failure.class, Class::Permanent);
        assert!(failure.text.contains("value_converter"), "{failure}");
    }
}
