//! The books of the run with many stores notice planted faults, and excuse only what they may.

use std::time::{Duration, Instant};

use outbox_chaos::ledger::Planned;
use outbox_chaos::log::Stored;
use outbox_chaos::stores::books::Books;
use outbox_chaos::writing::Batch;

const NOTHING: [&str; 0] = [];
const LOST: [&str; 1] = ["committed, and not delivered"];
const PATIENCE: Duration = Duration::from_secs(30);

/// Messages 0 to 2 are committed one after the other in `a`, and message 3 in `b`. Message 4 is
/// rolled back in `a`. The services use one key for all.
struct Run {
    books: Books,
    messages: Vec<Planned>,
    began: Instant,
}

impl Run {
    fn new() -> Self {
        let (mut books, began) = (Books::new(1, PATIENCE), Instant::now());
        let (a, b) = (books.add("a"), books.add("b"));
        let mut messages = Vec::new();
        for database in [a, a, a, b, a] {
            let (call, planned) = books.call(database, &Batch::of("key", 1), None);
            messages.extend(planned);
            if call < 4 {
                books.acknowledge(call, began);
            }
        }
        books.commit(a, vec![0, 1, 2]);
        books.commit(b, vec![3]);
        Self {
            books,
            messages,
            began,
        }
    }

    fn deliver(&mut self, index: usize, store: Option<&str>, second: u64) {
        let message = &self.messages[index];
        let record = Stored {
            partition: 0,
            offset: 0,
            id: Some(message.id),
            key: message.key.as_deref().map(str::as_bytes),
            size: message.size,
            sound: true,
            store: store.map(str::as_bytes),
        };
        let now = self.began + Duration::from_secs(second);
        self.books.deliver(0, &record, now);
    }

    fn drop_a(mut self, after: Duration) -> Self {
        self.books.note_dropped(0, self.began + after);
        self
    }

    fn judge(mut self, log: &[usize]) -> Vec<String> {
        for &index in log {
            self.deliver(index, Some(if index == 3 { "b" } else { "a" }), 1);
        }
        let findings = self.books.findings();
        findings.into_iter().map(|finding| finding.what).collect()
    }
}

#[test]
fn loss_phantom_duplicate_and_reordering_are_found() {
    let found = |log: &[usize]| Run::new().judge(log);
    assert_eq!(found(&[0, 1, 2, 3]), NOTHING);
    assert_eq!(found(&[3, 0, 1, 2]), NOTHING, "stores have no common order");
    assert_eq!(found(&[0, 1, 2]), LOST);
    assert_eq!(found(&[0, 1, 2, 3, 4]), ["delivered, and never committed"]);
    assert_eq!(
        found(&[0, 1, 2, 3, 3]),
        ["stored more than once in the log"]
    );
    let late = ["delivered after a later message of its key"];
    assert_eq!(found(&[0, 2, 1, 3]), late);
}

#[test]
fn wrong_or_missing_store_header_is_found() {
    for header in [Some("a"), None] {
        let mut run = Run::new();
        run.deliver(3, header, 1);
        let wrong = ["delivered without the name of its store"];
        assert_eq!(run.judge(&[0, 1, 2]), wrong);
    }
}

#[test]
fn drop_excuses_only_the_end_of_a_key_in_that_database() {
    let found = |log: &[usize]| Run::new().drop_a(PATIENCE).judge(log);
    assert_eq!(found(&[0, 3]), NOTHING);
    assert_eq!(found(&[0, 2, 3]), LOST);
    assert_eq!(found(&[0, 1, 2]), LOST);
    assert_eq!(found(&[0, 1, 2, 3, 4]), ["delivered, and never committed"]);
}

#[test]
fn drop_excuses_overdue_messages_only_in_a_broken_database() {
    assert_eq!(Run::new().drop_a(2 * PATIENCE).judge(&[3]), LOST);
    let mut run = Run::new();
    run.books.note_broken(0);
    assert_eq!(run.drop_a(2 * PATIENCE).judge(&[3]), NOTHING);
}

#[test]
fn recreated_database_inherits_no_excuse() {
    let mut run = Run::new().drop_a(PATIENCE);
    let again = run.books.add("a");
    let (call, _) = run.books.call(again, &Batch::of("key", 1), None);
    run.books.commit(again, vec![call]);
    assert_eq!([run.books.missing(true), run.books.missing(false)], [3, 2]);
    assert_eq!(run.judge(&[3]), LOST);
}

#[test]
fn scheduled_message_must_wait_and_its_delay_counts_from_the_due_time() {
    let delivered_at = |second| {
        let mut run = Run::new();
        let due = run.began + Duration::from_secs(10);
        let (call, planned) = run.books.call(1, &Batch::of("key", 1), Some(due));
        run.messages.extend(planned);
        run.books.acknowledge(call, run.began);
        run.books.commit(1, vec![3, call]);
        run.deliver(call, Some("b"), second);
        run
    };
    let early = ["delivered before it was due"];
    assert_eq!(delivered_at(9).judge(&[0, 1, 2, 3]), early);
    assert_eq!(delivered_at(10).judge(&[0, 1, 2, 3]), NOTHING);

    let mut run = delivered_at(12);
    run.deliver(0, Some("a"), 5);
    assert_eq!(
        run.books.longest_delay(),
        Some((Duration::from_secs(5), "a"))
    );
    run.books.note_broken(0);
    assert_eq!(
        run.books.longest_delay(),
        Some((Duration::from_secs(2), "b"))
    );
}

#[test]
fn calm_delay_counts_only_the_calls_after_the_faults() {
    let mut run = Run::new();
    run.deliver(0, Some("a"), 9);
    assert_eq!(run.books.longest_calm_delay(), None);
    run.books.note_calm();
    let (call, planned) = run.books.call(1, &Batch::of("last", 1), None);
    run.messages.extend(planned);
    run.books.acknowledge(call, run.began);
    run.deliver(call, Some("b"), 4);
    assert_eq!(run.books.longest_calm_delay(), Some(Duration::from_secs(4)));
}
