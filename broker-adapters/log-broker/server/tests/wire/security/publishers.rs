//! Publishing as a relay requires a permission on the publisher.

use bytes::Bytes;
use outbox_broker::client::{Admin, Client, ClientError, PublishAnswer, PublishRefusal};
use outbox_broker::{Operation, Pattern, Rule};
use outbox_log_broker::limits::PUBLISHERS_OF_USER_MAX;
use outbox_log_broker::{Append, Publication, Sequence, Slice};

use super::rig::*;
use crate::rig::{Rig, TOPIC, batch};

const PUBLISHER: &str = "incarnation/orders";

/// Publishes one record, which differs for each epoch.
async fn publish(
    rig: &Rig,
    user: &str,
    publisher: &str,
    epoch: i64,
) -> Result<PublishAnswer, PublishRefusal> {
    let publication = Publication {
        publisher: publisher.into(),
        epoch,
        sequences: vec![Sequence {
            seq: epoch,
            ..Sequence::default()
        }],
        last_seq: None,
    };
    let records = batch(&["published"]);
    let slice = Slice {
        topic: TOPIC.into(),
        partition: 0,
        bytes: records.len(),
    };
    let client = Client::new(options(rig, user));
    client.publish(records, &[slice], &publication).await
}

fn refused(answer: Result<PublishAnswer, PublishRefusal>) -> String {
    match answer {
        Err(refusal @ PublishRefusal::Refused { .. }) => refusal.to_string(),
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn an_empty_publication_still_needs_permission() {
    let rig = guarded(|options| {
        let rule = |user: &str, publishers: &[&str]| Rule {
            users: vec![user.to_owned()],
            allow: vec![Operation::Write],
            topics: vec![Pattern::from("*")],
            publishers: publishers.iter().map(|p| Pattern::from(*p)).collect(),
            ..Rule::default()
        };
        options.security.rules = vec![rule("shop", &[]), rule("mail", &["incarnation/*"])];
    })
    .await;
    rig.create_topic(TOPIC, 1).await;
    let nothing = Publication {
        publisher: PUBLISHER.into(),
        epoch: i64::MAX,
        ..Publication::default()
    };
    let client = Client::new(options(&rig, "shop"));
    refused(client.publish(Bytes::new(), &[], &nothing).await);
    let text = refused(publish(&rig, "shop", PUBLISHER, i64::MAX).await);
    assert!(text.contains("publishers = [\"*\"]"), "{text}");
    assert_eq!(rig.broker.log().publishers(), []);
    publish(&rig, "mail", PUBLISHER, 1).await.expect("allowed");
    refused(publish(&rig, "mail", "other/orders", 1).await);
}

#[tokio::test]
async fn a_publisher_is_neither_used_nor_fenced_by_another_user_until_it_is_released() {
    let rig = guarded(|_| {}).await;
    rig.create_topic(TOPIC, 1).await;
    publish(&rig, "shop", PUBLISHER, 5).await.expect("its own");
    let text = refused(publish(&rig, "mail", PUBLISHER, i64::MAX).await);
    assert!(text.contains("outbox publisher release"), "{text}");
    publish(&rig, "shop", PUBLISHER, i64::MAX)
        .await
        .expect("its own");
    let fenced = publish(&rig, "shop", PUBLISHER, 6).await;
    assert!(matches!(fenced, Err(PublishRefusal::Fenced { .. })));

    let mut admin = Admin::connect(&options(&rig, "mail")).await.expect("in");
    let listed = admin.publishers().await.expect("listed");
    let listed = listed
        .iter()
        .map(|p| (p.publisher.as_str(), p.owner.as_deref(), p.epoch));
    let listed: Vec<_> = listed.collect();
    assert_eq!(listed, [(PUBLISHER, Some("shop"), i64::MAX)]);
    admin.release_publisher(PUBLISHER).await.expect("released");
    publish(&rig, "mail", PUBLISHER, 6)
        .await
        .expect("taken over");
    refused(publish(&rig, "shop", PUBLISHER, 7).await);
    admin.forget_publisher(PUBLISHER).await.expect("forgotten");
    let gone = admin.forget_publisher(PUBLISHER).await.expect_err("gone");
    assert!(matches!(gone, ClientError::NotFound { .. }), "{gone}");
    assert_eq!(admin.publishers().await.expect("listed"), []);
}

#[tokio::test]
async fn a_user_at_the_publisher_limit_does_not_block_others() {
    let rig = guarded(|_| {}).await;
    rig.create_topic(TOPIC, 1).await;
    for n in 0..PUBLISHERS_OF_USER_MAX {
        let publisher = format!("incarnation/{n}");
        rig_publish(&rig, "shop", &publisher).await;
    }
    let text = refused(publish(&rig, "shop", "incarnation/more", 1).await);
    assert!(text.contains("outbox publisher forget"), "{text}");
    publish(&rig, "shop", "incarnation/0", 2)
        .await
        .expect("known");
    publish(&rig, "mail", "incarnation/more", 1)
        .await
        .expect("room");
}

/// Publishes in-process as `user`, because logging in is slow.
async fn rig_publish(rig: &Rig, user: &str, publisher: &str) {
    let buffer = batch(&["published"]).to_vec();
    let append = Append {
        slices: vec![Slice {
            topic: TOPIC.into(),
            partition: 0,
            bytes: buffer.len(),
        }],
        buffer,
        publication: Some(Publication {
            publisher: publisher.into(),
            epoch: 1,
            sequences: vec![Sequence::default()],
            last_seq: None,
        }),
    };
    let submitted = rig.broker.log().submit_as(Some(user.into()), append).await;
    submitted.expect("taken").await.expect("stored");
}
