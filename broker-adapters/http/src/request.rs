//! A message as headers and body: CloudEvents' binding for HTTP, and what receivers of webhooks
//! look for.
//!
//! HTTP carries names and values of headers less freely than an outbox. What it cannot carry is
//! percent-encoded, as CloudEvents says for its attributes: a receiver that decodes every value
//! gets what was enqueued.

use std::borrow::Cow;
use std::fmt::Display;

use bytes::Bytes;
use chrono::Utc;
use outbox_broker_kit::{Envelope, is_trace_header};
use outbox_core::Pending;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use reqwest::header::{
    CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, InvalidHeaderValue,
};

use crate::options::Options;

/// What CloudEvents puts before the names of attributes.
const PREFIX: &str = "ce-";
/// The headers that [`ours`] adds.
const OURS: usize = 6;
/// What CloudEvents encodes in values, beside everything that is no ASCII.
const IN_VALUES: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');
/// The characters that a header name cannot contain.
const IN_NAMES: &AsciiSet = &CONTROLS
    .add(b'"')
    .add(b'(')
    .add(b')')
    .add(b',')
    .add(b'/')
    .add(b':')
    .add(b';')
    .add(b'<')
    .add(b'=')
    .add(b'>')
    .add(b'?')
    .add(b'@')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'{')
    .add(b'}');

/// HTTP's framing and routing headers, and the signature. A message that set one could corrupt the
/// request, or make it look signed.
const NEVER_OWN: [&str; 10] = [
    "connection",
    "expect",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "webhook-signature",
];

/// Headers and body for `message`, or why there can be none. The destination's headers come before
/// those of the message: one of the message's own by such a name, or in [`NEVER_OWN`], arrives with
/// `outbox-` before it.
pub fn request_of(message: &Pending, options: &Options) -> Result<(HeaderMap, Bytes), String> {
    let envelope = Envelope::with_native_id(message, options.format, PREFIX);
    let mut headers = ours(message, &envelope, options).map_err(|e| e.to_string())?;
    let taken: Vec<_> = headers.keys().cloned().collect();
    for (name, value) in &envelope.headers {
        let wrong = |problem: &dyn Display| format!("header {name:?}: {problem}");
        let legal = Cow::from(utf8_percent_encode(name, IN_NAMES));
        let mut legal: HeaderName = legal.parse().map_err(|e| wrong(&e))?;
        if taken.contains(&legal) || NEVER_OWN.contains(&legal.as_str()) {
            let renamed = format!("outbox-{legal}").parse();
            legal = renamed.map_err(|e| wrong(&e))?;
        }
        let value = match name.starts_with(PREFIX) {
            true => HeaderValue::try_from(encoded(value)),
            // W3C trace headers are percent-encoded already.
            false if is_trace_header(name) && is_printable(value) => HeaderValue::from_str(value),
            false => readable(value),
        };
        headers.append(legal, value.map_err(|e| wrong(&e))?);
    }
    Ok((headers, envelope.payload))
}

fn ours(
    message: &Pending,
    envelope: &Envelope<'_>,
    options: &Options,
) -> Result<HeaderMap, InvalidHeaderValue> {
    let (id, now) = (message.id.to_string(), Utc::now().timestamp());
    let mut headers =
        HeaderMap::with_capacity(options.headers.len() + envelope.headers.len() + OURS);
    headers.extend(options.headers.clone());
    headers.insert(CONTENT_TYPE, readable(envelope.content_type)?);
    // The client omits it for an empty body, and many servers then return 411.
    headers.insert(CONTENT_LENGTH, envelope.payload.len().into());
    headers.insert("idempotency-key", HeaderValue::try_from(&id)?);
    headers.insert("webhook-id", HeaderValue::try_from(&id)?);
    headers.insert("webhook-timestamp", now.into());
    if let Some(signature) = options.signer.sign(&id, now, &envelope.payload) {
        headers.insert("webhook-signature", HeaderValue::try_from(signature)?);
    }
    Ok(headers)
}

fn encoded(value: &str) -> String {
    utf8_percent_encode(value, IN_VALUES).to_string()
}

fn is_printable(value: &str) -> bool {
    value.bytes().all(|b| matches!(b, b' '..=b'~'))
}

/// Leaves a value unencoded if HTTP allows it and decoding would not change it, because few
/// receivers decode these headers.
fn readable(value: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    let is_carried = is_printable(value) && value.trim() == value;
    match is_carried && percent_decode_str(value).eq(value.bytes()) {
        true => HeaderValue::from_str(value),
        false => HeaderValue::try_from(encoded(value)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use outbox_broker_kit::testing::pending;
    use outbox_core::Headers;

    use super::*;

    fn headers_of(own: &[(&str, &str)], options: &str) -> HeaderMap {
        let own = own.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned()));
        let message = Pending {
            headers: Some(Arc::new(own.collect::<Headers>())),
            ..pending(1, "orders", Some("été 5%"))
        };
        let address = format!("https://app:pass@example.com/in{options}");
        let options = Options::of_address(&address.parse().expect("an address"));
        request_of(&message, &options.expect("options"))
            .expect("a request")
            .0
    }

    #[test]
    fn what_http_does_not_carry_is_encoded_and_the_rest_stays_readable() {
        let headers = headers_of(
            &[
                ("baggage", "a=1, \"b c\" 100%"),
                ("X-Tenant", "Zoë\r\nHost: evil"),
                ("x-quoted", "a%20b"),
                ("a/b", " c"),
            ],
            "",
        );
        for (name, value) in [
            ("ce-partitionkey", "%C3%A9t%C3%A9%205%25"),
            ("baggage", "a=1, \"b c\" 100%"),
            ("x-tenant", "Zo%C3%AB%0D%0AHost:%20evil"),
            ("x-quoted", "a%2520b"),
            ("a%2fb", "%20c"),
        ] {
            assert_eq!(headers[name], value, "{name}");
        }
    }

    #[test]
    fn no_header_of_a_message_takes_the_place_of_one_that_http_or_the_destination_needs() {
        let own = [
            ("Content-Length", "7"),
            ("authorization", "forged"),
            ("Webhook-Id", "forged"),
            ("webhook-timestamp", "7"),
            ("webhook-signature", "v1,forged"),
        ];
        let secret = "?secret=whsec_C2FVsBQIhrscChlQIMV%2Bb5sSYspob7oD";
        for (options, signatures) in [(secret, 1), ("", 0)] {
            let headers = headers_of(&own, options);
            assert_eq!(headers["authorization"], "Basic YXBwOnBhc3M=");
            assert_eq!(headers["content-length"], "0");
            assert_eq!(headers["webhook-id"], headers["idempotency-key"]);
            assert_eq!(headers.get_all("webhook-id").iter().count(), 1);
            let signed = headers.get_all("webhook-signature").iter();
            assert_eq!(signed.count(), signatures);
            for (name, value) in own {
                assert_eq!(headers[format!("outbox-{}", name.to_lowercase())], value);
            }
        }
    }
}
