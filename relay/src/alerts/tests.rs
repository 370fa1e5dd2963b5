use std::time::Duration;

use super::*;
use crate::limits;

/// Room for one, and the other end.
fn narrow() -> (Alerts, mpsc::Receiver<Event>) {
    let (events, inbox) = mpsc::channel(1);
    let alerts = Alerts {
        events,
        counts: Arc::default(),
        firing: Arc::default(),
        open_stores: Arc::default(),
        outages: Arc::default(),
        cause: None,
        store: None,
    };
    (alerts, inbox)
}

#[test]
fn a_state_that_found_no_room_is_said_when_it_is_next_looked_at() {
    let (alerts, mut inbox) = narrow();
    let outage = || alerts.fire(AlertKind::Outage, Some("d"), || "it began".to_owned());
    let recovery = || alerts.resolve(AlertKind::Outage, Some("d"), || "it ended".to_owned());
    let mut next_text = || inbox.try_recv().ok().map(|event| event.text);
    let other = |name| alerts.fire(AlertKind::Lag, Some(name), || "other".to_owned());
    other("a");
    outage();
    assert_eq!(next_text().as_deref(), Some("other"));
    outage();
    assert_eq!(next_text().as_deref(), Some("it began"));
    other("b");
    recovery();
    assert_eq!(next_text().as_deref(), Some("other"));
    recovery();
    assert_eq!(next_text().as_deref(), Some("it ended"));
    recovery();
    assert_eq!(next_text(), None);
}

#[test]
fn however_many_happen_at_once_all_are_counted_and_states_keep_their_room() {
    let (alerts, mut inbox) = narrow();
    for number in 1..=limits::ALERT_QUEUE * 3 {
        alerts.count(AlertKind::Dead, "d", 1, format!("number {number}"));
    }
    alerts.fire(AlertKind::Outage, Some("d"), || "it began".to_owned());
    assert!(inbox.try_recv().is_ok());
    let counted = alerts.counts.take();
    assert_eq!(counted.len(), 1);
    assert_eq!(counted[0].count, limits::ALERT_QUEUE as u64 * 3);
    assert_eq!(counted[0].text, "number 3072");
}

/// Returns the state and the cause of each notice that `act` leads to.
async fn notices(act: impl FnOnce(&Alerts)) -> Vec<(AlertState, Option<String>)> {
    let (events, mut inbox) = mpsc::channel(16);
    act(&Alerts {
        events,
        ..narrow().0
    });
    let (mut groups, mut all) = (group::Groups::new(Duration::from_secs(60)), Vec::new());
    while let Some(event) = inbox.recv().await {
        groups.add(event, Duration::ZERO);
        let due = groups.due(Duration::ZERO);
        let others = groups.still_firing(&due);
        all.extend(due.into_iter().chain(others));
    }
    let notice = |event: Event| (event.state, event.cause.as_deref().map(str::to_owned));
    all.into_iter().map(notice).collect()
}

#[tokio::test]
async fn causes_fire_at_once_and_the_last_notice_says_whether_any_is_left() {
    let (kind, of) = (AlertKind::Outage, Some("d"));
    let notices = notices(|alerts| {
        alerts.about("held").fire(kind, of, String::new);
        alerts.fire(kind, of, String::new);
        alerts.resolve(kind, of, String::new);
        alerts.about("held").resolve(kind, of, String::new);
    });
    let (firing, resolved) = (AlertState::Firing, AlertState::Resolved);
    let held = |state| (state, Some("held".to_owned()));
    let expected = [
        held(firing),
        (firing, None),
        (resolved, None),
        held(firing),
        held(resolved),
    ];
    assert_eq!(notices.await, expected);
}

#[tokio::test]
async fn an_inherited_alert_resolves_once_unless_it_has_fired_again() {
    let kind = AlertKind::Unapplied;
    let notices = notices(|alerts| {
        let inherited = |cause| (alerts.about(cause).identity(kind, None), None);
        alerts.inherit(vec![inherited("over"), inherited("lasts")]);
        alerts.about("lasts").fire(kind, None, String::new);
        for _ in 0..2 {
            alerts.about("over").resolve(kind, None, String::new);
        }
    });
    let notice = |state, cause: &str| (state, Some(cause.to_owned()));
    let lasts = notice(AlertState::Firing, "lasts");
    let expected = [lasts.clone(), notice(AlertState::Resolved, "over"), lasts];
    assert_eq!(notices.await, expected);
}

#[test]
fn an_alert_fires_again_for_other_words_but_not_for_other_numbers() {
    let (alerts, mut inbox) = narrow();
    let mut fires = |text: &str| {
        alerts.fire_reworded(AlertKind::Stopped, None, text.to_owned());
        inbox.try_recv().is_ok()
    };
    assert!(fires("timed out after 10 s"));
    assert!(!fires("timed out after 20 s"));
    assert!(fires("permission denied"));
}

#[test]
fn a_report_has_the_worst_alerts_and_counts_the_rest() {
    let (alerts, mut inbox) = narrow();
    let kinds = [AlertKind::Lag; 60].into_iter().chain([AlertKind::Stopped]);
    for (number, kind) in kinds.enumerate() {
        alerts.fire(kind, Some(&number.to_string()), String::new);
        inbox.try_recv().expect("it has fired");
    }
    let reported = alerts.firing();
    assert_eq!((reported.len(), &*reported[0].kind), (50, "stopped"));
    assert_eq!(reported[49].text, "12 more alerts are firing at a relay");
}
