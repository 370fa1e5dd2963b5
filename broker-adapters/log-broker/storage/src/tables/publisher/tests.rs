use std::collections::HashMap;

use proptest::prelude::*;

use super::*;
use crate::base::layout::Layout;
use crate::limits::{
    PUBLISHER_BLOCK, PUBLISHER_RECORDS, PUBLISHERS_OF_USER_MAX, PUBLISHERS_RECORDS_MAX,
};
use crate::tables::Tables;
use crate::wal::Entry;

fn publication(sequences: Vec<Sequence>, last_seq: Option<i64>) -> Publication {
    Publication {
        publisher: "p".into(),
        epoch: 1,
        sequences,
        last_seq,
    }
}

/// Records of a history: the same numbers have other ids in another one.
fn records(history: u64, seqs: impl IntoIterator<Item = i64>) -> Vec<Sequence> {
    let record = |seq: i64| Sequence {
        seq,
        redelivery: 0,
        id: history << 32 | seq as u64,
    };
    seqs.into_iter().map(record).collect()
}

fn store(publisher: &mut Publisher, sequences: Vec<Sequence>) {
    let update = PublisherUpdate::of(&publication(sequences, None));
    publisher.apply(&update, 0);
}

#[test]
fn only_the_same_record_is_a_duplicate_and_a_raised_redelivery_passes_once() {
    let mut publisher = Publisher::default();
    store(&mut publisher, records(1, [1, 2, 4]));
    let again = publication(records(1, 1..=5), None);
    assert_eq!(
        publisher.judge(&again),
        Judgement::Duplicates(vec![0, 1, 3])
    );
    let mut raised = records(1, [2]);
    raised[0].redelivery = 7;
    let raised = publication(raised, None);
    assert_eq!(publisher.judge(&raised), Judgement::New);
    publisher.apply(&PublisherUpdate::of(&raised), 0);
    assert_eq!(publisher.judge(&raised), Judgement::Duplicates(vec![0]));
}

#[test]
fn a_number_that_is_stored_for_another_record_is_a_fork_whatever_else_is_new() {
    let mut publisher = Publisher::default();
    store(&mut publisher, records(1, 1..=10));
    let mut mixed = records(1, [10]);
    mixed.extend(records(2, [9, 11]));
    assert_eq!(
        publisher.judge(&publication(mixed, None)),
        Judgement::Forked(9)
    );
}

#[test]
fn a_publisher_that_stands_below_what_it_stored_was_set_back_however_long_ago() {
    let mut publisher = Publisher::default();
    let first = PUBLISHER_RECORDS as i64 * 9;
    store(&mut publisher, records(1, first..=first + 5));
    let back = |last| publisher.judge(&publication(records(2, [7]), last));
    assert_eq!(back(Some(first + 4)), Judgement::Forked(first + 5));
    assert_eq!(back(Some(first + 5)), Judgement::New);
    assert_eq!(back(None), Judgement::New, "it does not count up");
}

#[test]
fn beyond_the_bound_the_oldest_are_forgotten_and_stored_again_rather_than_lost() {
    let mut publisher = Publisher::default();
    let bound = PUBLISHER_RECORDS as i64;
    // One more than is remembered, and what is forgotten at a time.
    let last = bound + PUBLISHER_BLOCK as i64;
    for seq in 1..=last {
        store(&mut publisher, records(1, [seq]));
    }
    assert!(publisher.memory.len() < 2 * PUBLISHER_RECORDS);
    let judge = |seq| publisher.judge(&publication(records(1, [seq]), None));
    assert_eq!(judge(1), Judgement::New);
    for seq in [last - bound + 1, last] {
        assert_eq!(judge(seq), Judgement::Duplicates(vec![0]), "{seq}");
    }
}

#[test]
fn beyond_the_bound_of_all_publishers_those_idle_for_longest_forget_first_and_one_with_few_never() {
    let mut publishers: BTreeMap<Arc<str>, Publisher> = BTreeMap::new();
    // Room for the few beside them.
    let limit = PUBLISHERS_RECORDS_MAX + 1;
    let few = publishers.entry("few".into()).or_default();
    store(few, records(1, [1]));
    let full = PUBLISHERS_RECORDS_MAX / PUBLISHER_RECORDS;
    // Named so that the order of names is not that of use.
    let name = |n: usize| -> Arc<str> { format!("p{}", 100 - n).into() };
    for n in 0..=full {
        let update = PublisherUpdate {
            ranges: None,
            epoch: 3,
            stored: records(1, 1..=PUBLISHER_RECORDS as i64),
        };
        let publisher = publishers.entry(name(n)).or_default();
        publisher.apply(&update, n as u64);
        bound_memories(&mut publishers, &BTreeMap::new(), n as u64, limit);
        let all: usize = publishers.values().map(|p| p.memory.len()).sum();
        assert!(all <= limit);
    }
    let judge = |n| publishers[&name(n)].judge(&publication(records(1, [1]), None));
    assert_eq!(judge(0), Judgement::New);
    assert_eq!(judge(1), Judgement::Duplicates(vec![0]));
    assert_eq!(judge(full), Judgement::Duplicates(vec![0]));
    assert_eq!(publishers[&name(0)].epoch(), 3, "its fence stays");
    let few = publishers["few"].judge(&publication(records(1, [1]), None));
    assert_eq!(few, Judgement::Duplicates(vec![0]));
}

/// Stores records of a publisher in a frame of its own.
fn publish(tables: &mut Tables, user: Option<&str>, publisher: &str, count: i64) {
    let id: Arc<str> = publisher.into();
    let owner = user.map(|user| Entry::PublisherOwner {
        id: id.clone(),
        user: user.into(),
    });
    let update = PublisherUpdate {
        ranges: None,
        epoch: 1,
        stored: records(1, 1..=count),
    };
    let entries: Vec<_> = owner
        .into_iter()
        .chain([Entry::Publisher { id, update }])
        .collect();
    let (layout, end) = (Layout { dir: "/x".into() }, tables.position + 1);
    tables.apply(&layout, &entries, &[], 0, end);
}

#[test]
fn filling_the_memory_evicts_no_recent_records_of_others() {
    const BATCH: i64 = 8_192;
    let all = PUBLISHERS_OF_USER_MAX;
    // This also holds without user identities.
    for [greedy, honest] in [[Some("greedy"), Some("honest")], [None, None]] {
        let mut tables = Tables::default();
        for n in 0..all {
            let count = PUBLISHERS_RECORDS_MAX / all;
            publish(&mut tables, greedy, &format!("greedy/{n}"), count as i64);
        }
        for publisher in ["first", "second"] {
            publish(&mut tables, honest, publisher, BATCH);
        }
        publish(&mut tables, greedy, "greedy/0", 1);
        for publisher in ["first", "second"] {
            let again = publication(records(1, 1..=BATCH), None);
            let judgement = tables.publishers[publisher].judge(&again);
            let stored = (0..BATCH as usize).collect();
            assert_eq!(judgement, Judgement::Duplicates(stored), "{publisher}");
        }
        let held = tables.publishers.values().map(|p| p.memory.len());
        assert!(held.sum::<usize>() <= PUBLISHERS_RECORDS_MAX);
    }
}

#[test]
fn a_checkpoint_gives_back_the_same_publisher() {
    let mut publisher = Publisher::default();
    for n in 0..5 {
        let mut some = records(1, n * 5_000..n * 5_000 + 4_000);
        some[7].redelivery = 3;
        store(&mut publisher, some);
    }
    let written = serde_json::to_string(&publisher.to_record("p".into())).expect("written");
    let read: PublisherRecord = serde_json::from_str(&written).expect("read");
    assert_eq!(Publisher::from_record(&read), publisher);
}

/// An event in a publisher's store.
#[derive(Clone, Debug)]
enum Event {
    /// This many new messages are published.
    Publish(i64),
    /// The last messages are published again, because their outcome is unknown.
    Repeat(i64),
    /// A restore moves the store back by this many seqs, which it then reuses.
    SetBack(i64),
    /// Earlier messages are resent.
    Resend(i64),
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        5 => (1i64..9_000).prop_map(Event::Publish),
        3 => (1i64..20_000).prop_map(Event::Repeat),
        1 => (1i64..90_000).prop_map(Event::SetBack),
        1 => (1i64..9_000).prop_map(Event::Resend),
    ];
    prop::collection::vec(event, 1..60)
}

/// Everything that was ever stored, with its place in the order of storing.
#[derive(Default)]
struct Model {
    stored: HashMap<(i64, u32), (u64, usize)>,
    ids: HashMap<u64, u32>,
    count: usize,
}

impl Model {
    /// Compares a judgement with the model, and returns the records to store.
    fn check(&self, publication: &Publication, judgement: &Judgement) -> Vec<Sequence> {
        let lately = |s: &Sequence| {
            let known = self.stored.get(&s.place());
            known.filter(|(_, at)| at + PUBLISHER_RECORDS >= self.count)
        };
        let sequences = &publication.sequences;
        match judgement {
            Judgement::Forked(seq) => {
                let taken = self.stored.keys().any(|(stored, _)| stored == seq);
                assert!(taken, "{seq} was never stored");
                Vec::new()
            }
            judgement => {
                let none = Vec::new();
                let duplicates = match judgement {
                    Judgement::Duplicates(indexes) => indexes,
                    _ => &none,
                };
                for &at in duplicates {
                    let id = sequences[at].id;
                    assert!(self.ids.contains_key(&id), "a new record would be dropped");
                }
                let left_out = |at: &usize| duplicates.binary_search(at).is_ok();
                let new = (0..sequences.len()).filter(|at| !left_out(at));
                let new: Vec<Sequence> = new.map(|at| sequences[at]).collect();
                for sequence in &new {
                    assert_eq!(lately(sequence), None, "{sequence:?} was stored lately");
                }
                new
            }
        }
    }

    fn store(&mut self, sequences: &[Sequence]) {
        for sequence in sequences {
            self.stored
                .insert(sequence.place(), (sequence.id, self.count));
            *self.ids.entry(sequence.id).or_default() += 1;
            self.count += 1;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Acts like a relay: it omits duplicates, and stops using the publisher's name after a fork.
    #[test]
    fn no_record_whose_id_is_new_is_ever_dropped(events in events(), counts in any::<bool>()) {
        let (mut publisher, mut model) = (Publisher::default(), Model::default());
        // The id of each number as the store has it now.
        let mut log: Vec<u64> = Vec::new();
        let mut ids = 0;
        for (n, event) in events.into_iter().enumerate() {
            let last = log.len() as i64;
            let (from, redelivery) = match event {
                Event::Publish(new) => {
                    log.extend((0..new).map(|_| { ids += 1; ids }));
                    (last, 0)
                }
                Event::Repeat(some) => ((last - some).max(0), 0),
                Event::SetBack(some) => {
                    log.truncate((last - some).max(0) as usize);
                    continue;
                }
                Event::Resend(some) => ((last - some).max(0), n as u32),
            };
            let record = |at: i64| Sequence { seq: at, redelivery, id: log[at as usize] };
            let sequences: Vec<_> = (from..log.len() as i64).map(record).collect();
            if sequences.is_empty() {
                continue;
            }
            let last_seq = counts.then_some(log.len() as i64 - 1);
            let publication = publication(sequences, last_seq);
            let judgement = publisher.judge(&publication);
            let new = model.check(&publication, &judgement);
            if matches!(judgement, Judgement::Forked(_)) {
                (publisher, model) = (Publisher::default(), Model::default());
                continue;
            }
            model.store(&new);
            store(&mut publisher, new);
            prop_assert!(publisher.memory.len() < 2 * PUBLISHER_RECORDS);
        }
    }
}
