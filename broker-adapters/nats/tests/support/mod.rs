//! Reads streams with the plain client.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, pull};
use async_nats::jetstream::stream::ConsumerErrorKind;
use async_nats::jetstream::{self, stream};
use futures_util::StreamExt;
use outbox_broker_kit::Opened;
use outbox_nats::headers::opened;

const LOOK_EVERY: Duration = Duration::from_millis(20);
/// What is not there by then is lost.
const THERE_WITHIN: Duration = Duration::from_secs(30);

/// Names of streams have no dots.
pub fn name(topic: &str) -> String {
    topic.replace('.', "-")
}

/// A stream for one topic that rejects what it has no room for.
pub fn config(topic: &str, max_bytes: i64) -> stream::Config {
    stream::Config {
        name: name(topic),
        subjects: vec![topic.to_owned()],
        discard: stream::DiscardPolicy::New,
        max_bytes,
        ..Default::default()
    }
}

/// Everything in a stream, once there are `count` different messages, or should be.
pub async fn read(streams: &jetstream::Context, stream: &str, count: usize) -> Vec<Opened> {
    let reader = pull::Config {
        deliver_policy: DeliverPolicy::All,
        ack_policy: AckPolicy::None,
        ..Default::default()
    };
    let began = Instant::now();
    let reader = loop {
        match streams
            .create_consumer_on_stream(reader.clone(), stream)
            .await
        {
            Ok(reader) => break reader,
            // A cluster whose leader was killed responds once it has a new one.
            Err(error)
                if error.kind() == ConsumerErrorKind::TimedOut
                    && began.elapsed() < THERE_WITHIN => {}
            Err(error) => panic!("no consumer: {error}"),
        }
    };
    let (mut read, mut ids) = (Vec::new(), HashSet::new());
    loop {
        let before = read.len();
        let mut messages = reader
            .fetch()
            .max_messages(1_000)
            .messages()
            .await
            .expect("messages");
        while let Some(message) = messages.next().await {
            let message = message.expect("a message");
            let opened = opened(message.headers.as_ref(), message.payload.clone());
            ids.insert(opened.id);
            read.push(opened);
        }
        let is_lost = began.elapsed() > THERE_WITHIN;
        if (ids.len() >= count || is_lost) && read.len() == before {
            return read;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
