//! Brokers that are slow, partly unavailable, or disconnect in the middle of a batch.

use std::collections::HashSet;
use std::time::Duration;

use outbox_core::{
    AlertKind, AlertState, Capabilities, DeliveryState, Pending, RequestAction, Seq,
};
use tokio::time::Instant;

use crate::support::{Bed, Fate, ScriptedBroker, pass};

/// 200 messages a second.
const SLOW: Duration = Duration::from_millis(5);

fn repeated(bed: &Bed) -> usize {
    let seqs = bed.broker.seqs();
    seqs.len() - seqs.iter().collect::<HashSet<_>>().len()
}

fn dead(bed: &Bed) -> usize {
    let tables = bed.store.tables();
    let rows = tables.destinations["d"].rows.values();
    rows.filter(|r| r.state == DeliveryState::Dead).count()
}

#[tokio::test(start_paused = true)]
async fn a_slow_broker_gets_through_a_backlog_and_nothing_twice_though_relays_come_and_go() {
    let bed = Bed::new(ScriptedBroker::plain());
    for n in 0..40_000 {
        bed.enqueue(&format!("k{}", n % 1_000));
    }
    bed.broker.state().pace = SLOW;
    for round in 0..5 {
        let relay = bed.start(&format!("relay-{round}"));
        pass(Duration::from_secs(17)).await;
        relay.stop().await;
    }
    let relay = bed.start("the last");
    bed.done().await;
    assert_eq!((repeated(&bed), dead(&bed)), (0, 0));
    assert_eq!(bed.broker.seqs().len(), 40_000);
    assert_eq!(bed.broker.out_of_order(), []);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_relay_that_dies_at_a_slow_broker_has_seconds_to_send_again_not_minutes() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.enqueue_many("k", 20_000);
    bed.broker.state().pace = SLOW;
    let relay = bed.start("a");
    pass(Duration::from_secs(40)).await;
    relay.kill().await;
    let relay = bed.start("b");
    bed.done().await;
    assert!(repeated(&bed) <= 600, "{} of 200 a second", repeated(&bed));
    relay.stop().await;
}

/// One partition in sixteen.
fn is_unavailable(message: &Pending) -> bool {
    let key = message.key.as_deref().unwrap_or_default();
    key.len() > 1 && key[1..].parse::<u32>().is_ok_and(|n| n % 16 == 3)
}

#[tokio::test(start_paused = true)]
async fn while_one_partition_is_away_for_minutes_the_others_go_at_full_speed_and_nothing_dies() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().latency = Duration::from_millis(5);
    let partition = |key: &str| key[1..].parse::<u32>().expect("a number") % 16;
    bed.broker.state().targets = outbox_core::Targets::named(move |_, key| {
        partition(key.expect("a key")).to_string().into()
    });
    bed.broker.script(|message| match is_unavailable(message) {
        true => Fate::Held,
        false => Fate::Accept,
    });
    // The traffic never stops, and the default interval would take too many polls.
    let mut options = bed.options("a");
    options.poll_busy = options.poll_idle;
    let relay = bed.start_with(options);
    let mut others = 0;
    // 30 a second, for five minutes.
    for second in 0..300 {
        for n in 0..30 {
            let key = (second * 7 + n * 13) % 960;
            bed.enqueue(&format!("k{key}"));
            others += usize::from(key % 16 != 3);
        }
        pass(Duration::from_secs(1)).await;
        let missing = others - bed.broker.seqs().len();
        assert!(missing <= 60, "{missing} others wait in second {second}");
    }
    assert_eq!(dead(&bed), 0);
    let tables = bed.store.tables().destinations["d"].rows.clone();
    assert!(tables.values().all(|row| row.attempts == 0));
    assert_eq!(bed.alerts.of(AlertKind::Outage, AlertState::Resolved), []);
    assert!(
        !bed.alerts
            .of(AlertKind::Outage, AlertState::Firing)
            .is_empty()
    );

    bed.broker.script(|_| Fate::Accept);
    let back = Instant::now();
    bed.done().await;
    assert!(
        back.elapsed() < Duration::from_secs(360),
        "{:?}",
        back.elapsed()
    );
    assert_eq!((repeated(&bed), bed.broker.seqs().len()), (0, 9_000));
    assert_eq!(bed.broker.out_of_order(), []);
    bed.until("the alert ends", || {
        !bed.alerts
            .of(AlertKind::Outage, AlertState::Resolved)
            .is_empty()
    })
    .await;
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_goes_in_the_middle_of_a_batch_gets_nothing_twice_that_it_confirmed() {
    let bed = Bed::new(ScriptedBroker::plain());
    for n in 0..5_000 {
        bed.enqueue(&format!("k{}", n % 50));
    }
    let mut tried = 0;
    bed.broker.script(move |_| {
        tried += 1;
        match tried % 700 {
            0 => Fate::Cut,
            _ => Fate::Accept,
        }
    });
    let relay = bed.start("a");
    bed.done().await;
    let all: Vec<Seq> = (1..=5_000).collect();
    assert_eq!(bed.broker.seqs(), all);
    relay.stop().await;
}

/// A typical setup mistake: a topic that no queue is bound to.
#[tokio::test(start_paused = true)]
async fn a_single_message_without_a_place_is_told_of_with_what_the_broker_said_and_lags_in_the_end()
{
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.script(|_| Fate::Held);
    let relay = bed.start("a");
    bed.enqueue("k");
    pass(Duration::from_secs(4)).await;
    assert_eq!(bed.alerts.of(AlertKind::Outage, AlertState::Firing), []);
    pass(Duration::from_secs(3)).await;
    let alerted = bed.alerts.of(AlertKind::Outage, AlertState::Firing);
    assert_eq!(alerted.len(), 1, "{alerted:?}");
    let names_both = alerted[0].text.contains("topic \"orders.placed\": Held");
    assert!(names_both, "{}", alerted[0].text);
    assert_eq!(bed.alerts.of(AlertKind::Lag, AlertState::Firing), []);
    pass(Duration::from_secs(600)).await;
    let states = [AlertState::Firing, AlertState::Resolved];
    let count = |kind| states.map(|state| bed.alerts.of(kind, state).len());
    assert_eq!(count(AlertKind::Outage), [1, 0]);
    assert_eq!(count(AlertKind::Lag), [1, 0]);

    bed.broker.script(|_| Fate::Accept);
    bed.done().await;
    pass(Duration::from_secs(5)).await;
    assert_eq!(count(AlertKind::Outage), [1, 1]);
    assert_eq!(count(AlertKind::Lag), [1, 1]);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_a_part_is_over_when_nothing_is_held_any_more_and_not_before() {
    let bed = Bed::new(ScriptedBroker::plain());
    let count = |state| bed.alerts.of(AlertKind::Outage, state).len();
    let alerted = || (count(AlertState::Firing), count(AlertState::Resolved));
    let holds = |keys: &'static [&str]| {
        bed.broker.script(|message| {
            let key = message.key.as_deref().unwrap_or_default();
            if keys.contains(&key) {
                Fate::Held
            } else {
                Fate::Accept
            }
        });
    };
    holds(&["k1", "k2"]);
    bed.enqueue("k1");
    pass(Duration::from_secs(13)).await;
    bed.enqueue("k2");
    let relay = bed.start("a");
    pass(Duration::from_secs(60)).await;
    assert_eq!(alerted(), (1, 0));
    // Once another message passes, the alert for the held ones replaces the total outage.
    bed.store.tables().broken = 1;
    bed.enqueue("k3");
    pass(Duration::from_secs(60)).await;
    assert_eq!((bed.broker.seqs(), alerted()), (vec![3], (2, 1)));
    holds(&["k2"]);
    pass(Duration::from_secs(120)).await;
    // It has fired again for the second message, after the rate limit's interval.
    assert_eq!((bed.broker.seqs(), alerted()), (vec![3, 1], (3, 1)));
    bed.store.request("d", RequestAction::Discard, &[2]);
    pass(Duration::from_secs(60)).await;
    assert_eq!(alerted(), (3, 2));
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_in_an_outage_that_began_within_a_page_has_nothing_sent_twice() {
    let bed = Bed::new(ScriptedBroker::plain());
    for n in 0..500 {
        bed.enqueue(&format!("k{n}"));
    }
    bed.broker.script(|m| match m.seq {
        1..=300 => Fate::Accept,
        301 => Fate::Permanent,
        _ => Fate::Cut,
    });
    let relay = bed.start("a");
    bed.until("the rest was tried again", || {
        bed.broker.state().batches >= 3
    })
    .await;
    relay.stop().await;
    assert_eq!(bed.store.state_of("d", 301), Some(DeliveryState::Dead));
    bed.broker.script(|_| Fate::Accept);
    let relay = bed.start("b");
    bed.done().await;
    assert_eq!((repeated(&bed), bed.broker.seqs().len()), (0, 499));
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn what_an_outage_left_open_is_no_unexpected_duplicate_though_another_message_failed() {
    let bed = Bed::new(ScriptedBroker::with(Capabilities {
        fences: true,
        drops_duplicates: true,
    }));
    let relay = bed.start("a");
    pass(Duration::from_secs(1)).await;
    let mut tries = 0;
    bed.broker.script(move |message| {
        tries += usize::from(message.seq == 2);
        match message.seq {
            1 => Fate::Permanent,
            _ if tries == 1 => Fate::Lost,
            _ => Fate::Accept,
        }
    });
    bed.enqueue("refused");
    bed.enqueue("stored");
    bed.done().await;
    pass(Duration::from_secs(65)).await;
    assert_eq!(bed.broker.seqs(), [2]);
    let kind = AlertKind::UnexpectedDuplicate;
    assert_eq!(bed.alerts.of(kind, AlertState::Firing), []);
    relay.stop().await;
}
