//! The optional capabilities that an adapter declares.

use outbox_core::{Outcome, Stopped};

use super::{created, messages};
use crate::conformance::{Relay, Stand, judge};
use crate::testing::batch;

/// For adapters that deduplicate, even when a different relay resends.
pub async fn a_repeated_message_is_stored_once<S: Stand>(stand: &S) {
    let topic = created(stand, "repeated").await;
    let sent = messages(&topic, 1, 300, 7);
    for epoch in [1, 2] {
        let relay = Relay::to(stand).await;
        assert!(
            relay.broker().capabilities().drops_duplicates,
            "leave the case out"
        );
        let answer = relay
            .broker()
            .publish(&batch("repeated", epoch, sent.clone()))
            .await;
        assert_eq!(answer.stopped, None);
        assert!(
            answer
                .outcomes
                .iter()
                .all(|outcome| matches!(outcome, Outcome::Sent { .. }))
        );
    }
    judge(&sent, &stand.read(&topic, sent.len()).await, true);
}

/// For adapters that fence: a relay that was frozen while another one took over.
pub async fn an_older_epoch_is_shut_out<S: Stand>(stand: &S) {
    let topic = created(stand, "fenced").await;
    let (old, new) = (Relay::to(stand).await, Relay::to(stand).await);
    assert!(old.broker().capabilities().fences, "leave the case out");
    let mut sent = messages(&topic, 1, 30, 3);
    let late = sent.split_off(20);
    let newer = sent.split_off(10);
    let first = old
        .broker()
        .publish(&batch("fenced", 1, sent.clone()))
        .await;
    assert_eq!(first.stopped, None);
    let second = new
        .broker()
        .publish(&batch("fenced", 2, newer.clone()))
        .await;
    assert_eq!(second.stopped, None);
    for _ in 0..2 {
        // Neither a retry nor a new connection gets past the epoch fence.
        for broker in [old.broker(), Relay::to(stand).await.broker()] {
            let refused = broker.publish(&batch("fenced", 1, late.clone())).await;
            assert!(
                matches!(refused.stopped, Some(Stopped::Fenced { .. })),
                "{refused:?}"
            );
        }
    }
    sent.extend(newer);
    let still = messages(&topic, 21, 10, 3);
    let third = new
        .broker()
        .publish(&batch("fenced", 2, still.clone()))
        .await;
    assert_eq!(third.stopped, None, "whoever leads goes on");
    sent.extend(still);
    judge(&sent, &stand.read(&topic, sent.len()).await, true);
}
