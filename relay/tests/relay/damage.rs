//! A store that accepts heartbeats, but cannot return its messages.

use std::time::Duration;

use outbox_core::{AlertKind, AlertState, LeadState, Message};

use crate::support::{Bed, ScriptedBroker, destination, pass};

#[tokio::test(start_paused = true)]
async fn a_page_that_cannot_be_read_is_told_of_and_has_nothing_sent_again_and_again() {
    let bed = Bed::new(ScriptedBroker::plain());
    let count = |state| bed.alerts.of(AlertKind::Outage, state).len();
    let alerted = || (count(AlertState::Firing), count(AlertState::Resolved));
    let state = || {
        let reports = &bed.store.tables().reports;
        reports
            .last()
            .map(|last| last.destinations["d"].state.clone())
    };
    // Each session settles this gap, which is no progress on the unreadable page.
    let open = bed.store.begin(Message::bytes("orders.placed", "held"));
    bed.enqueue_many("k", 50);
    bed.store.tables().damaged = Some(35);
    let mut options = bed.options("a");
    options.page.rows = 10;
    let relay = bed.start_with(options);
    pass(Duration::from_secs(4)).await;
    assert_eq!(alerted(), (0, 0), "it may pass");
    pass(Duration::from_secs(600)).await;
    assert_eq!(alerted(), (1, 0));
    let alert = &bed.alerts.of(AlertKind::Outage, AlertState::Firing)[0];
    assert_eq!(alert.destination.as_deref(), Some("d"));
    assert!(alert.text.contains("invalid page"), "{}", alert.text);
    assert!(
        matches!(state(), Some(LeadState::Outage { .. })),
        "{:?}",
        state()
    );
    let sent = bed.broker.seqs();
    // Each session settles a page before it reads ahead: 30, 20 and 10 messages.
    assert!(sent.contains(&30) && sent.len() <= 60, "{sent:?}");

    bed.store.tables().damaged = None;
    bed.store.roll_back(open);
    bed.done().await;
    pass(Duration::from_secs(65)).await;
    assert_eq!((alerted(), state()), ((1, 1), Some(LeadState::Running)));
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_store_that_answers_nobody_is_told_of_once_and_not_for_each_destination() {
    let destinations = ["d", "e", "f"].map(destination);
    let bed = Bed::with(ScriptedBroker::plain(), &destinations);
    let mut options = bed.options("a");
    options.lease_ttl = Duration::from_secs(60);
    let relay = bed.start_with(options);
    pass(Duration::from_secs(5)).await;
    bed.store.tables().down = true;
    pass(Duration::from_secs(30)).await;
    let alerted = bed.alerts.of(AlertKind::Outage, AlertState::Firing);
    assert_eq!(alerted.len(), 1, "{alerted:?}");
    assert_eq!(alerted[0].destination, None);
    bed.store.tables().down = false;
    relay.stop().await;
}
