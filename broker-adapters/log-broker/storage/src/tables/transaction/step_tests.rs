use super::*;
use crate::tables::producer::{Aborted, Producers};

const LIMITS: Limits = Limits {
    next_id: 100,
    frame_bytes: 1 << 20,
    timeout_max_ms: 1000,
    opened_ms: 0,
};

/// Tables in which `producer` holds the transactional id "a".
fn tables(producer: Producer, ongoing: bool) -> Tables {
    let mut tables = Tables::default();
    let id: Arc<str> = "a".into();
    tables
        .transactions
        .init(&id, producer, None, 1000, 0, &None);
    if ongoing {
        tables.transactions.add(&id, &[], &["g".into()], 0);
    }
    tables
}

fn init(tables: &Tables, current: Option<Producer>) -> Decision {
    let step = Step::Init {
        id: Some("a".into()),
        timeout_ms: 1000,
        current,
        user: None,
    };
    step.decide(tables, &LIMITS).expect("begun")
}

#[test]
fn behind_the_last_epoch_a_transactional_id_gets_another_producer_id() {
    let last = |epoch| Producer { id: 7, epoch };
    for ongoing in [false, true] {
        let next = init(&tables(last(EPOCH_MAX - 1), ongoing), None).producer;
        assert_eq!(next, last(EPOCH_MAX));
        for (epoch, current) in [
            (EPOCH_MAX, None),
            (EPOCH_MAX, Some(last(EPOCH_MAX))),
            (i16::MAX, None),
        ] {
            let next = init(&tables(last(epoch), ongoing), current).producer;
            assert_eq!(next, Producer { id: 100, epoch: 0 });
        }
    }
}

#[test]
fn after_the_log_was_opened_a_transactional_id_gets_another_producer_id() {
    let held = Producer { id: 7, epoch: 3 };
    let step = Step::Init {
        id: Some("a".into()),
        timeout_ms: 1000,
        current: None,
        user: None,
    };
    for ongoing in [false, true] {
        let opened = Limits {
            opened_ms: 1,
            ..LIMITS
        };
        let begun = step.decide(&tables(held, ongoing), &opened).expect("begun");
        assert_eq!(begun.producer, Producer { id: 100, epoch: 0 });
    }
}

#[test]
fn a_timed_out_holder_of_the_last_epoch_is_still_shut_out() {
    let tables = tables(
        Producer {
            id: 7,
            epoch: EPOCH_MAX,
        },
        true,
    );
    let step = Step::TimeOut {
        id: "a".into(),
        now_ms: 1000,
    };
    let ended = step.decide(&tables, &LIMITS).expect("aborted");
    assert_eq!(ended.producer.epoch, i16::MAX);
    let late = Step::TimeOut {
        id: "a".into(),
        now_ms: 999,
    };
    let nothing = late.decide(&tables, &LIMITS).expect("looked at");
    assert!(nothing.entries.is_empty());
}

#[test]
fn a_lost_answer_is_given_again_also_when_the_producer_id_was_replaced() {
    let old = Producer {
        id: 7,
        epoch: EPOCH_MAX,
    };
    let mut tables = tables(old, false);
    let new = init(&tables, Some(old)).producer;
    let id: Arc<str> = "a".into();
    tables
        .transactions
        .init(&id, new, Some(old), 1000, 0, &None);
    assert_eq!(init(&tables, Some(old)), nothing(new));
}

#[test]
fn transactions_take_no_more_of_a_checkpoint_than_they_may() {
    let producer = Producer { id: 7, epoch: 0 };
    let (mut tables, id) = (tables(producer, true), Arc::<str>::from("a"));
    let metadata: Arc<str> = "\u{1}".repeat(limits::OFFSET_METADATA_BYTES_MAX).into();
    let commit = |partition| OffsetCommit {
        metadata: metadata.clone(),
        ..OffsetCommit::new("t".into(), partition, 0)
    };
    let each = weight::offset("g", "t", &metadata);
    for n in 0..limits::TRANSACTIONS_BYTES_MAX / each {
        let group = "g".into();
        tables
            .transactions
            .add_offset(&id, &group, &commit(n as u32));
    }
    let full = |step: Step, tables: &Tables| {
        let decided = step.decide(tables, &LIMITS);
        assert!(
            matches!(decided, Err(TransactionError::Full)),
            "{decided:?}"
        );
    };
    let more = Step::CommitOffsets {
        id: id.clone(),
        producer,
        group: "g".into(),
        commits: vec![commit(u32::MAX)],
    };
    full(more, &tables);
    // Ending a transaction releases all of its usage.
    tables.transactions.end(&id, 0, false, 1);
    let left = weight::transactional_id("a", None);
    assert_eq!(tables.transactions.taken().bytes, left);
    tables.transactions.forget_idle(i64::MAX);
    assert_eq!(tables.transactions.taken(), Taken::default());
}

#[test]
fn too_many_aborted_transactions_keep_new_ones_from_beginning() {
    let producer = Producer { id: 7, epoch: 0 };
    let mut tables = tables(producer, true);
    let layout = crate::base::layout::Layout { dir: "/x".into() };
    let topic = crate::tables::Topic::new(&layout, "t", uuid::Uuid::nil(), Default::default());
    tables.add_topic("t".into(), topic);
    let add = Step::AddPartitions {
        id: "a".into(),
        producer,
        partitions: vec![("t".into(), 0)],
    };
    add.decide(&tables, &LIMITS).expect("added");
    tables.counts.aborted = limits::ABORTED_TRANSACTIONS_MAX;
    let refused = add.decide(&tables, &LIMITS);
    assert!(matches!(refused, Err(TransactionError::TooManyAborted)));
}

#[test]
fn the_transactional_ids_of_one_user_leave_room_for_those_of_others() {
    let mut tables = Tables::default();
    let begin = |user: &str, id: &str| Step::Init {
        id: Some(id.into()),
        timeout_ms: 1000,
        current: None,
        user: Some(user.into()),
    };
    let few = limits::TRANSACTIONAL_IDS_MAX / limits::TRANSACTIONAL_IDS_SHARES;
    for n in 0..few {
        let producer = Producer {
            id: n as i64,
            epoch: 0,
        };
        let (id, user) = (n.to_string().into(), Some("shop".into()));
        tables
            .transactions
            .init(&id, producer, None, 1000, 0, &user);
    }
    let refused = begin("shop", "new").decide(&tables, &LIMITS);
    assert!(matches!(
        refused,
        Err(TransactionError::TooMuchOfOne { .. })
    ));
    begin("shop", "0")
        .decide(&tables, &LIMITS)
        .expect("his already");
    begin("mail", "0")
        .decide(&tables, &LIMITS)
        .expect("he may use it");
    begin("mail", "new")
        .decide(&tables, &LIMITS)
        .expect("room for others");
}

#[test]
fn the_aborted_transactions_of_one_user_leave_room_for_those_of_others() {
    let mut tables = Tables::default();
    let layout = crate::base::layout::Layout { dir: "/x".into() };
    let topic: Arc<str> = "t".into();
    let empty = crate::tables::Topic::new(&layout, &topic, uuid::Uuid::nil(), Default::default());
    tables.add_topic(topic.clone(), empty);
    let mut begin = |user: &str| {
        let (id, epoch) = (tables.producer_ids.next(0, Some(user)), 0);
        let (producer, user) = (Producer { id, epoch }, Arc::<str>::from(user));
        let owner = Some(user.clone());
        tables
            .transactions
            .init(&user, producer, None, 1000, 0, &owner);
        let add = Step::AddPartitions {
            id: user,
            producer,
            partitions: vec![(topic.clone(), 0)],
        };
        (id, add)
    };
    let ((shop, his), (_, others)) = (begin("shop"), begin("mail"));
    let aborted = |n| Aborted {
        producer_id: shop,
        first_offset: n,
        last_offset: n,
        stable: n + 1,
    };
    let share = limits::ABORTED_TRANSACTIONS_MAX / limits::TRANSACTIONAL_IDS_SHARES;
    let aborted: Vec<_> = (0..share as i64).map(aborted).collect();
    tables.change(&topic, 0, |partition| {
        partition.producers = Producers::from_records(&[], &aborted);
    });
    let refused = his.decide(&tables, &LIMITS);
    assert!(matches!(refused, Err(TransactionError::TooManyAborted)));
    others.decide(&tables, &LIMITS).expect("room for others");
    // Retention frees the user's share.
    tables.change(&topic, 0, |partition| partition.producers.trim(1));
    tables.forget_idle_producers(i64::MIN);
    his.decide(&tables, &LIMITS).expect("room for one");
}
