//! Maps the errors of RabbitMQ and its client to the port's outcomes.

use lapin::protocol::{AMQPErrorKind, AMQPSoftError};
use lapin::{Error, ErrorKind};
use outbox_core::{Class, Failure};

/// What an error is about.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// The server has closed the channel, because of one of the messages that were in flight on it.
    Refused(Failure),
    /// The channel was closed already.
    Closed,
    /// The server is up, but a part of the cluster, such as a queue without a leader, does not
    /// respond.
    Silent,
    /// The connection is unusable.
    Connection(String),
}

/// Classifies an error of a connection or channel.
pub fn fault(error: &Error) -> Fault {
    match error.kind() {
        ErrorKind::ProtocolError(answer) => match answer.kind() {
            AMQPErrorKind::Soft(kind) => {
                Fault::Refused(refusal(kind, answer.get_message().as_str()))
            }
            AMQPErrorKind::Hard(_) => Fault::Connection(answer.get_message().to_string()),
        },
        ErrorKind::InvalidChannelState(..) | ErrorKind::InvalidChannel(_) => Fault::Closed,
        ErrorKind::IOError(error) => Fault::Connection(error.to_string()),
        // The list of the client's errors is open. Whatever else there is concerns the connection.
        _ => Fault::Connection(error.to_string()),
    }
}

/// Returns whether the server denied the user access to a queue or exchange.
pub fn is_denied(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ProtocolError(answer)
            if matches!(answer.kind(), AMQPErrorKind::Soft(AMQPSoftError::ACCESSREFUSED))
    )
}

/// Classifies the reply code and text with which the server has closed a channel.
fn refusal(kind: &AMQPSoftError, text: &str) -> Failure {
    let class = match kind {
        AMQPSoftError::NOTFOUND
        | AMQPSoftError::ACCESSREFUSED
        | AMQPSoftError::NOROUTE
        | AMQPSoftError::NOCONSUMERS
        | AMQPSoftError::RESOURCELOCKED => Class::Outage,
        // A message larger than `max_message_size` is a failed precondition too.
        AMQPSoftError::PRECONDITIONFAILED if !text.contains("is larger than") => Class::Transient,
        AMQPSoftError::CONTENTTOOLARGE | AMQPSoftError::PRECONDITIONFAILED => Class::Permanent,
    };
    failure(class, text)
}

/// A failure with the server's error text.
pub fn failure(class: Class, text: &str) -> Failure {
    Failure {
        class,
        text: format!("RabbitMQ: {text}"),
    }
}
