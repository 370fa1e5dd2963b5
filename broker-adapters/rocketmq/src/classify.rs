//! What RocketMQ's refusals mean.

use outbox_core::Class;

use crate::grpc::{Fault, Unanswered};
use crate::proto::{OK, Status};

/// A failed request or message.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    pub blame: Blame,
    pub text: String,
}

/// The scope of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blame {
    /// One message.
    Message(Class),
    /// Every message for this topic.
    Topic,
    /// All messages: the service is unreachable, or rejects the login.
    Everybody,
}

impl From<Unanswered> for Refusal {
    fn from(unanswered: Unanswered) -> Self {
        let blame = match unanswered.fault {
            Fault::TooLarge => Blame::Message(Class::Permanent),
            Fault::Call => Blame::Message(Class::Outage),
            Fault::Connection => Blame::Everybody,
        };
        let text = format!("no response from RocketMQ: {}", unanswered.text);
        Self { blame, text }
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
            blame: blame(code, &status.message),
            text: format!("RocketMQ returned {code}: {}", status.message),
        }),
    }
}

/// Codes are HTTP's with two more digits. The proxy drops the broker's own codes, so a rejected
/// message also arrives as an internal error, and is recognised by its text.
fn blame(code: i32, text: &str) -> Blame {
    match code {
        // Authentication and authorization errors share this code.
        40_100 if !text.contains("no permission") => Blame::Everybody,
        40_200 => Blame::Everybody,
        // The topic is forbidden, missing or of the wrong type, or its broker does not respond.
        40_100 | 40_300..=40_499 | 40_014 | 50_400 => Blame::Topic,
        // Its characters, its size, its properties.
        40_002 | 40_004..=40_007 | 40_009 | 41_300..=41_302 | 43_100..=43_101 => {
            Blame::Message(Class::Permanent)
        }
        50_000..=50_001 if text.contains("message is illegal") => Blame::Message(Class::Permanent),
        // Throttling, a full disk or a lagging replica: none is permanent.
        40_800 | 42_900 | 50_000..=50_899 => Blame::Message(Class::Outage),
        _ => Blame::Message(Class::Transient),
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
            (40_100, "check signature failed.", Blame::Everybody),
            (40_100, denied, Blame::Topic),
            (40_402, "No topic route info in name server", Blame::Topic),
            (41_301, "", Blame::Message(Class::Permanent)),
            (50_001, illegal, Blame::Message(Class::Permanent)),
            (
                50_001,
                "service not available now",
                Blame::Message(Class::Outage),
            ),
            (40_000, "bad request", Blame::Message(Class::Transient)),
            (40_099, "unknown", Blame::Message(Class::Transient)),
            (42_900, "flow limit", Blame::Message(Class::Outage)),
        ] {
            assert_eq!(blame(code, text), expected, "{code} {text}");
        }
    }
}
