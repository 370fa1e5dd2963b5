//! What a response means for its message and for its subject.

use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::publish::PublishAck;
use async_nats::jetstream::response::Response;
use async_nats::{Message, StatusCode};
use outbox_core::{Class, Failure, Stopped};

use crate::link::NoAnswer;

/// What a stream did with a message.
pub(crate) enum Ack {
    /// It has a sequence in the stream.
    Stored { duplicate: bool, sequence: u64 },
    /// The stream knows its ID, but has stored no message with it.
    Reserved,
    /// The stream did not store it.
    Rejected(Failure),
    /// No stream responded.
    Missing(Failure),
}

/// Interprets the response to a publish. Failures are [`Class::Outage`] where the subject accepts
/// no message for now.
pub(crate) fn ack(subject: &str, answer: Result<Message, NoAnswer>) -> Result<Ack, Stopped> {
    let answer = match answer {
        Ok(answer) => answer,
        Err(NoAnswer::Lost(text)) => return Err(Stopped::Outage(text)),
        Err(NoAnswer::TooLarge(text)) => return refused(Class::Permanent, text),
        Err(NoAnswer::Forbidden(text)) => return refused(Class::Outage, text),
        Err(NoAnswer::Late) => {
            let text = format!(
                "no acknowledgement for a message to {subject:?}: its stream has no leader, or has \
                 acknowledgements disabled (no_ack)"
            );
            return refused(Class::Outage, text);
        }
    };
    if answer.status == Some(StatusCode::NO_RESPONDERS) {
        return refused(Class::Outage, no_stream(subject));
    }
    match serde_json::from_slice(&answer.payload) {
        Ok(Response::Ok(PublishAck { sequence: 0, .. })) => Ok(Ack::Reserved),
        Ok(Response::Ok(PublishAck {
            duplicate,
            sequence,
            ..
        })) => Ok(Ack::Stored {
            duplicate,
            sequence,
        }),
        Ok(Response::Err { error })
            if error.error_code() == ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT =>
        {
            Ok(Ack::Reserved)
        }
        Ok(Response::Err { error }) => Ok(Ack::Rejected(Failure {
            class: class(error.code(), error.error_code()),
            text: error.to_string(),
        })),
        Err(_) => {
            let text =
                format!("the response on subject {subject:?} is not a JetStream acknowledgement");
            refused(Class::Outage, text)
        }
    }
}

/// The error and hint for a subject without a stream.
pub(crate) fn no_stream(subject: &str) -> String {
    format!(
        "no stream matches the subject {subject:?}. Hint: create a stream (nats stream add), or \
         add the subject to one (nats stream edit)"
    )
}

fn refused(class: Class, text: String) -> Result<Ack, Stopped> {
    Ok(Ack::Missing(Failure { class, text }))
}

/// The server's codes are as those of HTTP: from 500 on it is not the message's fault, and 429
/// means that it comes too fast.
fn class(code: usize, error: ErrorCode) -> Class {
    match (code, error) {
        (
            _,
            ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM | ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM,
        ) => Class::Permanent,
        // These are about the stream or its account, although their code is below 500.
        (
            _,
            ErrorCode::ACCOUNT_RESOURCES_EXCEEDED
            | ErrorCode::NO_LIMITS
            | ErrorCode::STREAM_NOT_FOUND
            | ErrorCode::STREAM_SEALED,
        ) => Class::Outage,
        (429 | 500.., _) => Class::Outage,
        _ => Class::Transient,
    }
}
