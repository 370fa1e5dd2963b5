//! What Google's errors mean.

use std::error::Error;

use tonic::{Code, Status};

/// A failed request or message.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    pub code: Code,
    pub text: String,
}

/// The scope of a failed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Possibly one of its messages.
    Message,
    /// Every message for its topic.
    Topic,
    /// All messages: the service is unreachable, or rejects the login.
    AllMessages,
}

impl Refusal {
    /// There was no response from Google.
    pub fn outage(text: String) -> Self {
        let code = Code::Unavailable;
        Self { code, text }
    }

    /// Returns whether a message or an attribute is too large. Any other invalid argument may be
    /// the topic's fault, such as a wrong schema.
    pub fn is_about_size(&self) -> bool {
        let text = &self.text;
        ["too large", "too long", "too many"]
            .iter()
            .any(|words| text.contains(words))
    }

    pub fn scope(&self) -> Scope {
        match self.code {
            // Its size, its attributes, or that it does not fit its topic's schema.
            Code::InvalidArgument | Code::OutOfRange => Scope::Message,
            // It is missing, we may not publish there, or the key that encrypts it is disabled.
            Code::NotFound | Code::PermissionDenied | Code::FailedPrecondition => Scope::Topic,
            // Quotas apply to the whole project, and the other codes are service failures.
            _ => Scope::AllMessages,
        }
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        if let Some(mut cause) = status.source() {
            // The client says this, and not Google. The outer errors only say that something
            // failed.
            while let Some(source) = cause.source() {
                cause = source;
            }
            return Self::outage(format!("no response from Pub/Sub: {cause}"));
        }
        let (code, text) = (status.code(), status.message());
        let colon = if text.is_empty() { "" } else { ": " };
        Self {
            code,
            text: format!("Pub/Sub returned {code:?}{colon}{text}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_size_is_certainly_about_the_message() {
        let is_certain = |text| Refusal::from(Status::invalid_argument(text)).is_about_size();
        assert!(is_certain("The value for request_size is too large."));
        assert!(!is_certain("Message failed schema validation."));
    }
}
