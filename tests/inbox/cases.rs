//! What only this destination does.

use std::sync::Arc;
use std::time::Duration;

use outbox_broker_kit::conformance::cases::messages;
use outbox_broker_kit::conformance::{Relay, judge};
use outbox_broker_kit::testing::batch;
use outbox_core::{Class, Outcome, TOMBSTONE_HEADER};

use crate::stand::{Database, InboxStand};

pub async fn invalid_message_fails_alone<D: Database>(stand: &InboxStand<D>) {
    let mut sent = messages("orders", 1, 600, 20);
    let tombstone = Arc::new([(TOMBSTONE_HEADER.to_owned(), "true".to_owned())].into());
    for at in [0, 300, 301] {
        sent[at].headers = Some(Arc::clone(&tombstone));
    }
    let relay = Relay::new(stand.broker("invalid").await, 1);
    let failed = relay.send(sent.clone()).await;
    let mut failed: Vec<_> = failed.iter().map(|(m, f)| (m.seq, f.class)).collect();
    failed.sort_by_key(|(seq, _)| *seq);
    assert_eq!(failed, [1, 301, 302].map(|seq| (seq, Class::Permanent)));
    sent.retain(|message| message.headers.is_none());
    judge(&sent, &stand.queued("invalid").await, true);
}

pub async fn headers_cannot_change_id_topic_or_key<D: Database>(stand: &InboxStand<D>) {
    let mut sent = messages("orders", 1, 2, 1);
    let other = uuid::Uuid::now_v7().to_string();
    let headers = ["ce_id", "ce_topic", "ce_partitionkey"].map(|name| (name.into(), other.clone()));
    sent[0].headers = Some(Arc::new(headers.into()));
    sent[0].key = Some("'\\\r\n\u{1}é".into());
    sent[1].key = Some("".into());
    let relay = Relay::new(stand.broker("headers").await, 1);
    assert_eq!(relay.send(sent.clone()).await, []);
    let queued = stand.queued("headers").await;
    for message in sent {
        let found = queued.iter().find(|found| found.id == Some(message.id));
        let found = found.expect("queued under its own id");
        assert_eq!(found.topic.as_deref(), Some("orders"));
        assert_eq!(found.key.as_deref(), message.key.as_deref());
    }
}

pub async fn full_queue_is_no_outage_and_resumes<D: Database>(stand: &InboxStand<D>) {
    let broker = stand.broker("slow").await;
    let (mut rest, mut queued) = (messages("orders", 1, 12_000, 400), 0);
    // With a zero timeout, each call tries one part.
    loop {
        let mut batch = batch("slow", 1, rest.clone());
        batch.patience = Duration::ZERO;
        let outcomes = broker
            .publish(&batch)
            .await
            .into_result()
            .expect("no outage");
        let sent = outcomes.iter().take_while(|o| is_sent(o)).count();
        assert!(outcomes[sent..].iter().all(|o| *o == Outcome::Untried));
        if sent == 0 {
            break;
        }
        (rest, queued) = (rest.split_off(sent), queued + sent);
        assert!(!rest.is_empty(), "the queue has no limit");
    }
    assert!((10_000..=11_000).contains(&queued), "{queued}");
    broker.check().await.expect("a full queue passes the check");

    let waiting = batch("slow", 1, rest[..1].to_vec());
    let consuming = async {
        while stand.database.rows("slow").await.len() >= 10_000 {
            stand.database.consume("slow").await;
        }
    };
    let (answer, ()) = tokio::join!(broker.publish(&waiting), consuming);
    assert!(is_sent(&answer.outcomes[0]), "{answer:?}");
}

fn is_sent(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Sent { .. })
}
