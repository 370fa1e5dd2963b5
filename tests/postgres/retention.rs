//! Under any traffic, retention keeps every message that is needed, and deletes the others.

mod unsent;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use outbox_core::{DeliveryState, Maintained, Maintenance, Pending, Seq, Session, Store};
use outbox_tests::conformance::stage::{destination, lead, messages, read, row, settle_rows};
use outbox_tests::seed::Seed;
use rand::RngExt;
use tokio_util::sync::CancellationToken;

use crate::partitions::{WIDTH, read_and_settle, settle_without_gaps, turn, write};
use crate::stage::Stage;

const HOUR: Duration = Duration::from_secs(3_600);

/// Kept for a week, and an eighth of it longer at most.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3_600);
const MARGIN: Duration = Duration::from_secs(21 * 3_600);

async fn run_maintenance(stage: &Stage) -> Maintained {
    let week = Maintenance {
        retention: RETENTION,
        removes: true,
    };
    stage.store.maintain(&week).await.expect("maintain")
}

/// Simulates the passing of `time` by moving all stored timestamps back.
async fn pass(stage: &Stage, time: Duration) {
    for column in [
        "message set created_at = created_at",
        "kept set created_at = created_at",
        "delivery set updated_at = updated_at",
        "request set applied_at = applied_at",
    ] {
        let older = format!("update outbox.{column} - make_interval(secs => $1)");
        sqlx::query(sqlx::AssertSqlSafe(older))
            .bind(time.as_secs_f64())
            .execute(stage.pool())
            .await
            .expect("age");
    }
}

async fn last_seq(stage: &Stage) -> Seq {
    stage
        .number("select last_value from outbox.message_seq")
        .await
}

#[tokio::test]
async fn a_quiet_log_keeps_its_retention_though_its_partition_never_fills() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 5)).await;
    read_and_settle(&mut *session, 5).await;
    run_maintenance(&stage).await;
    assert_eq!(last_seq(&stage).await, 5, "its messages are young");

    pass(&stage, MARGIN + HOUR).await;
    run_maintenance(&stage).await;
    assert_eq!(last_seq(&stage).await, WIDTH, "the next partition is next");
    run_maintenance(&stage).await;
    assert_eq!(last_seq(&stage).await, WIDTH, "once");
    stage.enqueue(messages("t", 3)).await;
    assert_eq!(
        read_and_settle(&mut *session, 3).await,
        [WIDTH + 1, WIDTH + 2, WIDTH + 3]
    );

    pass(&stage, RETENTION - MARGIN).await;
    let round = run_maintenance(&stage).await;
    assert_eq!(round.partitions_emptied, 1, "{round:?}");
    assert_eq!(stage.number("select count(*) from outbox.message").await, 3);
}

#[tokio::test]
async fn a_log_that_fell_silent_is_emptied_as_well() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 5)).await;
    read_and_settle(&mut *session, 5).await;
    pass(&stage, RETENTION + HOUR).await;
    let round = run_maintenance(&stage).await;
    assert_eq!(round.partitions_emptied, 1, "{round:?}");
    assert_eq!(stage.number("select count(*) from outbox.message").await, 0);
}

#[tokio::test]
async fn messages_that_fell_into_the_default_partition_keep_their_retention() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.skip_to(8 * WIDTH + 5).await;
    stage.enqueue(messages("t", 5)).await;
    read_and_settle(&mut *session, 5).await;
    assert_eq!(run_maintenance(&stage).await.default_rows, 5);
    pass(&stage, MARGIN + HOUR).await;
    run_maintenance(&stage).await;
    stage.enqueue(messages("t", 5)).await;
    read_and_settle(&mut *session, 5).await;
    assert_eq!(
        run_maintenance(&stage).await.default_rows,
        5,
        "new ones go elsewhere"
    );
    pass(&stage, RETENTION).await;
    assert_eq!(run_maintenance(&stage).await.default_rows, 0);
}

#[tokio::test]
async fn what_expired_or_was_discarded_is_kept_no_longer_than_the_rest() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 4)).await;
    let all = read(&mut *session, 4).await;
    let states = [
        DeliveryState::Discarded,
        DeliveryState::Expired,
        DeliveryState::Dead,
    ];
    let rows = all.iter().zip(states).map(|(m, state)| row(m, state));
    settle_rows(&mut *session, &all, rows.collect()).await;
    settle_without_gaps(&mut *session, Vec::new()).await;
    pass(&stage, MARGIN + HOUR).await;
    run_maintenance(&stage).await;
    let rows = "select count(*) from outbox.delivery";
    assert_eq!(
        stage.number(rows).await,
        3,
        "they tell what became of a message"
    );
    pass(&stage, RETENTION).await;
    assert_eq!(run_maintenance(&stage).await.partitions_emptied, 1);
    run_maintenance(&stage).await;
    assert_eq!(stage.number(rows).await, 1);
    assert_eq!(
        stage.number("select seq from outbox.kept").await,
        all[2].seq,
        "a dead message waits for somebody to decide"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sequence_moves_on_under_writers_without_losing_or_repeating_a_message() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 1)).await;
    pass(&stage, MARGIN + HOUR).await;
    let stop = CancellationToken::new();
    let writers: Vec<_> = (0..3)
        .map(|_| tokio::spawn(write(stage.database.url().to_owned(), stop.clone())))
        .collect();
    let mut seen = 0;
    let moving = async {
        while last_seq(&stage).await < WIDTH {
            run_maintenance(&stage).await;
        }
        stop.cancel();
    };
    let reading = async {
        while !stop.is_cancelled() {
            seen += turn(&mut *session).await;
        }
    };
    tokio::join!(moving, reading);
    let mut written = 1;
    for writer in writers {
        written += writer.await.expect("no insert fails or waits");
    }
    let finishing = async {
        while seen < written {
            seen += turn(&mut *session).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), finishing)
        .await
        .expect("all is read");
    assert_eq!(seen, written);
    let newer = "select count(*) from outbox.message_p1000001";
    assert!(stage.number(newer).await > 0 || last_seq(&stage).await == WIDTH);
}

/// A message as the simulation knows it.
struct Sent {
    /// Virtual time of its enqueuing.
    at: Duration,
    /// Destinations that have not passed it.
    unread: BTreeSet<&'static str>,
    /// A destination has a delivery record for it, and may still need it.
    needed: bool,
    /// When it expired at a destination. Its retention starts again then.
    expired: Duration,
}

struct Simulation {
    stage: Stage,
    rng: Seed,
    now: Duration,
    sent: BTreeMap<Seq, Sent>,
    sessions: BTreeMap<&'static str, Box<dyn Session>>,
    /// Longest time between two rounds of maintenance.
    step_max: Duration,
}

impl Simulation {
    async fn new(rng: Seed) -> Self {
        let stage = Stage::new().await;
        let both = [destination("fast", &["*"]), destination("slow", &["*"])];
        outbox_core::Admin::declare(&stage.store, &both)
            .await
            .expect("declare");
        let mut sessions = BTreeMap::new();
        for name in ["fast", "slow"] {
            sessions.insert(name, lead(&stage.store, name, "first").await);
        }
        Self {
            stage,
            rng,
            now: Duration::ZERO,
            sent: BTreeMap::new(),
            sessions,
            step_max: 40 * HOUR,
        }
    }

    /// Enqueues a few messages. Most of the partition's seqs count as rolled back, so maintenance
    /// has few left to skip.
    async fn enqueue(&mut self) {
        let last = last_seq(&self.stage).await;
        let near = (last / WIDTH + 1) * WIDTH - self.rng.random_range(100..2_000);
        if last < near {
            self.stage.skip_to(near).await;
        }
        let count = self.rng.random_range(0..6);
        if count == 0 {
            return;
        }
        self.stage.enqueue(messages("t", count)).await;
        let last = last_seq(&self.stage).await;
        for seq in last - count as Seq + 1..=last {
            let sent = Sent {
                at: self.now,
                unread: BTreeSet::from(["fast", "slow"]),
                needed: false,
                expired: Duration::ZERO,
            };
            self.sent.insert(seq, sent);
        }
    }

    /// One destination catches up; a few messages get delivery records.
    async fn deliver(&mut self, name: &'static str) {
        let unread = self.sent.values().filter(|m| m.unread.contains(name));
        let count = unread.count();
        let session = self.sessions.get_mut(name).expect("led");
        let all = read(&mut **session, count).await;
        let mut rows = Vec::new();
        for message in &all {
            let known = self.sent.get_mut(&message.seq).expect("enqueued");
            known.unread.remove(name);
            let state = match self.rng.random_range(0..12) {
                0 => DeliveryState::Dead,
                1 => DeliveryState::Parked,
                2 => DeliveryState::Discarded,
                3 => {
                    known.expired = self.now;
                    DeliveryState::Expired
                }
                _ => continue,
            };
            known.needed |= matches!(state, DeliveryState::Dead | DeliveryState::Parked);
            rows.push(row(message, state));
        }
        self.settle(name, &all, rows).await;
    }

    async fn settle(
        &mut self,
        name: &'static str,
        all: &[Pending],
        rows: Vec<outbox_core::Exception>,
    ) {
        let session = self.sessions.get_mut(name).expect("led");
        settle_rows(&mut **session, all, rows).await;
        settle_without_gaps(&mut **session, Vec::new()).await;
    }

    async fn step(&mut self) {
        let hours = self.rng.random_range(1..=self.step_max.as_secs() / 3_600);
        let time = HOUR * hours as u32;
        pass(&self.stage, time).await;
        self.now += time;
        self.enqueue().await;
        self.deliver("fast").await;
        if self.rng.random_bool(0.2) {
            self.deliver("slow").await;
        }
        for _ in 0..3 {
            run_maintenance(&self.stage).await;
        }
    }

    async fn check(&self) {
        let seed = &self.rng;
        let there: Vec<Seq> = sqlx::query_scalar(
            "select seq from outbox.message union select seq from outbox.kept order by 1",
        )
        .fetch_all(self.stage.pool())
        .await
        .expect("read");
        let there: BTreeSet<Seq> = there.into_iter().collect();
        for (seq, sent) in &self.sent {
            let there = there.contains(seq);
            let wanted = sent.needed || !sent.unread.is_empty();
            assert!(there || !wanted, "{seed}: {seq} was needed, and is gone");
            // What shares a partition with it was enqueued before this.
            let neighbours = sent.at + MARGIN + self.step_max;
            let held = self
                .sent
                .values()
                .any(|other| !other.unread.is_empty() && other.at <= neighbours);
            let due = (sent.at + MARGIN).max(sent.expired) + RETENTION;
            let old = self.now > due + 2 * self.step_max;
            assert!(
                !there || wanted || held || !old,
                "{seed}: {seq} is {:?} old, and nobody needs it",
                self.now - sent.at
            );
        }
        let partitions = "select count(*) from outbox.partitions()";
        let partitions = self.stage.number(partitions).await;
        assert!(partitions < 64, "{seed}: {partitions} partitions");
    }
}

#[tokio::test]
async fn whatever_the_traffic_nothing_needed_goes_and_nothing_else_stays() {
    let mut simulation = Simulation::new(Seed::from_environment()).await;
    for _ in 0..50 {
        simulation.step().await;
        simulation.check().await;
    }
}
