//! A rejected message delays no other.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use outbox_core::{Attempt, Broker, CheckError, Class, Outcome, Pending};
use tokio::time::timeout;

use super::{created, fresh, messages};
use crate::Address;
use crate::conformance::{PASSWORD, Refusal, Relay, Stand, judge};
use crate::testing::batch;

/// How long a broker may take to reject a login.
const REJECTED_WITHIN: Duration = Duration::from_secs(12);

/// A thousand messages of twenty keys, with some in the middle that no server takes.
pub async fn messages_of_a_key_keep_their_order<S: Stand>(stand: &S) {
    let topic = created(stand, "order").await;
    let mut sent = messages(&topic, 1, 1_000, 20);
    for n in [300, 301, 640] {
        sent[n].payload = vec![0; S::TOO_LARGE].into();
    }
    let failed = Relay::to(stand).await.send(sent.clone()).await;
    assert_eq!(failed.len(), 3);
    sent.retain(|message| message.payload.len() < S::TOO_LARGE);
    let stored = stand.read(&topic, sent.len()).await;
    judge(&sent, &stored, true);
}

/// It fails permanently, with the server's error text.
pub async fn a_message_too_large_fails_alone<S: Stand>(stand: &S) {
    let topic = created(stand, "large").await;
    let mut sent = messages(&topic, 1, 10, 10);
    sent[4].payload = Bytes::from(vec![b'x'; S::TOO_LARGE]);
    let failed = Relay::to(stand).await.send(sent.clone()).await;
    let [(message, failure)] = &failed[..] else {
        panic!("one of them is too large, {} failed", failed.len());
    };
    assert_eq!(
        (message.seq, failure.class),
        (5, Class::Permanent),
        "{failure}"
    );
    assert!(
        !failure.text.is_empty() && failure.text.len() < 2_000,
        "{failure}"
    );
    sent.remove(4);
    judge(&sent, &stand.read(&topic, sent.len()).await, true);
}

/// A typo, or a topic that is created later.
pub async fn a_missing_place_holds_up_its_own_messages_only<S: Stand>(stand: &S) {
    holds_up_its_own_messages_only(stand, Refusal::Missing).await;
}

/// A permission that is granted later.
pub async fn a_forbidden_place_holds_up_its_own_messages_only<S: Stand>(stand: &S) {
    holds_up_its_own_messages_only(stand, Refusal::Forbidden).await;
}

/// A full queue, or a partition without a leader.
pub async fn a_full_place_holds_up_its_own_messages_only<S: Stand>(stand: &S) {
    holds_up_its_own_messages_only(stand, Refusal::Full).await;
}

/// Returns a topic whose target rejects messages, and a healthy one.
pub async fn spoilt_and_healthy<S: Stand>(stand: &S, refusal: Refusal) -> (String, String) {
    let (spoilt, well) = (fresh("spoilt"), created(stand, "well").await);
    if refusal != Refusal::Missing {
        stand.create(&spoilt).await;
    }
    stand.spoil(&spoilt, refusal).await;
    (spoilt, well)
}

/// For a broker with independent targets: calls to `healthy` end while one to `stalled`, whose
/// target never responds, is in progress. That one then holds only its own target.
pub async fn stalled_target_delays_no_other(broker: &dyn Broker, stalled: &str, healthy: &str) {
    assert!(broker.targets().is_independent());
    let call = async |topic, first| {
        let batch = batch("stalled", 1, messages(topic, first, 10, 10));
        broker.deliver(&batch, Attempt::First).await.answer
    };
    let others = async |first| {
        for first in (first..).step_by(10).take(3) {
            let answer = call(healthy, first).await;
            let is_sent = |outcome: &Outcome| matches!(outcome, Outcome::Sent { .. });
            assert!(answer.outcomes.iter().all(is_sent), "{answer:?}");
        }
    };
    let mut waiting = pin!(call(stalled, 1));
    tokio::select! {
        biased;
        answer = &mut waiting => panic!("the healthy target has waited for {answer:?}"),
        () = others(11) => {}
    }
    let answer = waiting.await;
    let is_held =
        |outcome: &Outcome| matches!(outcome, Outcome::Failed(f) if f.class == Class::Outage);
    assert!(
        answer.stopped.is_none() && answer.outcomes.iter().all(is_held),
        "{answer:?}"
    );
    others(41).await;
}

async fn holds_up_its_own_messages_only<S: Stand>(stand: &S, refusal: Refusal) {
    let (spoilt, well) = spoilt_and_healthy(stand, refusal).await;
    let relay = Relay::to(stand).await;
    let held = messages(&spoilt, 1, 50, 5);
    let free = messages(&well, 51, outbox_test_servers::depth(200, 2_000), 20);
    let mixed: Vec<Pending> = held.iter().chain(&free).cloned().collect();
    let mending = async {
        // All other messages are delivered while this target rejects its own.
        relay
            .until(|now| now.sent == free.len() && now.held > 0)
            .await;
        // A batch that is half rejected and half accepted would rightly blame its messages.
        relay.between_batches(stand.mend(&spoilt, refusal)).await;
    };
    let (failed, ()) = tokio::join!(relay.send(mixed), mending);
    assert!(failed.is_empty(), "an attempt was burnt: {:?}", failed[0].1);
    judge(&free, &stand.read(&well, free.len()).await, true);
    judge(&held, &stand.read(&spoilt, held.len()).await, true);
}

/// A wrong or missing login is reported, and the error does not reveal the password.
pub async fn a_wrong_password_is_told_and_not_shown<S: Stand>(stand: &S) {
    const WRONG: &str = "wrong-77aa01";
    let topic = created(stand, "password").await;
    for address in [stand.address(WRONG), stand.address(WRONG).without_login()] {
        for text in refusals(stand, &address, &topic).await {
            assert!(!text.contains(WRONG) && !text.contains(PASSWORD), "{text}");
        }
    }
    let right = Relay::to(stand).await;
    right
        .broker()
        .check()
        .await
        .expect("the right one is let in");
}

/// The errors of a check and of a publish when the server rejects the login in `address`.
async fn refusals<S: Stand>(stand: &S, address: &Address, topic: &str) -> [String; 2] {
    let endpoint = (stand.adapter().configure)(address).expect("a right address");
    let broker = endpoint
        .broker()
        .await
        .expect("it is not tried before it is used");
    let checked = timeout(REJECTED_WITHIN, broker.check()).await;
    let error = checked
        .expect("it is told soon")
        .expect_err("nobody is let in");
    assert!(matches!(error, CheckError::Unavailable(_)), "{error:?}");
    let batch = batch("password", 1, messages(topic, 1, 1, 1));
    let answer = timeout(REJECTED_WITHIN + batch.patience, broker.publish(&batch)).await;
    let answer = answer.expect("it is told soon");
    let reason = match (&answer.stopped, &answer.outcomes[0]) {
        (Some(stopped), _) => stopped.to_string(),
        (None, Outcome::Failed(failure)) if failure.class == Class::Outage => failure.text.clone(),
        _ => panic!("a rejected login must be an outage: {answer:?}"),
    };
    [error.to_string(), reason]
}

/// A server with a certificate for another name is not trusted.
pub async fn a_certificate_of_another_name_is_refused<S: Stand>(stand: &S) {
    for (host, is_right) in [("localhost", true), ("127.0.0.1", false)] {
        let address = stand.tls_address(host).await;
        let endpoint = (stand.adapter().configure)(&address).expect("a right address");
        let broker = endpoint
            .broker()
            .await
            .expect("it is not tried before it is used");
        let checked = timeout(REJECTED_WITHIN, broker.check())
            .await
            .expect("it is told soon");
        assert_eq!(checked.is_ok(), is_right, "{host}: {checked:?}");
    }
}
