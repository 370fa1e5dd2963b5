//! The reason codes of acknowledgements in the port's terms.

use outbox_core::Class;
use rumqttc::mqttbytes::Error as PacketError;
use rumqttc::{ConnectionError, DisconnectReasonCode, PubAckReason, PubRecReason, StateError};

/// The reason code "Packet too large".
const PACKET_TOO_LARGE: u8 = 0x95;

/// Sizes in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    /// Of the payload.
    pub payload: usize,
    /// Of the whole packet.
    pub packet: usize,
}

/// Returns whether `error` proves that a message of `size` exceeds the server's limit.
///
/// The server does not name the message. If any is too large, then so is the `largest` one that was
/// sent on the connection.
pub fn is_too_large(error: &ConnectionError, size: Size, largest: Size) -> bool {
    match error {
        // Mosquitto's `message_size_limit`. MQTT does not allow this code in an acknowledgement, so
        // the client ends the connection.
        ConnectionError::MqttState(StateError::Deserialization(
            PacketError::InvalidConnectReturnCode(PACKET_TOO_LARGE),
        )) => size.payload == largest.payload,
        ConnectionError::MqttState(StateError::ServerDisconnect {
            reason_code: DisconnectReasonCode::PacketTooLarge,
            ..
        }) => size.packet == largest.packet,
        _ => false,
    }
}

/// The server's response to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It accepted the message.
    Taken,
    /// It dropped the message, because the topic has no subscriber.
    NoSubscriber,
    /// It rejected the message, with the failure's class and reason.
    Refused(Class, &'static str),
}

/// The response to a message of QoS 1.
pub fn acknowledged(reason: PubAckReason) -> Verdict {
    use Class::{Outage, Permanent, Transient};
    match reason {
        PubAckReason::Success => Verdict::Taken,
        PubAckReason::NoMatchingSubscribers => Verdict::NoSubscriber,
        PubAckReason::NotAuthorized => Verdict::Refused(Outage, "not authorized"),
        PubAckReason::QuotaExceeded => Verdict::Refused(Outage, "quota exceeded"),
        PubAckReason::TopicNameInvalid => Verdict::Refused(Permanent, "topic name invalid"),
        PubAckReason::PayloadFormatInvalid => Verdict::Refused(Permanent, "payload format invalid"),
        PubAckReason::PacketIdentifierInUse => {
            Verdict::Refused(Transient, "packet identifier in use")
        }
        PubAckReason::UnspecifiedError => Verdict::Refused(Transient, "unspecified error"),
        PubAckReason::ImplementationSpecificError => {
            Verdict::Refused(Transient, "implementation specific error")
        }
    }
}

/// The first response to a message of QoS 2, which has the same reasons.
pub fn received(reason: PubRecReason) -> Verdict {
    acknowledged(match reason {
        PubRecReason::Success => PubAckReason::Success,
        PubRecReason::NoMatchingSubscribers => PubAckReason::NoMatchingSubscribers,
        PubRecReason::UnspecifiedError => PubAckReason::UnspecifiedError,
        PubRecReason::ImplementationSpecificError => PubAckReason::ImplementationSpecificError,
        PubRecReason::NotAuthorized => PubAckReason::NotAuthorized,
        PubRecReason::TopicNameInvalid => PubAckReason::TopicNameInvalid,
        PubRecReason::PacketIdentifierInUse => PubAckReason::PacketIdentifierInUse,
        PubRecReason::QuotaExceeded => PubAckReason::QuotaExceeded,
        PubRecReason::PayloadFormatInvalid => PubAckReason::PayloadFormatInvalid,
    })
}
