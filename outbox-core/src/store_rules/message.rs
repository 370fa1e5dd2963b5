//! Decodes a message from columns that may hold any bytes.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use uuid::Uuid;

use crate::message::{Pending, Seq};

/// The content type of a message whose column is null.
pub const DEFAULT_CONTENT_TYPE: &str = "application/json";

/// Strings that an [`Interner`] holds before it starts again.
const STRINGS_MAX: usize = 4_096;

const HEADERS_FLAW: &str = "its headers are not a JSON object of strings";

/// Shares the strings that many messages repeat: topics and content types.
#[derive(Debug, Default)]
pub struct Interner(HashSet<Arc<str>>);

impl Interner {
    /// Returns a shared copy of `text`.
    pub fn shared(&mut self, text: &str) -> Arc<str> {
        if let Some(known) = self.0.get(text) {
            return known.clone();
        }
        if self.0.len() >= STRINGS_MAX {
            self.0.clear();
        }
        let shared: Arc<str> = text.into();
        self.0.insert(shared.clone());
        shared
    }
}

/// The columns of a message as they are stored. Start from the default and assign fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct MessageRow<'a> {
    /// Its position.
    pub seq: Seq,
    /// The 16 bytes of its UUID.
    pub id: &'a [u8],
    /// Its topic.
    pub topic: &'a [u8],
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// `None` means [`DEFAULT_CONTENT_TYPE`].
    pub content_type: Option<&'a [u8]>,
    /// A JSON object.
    pub headers: Option<&'a [u8]>,
    /// `created_at`, `deliver_after` and `expires_at`, in microseconds since 1970.
    pub times: [Option<i64>; 3],
    /// Its body.
    pub payload: &'a [u8],
}

impl MessageRow<'_> {
    /// Decodes the row. An invalid column sets [`Pending::unreadable`] and is no error, because
    /// the rest of the page must not wait for it.
    pub fn decode(&self, strings: &mut Interner) -> Pending {
        let mut flaw = Flaw::default();
        let topic = flaw.text(self.topic, "its topic is not UTF-8");
        let key = self.key.map(|key| flaw.text(key, "its key is not UTF-8"));
        let content_type = self.content_type;
        let content_type = content_type.map(|t| flaw.text(t, "its content type is not UTF-8"));
        let id = Uuid::from_slice(self.id).ok();
        let id = flaw.or_default(id, "its id is not 16 bytes long");
        let headers = self.headers.map(|json| serde_json::from_slice(json).ok());
        let headers = headers.map(|headers| flaw.or_default(headers, HEADERS_FLAW));
        let [created_at, deliver_after, expires_at] = self.times.map(|time| flaw.time(time?));
        Pending {
            seq: self.seq,
            id,
            topic: strings.shared(&topic),
            key: key.map(Arc::from),
            content_type: strings.shared(content_type.as_deref().unwrap_or(DEFAULT_CONTENT_TYPE)),
            headers,
            created_at: created_at.unwrap_or_default(),
            deliver_after,
            expires_at,
            payload: Bytes::copy_from_slice(self.payload),
            late: false,
            attempts: 0,
            redelivery: 0,
            unreadable: flaw.0.map(Arc::from),
        }
    }
}

/// The first problem of a row.
#[derive(Default)]
struct Flaw(Option<&'static str>);

impl Flaw {
    fn or_default<T: Default>(&mut self, read: Option<T>, problem: &'static str) -> T {
        read.unwrap_or_else(|| {
            self.0.get_or_insert(problem);
            T::default()
        })
    }

    fn text<'a>(&mut self, bytes: &'a [u8], problem: &'static str) -> Cow<'a, str> {
        let text = String::from_utf8_lossy(bytes);
        if let Cow::Owned(_) = text {
            self.0.get_or_insert(problem);
        }
        text
    }

    fn time(&mut self, micros: i64) -> Option<DateTime<Utc>> {
        let time = DateTime::from_timestamp_micros(micros);
        if time.is_none() {
            self.0.get_or_insert("one of its times is out of range");
        }
        time
    }
}
