//! Leaders that make no progress.

use std::time::Duration;

use outbox_core::{AlertKind, AlertState, LeadState};

use crate::support::{Bed, ScriptedBroker, pass};

/// Three lease TTLs.
const FAILOVER: Duration = Duration::from_secs(15);

fn owner(bed: &Bed) -> Option<String> {
    bed.store.tables().destinations["d"].owner.clone()
}

#[tokio::test(start_paused = true)]
async fn silent_store_connection_is_replaced_within_three_ttls() {
    let bed = Bed::new(ScriptedBroker::plain());
    let relay = bed.start("a");
    for round in 1..=3 {
        pass(Duration::from_secs(5)).await;
        bed.store.tables().silent_polls = 1;
        bed.enqueue("k");
        pass(FAILOVER).await;
        assert_eq!(bed.broker.seqs().len(), round);
    }
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn store_that_is_only_slow_gets_more_time() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.store.tables().page_time = Duration::from_secs(20);
    bed.enqueue_distinct(3_000);
    let relay = bed.start("a");
    bed.done().await;
    assert_eq!(bed.broker.seqs(), (1..=3_000).collect::<Vec<_>>());
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_silent_session_hands_over_and_reports_it() {
    let bed = Bed::new(ScriptedBroker::plain());
    let first = bed.start("a");
    bed.until("a leads", || owner(&bed).is_some()).await;
    let second = bed.start("b");
    pass(Duration::from_secs(5)).await;
    bed.store.tables().silent_polls = 1;
    bed.enqueue("k");
    pass(FAILOVER).await;
    assert_eq!(owner(&bed).as_deref(), Some("b"));
    assert_eq!(bed.broker.seqs(), [1]);
    let alerts = bed.alerts.of(AlertKind::Outage, AlertState::Firing);
    assert!(alerts[0].text.contains("`poll` timed out"), "{alerts:?}");
    let reports = bed.store.tables().reports.clone();
    let mut leads = reports.iter().filter_map(|r| r.destinations.get("d"));
    assert!(leads.any(
        |lead| matches!(&lead.state, LeadState::Outage { text } if text.contains("released its lease"))
    ));
    first.stop().await;
    second.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_cannot_reach_the_broker_hands_over() {
    let mut bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().outage = true;
    let cut_off = bed.start("a");
    bed.until("a leads", || owner(&bed).is_some()).await;
    bed.broker = ScriptedBroker::plain();
    let connected = bed.start("b");
    pass(Duration::from_secs(5)).await;
    bed.enqueue_many("k", 10);
    pass(FAILOVER).await;
    assert_eq!(bed.broker.seqs(), (1..=10).collect::<Vec<_>>());
    pass(Duration::from_secs(120)).await;
    assert_eq!(owner(&bed).as_deref(), Some("b"));
    cut_off.stop().await;
    connected.stop().await;
}

#[tokio::test(start_paused = true)]
async fn outage_for_all_relays_causes_few_handovers_and_no_early_resolution() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().outage = true;
    bed.enqueue("k");
    let (first, second) = (bed.start("a"), bed.start("b"));
    pass(Duration::from_secs(1_800)).await;
    let epoch = bed.store.tables().destinations["d"].epoch;
    assert!(epoch <= 8, "{epoch} claims");
    assert_eq!(bed.notices(AlertKind::Outage)[1], 0);
    bed.broker.state().outage = false;
    pass(FAILOVER).await;
    assert_eq!(bed.broker.seqs(), [1]);
    assert_eq!(bed.notices(AlertKind::Outage)[1], 1);
    first.stop().await;
    second.stop().await;
}

#[tokio::test(start_paused = true)]
async fn outage_alert_is_on_time_with_a_backlog_of_one() {
    for fails_check in [true, false] {
        let bed = Bed::new(ScriptedBroker::plain());
        bed.broker.state().outage = fails_check;
        bed.broker.script(|_| crate::support::Fate::Cut);
        bed.enqueue("k");
        let relay = bed.start("a");
        pass(Duration::from_secs(4)).await;
        assert_eq!(bed.notices(AlertKind::Outage), [0, 0]);
        pass(Duration::from_millis(2_100)).await;
        assert_eq!(bed.notices(AlertKind::Outage), [1, 0]);
        relay.stop().await;
    }
}
