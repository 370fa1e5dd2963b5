//! What an error of the client means.

use outbox_core::{Class, Failure};
use rdkafka::types::RDKafkaErrorCode as Code;

/// What an error says about a message, and about others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing about this message: the producer stopped before it, and it goes again.
    Untold,
    /// Alone or with others it is more than the server takes at once.
    TooLarge,
    /// It is illegal, or another one of its batch is: not every server says which.
    Illegal,
    /// It failed itself.
    Message(Class),
    /// Its topic takes nothing for now.
    Topic,
    /// The server takes nothing from us.
    Server,
    /// A newer producer of our name has begun.
    Fenced,
}

/// Codes are not exhaustive by librdkafka's own word. One that is not here is a failure that may pass.
pub(crate) fn classify(code: Code) -> Verdict {
    match code {
        Code::Fatal
        | Code::GaplessGuarantee
        | Code::Inconsistent
        | Code::InvalidDifferentRecord
        | Code::OutOfOrderSequenceNumber
        | Code::PurgeInflight
        | Code::PurgeQueue
        | Code::Retry
        | Code::State
        | Code::UnknownProducerId => Verdict::Untold,
        Code::InvalidMessageSize | Code::MessageBatchTooLarge | Code::MessageSizeTooLarge => {
            Verdict::TooLarge
        }
        Code::InvalidRecord => Verdict::Illegal,
        Code::InvalidTopic => Verdict::Message(Class::Permanent),
        // The timestamp is the relay's clock and the format is the topic's setting: every message
        // to the topic would fail alike.
        Code::InvalidTimestamp
        | Code::UnsupportedForMessageFormat
        | Code::UnsupportedCompressionType
        | Code::InvalidRequiredAcks
        | Code::BrokerNotAvailable
        | Code::NotLeaderForPartition
        | Code::ReplicaNotAvailable
        | Code::RequestTimedOut
        | Code::ThrottlingQuotaExceeded
        | Code::KafkaStorageError
        | Code::LeaderNotAvailable
        | Code::NotEnoughReplicas
        | Code::NotEnoughReplicasAfterAppend
        | Code::PolicyViolation
        | Code::TopicAuthorizationFailed
        | Code::UnknownPartition
        | Code::UnknownTopic
        | Code::UnknownTopicOrPartition => Verdict::Topic,
        Code::AllBrokersDown
        | Code::Authentication
        | Code::BrokerTransportFailure
        | Code::ClusterAuthorizationFailed
        | Code::Resolve
        | Code::SaslAuthenticationFailed
        | Code::SSL
        | Code::TransactionalIdAuthorizationFailed
        | Code::UnsupportedFeature
        | Code::UnsupportedSASLMechanism
        | Code::UnsupportedVersion => Verdict::Server,
        Code::Fenced
        | Code::InvalidProducerEpoch
        | Code::ProducerFenced
        | Code::TransactionCoordinatorFenced => Verdict::Fenced,
        _ => Verdict::Message(Class::Transient),
    }
}

/// Describes why a topic accepts no messages.
pub(crate) fn topic_problem(code: Code) -> String {
    match code {
        Code::UnknownTopic | Code::UnknownTopicOrPartition => format!(
            "the topic does not exist in Kafka: {code}. Hint: create it, because the relay does \
             not create topics"
        ),
        _ => code.to_string(),
    }
}

/// A failure in the server's own words.
pub(crate) fn failure(class: Class, text: impl std::fmt::Display) -> Failure {
    Failure {
        class,
        text: text.to_string(),
    }
}
