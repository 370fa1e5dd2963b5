//! A message as fields of a stream's entry.
//!
//! | field | value |
//! |---|---|
//! | `payload` | the body, as it is |
//! | `content-type` | its media type |
//! | `ce_id`, `ce_type`, … | the CloudEvents attributes |
//! | any other | a header of the message, under its own name |
//!
//! A header that is itself called `payload` is written as `header:payload`.

use std::borrow::Cow;

use outbox_broker_kit::{Envelope, MessageFormat, Opened};
use redis::Cmd;

/// The body.
pub const PAYLOAD: &str = "payload";
/// The payload's media type.
pub const CONTENT_TYPE: &str = "content-type";
/// How names of CloudEvents attributes begin.
pub const PREFIX: &str = "ce_";
/// Before names that would be taken for [`PAYLOAD`].
const ESCAPE: &str = "header:";

/// The command that adds a message to `stream`, which is then trimmed to about `maxlen` entries.
pub(crate) fn added(
    stream: &str,
    maxlen: Option<u64>,
    envelope: &Envelope<'_>,
    format: MessageFormat,
) -> Cmd {
    let mut add = Cmd::with_capacity(
        2 * envelope.headers.len() + 10,
        envelope.payload.len() + 256,
    );
    add.arg("XADD").arg(stream);
    if let Some(maxlen) = maxlen {
        add.arg("MAXLEN").arg("~").arg(maxlen);
    }
    add.arg("*").arg(PAYLOAD).arg(&envelope.payload[..]);
    if !format.is_raw() {
        add.arg(CONTENT_TYPE).arg(envelope.content_type);
    }
    for (name, value) in &envelope.headers {
        let name = match name.as_ref() == PAYLOAD || name.starts_with(ESCAPE) {
            true => Cow::Owned(format!("{ESCAPE}{name}")),
            false => Cow::Borrowed(name.as_ref()),
        };
        add.arg(&*name).arg(value.as_ref());
    }
    add
}

/// The message that an entry's fields hold.
pub fn opened(fields: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Opened {
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    let (mut payload, mut content_type, mut headers) = (Vec::new(), None, Vec::new());
    for (name, value) in fields {
        match text(name).as_str() {
            PAYLOAD => payload = value,
            CONTENT_TYPE => content_type = Some(text(value)),
            name => {
                let name = name.strip_prefix(ESCAPE).unwrap_or(name);
                headers.push((name.to_owned(), text(value)));
            }
        }
    }
    Opened::of(headers, content_type, payload.into(), PREFIX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use outbox_broker_kit::testing::pending;
    use outbox_core::{Headers, Pending};
    use redis::Arg;

    use super::*;

    #[test]
    fn headers_that_are_called_as_our_fields_come_back() {
        let names = ["payload", "header:payload", "header:x", "Content-Type", "x"];
        let headers: Headers = names
            .map(|name| (name.to_owned(), format!("of {name}")))
            .into();
        let message = Pending {
            payload: vec![0, 255].into(),
            headers: Some(Arc::new(headers.clone())),
            ..pending(1, "orders", Some("k"))
        };
        let command = added(
            "orders",
            Some(5),
            &Envelope::new(&message, MessageFormat::Binary, PREFIX),
            MessageFormat::Binary,
        );
        let arguments = command.args_iter().map(|argument| match argument {
            Arg::Simple(bytes) => bytes.to_vec(),
            _ => Vec::new(),
        });
        let arguments: Vec<_> = arguments.collect();
        let (command, fields) = arguments.split_at(6);
        assert_eq!(command.concat(), b"XADDordersMAXLEN~5*");
        let fields = fields
            .chunks(2)
            .map(|pair| (pair[0].clone(), pair[1].clone()));
        let opened = opened(fields);
        assert_eq!(
            (opened.id, opened.payload),
            (Some(message.id), message.payload)
        );
        assert_eq!(opened.headers, headers);
    }
}
