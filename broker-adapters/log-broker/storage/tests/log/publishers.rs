//! Ownership of publishers, and what remains after one is released.

use futures_util::FutureExt;
use outbox_log_broker::{Append, AppendError, Appended, Log, Publication, Sequence, limits};

use crate::disk::SimDisk;
use crate::rig::{append_of, create_topic, open, publish, run};

const PUBLISHER: &str = "system/orders";

/// One record with the sequence number `seq`.
fn publication(publisher: &str, seq: i64) -> Append {
    let mut append = append_of(&[(0, vec![format!("seq-{seq}")])]);
    append.publication = Some(Publication {
        publisher: publisher.into(),
        epoch: 1,
        sequences: vec![Sequence {
            seq,
            redelivery: 0,
            id: seq.cast_unsigned(),
        }],
        ..Publication::default()
    });
    append
}

/// Publishes one record as a user.
fn publish_as(log: &Log, user: &str, publisher: &str, seq: i64) -> Result<Appended, AppendError> {
    let append = publication(publisher, seq);
    run(async { log.submit_as(Some(user.into()), append).await?.await })
}

fn owner(log: &Log) -> Option<String> {
    let found = log
        .publishers()
        .into_iter()
        .find(|p| *p.publisher == *PUBLISHER);
    found.expect("there").owner.map(|owner| owner.to_string())
}

#[test]
fn a_publisher_belongs_to_its_maker_also_after_a_kill_and_a_checkpoint() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 1).expect("created");
    publish_as(&log, "shop", PUBLISHER, 1).expect("stored");
    let check = |log: &Log, seq| {
        let refused = publish_as(log, "mail", PUBLISHER, seq);
        assert!(
            matches!(refused, Err(AppendError::NotOwner { .. })),
            "{refused:?}"
        );
        publish_as(log, "shop", PUBLISHER, seq).expect("his own");
        // The process itself may use each of them.
        publish(log, 1, &[seq + 1]).expect("stored");
        assert_eq!(owner(log).as_deref(), Some("shop"));
    };
    check(&log, 2);
    check(&open(&disk.after_kill()).expect("opens"), 4);
    log.checkpoint().expect("saved");
    check(&open(&disk.after_kill()).expect("opens"), 4);
}

#[test]
fn another_user_cannot_delay_a_publisher_by_naming_it_or_its_owner() {
    let log = open(&SimDisk::default()).expect("opens");
    create_topic(&log, 1).expect("created");
    publish_as(&log, "shop", PUBLISHER, 1).expect("stored");
    publish_as(&log, "mail", "shop", 1).expect("a publisher of that name");
    // This user's share of the queue is full.
    let _busy = run(log.commit_turn(Some("mail".into()), usize::MAX));
    let mut waiting = [PUBLISHER, "shop"].map(|publisher| {
        let submitted = log.submit_as(Some("mail".into()), publication(publisher, 2));
        Box::pin(submitted)
    });
    for one in &mut waiting {
        assert!(one.now_or_never().is_none(), "he waits for himself");
    }
    publish_as(&log, "shop", PUBLISHER, 2).expect("stored");
    publish_as(&log, "shop", "system/new", 1).expect("stored");
}

#[test]
fn a_released_publisher_has_no_fence_and_remembers_what_it_has_stored() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 1).expect("created");
    publish(&log, i64::MAX, &[1, 2]).expect("stored");
    let fenced = publish(&log, 7, &[3]);
    assert!(matches!(fenced, Err(AppendError::Fenced { .. })));
    assert!(run(log.release_publisher(PUBLISHER)).expect("released"));
    for log in [&log, &open(&disk.after_kill()).expect("opens")] {
        let again = publish(log, 7, &[2]);
        assert!(
            matches!(again, Err(AppendError::Duplicates { .. })),
            "{again:?}"
        );
        publish(log, 7, &[3]).expect("no fence");
    }
    assert!(run(log.forget_publisher(PUBLISHER)).expect("forgotten"));
    assert!(!run(log.forget_publisher(PUBLISHER)).expect("not there"));
    publish(&log, 1, &[2]).expect("stored once more");
}

#[test]
fn there_are_no_more_publishers_than_there_may_be_however_many_come_at_once() {
    let disk = SimDisk::default();
    let log = open(&disk).expect("opens");
    create_topic(&log, 1).expect("created");
    let publication = |n: usize| outbox_log_broker::Append {
        publication: Some(Publication {
            publisher: format!("system/{n}").into(),
            sequences: vec![Sequence::default()],
            ..Publication::default()
        }),
        ..append_of(&[(0, vec!["x".to_owned()])])
    };
    let stored = run(async {
        let mut submitted = Vec::new();
        for n in 0..limits::PUBLISHERS_MAX + 50 {
            submitted.push(log.submit(publication(n)).await.expect("taken"));
        }
        let mut stored = 0;
        for answer in submitted {
            match answer.await {
                Ok(_) => stored += 1,
                Err(AppendError::TooManyPublishers { .. }) => {}
                Err(error) => panic!("{error}"),
            }
        }
        stored
    });
    assert_eq!(stored, limits::PUBLISHERS_MAX);
    assert_eq!(log.publishers().len(), limits::PUBLISHERS_MAX);
}
