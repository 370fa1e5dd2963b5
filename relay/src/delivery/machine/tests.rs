//! The machine's waits and sizes, which the guarantees bound only from one side.

use outbox_core::{
    Answer, Class, DeliveryState, Failure, OnDead, Outcome, Response, RetryPolicy, Start, Waiting,
};
use rand::SeedableRng;

use super::*;
use crate::delivery::testing::pending;
use crate::limits;

const SECOND: Duration = Duration::from_secs(1);
const SENT: Outcome = Outcome::Sent { duplicate: false };

fn failure(class: Class) -> Outcome {
    let text = "rejected".to_owned();
    Outcome::Failed(Failure { class, text })
}

/// A machine with independent targets, and its clock.
struct Rig {
    machine: Delivery,
    now: Now,
}

impl Rig {
    fn new() -> Self {
        let destination = Destination {
            name: "d".parse().expect("a name"),
            patterns: Vec::new(),
            broker: String::new(),
            order: Order::Key,
            on_dead: OnDead::BlockKey,
            retry: RetryPolicy::default(),
            start: Start::Beginning,
            paused: false,
        };
        let opened = Opened {
            destination,
            incarnation: String::new(),
            publisher: String::new(),
            cursor: 0,
            last_seq: 0,
            waiting: 0,
            keys: Vec::new(),
            control_version: 0,
        };
        let now = Now {
            at: Instant::now(),
            wall: DateTime::UNIX_EPOCH,
        };
        let meters = Meters::new("d", &Default::default());
        let rng = StdRng::seed_from_u64(1);
        let mut machine = Delivery::new(Arc::default(), meters, rng, (&opened, 1), None, now.at);
        machine.open(&opened, Targets::by_topic().independent(), now);
        Self { machine, now }
    }

    fn step(&mut self, event: Option<Event>) {
        self.machine.step(self.now, event).expect("a step");
    }

    fn wait(&mut self, time: Duration) {
        self.now.at += time;
        self.now.wall += time;
        self.step(None);
    }

    fn page(&mut self, messages: impl IntoIterator<Item = Pending>) {
        let messages: Vec<_> = messages.into_iter().collect();
        self.step(Some(Event::Paged(Page {
            from: messages[0].seq,
            through: messages[messages.len() - 1].seq,
            messages,
            gaps_open: 0,
            gap_age_max: Duration::ZERO,
            unrouted: Vec::new(),
            more: false,
        })));
    }

    /// Passes in messages without keys whose records are due.
    fn due(&mut self, seqs: impl IntoIterator<Item = Seq>, attempts: u32) {
        let waiting = |seq| Waiting {
            message: Pending {
                attempts,
                ..pending(seq, None)
            },
            state: DeliveryState::Retrying,
            blocks_key: false,
        };
        let messages = seqs.into_iter().map(waiting).collect();
        self.step(Some(Event::Due(Due {
            messages,
            next: None,
        })));
    }

    fn call(&mut self) -> Publish {
        self.machine.next_call(self.now).expect("a call")
    }

    /// Ends a call with the same outcome for each message.
    fn respond(&mut self, call: Publish, outcome: Outcome, retry_after: Option<Duration>) {
        let mut response = Response::from(Answer {
            outcomes: vec![outcome; call.batch.messages.len()],
            stopped: None,
        });
        response.retry_after = retry_after;
        self.step(Some(Event::Published(Returned {
            call: call.call,
            response,
            timed_out: false,
            is_reachable: false,
        })));
    }

    fn deliver(&mut self, outcome: Outcome) {
        let call = self.call();
        self.respond(call, outcome, None);
    }

    fn settle(&mut self) -> Settlement {
        let allowance = Allowance {
            share: PageLimit::default(),
            may_read: false,
            may_poll: false,
            may_settle: true,
        };
        let Some(Command::Settle(settlement)) = self.machine.next_command(self.now, &allowance)
        else {
            panic!("expected a settle");
        };
        self.step(Some(Event::Settled));
        settlement
    }

    /// Settles, and returns in how many whole seconds the record of `seq` is due.
    fn seconds_until_due(&mut self, seq: Seq) -> Option<i64> {
        let record = self
            .settle()
            .upsert
            .into_iter()
            .find(|row| row.seq == seq)?;
        Some((record.next_attempt? - self.now.wall).num_seconds())
    }
}

fn keyless(seqs: impl IntoIterator<Item = Seq>) -> impl Iterator<Item = Pending> {
    seqs.into_iter().map(|seq| pending(seq, None))
}

#[test]
fn call_ends_at_the_rows_or_the_bytes_of_its_window() {
    for (bytes, rows) in [
        (1, limits::WINDOW_START),
        (limits::WINDOW_BYTES_START / 4, 4),
    ] {
        let (mut rig, payload) = (Rig::new(), bytes::Bytes::from(vec![0; bytes]));
        rig.page(keyless(1..600).map(|message| Pending {
            payload: payload.clone(),
            ..message
        }));
        assert_eq!(rig.call().batch.messages.len(), rows);
    }
}

#[test]
fn pass_in_the_other_lane_does_not_shorten_a_retry_after() {
    let mut rig = Rig::new();
    rig.due([1], 1);
    rig.page(keyless([2]));
    let (first, retry) = (rig.call(), rig.call());
    rig.respond(first, failure(Class::Outage), Some(10 * SECOND));
    rig.respond(retry, SENT, None);
    rig.page(keyless(3..6));
    rig.wait(9 * SECOND);
    assert!(rig.machine.next_call(rig.now).is_none());
    rig.wait(SECOND);
    assert_eq!(rig.call().batch.messages.len(), 1, "a probe");
}

#[test]
fn retries_go_in_groups_until_their_target_fails() {
    let mut rig = Rig::new();
    rig.due(1..40, 1);
    let call = rig.call();
    assert_eq!(call.batch.messages.len(), limits::PROBE_MESSAGES);
    rig.respond(call, SENT, None);
    rig.page(keyless([40]));
    rig.deliver(failure(Class::Transient));
    rig.wait(SECOND);
    assert_eq!(rig.call().batch.messages.len(), 1);
}

#[test]
fn parked_messages_are_read_although_retries_are_always_due() {
    let mut rig = Rig::new();
    let key = pending(1, Some("a")).key_ref().expect("a key");
    rig.machine.keys.park(&key, 1, false);
    rig.machine.requests_at = None;
    let allowance = Allowance {
        share: PageLimit::default(),
        may_read: true,
        may_poll: true,
        may_settle: false,
    };
    let next = |rig: &mut Rig| {
        rig.machine.next_due = Some(rig.now.wall);
        rig.machine.next_command(rig.now, &allowance)
    };
    assert!(matches!(next(&mut rig), Some(Command::Due(..))));
    rig.due([2], 1);
    // Only a page can be read while the retry is in memory.
    assert!(matches!(next(&mut rig), Some(Command::Page(_))));
    rig.step(Some(Event::Polled));
    rig.deliver(SENT);
    rig.settle();
    assert!(matches!(next(&mut rig), Some(Command::Parked(..))));
}

#[test]
fn failure_counts_only_for_the_first_message_of_each_key() {
    let mut rig = Rig::new();
    rig.page([(1, "a"), (2, "a"), (3, "b")].map(|(seq, key)| pending(seq, Some(key))));
    rig.deliver(failure(Class::Permanent));
    let states: Vec<_> = rig.settle().upsert.iter().map(|row| row.state).collect();
    assert_eq!(
        states,
        [
            DeliveryState::Dead,
            DeliveryState::Parked,
            DeliveryState::Dead
        ]
    );
}

#[test]
fn lag_counts_from_the_oldest_message_until_it_is_sent() {
    let (mut rig, message) = (Rig::new(), pending(1, None));
    let enqueued = Some(message.created_at);
    rig.page([message]);
    assert_eq!(rig.machine.oldest(), enqueued);
    rig.deliver(failure(Class::Outage));
    rig.settle();
    assert_eq!(rig.machine.oldest(), enqueued, "it waits in the store");
    rig.wait(SECOND);
    rig.due([1], 0);
    rig.deliver(SENT);
    assert_eq!(rig.machine.oldest(), None);
}

#[test]
fn slow_target_keeps_its_oldest_and_newest_jobs_and_frees_the_cursor() {
    let mut rig = Rig::new();
    rig.page(keyless([1]));
    let slow = rig.call();
    rig.page(keyless(2..1_000));
    rig.wait(limits::TARGET_GRACE);
    assert_eq!(rig.settle().through, 999);
    rig.respond(slow, SENT, None);
    let kept: Vec<_> = rig.call().batch.messages.iter().map(|m| m.seq).collect();
    let half = limits::WINDOW_START as Seq / 2;
    assert_eq!(
        kept,
        Vec::from_iter((2..2 + half).chain(1_000 - half..1_000))
    );
}

#[test]
fn backlog_is_deferred_for_an_eighth_of_the_time_that_its_target_is_known_to_fail() {
    // After the wait that it has asked for, the target may have recovered unnoticed.
    for (waited, deferred) in [(40, 5), (80, 10), (800, 10)] {
        let mut rig = Rig::new();
        rig.page(keyless([1]));
        let call = rig.call();
        rig.respond(call, failure(Class::Outage), Some(80 * SECOND));
        rig.wait(waited * SECOND);
        rig.page(keyless(2..100));
        assert_eq!(
            rig.seconds_until_due(50),
            Some(deferred),
            "after {waited} s"
        );
    }
}

#[test]
fn end_of_a_session_settles_what_was_sent_and_leaves_the_rest_due_at_once() {
    let mut rig = Rig::new();
    rig.page(keyless([1]));
    rig.deliver(failure(Class::Transient));
    rig.settle();
    rig.wait(SECOND);
    rig.page(keyless(2..100));
    rig.deliver(SENT);
    rig.due([1], 0);
    rig.machine.halt();
    rig.machine.wind_up(false, rig.now);
    assert_eq!(rig.seconds_until_due(1), Some(0));
    assert_eq!(rig.machine.cursor(), 99);
}

#[test]
fn call_of_one_second_makes_its_target_slow_only_if_it_is_small() {
    let full = limits::WINDOW_START as Seq;
    for (rows, cursor) in [(full - 1, 1_000), (full, full)] {
        let mut rig = Rig::new();
        rig.page(keyless(1..=rows));
        let call = rig.call();
        rig.page(keyless([1_000]));
        rig.wait(SECOND);
        rig.respond(call, SENT, None);
        rig.wait(SECOND);
        assert_eq!(rig.settle().through, cursor, "{rows} messages");
    }
}
