//! Maps the server's responses to the port's outcomes.

use fe2o3_amqp::connection::ConnectionStopReason;
use fe2o3_amqp::link::{LinkStateError, SendError, SenderAttachError, SessionStopReason};
use fe2o3_amqp::types::definitions::{AmqpError, Error, ErrorCondition, LinkError};
use fe2o3_amqp::types::messaging::Outcome;
use fe2o3_amqp::types::primitives::Symbol;
use outbox_core::Class;

/// What becomes of a message.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// The server has it.
    Taken,
    /// The server rejected it, with the failure's class and reason. [`Class::Outage`] applies to
    /// the whole address.
    Refused(Class, String),
    /// The server detached the link without an outcome for the message.
    Unlinked(String),
    /// The server is up, but this address does not respond.
    Silent,
    /// The connection is unusable.
    Disconnected(String),
}

/// Classifies the server's outcome for a message.
pub fn verdict(outcome: Outcome) -> Verdict {
    let (class, text) = match outcome {
        Outcome::Accepted(_) => return Verdict::Taken,
        Outcome::Rejected(rejected) => match rejected.error {
            Some(error) => (class(&error.condition), error_text(&error)),
            None => (Class::Transient, "rejected without a reason".to_owned()),
        },
        // RabbitMQ returns this for an unroutable message.
        Outcome::Released(_) => (
            Class::Outage,
            "released: the server did not accept the message".to_owned(),
        ),
        Outcome::Modified(modified) if modified.undeliverable_here == Some(true) => {
            (Class::Transient, "modified: undeliverable here".to_owned())
        }
        // Artemis can be configured to return this for a full address.
        Outcome::Modified(_) => (Class::Outage, "modified: not delivered".to_owned()),
    };
    Verdict::Refused(class, text)
}

/// Classifies a rejection by whether a retry may succeed.
fn class(condition: &ErrorCondition) -> Class {
    use AmqpError::{
        DecodeError, InvalidField, NotFound, ResourceDeleted, ResourceLimitExceeded,
        ResourceLocked, UnauthorizedAccess,
    };
    match condition {
        ErrorCondition::AmqpError(error) => match error {
            NotFound
            | UnauthorizedAccess
            | ResourceLimitExceeded
            | ResourceLocked
            | ResourceDeleted => Class::Outage,
            DecodeError | InvalidField => Class::Permanent,
            // Servers use the others both for a message and for the state of an address.
            _ => Class::Transient,
        },
        ErrorCondition::LinkError(LinkError::MessageSizeExceeded) => Class::Permanent,
        ErrorCondition::LinkError(_) => Class::Outage,
        ErrorCondition::Custom(name) => match name.strip_prefix("com.microsoft:") {
            Some("argument-error" | "argument-out-of-range") => Class::Permanent,
            Some("server-busy" | "entity-disabled" | "timeout" | "auth-failed") => Class::Outage,
            // ActiveMQ's `failed` can be anything.
            _ => Class::Transient,
        },
        _ => Class::Transient,
    }
}

/// Classifies a failure to send a message or to get its outcome.
pub fn unsent(error: &SendError) -> Verdict {
    let class = match error {
        SendError::LinkStateError(error) => return unlinked(error),
        SendError::Detached(error) => return Verdict::Unlinked(error.to_string()),
        SendError::MessageSizeExceeded(limit) => {
            let (size, limit) = (limit.size, limit.max_size);
            let text =
                format!("the message is {size} bytes with its headers, above the limit of {limit}");
            return Verdict::Refused(Class::Permanent, text);
        }
        SendError::MessageEncodeError => Class::Permanent,
        SendError::NonTerminalDeliveryState | SendError::IllegalDeliveryState => Class::Transient,
    };
    Verdict::Refused(class, error.to_string())
}

fn unlinked(error: &LinkStateError) -> Verdict {
    match error {
        LinkStateError::SessionStopped(reason) => Verdict::Disconnected(stopped(reason)),
        LinkStateError::RemoteDetachedWithError(error)
        | LinkStateError::RemoteClosedWithError(error) => Verdict::Unlinked(error_text(error)),
        other => Verdict::Unlinked(other.to_string()),
    }
}

/// Why there is no link to an address.
pub fn unattached(error: &SenderAttachError) -> Verdict {
    match error {
        SenderAttachError::SessionStopped(reason) => Verdict::Disconnected(stopped(reason)),
        SenderAttachError::SessionNotMapped => Verdict::Disconnected(error.to_string()),
        SenderAttachError::RemoteClosedWithError(error) => {
            Verdict::Refused(Class::Outage, error_text(error))
        }
        other => Verdict::Refused(Class::Outage, other.to_string()),
    }
}

/// Why a session or its connection is over.
pub fn stopped(reason: &SessionStopReason) -> String {
    match reason {
        SessionStopReason::EndedWithError(error)
        | SessionStopReason::RemoteEndedWithError(error)
        | SessionStopReason::ConnectionStopped(
            ConnectionStopReason::ClosedWithError(error)
            | ConnectionStopReason::RemoteClosedWithError(error),
        ) => error_text(error),
        SessionStopReason::RemoteEnded
        | SessionStopReason::ConnectionStopped(ConnectionStopReason::RemoteClosed) => {
            "the server closed the connection".to_owned()
        }
        SessionStopReason::Ended
        | SessionStopReason::ConnectionStopped(ConnectionStopReason::Closed) => {
            "the connection was lost".to_owned()
        }
    }
}

/// The server's error text.
pub fn error_text(error: &Error) -> String {
    let name = match &error.condition {
        ErrorCondition::AmqpError(error) => Symbol::from(error),
        ErrorCondition::ConnectionError(error) => Symbol::from(error),
        ErrorCondition::SessionError(error) => Symbol::from(error),
        ErrorCondition::LinkError(error) => Symbol::from(error),
        ErrorCondition::Custom(name) => name.clone(),
    };
    match &error.description {
        Some(text) => format!("{}: {text}", name.as_str()),
        None => name.0,
    }
}

#[cfg(test)]
mod tests {
    use fe2o3_amqp::types::messaging::{Accepted, Modified, Rejected, Released};

    use super::*;

    fn rejected(condition: impl Into<ErrorCondition>) -> Outcome {
        let error = Error::new(condition, "its words".to_owned(), None);
        Outcome::Rejected(Rejected { error: Some(error) })
    }

    #[test]
    fn only_accepted_is_sent_and_what_may_pass_later_burns_no_attempt() {
        let modified = |undeliverable_here| {
            Outcome::Modified(Modified {
                delivery_failed: Some(true),
                undeliverable_here,
                message_annotations: None,
            })
        };
        let custom = |name: &str| rejected(ErrorCondition::Custom(name.into()));
        assert_eq!(verdict(Outcome::Accepted(Accepted {})), Verdict::Taken);
        for (outcome, expected) in [
            (rejected(AmqpError::ResourceLimitExceeded), Class::Outage),
            (rejected(AmqpError::UnauthorizedAccess), Class::Outage),
            (rejected(AmqpError::NotAllowed), Class::Transient),
            (rejected(AmqpError::InvalidField), Class::Permanent),
            (custom("com.microsoft:argument-error"), Class::Permanent),
            (custom("com.microsoft:unheard-of"), Class::Transient),
            (rejected(LinkError::MessageSizeExceeded), Class::Permanent),
            (rejected(AmqpError::InternalError), Class::Transient),
            (custom("com.microsoft:server-busy"), Class::Outage),
            (custom("failed"), Class::Transient),
            (Outcome::Released(Released {}), Class::Outage),
            (modified(None), Class::Outage),
            (modified(Some(true)), Class::Transient),
        ] {
            let shown = format!("{outcome:?}");
            let Verdict::Refused(class, text) = verdict(outcome) else {
                panic!("{shown} is not sent");
            };
            assert_eq!(class, expected, "{shown}");
            assert!(
                !shown.contains("words") || text.ends_with(": its words"),
                "{text}"
            );
        }
    }
}
