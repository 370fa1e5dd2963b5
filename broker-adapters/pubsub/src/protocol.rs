//! The messages of Pub/Sub's protocol, as far as we speak it: `google/pubsub/v1/pubsub.proto`, and
//! one of `google/iam/v1/iam_policy.proto`. Written by hand, since generating them would need a
//! compiler on every machine.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;

/// A call that takes longer is ended by the server.
pub const TIME_MAX: Duration = Duration::from_secs(20);

/// An RPC, with its request and response types.
pub trait Call: Message + Default + 'static {
    /// Its path.
    const PATH: &'static str;
    /// The longest silence of a healthy server.
    const SILENCE_MAX: Duration = Duration::from_secs(5);
    /// What comes back.
    type Answer: Message + Default + 'static;
}

#[derive(Clone, PartialEq, Message)]
pub struct PubsubMessage {
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    #[prost(map = "string, string", tag = "2")]
    pub attributes: HashMap<String, String>,
    #[prost(string, tag = "3")]
    pub message_id: String,
    #[prost(string, tag = "5")]
    pub ordering_key: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Publish {
    #[prost(string, tag = "1")]
    pub topic: String,
    /// Each is a [`PubsubMessage`]. On the wire that is the same, and one that is sent again is not
    /// encoded again.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub messages: Vec<Bytes>,
}

/// A response whose fields are ignored.
#[derive(Clone, PartialEq, Message)]
pub struct Nothing {}

impl Call for Publish {
    const PATH: &'static str = "/google.pubsub.v1.Publisher/Publish";
    type Answer = Nothing;
}

#[derive(Clone, PartialEq, Message)]
pub struct GetTopic {
    #[prost(string, tag = "1")]
    pub topic: String,
}

impl Call for GetTopic {
    const PATH: &'static str = "/google.pubsub.v1.Publisher/GetTopic";
    type Answer = Nothing;
}

#[derive(Clone, PartialEq, Message)]
pub struct TestIamPermissions {
    #[prost(string, tag = "1")]
    pub resource: String,
    #[prost(string, repeated, tag = "2")]
    pub permissions: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Permissions {
    #[prost(string, repeated, tag = "1")]
    pub permissions: Vec<String>,
}

impl Call for TestIamPermissions {
    const PATH: &'static str = "/google.iam.v1.IAMPolicy/TestIamPermissions";
    type Answer = Permissions;
}

#[derive(Clone, PartialEq, Message)]
pub struct Pull {
    #[prost(string, tag = "1")]
    pub subscription: String,
    #[prost(int32, tag = "3")]
    pub max_messages: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Pulled {
    #[prost(message, repeated, tag = "1")]
    pub received_messages: Vec<ReceivedMessage>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ReceivedMessage {
    #[prost(string, tag = "1")]
    pub ack_id: String,
    #[prost(message, optional, tag = "2")]
    pub message: Option<PubsubMessage>,
}

impl Call for Pull {
    const PATH: &'static str = "/google.pubsub.v1.Subscriber/Pull";
    /// A pull can wait all of `TIME_MAX` for messages, so allow 5 s more.
    const SILENCE_MAX: Duration = TIME_MAX.saturating_add(Duration::from_secs(5));
    type Answer = Pulled;
}

#[derive(Clone, PartialEq, Message)]
pub struct Acknowledge {
    #[prost(string, tag = "1")]
    pub subscription: String,
    #[prost(string, repeated, tag = "2")]
    pub ack_ids: Vec<String>,
}

impl Call for Acknowledge {
    const PATH: &'static str = "/google.pubsub.v1.Subscriber/Acknowledge";
    type Answer = Nothing;
}

#[derive(Clone, PartialEq, Message)]
pub struct ModifyAckDeadline {
    #[prost(string, tag = "1")]
    pub subscription: String,
    #[prost(int32, tag = "3")]
    pub ack_deadline_seconds: i32,
    #[prost(string, repeated, tag = "4")]
    pub ack_ids: Vec<String>,
}

impl Call for ModifyAckDeadline {
    const PATH: &'static str = "/google.pubsub.v1.Subscriber/ModifyAckDeadline";
    type Answer = Nothing;
}
