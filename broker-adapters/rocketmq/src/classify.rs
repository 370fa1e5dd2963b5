//! What RocketMQ's refusals mean.

use outbox_core::Class;

use crate::grpc::{Fault, Unanswered};
use crate::proto::{OK, Status};

/// A failed request or message.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    pub scope: Scope,
    pub text: String,
}

/// The scope of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// One message.
    Message(Class),
    /// Every message for this topic.
    Topic,
    /// All messages: the service is unreachable, or rejects the login.
    AllMessages,
}

impl From<Unanswered> for Refusal {
    fn from(unanswered: Unanswered) -> Self {
        let scope = match unanswered.fault {
            Fault::TooLarge => Scope::Message(Class::Permanent),
            Fault::Call => Scope::Message(Class::Outage),
            Fault::Connection => Scope::AllMessages,
        };
        let text = format!("no response from RocketMQ: {}", unanswered.text);
        Self { scope, text }
    }
}

/// Checks that a response's status is a success.
///
/// # Errors
/// The server's error text.
pub fn done(status: Option<Status>) -> Result<(), Refusal> {
    let status = status.unwrap_or_default();
    match status.code {
        OK => Ok(()),
        code => Err(Refusal {
            scope: scope(code, &status.message),
            text: format!("RocketMQ returned {code}: {}", status.message),
        }),
    }
}

/// Codes are HTTP's with two more digits. The proxy drops the broker's own codes, so a rejected
/// message also arrives as an internal error, and is recognised by its text.
fn scope(code: i32, text: &str) -> Scope {
    match code {
        // Authentication and authorization errors share this code.
        40_100 if !text.contains("no permission") => Scope::AllMessages,
        40_200 => Scope::AllMessages,
        // The topic is forbidden, missing or of the wrong type, or its broker does not respond.
        40_100 | 40_300..=40_499 | 40_014 | 50_400 => Scope::Topic,
        // Its characters, its size, its properties.
        40_002 | 40_004..=40_007 | 40_009 | 41_300..=41_302 | 43_100..=43_101 => {
            Scope::Message(Class::Permanent)
        }
        50_000..=50_001 if text.contains("message is illegal") => Scope::Message(Class::Permanent),
        // Throttling, a full disk or a lagging replica: none is permanent.
        40_800 | 42_900 | 50_000..=50_899 => Scope::Message(Class::Outage),
        _ => Scope::Message(Class::Transient),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_says_whom_it_concerns_and_sometimes_only_its_text_does() {
        let denied = "User:relay has no permission to access Topic:orders from 10.0.0.7";
        let illegal = "the message is illegal, maybe msg body or properties length not matched";
        for (code, text, expected) in [
            (40_100, "check signature failed.", Scope::AllMessages),
            (40_100, denied, Scope::Topic),
            (40_402, "No topic route info in name server", Scope::Topic),
            (41_301, "", Scope::Message(Class::Permanent)),
            (50_001, illegal, Scope::Message(Class::Permanent)),
            (
                50_001,
                "service not available now",
                Scope::Message(Class::Outage),
            ),
            (40_000, "bad request", Scope::Message(Class::Transient)),
            (40_099, "unknown", Scope::Message(Class::Transient)),
            (42_900, "flow limit", Scope::Message(Class::Outage)),
        ] {
            assert_eq!(scope(code, text), expected, "{code} {text}");
        }
    }
}
