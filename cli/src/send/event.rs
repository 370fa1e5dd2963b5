//! Maps one record of the input to a message.

use std::sync::Once;

use outbox_core::Message;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use uuid::Uuid;

use crate::args::{self, IdScope};
use crate::input::json::Json;
use crate::input::{InputError, listed, similar_name};

/// Which fields become topic, key and ID.
#[derive(Clone, Debug)]
pub struct Mapping {
    topic: Topic,
    key_field: Option<String>,
    key_none: Option<String>,
    id_field: Option<String>,
    id_scope: Option<IdScope>,
    store_name: Option<String>,
    payload_max: usize,
}

#[derive(Clone, Debug)]
enum Topic {
    Fixed(String),
    Field {
        field: String,
        prefix: String,
        lowercase: bool,
    },
}

impl Mapping {
    /// Returns the mapping of the flags, for a store whose payload limit is `payload_max`.
    pub fn new(args: &args::Send, payload_max: usize) -> Self {
        let topic = match (&args.topic, &args.topic_field) {
            (_, Some(field)) => Topic::Field {
                field: field.clone(),
                prefix: args.topic_prefix.clone().unwrap_or_default(),
                lowercase: args.topic_lowercase,
            },
            (topic, None) => Topic::Fixed(topic.clone().unwrap_or_default()),
        };
        Self {
            topic,
            key_field: args.key_field.clone(),
            key_none: args.key_none.clone(),
            id_field: args.id_field.clone(),
            id_scope: args.id_scope,
            store_name: args.store_name.clone(),
            payload_max,
        }
    }

    /// Identifies the topic or its rule. The same file with another target is another import.
    pub fn target(&self) -> String {
        match &self.topic {
            Topic::Fixed(topic) => topic.clone(),
            Topic::Field {
                field,
                prefix,
                lowercase,
            } => format!(
                "{prefix}{{{field}}}{}",
                if *lowercase { "/lower" } else { "" }
            ),
        }
    }

    /// Returns the fields that the flags name.
    pub fn fields(&self) -> Vec<&str> {
        let topic = match &self.topic {
            Topic::Field { field, .. } => Some(field.as_str()),
            Topic::Fixed(_) => None,
        };
        let fields = [topic, self.key_field.as_deref(), self.id_field.as_deref()];
        fields.into_iter().flatten().collect()
    }

    /// Returns whether message IDs come from the input.
    pub fn sets_ids(&self) -> bool {
        self.id_field.is_some()
    }

    /// Returns the message for one record.
    pub fn message(&self, fields: &Fields<'_>, payload: Vec<u8>) -> Result<Message, InputError> {
        if let Fields::Json(record) = fields
            && !matches!(record, Json::Object(_))
        {
            let problem = format!("expected a JSON object, found {}", record.kind());
            return Err(InputError::new(problem));
        }
        let topic = match &self.topic {
            Topic::Fixed(topic) => topic.clone(),
            Topic::Field {
                field,
                prefix,
                lowercase,
            } => match (fields.required(field, "topic")?, lowercase) {
                (text, true) => format!("{prefix}{}", text.to_lowercase()),
                (text, false) => format!("{prefix}{text}"),
            },
        };
        let mut message = Message::bytes(topic, payload).content_type("application/json");
        if let Some(field) = &self.key_field {
            let key = fields.scalar(field, "key")?;
            message.key = key
                .filter(|key| Some(*key) != self.key_none.as_deref())
                .map(str::to_owned);
        }
        if let Some(field) = &self.id_field {
            let id = fields.required(field, "ID")?;
            if id.is_empty() {
                return Err(InputError::new(format!("ID field {field:?} is empty")));
            }
            message.id = id
                .parse()
                .unwrap_or_else(|_| self.derived_id(&message.topic, id));
        }
        message
            .validate_within(self.payload_max)
            .map_err(|e| InputError::new(e.to_string()))?;
        Ok(message)
    }

    /// The default includes no store, because inboxes hold the IDs of earlier imports.
    fn derived_id(&self, topic: &str, value: &str) -> Uuid {
        static WARNED: Once = Once::new();
        match (&self.store_name, self.id_scope) {
            (Some(store), Some(IdScope::Store)) => {
                return uuid_of(&format!("outbox:{store}:{topic}/{value}"));
            }
            (Some(_), None) => WARNED.call_once(|| {
                tracing::warn!(
                    "equal values of --id-field give the same ID in every store, and a consumer \
                     drops the second message as a duplicate. Hint: pass --id-scope store, or \
                     --id-scope global if the values are unique across stores"
                );
            }),
            _ => {}
        }
        uuid_of(&format!("outbox:{topic}/{value}"))
    }
}

/// Returns the version 5 UUID of `name` in the URL namespace.
fn uuid_of(name: &str) -> Uuid {
    let input = [&Uuid::NAMESPACE_URL.as_bytes()[..], name.as_bytes()].concat();
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest(&SHA1_FOR_LEGACY_USE_ONLY, &input).as_ref()[..16]);
    uuid::Builder::from_sha1_bytes(bytes).into_uuid()
}

/// The fields of one record.
pub enum Fields<'a> {
    /// A JSON value. Names must match exactly.
    Json(&'a Json<'a>),
    /// A CSV row. Names may differ in case and punctuation, and an empty value counts as null.
    Row(&'a Json<'a>),
}

impl Fields<'_> {
    fn required(&self, field: &str, what: &str) -> Result<&str, InputError> {
        let missing = if matches!(self, Self::Row(_)) {
            "empty"
        } else {
            "null"
        };
        let text = self.scalar(field, what)?;
        text.ok_or_else(|| InputError::new(format!("{what} field {field:?} is {missing}")))
    }

    /// Returns the text of a field, or `None` if it is null.
    fn scalar(&self, field: &str, what: &str) -> Result<Option<&str>, InputError> {
        let (Self::Json(record) | Self::Row(record)) = *self;
        let is_row = matches!(self, Self::Row(_));
        let found = match record.field(field) {
            None if is_row => similar_name(record.names(), field)?.and_then(|n| record.field(n)),
            found => found,
        };
        match found {
            Some(Json::Null) => Ok(None),
            Some(Json::Text(text)) => Ok(Some(text.as_str()).filter(|t| !(is_row && t.is_empty()))),
            Some(Json::Literal(text)) => {
                warn_of_fraction(text, field, what);
                Ok(Some(text))
            }
            Some(other) => Err(InputError::new(format!(
                "{what} field {field:?} holds {}: it must be a string, a number or a boolean",
                other.kind()
            ))),
            None => {
                let pointer = format!("/{}", field.replace('.', "/"));
                let hint = match record.field(&pointer) {
                    Some(_) => format!("name a nested field as {pointer}"),
                    None => format!("the record has the fields {}", listed(record.names())),
                };
                Err(InputError::new(format!("{what} field {field:?} is missing")).hint(hint))
            }
        }
    }
}

fn warn_of_fraction(literal: &str, field: &str, what: &str) {
    static WARNED: Once = Once::new();
    if literal.contains(['.', 'e', 'E']) && !literal.ends_with('e') {
        WARNED.call_once(|| {
            tracing::warn!(
                "{what} field {field:?} holds the number {literal}. Numbers are used as they are \
                 written, so 7 and 7.0 differ"
            );
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::Text;
    use crate::input::json::JsonReader;

    impl Mapping {
        /// Maps `line` as the second line of a file.
        fn of_line(&self, line: &[u8]) -> Result<Message, String> {
            let read = || {
                let mut reader = JsonReader::new(Text::of([b"{}\n", line, b"\n"].concat()))?;
                reader.record()?;
                let record = reader.record()?.expect("a record");
                self.message(&Fields::Json(&record.parse()?), record.payload())
            };
            read().map_err(|error| error.to_string())
        }
    }

    fn mapping() -> Mapping {
        Mapping {
            topic: Topic::Field {
                field: "origin".to_owned(),
                prefix: "flights.".to_owned(),
                lowercase: true,
            },
            key_field: Some("tailnum".to_owned()),
            key_none: Some("NA".to_owned()),
            payload_max: 1 << 20,
            id_field: None,
            id_scope: None,
            store_name: None,
        }
    }

    #[test]
    fn fields_become_topic_and_key_and_the_payload_is_the_line() {
        let line = br#"{"origin":"JFK", "tailnum":"N1"}"#;
        let message = mapping().of_line(line).expect("a message");
        assert_eq!(message.topic, "flights.jfk");
        assert_eq!(message.key.as_deref(), Some("N1"));
        assert_eq!(message.payload.as_ref(), line);
        assert_eq!(message.content_type, "application/json");
    }

    #[test]
    fn null_and_the_word_for_none_are_no_key() {
        for line in [
            r#"{"origin":"JFK","tailnum":null}"#,
            r#"{"origin":"JFK","tailnum":"NA"}"#,
        ] {
            assert_eq!(
                mapping().of_line(line.as_bytes()).expect("a message").key,
                None
            );
        }
    }

    #[test]
    fn nested_fields_are_named_by_a_pointer_and_numbers_are_keys() {
        let mapping = Mapping {
            topic: Topic::Fixed("t".to_owned()),
            key_field: Some("/order/id".to_owned()),
            key_none: None,
            id_field: None,
            id_scope: None,
            store_name: None,
            payload_max: 1 << 20,
        };
        let message = mapping
            .of_line(br#"{"order":{"id":42}}"#)
            .expect("a message");
        assert_eq!(message.key.as_deref(), Some("42"));
    }

    #[test]
    fn a_wrong_line_says_what_is_wrong_and_where() {
        for (line, text) in [
            (&b"{\"a\":\xff}"[..], "byte 6: invalid UTF-8"),
            (
                b"{\"origin\":\"JFK\"",
                "column 15: not valid JSON: EOF while parsing an object",
            ),
            (b"[1]", "expected a JSON object, found an array"),
            (b"{\"origin\":\"JFK\"}", "key field \"tailnum\" is missing"),
            (
                b"{\"origin\":null,\"tailnum\":\"N\"}",
                "topic field \"origin\" is null",
            ),
            (
                b"{\"origin\":\"J/K\",\"tailnum\":\"N\"}",
                "has '/' at byte 9",
            ),
            (b"{\"origin\":\"JFK\",\"tailnum\":[]}", "holds an array"),
        ] {
            let error = mapping().of_line(line).expect_err("wrong");
            assert!(error.contains(text), "{error}");
        }
    }

    #[test]
    fn a_key_over_the_limit_names_its_size_and_the_limit() {
        let line = format!(r#"{{"origin":"JFK","tailnum":"{}"}}"#, "N".repeat(513));
        let error = mapping().of_line(line.as_bytes()).expect_err("too long");
        assert_eq!(error, "key is 513 bytes long, the limit is 512");
    }
}
