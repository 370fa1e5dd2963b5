//! Outages of the inbox and the source: the consumer waits, alerts once, and uses no attempt.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use outbox_core::{Alert, AlertKind, AlertSink, AlertState};

use super::*;
use crate::HandlerError;
use crate::monitoring::notices::{Notice, Notices};

/// Records the alerts.
#[derive(Default)]
struct RecordedAlerts(Mutex<Vec<Alert>>);

#[async_trait]
impl AlertSink for RecordedAlerts {
    fn name(&self) -> &str {
        "told"
    }
    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.0.lock().expect("no panic").push(alert.clone());
        Ok(())
    }
}

impl RecordedAlerts {
    fn kinds(&self) -> Vec<(AlertKind, AlertState, u64)> {
        let alerts = self.0.lock().expect("no panic");
        alerts.iter().map(|a| (a.kind, a.state, a.count)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn an_inbox_outage_burns_no_attempt_and_is_told_once() {
    let world = World::default();
    let recorded = Arc::new(RecordedAlerts::default());
    for n in 0..10 {
        world.append("k", &n.to_string());
    }
    world.inbox.set_outage(true);
    let consumer = world
        .storing(|_| Ok(()))
        .retry(policy(1))
        .alerts(recorded.clone());
    let run = Run::start(consumer);
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!(world.source.committed_offset("billing", &orders()), None);
    world.inbox.set_outage(false);
    soon(world.settled()).await;
    run.stop().await.expect("clean");
    assert_eq!((world.payloads().len(), world.inbox.dead().len()), (10, 0));
    let outage = AlertKind::Outage;
    let expected = [
        (outage, AlertState::Firing, 1),
        (outage, AlertState::Resolved, 1),
    ];
    assert_eq!(recorded.kinds(), expected);
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_a_handler_meets_burns_no_attempt() {
    let world = World::default();
    world.append("k", "a");
    let tries = Arc::new(Mutex::new(0));
    let consumer = world.storing(move |_| {
        let mut tries = tries.lock().expect("no panic");
        *tries += 1;
        match *tries {
            ..20 => Err(HandlerError::outage("away")),
            _ => Ok(()),
        }
    });
    let run = Run::start(consumer.retry(policy(1)));
    soon(world.settled()).await;
    run.stop().await.expect("clean");
    assert_eq!(
        (world.payloads(), world.inbox.dead().len()),
        (vec!["a".to_owned()], 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_commit_whose_answer_is_lost_is_recognised() {
    let world = World::default();
    for n in 0..100 {
        world.append(&format!("k{}", n % 9), &n.to_string());
    }
    world.inbox.lose_answers(5);
    let run = Run::start(world.storing(|_| Ok(())).batch(7));
    soon(world.settled()).await;
    run.stop().await.expect("clean");
    assert_eq!(world.payloads().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_source_outage_is_waited_for_and_told_once() {
    let world = World::default();
    let recorded = Arc::new(RecordedAlerts::default());
    world.append("k", "a");
    let run = Run::start(world.storing(|_| Ok(())).alerts(recorded.clone()));
    soon(world.settled()).await;
    world.append("k", "b");
    world.source.set_outage(true);
    sleep(Duration::from_secs(600)).await;
    assert_eq!(world.payloads().len(), 1);
    world.source.set_outage(false);
    soon(world.settled()).await;
    sleep(Duration::from_secs(10)).await;
    run.stop().await.expect("clean");
    assert_eq!(world.payloads(), ["a", "b"]);
    let of = |wanted| {
        let alerts = recorded.0.lock().expect("no panic");
        let changes = alerts
            .iter()
            .filter(|a| !a.text.starts_with("still firing"));
        changes.filter(|alert| alert.state == wanted).count()
    };
    assert_eq!(of(AlertState::Firing), of(AlertState::Resolved));
    assert!(
        (1..=2).contains(&of(AlertState::Firing)),
        "{:?}",
        recorded.kinds()
    );
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_cannot_read_falls_behind_from_then_on() {
    let world = World::default();
    let waits_since = || world.inbox.reported().and_then(|report| report.waits_since);
    world.append("k", "a");
    let run = Run::start(world.storing(|_| Ok(())));
    soon(world.settled()).await;
    let minute = Duration::from_secs(60);
    sleep(minute).await;
    assert_eq!(waits_since(), None);
    world.source.set_outage(true);
    sleep(minute).await;
    let since = waits_since();
    assert!(since.is_some());
    sleep(60 * minute).await;
    assert_eq!(waits_since(), since);
    run.stop().await.expect("clean");

    // A consumer that starts now cannot even list the partitions.
    let run = Run::start(world.storing(|_| Ok(())));
    sleep(minute).await;
    assert!(waits_since() > since);
    world.source.set_outage(false);
    sleep(minute).await;
    assert_eq!(waits_since(), None);
    run.stop().await.expect("clean");
}

#[tokio::test(start_paused = true)]
async fn what_handlers_wait_for_is_told_by_its_name_until_the_last_of_them_goes_on() {
    let world = World::default();
    let recorded = Arc::new(RecordedAlerts::default());
    let away = Arc::new(Mutex::new(vec!["a", "b"]));
    let other = (0..).map(|n| format!("k{n}")).find(|key| {
        let worker = |key: &str| crate::testing::worker_of(&record("orders", key, ""), 2);
        worker(key) != worker("k")
    });
    world.append("k", "a");
    world.append(&other.expect("one of many"), "b");
    let storing = world.storing({
        let away = away.clone();
        move |payload| match away.lock().expect("no panic").contains(&payload) {
            true => Err(HandlerError::outage("payments away")),
            false => Ok(()),
        }
    });
    let run = Run::start(storing.workers(2).alerts(recorded.clone()));
    for left in [vec!["a", "b"], vec!["b"]] {
        *away.lock().expect("no panic") = left;
        sleep(Duration::from_secs(600)).await;
        assert_eq!(
            recorded.kinds(),
            [(AlertKind::Outage, AlertState::Firing, 1)]
        );
    }
    assert_eq!(world.payloads(), ["a"]);
    let text = recorded.0.lock().expect("no panic")[0].text.clone();
    assert!(
        text.contains("payments away") && !text.contains("inbox"),
        "{text}"
    );
    away.lock().expect("no panic").clear();
    soon(world.settled()).await;
    run.stop().await.expect("clean");
    assert_eq!(recorded.kinds().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_told_in_groups() {
    let world = World::default();
    let recorded = Arc::new(RecordedAlerts::default());
    for n in 0..50 {
        world.append("k", &n.to_string());
    }
    let never = world.storing(|_| Err(HandlerError::permanent("never")));
    let run = Run::start(never.alerts(recorded.clone()));
    soon(world.settled()).await;
    run.stop().await.expect("clean");
    let alerts = recorded.kinds();
    assert!(alerts.len() <= 3, "{alerts:?}");
    assert!(alerts.iter().all(|(kind, ..)| *kind == AlertKind::Dead));
    assert_eq!(alerts.iter().map(|(.., count)| count).sum::<u64>(), 50);
}

#[tokio::test]
async fn the_end_of_one_outage_does_not_hide_another() {
    let recorded = Arc::new(RecordedAlerts::default());
    let (notices, task) = Notices::new("billing", vec![recorded.clone()]);
    for part in ["the inbox", "offsets"] {
        notices.send(Notice::Outage(part.to_owned(), format!("{part} failed")));
    }
    notices.send(Notice::Recovered("offsets".to_owned()));
    drop(notices);
    task.await;
    let last = recorded
        .0
        .lock()
        .expect("no panic")
        .pop()
        .expect("an alert");
    let expected = (AlertState::Firing, "still firing: the inbox failed");
    assert_eq!((last.state, last.text.as_str()), expected);
}
