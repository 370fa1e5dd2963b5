//! What Amazon's errors mean.

use std::error::Error;
use std::fmt::Debug;
use std::time::Duration;

use aws_sdk_sqs::error::{BuildError, ProvideErrorMetadata, SdkError};
use outbox_core::Class;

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
    /// Every message for this queue or topic.
    Place,
    /// All messages: the service is unreachable, or rejects the login.
    AllMessages,
}

impl Refusal {
    /// Classifies an error of the SQS or SNS client.
    pub fn of<E, R>(error: &SdkError<E, R>) -> Self
    where
        E: ProvideErrorMetadata + Error + 'static,
        R: Debug + 'static,
    {
        if let SdkError::ServiceError(answer) = error
            && let Some(code) = answer.err().code()
        {
            return Self::by_code(code, answer.err().message().unwrap_or_default());
        }
        // The outer errors only say that something failed.
        let mut cause: &dyn Error = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self {
            scope: Scope::AllMessages,
            text: format!("no response from AWS: {cause}"),
        }
    }

    /// There was no response within `timeout`.
    pub fn timed_out(timeout: Duration) -> Self {
        Self {
            scope: Scope::AllMessages,
            text: format!("no response from AWS within {timeout:.0?}"),
        }
    }

    /// With the name of the queue or topic, which Amazon leaves out.
    pub fn at(self, name: &str) -> Self {
        match self.scope {
            Scope::Place => Self {
                text: format!("{name:?}: {}", self.text),
                ..self
            },
            Scope::Message(_) | Scope::AllMessages => self,
        }
    }

    /// The client could not build the request.
    pub fn unbuilt(error: &BuildError) -> Self {
        Self {
            scope: Scope::Message(Class::Permanent),
            text: error.to_string(),
        }
    }

    /// Classifies the error code of a request or of one message.
    pub fn by_code(code: &str, message: &str) -> Self {
        let colon = if message.is_empty() { "" } else { ": " };
        Self {
            scope: scope(code, message),
            text: format!("AWS returned {code}{colon}{message}"),
        }
    }
}

/// Codes have several spellings: those of older protocols begin with `AWS.SimpleQueueService.`,
/// some end with `Exception`.
fn scope(code: &str, message: &str) -> Scope {
    let name = code.rsplit('.').next().unwrap_or(code);
    match name.strip_suffix("Exception").unwrap_or(name) {
        "InvalidMessageContents" | "BatchRequestTooLong" => Scope::Message(Class::Permanent),
        "InvalidAttributeValue"
        | "InvalidParameterValue"
        | "InvalidParameter"
        | "ParameterValueInvalid"
        | "ValidationError" => parameter(message),
        // The target is missing or throttled, or access to it or its KMS key is denied.
        "QueueDoesNotExist"
        | "NonExistentQueue"
        | "NotFound"
        | "QueueDeletedRecently"
        | "AccessDenied"
        | "AuthorizationError"
        | "UnsupportedOperation"
        | "RequestThrottled"
        | "Throttling"
        | "Throttled"
        | "OverLimit" => Scope::Place,
        _ if code.to_ascii_lowercase().starts_with("kms") => Scope::Place,
        // Authentication failed, or the service has an internal error.
        "InvalidClientTokenId"
        | "UnrecognizedClient"
        | "SignatureDoesNotMatch"
        | "InvalidSignature"
        | "RequestExpired"
        | "InvalidSecurity"
        | "IncompleteSignature"
        | "MissingAuthenticationToken"
        | "ExpiredToken"
        | "OptInRequired"
        | "InternalError"
        | "InternalFailure"
        | "ServiceUnavailable" => Scope::AllMessages,
        _ => Scope::Message(Class::Transient),
    }
}

/// These codes also cover the address and the queue's settings, so only the text can show that the
/// message is at fault.
fn parameter(message: &str) -> Scope {
    let message = message.to_ascii_lowercase();
    let mentions = |words: &[&str]| words.iter().any(|word| message.contains(word));
    if mentions(&["topicarn"]) {
        // Names are validated before they are sent, so the partition, region or account is wrong.
        Scope::AllMessages
    } else if mentions(&["must be shorter than", "too long", "toolong"]) {
        Scope::Message(Class::Permanent)
    } else {
        Scope::Message(Class::Transient)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_means_the_same_in_every_spelling() {
        for (code, expected) in [
            ("AWS.SimpleQueueService.NonExistentQueue", Scope::Place),
            ("QueueDoesNotExist", Scope::Place),
            ("AccessDeniedException", Scope::Place),
            ("KMS.DisabledException", Scope::Place),
            ("KmsThrottled", Scope::Place),
            (
                "AWS.SimpleQueueService.BatchRequestTooLong",
                Scope::Message(Class::Permanent),
            ),
            ("ExpiredTokenException", Scope::AllMessages),
            ("SomethingNew", Scope::Message(Class::Transient)),
        ] {
            assert_eq!(scope(code, ""), expected, "{code}");
        }
    }

    #[test]
    fn invalid_parameter_is_permanent_only_for_the_size() {
        let (permanent, unknown) = (Class::Permanent, Class::Transient);
        for (text, expected) in [
            (
                "Invalid parameter: Message too long",
                Scope::Message(permanent),
            ),
            (
                "Message must be shorter than 262144 bytes.",
                Scope::Message(permanent),
            ),
            ("Invalid parameter: TopicArn", Scope::AllMessages),
            (
                "The request include parameter that is not valid",
                Scope::Message(unknown),
            ),
        ] {
            assert_eq!(scope("InvalidParameter", text), expected, "{text}");
        }
    }
}
