//! Headers and expiry as native AMQP properties.

use std::sync::Arc;

use chrono::{TimeDelta, Utc};
use outbox_broker_kit::conformance::cases::created;
use outbox_broker_kit::conformance::{Relay, Stand};
use outbox_broker_kit::testing::pending;
use outbox_core::Pending;

use crate::stand::Running;

/// `reply_to` is the server's name for the queue `replies`.
pub async fn headers_become_properties(stand: &impl Stand, running: &Running, reply_to: &str) {
    let topic = created(stand, "properties").await;
    let message = |seq, headers: &[(&str, &str)], expires_in| {
        let headers = headers
            .iter()
            .map(|&(name, value)| (name.into(), value.into()));
        Pending {
            headers: Some(Arc::new(headers.collect())),
            expires_at: Some(Utc::now() + expires_in),
            ..pending(seq, &topic, Some("k"))
        }
    };
    let (hour, year) = (TimeDelta::hours(1), TimeDelta::days(365));
    let valid = [
        ("priority", "7"),
        ("reply-to", "replies"),
        ("correlation-id", "c-1"),
    ];
    let mut sent = vec![message(1, &valid, hour)];
    for (seq, address) in (2..).zip([" ", "queue://", "a?b=%", ","]) {
        sent.push(message(
            seq,
            &[("priority", "high"), ("reply-to", address)],
            year,
        ));
    }
    assert_eq!(Relay::to(stand).await.send(sent.clone()).await, []);

    let stored = running.client().await.take(&topic).await;
    assert_eq!(stored.len(), sent.len());
    for (sent, stored) in sent.iter().zip(stored) {
        let header = stored.header.expect("a header");
        let properties = stored.properties.expect("properties");
        let expires = properties.absolute_expiry_time.map(|at| at.milliseconds());
        assert_eq!(expires, sent.expires_at.map(|at| at.timestamp_millis()));
        let own = stored.application_properties.expect("headers").0;
        assert!(own.keys().any(|name| name == "reply-to"));
        if sent.seq == 1 {
            assert_eq!(header.priority.0, 7);
            assert!(
                matches!(header.ttl, Some(3_000_000..=3_600_000)),
                "{header:?}"
            );
            assert_eq!(properties.reply_to.as_deref(), Some(reply_to));
            assert_eq!(properties.correlation_id, Some("c-1".to_owned().into()));
        } else {
            assert_eq!((header.priority.0, properties.reply_to), (4, None));
        }
    }
    // The highest priority is above those of JMS, and the server must still accept it.
    let highest = vec![message(9, &[("priority", "255")], hour)];
    assert_eq!(Relay::to(stand).await.send(highest).await, []);
}
