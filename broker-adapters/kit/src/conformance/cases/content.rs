//! What arrives is what was enqueued.

use std::sync::Arc;

use bytes::Bytes;
use outbox_core::{Headers, Pending};

use super::{created, messages};
use crate::conformance::{Relay, Stand, judge};
use crate::testing::{batch, pending};
use crate::{Format, Opened};

/// Arbitrary bytes, an empty payload, the largest payload, 64 headers, and non-Latin text.
pub async fn bytes_headers_and_id_arrive_unchanged<S: Stand>(stand: &S) {
    let topic = created(stand, "bytes").await;
    let many = (0..60).map(|n| {
        (
            format!("x-header-{n}"),
            format!("{n} é 漢字 \"quoted\", a=b; c"),
        )
    });
    let known = [
        (
            "traceparent",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ),
        ("ce_type", "com.example.placed"),
        ("ce_source", "/shop/1"),
        ("ce_subject", "42"),
    ];
    let known = known.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let headers: Headers = many.chain(known).collect();
    let body = |seq, payload: Bytes, content_type: &str| Pending {
        payload,
        content_type: content_type.into(),
        ..pending(seq, &topic, Some("clé 漢"))
    };
    let sent = vec![
        body(1, (0..=255).collect(), "application/octet-stream"),
        body(2, Bytes::new(), "text/plain"),
        body(3, vec![0xa5; S::LARGEST].into(), "application/octet-stream"),
        body(4, "{\"name\":\"Zoë 漢字\"}".into(), "application/json"),
        Pending {
            headers: Some(Arc::new(headers)),
            ..body(5, "{}".into(), "application/json; charset=utf-8")
        },
        pending(6, &topic, None),
    ];
    let failed = Relay::to(stand).await.send(sent.clone()).await;
    assert!(failed.is_empty(), "{failed:?}");
    let stored = stand.read(&topic, sent.len()).await;
    judge(&sent, &stored, true);
    for message in &sent {
        let stored = stored.iter().find(|stored| stored.id == Some(message.id));
        expect_same(message, stored.expect("the judge has seen it"));
    }
}

fn expect_same(message: &Pending, stored: &Opened) {
    let seq = message.seq;
    assert!(
        message.payload == stored.payload,
        "payload of {seq} changed"
    );
    assert_eq!(
        stored.content_type.as_deref(),
        Some(&*message.content_type),
        "{seq}"
    );
    assert_eq!(stored.key.as_deref(), message.key.as_deref(), "{seq}");
    assert_eq!(stored.topic.as_deref(), Some(&*message.topic), "{seq}");
    assert_eq!(stored.time, Some(message.created_at), "{seq}");
    assert_eq!(
        stored.headers,
        message.headers.as_deref().cloned().unwrap_or_default(),
        "{seq}"
    );
}

/// Two messages with the same id are both delivered. A user's header neither controls the server
/// nor overrides the outbox's attributes. A key may be any text.
pub async fn what_a_writer_chooses_changes_no_delivery<S: Stand>(stand: &S) {
    const HEADERS: [&str; 12] = [
        "CC",
        "BCC",
        "ce_id",
        "ce_topic",
        "ce_partitionkey",
        "id",
        "Nats-Rollup",
        "Nats-Msg-Id",
        "_AMQ_DUPL_ID",
        "AMQ_SCHEDULED_DELAY",
        "Content-Length",
        "Idempotency-Key",
    ];
    const KEYS: [&str; 6] = [
        "\r\nx: y",
        "\u{1}",
        "\u{fdd0}\u{85}",
        "$JS.API.INFO",
        "a/../#/+",
        " ",
    ];
    let topic = created(stand, "chosen").await;
    let mut sent = messages(&topic, 1, 2 + 2 * HEADERS.len() + KEYS.len(), 40);
    sent[1].id = sent[0].id;
    let headers = HEADERS.iter().chain(&HEADERS);
    for (message, name) in sent[2..].iter_mut().zip(headers) {
        message.headers = Some(Arc::new([((*name).to_owned(), "1".to_owned())].into()));
    }
    for (message, key) in sent.iter_mut().rev().zip(KEYS) {
        message.key = Some(key.into());
    }
    assert_eq!(Relay::to(stand).await.send(sent.clone()).await, []);
    // `read` counts distinct ids.
    let stored = stand.read(&topic, sent.len() - 1).await;
    for message in &sent {
        let found = stored
            .iter()
            .find(|stored| stored.payload == message.payload);
        let found = found.unwrap_or_else(|| panic!("{message:?} is not there"));
        assert_eq!(found.id, Some(message.id));
        assert_eq!(found.topic.as_deref(), Some(&*message.topic));
        let key = message.key.as_deref().unwrap_or_default();
        // Some transports write other characters in their own way.
        if !key.contains(|c: char| c.is_control() || c == '\u{fdd0}') {
            assert_eq!(found.key.as_deref(), Some(key));
        }
    }
}

/// One JSON document, as `format = "structured"` asks for.
pub async fn a_structured_event_reads_back<S: Stand>(stand: &S) {
    let topic = created(stand, "structured").await;
    let format = (Format::OPTION.name.to_owned(), "structured".to_owned());
    let address = stand
        .address(crate::conformance::PASSWORD)
        .with_options([format]);
    let address = address.expect("the stand's address says no format");
    let endpoint = (stand.adapter().configure)(&address).expect("every adapter has the option");
    let broker = endpoint.broker().await.expect("the broker can be opened");
    let sent = messages(&topic, 1, 3, 1);
    let answer = broker.publish(&batch("structured", 1, sent.clone())).await;
    assert_eq!(answer.stopped, None);
    let stored = stand.read(&topic, sent.len()).await;
    judge(&sent, &stored, true);
    expect_same(&sent[0], &stored[0]);
}

/// With `format = "raw"`, the broker gets the payload, the message's own headers and its id.
///
/// Not in [`ALL`](super::ALL), because an adapter need not have this format.
pub async fn raw_format_adds_only_the_id<S: Stand>(stand: &S) {
    let topic = created(stand, "raw").await;
    let format = (Format::OPTION.name.to_owned(), "raw".to_owned());
    let address = stand.address(crate::conformance::PASSWORD);
    let address = address.with_options([format]).expect("no format is set");
    let endpoint = (stand.adapter().configure)(&address).expect("the adapter has the format");
    let broker = endpoint.broker().await.expect("the broker can be opened");
    let headers = [("x-tenant", "50%25 é"), ("ce_subject", "42")];
    let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut sent = messages(&topic, 1, 3, 1);
    sent[1].headers = Some(Arc::new(headers.into()));
    sent[2].payload = (0..=255).collect();
    let answer = broker.publish(&batch("raw", 1, sent.clone())).await;
    assert_eq!(answer.stopped, None);
    let stored = stand.read(&topic, sent.len()).await;
    judge(&sent, &stored, true);
    for (message, stored) in sent.iter().zip(stored) {
        let own = message.headers.as_deref().cloned().unwrap_or_default();
        assert_eq!(stored.payload, message.payload);
        assert_eq!(stored.headers, own);
        assert_eq!((stored.topic, stored.time), (None, None));
    }
}
