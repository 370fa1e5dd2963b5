//! A user cannot write with another user's producer id.

use outbox_broker::{Operation, Pattern, Rule};

use super::rig::*;
use crate::producers::{Stamp, stamped};
use crate::rig::{Rig, TOPIC, values};

const INVALID_PRODUCER_ID_MAPPING: i16 = 49;

/// Both may write to the topic, and each has transactional ids of its own.
async fn rig() -> Rig {
    let rig = guarded(|options| {
        let rule = |user: &str| Rule {
            users: vec![user.to_owned()],
            allow: vec![Operation::Write, Operation::Read],
            topics: vec![Pattern::from("*")],
            transactional_ids: vec![Pattern::Prefix(user.to_owned())],
            ..Rule::default()
        };
        options.security.rules = vec![rule("shop"), rule("mail")];
    })
    .await;
    rig.create_topic(TOPIC, 1).await;
    rig
}

/// `mail` tries to write with the producer id of `shop` before `shop` does.
async fn impersonate(transactional_id: Option<&str>) {
    let rig = rig().await;
    let log = rig.broker.log();
    let user = Some("shop".into());
    let begun = log.init_producer_as(user, transactional_id, 60_000, None);
    let producer = begun.await.expect("a producer");
    if let Some(id) = transactional_id {
        let partition = [(TOPIC.into(), 0)];
        let added = log.transaction_add_partitions(id, producer, &partition);
        added.await.expect("added");
    }
    let stamp = Stamp {
        id: producer.id,
        epoch: producer.epoch,
        sequence: 0,
        transactional: transactional_id.is_some(),
    };
    let mut mail = logged_in(&rig, "mail").await;
    let answer = mail.produce(0, stamped(stamp, &["forged"])).await;
    // The error does not reveal whether the producer is transactional.
    assert_eq!(answer.error_code, INVALID_PRODUCER_ID_MAPPING);
    let mut shop = logged_in(&rig, "shop").await;
    let answer = shop.produce(0, stamped(stamp, &["real"])).await;
    assert_eq!((answer.error_code, answer.base_offset), (0, 0));
    let stored = values(&shop.fetch(0, 0).await);
    assert_eq!(stored, [(0, "real".to_owned())]);
}

#[tokio::test]
async fn a_user_cannot_write_into_another_users_transaction() {
    impersonate(Some("shop-1")).await;
}

#[tokio::test]
async fn a_user_cannot_take_another_users_sequence_numbers() {
    impersonate(None).await;
}
