//! Headers in characters that NATS takes.
//!
//! - `ce-…`, the CloudEvents attributes, as their NATS binding says: all but printable ASCII, and
//!   space, `"` and `%`, as `%XX`.
//! - All others as they are, except for what a header cannot hold: control characters, whitespace
//!   at either end, and a `%` that would be mistaken for such a code.
//! - `Nats-…`, instructions to the server, as `%4Eats-…`, except for `Nats-TTL`: what a service has
//!   copied from another stream must not be obeyed.
//!
//! So most headers read as they were written, and [`opened`] gives back every one.

use std::borrow::Cow;

use async_nats::HeaderMap;
use bytes::Bytes;
use outbox_broker_kit::{Envelope, MessageFormat, Opened, is_trace_header};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// How names of CloudEvents attributes begin.
pub(crate) const PREFIX: &str = "ce-";
/// The header by which a stream detects duplicates.
pub(crate) const MESSAGE_ID: &str = "Nats-Msg-Id";
const CONTENT_TYPE: &str = "content-type";

const ATTRIBUTE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// The headers of a message.
pub(crate) fn encoded(envelope: &Envelope<'_>, format: MessageFormat) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in &envelope.headers {
        let value = match name.starts_with(PREFIX) {
            true => utf8_percent_encode(value, ATTRIBUTE).into(),
            false if is_verbatim(name, value) => Cow::Borrowed(&**value),
            false => text(value),
        };
        headers.insert(&*header_name(name), &*value);
    }
    if !format.is_raw() {
        headers.insert(CONTENT_TYPE, &*text(envelope.content_type));
    }
    headers
}

/// A message of a stream as it was enqueued.
pub fn opened(headers: Option<&HeaderMap>, payload: Bytes) -> Opened {
    let headers = headers.into_iter().flat_map(HeaderMap::iter);
    let headers =
        headers.filter_map(|(name, values)| Some((name.as_ref(), values.last()?.as_str())));
    let headers: Vec<(&str, &str)> = headers.collect();
    let content_type = headers.iter().find(|(name, _)| *name == CONTENT_TYPE);
    let content_type = content_type.map(|(_, value)| (*value).to_owned());
    // Other producers write attributes as we do, and all other headers as they are.
    let has = |wanted: &str| headers.iter().any(|(name, _)| *name == wanted);
    let is_raw = has("ce-id") && !has("ce-specversion");
    let is_ours = has("ce-topic") || is_raw;
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let own = headers
        .into_iter()
        .filter(|(name, _)| ![CONTENT_TYPE, MESSAGE_ID].contains(name));
    let own = own.map(|(name, value)| {
        match (is_ours && !is_trace_header(name)) || name.starts_with(PREFIX) {
            true => (decoded(name), decoded(value)),
            false => (name.to_owned(), value.to_owned()),
        }
    });
    Opened::of(own, content_type, payload, PREFIX)
}

/// W3C trace headers are percent-encoded already, and tracing libraries read them as they are.
fn is_verbatim(name: &str, value: &str) -> bool {
    is_trace_header(name) && !value.contains(char::is_control)
}

fn header_name(name: &str) -> Cow<'_, str> {
    let name = match name.get(..5) {
        Some(start) if start.eq_ignore_ascii_case("nats-") && name != "Nats-TTL" => {
            Cow::Owned(format!("%{:X}{}", name.as_bytes()[0], &name[1..]))
        }
        _ => text(name),
    };
    match name.contains(':') {
        true => Cow::Owned(name.replace(':', "%3A")),
        false => name,
    }
}

/// `text` with codes for what a header cannot hold.
fn text(text: &str) -> Cow<'_, str> {
    let is_code = |at: usize| {
        let digits = text.as_bytes().get(at + 1..at + 3);
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    let first = text.len() - text.trim_start().len();
    let last = text.trim_end().len();
    let must = |at: usize, c: char| {
        c.is_control() || (c == '%' && is_code(at)) || at < first || at >= last
    };
    if !text.char_indices().any(|(at, c)| must(at, c)) {
        return Cow::Borrowed(text);
    }
    let mut encoded = String::with_capacity(text.len() + 8);
    for (at, c) in text.char_indices() {
        match must(at, c) {
            false => encoded.push(c),
            true => {
                let bytes = &text.as_bytes()[at..at + c.len_utf8()];
                encoded.extend(bytes.iter().map(|byte| format!("%{byte:02X}")));
            }
        }
    }
    Cow::Owned(encoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_header_is_legal_reads_as_written_where_it_can_and_comes_back() {
        let headers = [
            ("X-Tenant", "Zoë & co, 100%", "X-Tenant", "Zoë & co, 100%"),
            ("a:b", "x%2Fy", "a%3Ab", "x%252Fy"),
            ("lines", "a\r\nb\tc", "lines", "a%0D%0Ab%09c"),
            ("ends", " a b\u{3000}", "ends", "%20a b%E3%80%80"),
            ("odd", "%\n%4%\n41", "odd", "%%0A%4%%0A41"),
            ("blank", " ", "blank", "%20"),
            ("empty", "", "empty", ""),
            ("Nats-Rollup", "all", "%4Eats-Rollup", "all"),
            ("nats-msg-id", "7", "%6Eats-msg-id", "7"),
            ("Nats-TTL", "1h", "Nats-TTL", "1h"),
            ("%4Eats", "1", "%254Eats", "1"),
            ("ce-subject", "clé 7%", "ce-subject", "cl%C3%A9%207%25"),
        ];
        let envelope = Envelope {
            content_type: "text/plain; charset=utf-8",
            headers: headers
                .iter()
                .map(|(name, value, ..)| ((*name).into(), (*value).into()))
                .collect(),
            payload: Default::default(),
        };
        let written = encoded(&envelope, MessageFormat::Binary);
        for (_, _, name, value) in headers {
            assert_eq!(
                written.get(name).map(|value| value.as_str()),
                Some(value),
                "{name}"
            );
        }
        let mut written = written;
        written.insert("ce-topic", "orders");
        let read = opened(Some(&written), Bytes::new());
        assert_eq!(read.content_type.as_deref(), Some(envelope.content_type));
        for (name, value, ..) in headers {
            let name = name.replace(PREFIX, "ce_");
            assert_eq!(
                read.headers.get(&name).map(String::as_str),
                Some(value),
                "{name}"
            );
        }
    }
}
