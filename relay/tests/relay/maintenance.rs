//! Maintenance that may remove messages only at scheduled times.

use std::time::Duration;

use outbox_core::{AlertKind, AlertState};
use outbox_relay::{MaintenanceOptions, RelayOptions};

use crate::support::{Bed, ScriptedBroker, pass};

#[tokio::test(start_paused = true)]
async fn what_a_scheduled_removal_leaves_undone_is_done_in_the_next_round() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.store.tables().undone = 2;
    let maintenance = MaintenanceOptions {
        retention_at: Some("0 3 * * *".parse().expect("a schedule")),
        ..MaintenanceOptions::default()
    };
    let retention = maintenance.retention;
    let relay = bed.start_with(RelayOptions {
        maintenance: Some(maintenance),
        ..bed.options("a")
    });
    pass(Duration::from_secs(330)).await;
    let rounds = bed.store.tables().rounds.clone();
    let removes: Vec<bool> = rounds.iter().map(|round| round.removes).collect();
    assert_eq!(removes[..5], [true, true, true, false, false]);
    // Every round passes the relay's retention to the store.
    assert!(rounds.iter().all(|round| round.retention == retention));
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failing_maintenance_fires_one_alert_and_resolves_it() {
    let bed = Bed::new(ScriptedBroker::plain());
    bed.store.tables().maintenance_fails = true;
    let relay = bed.start("a");
    pass(Duration::from_secs(1)).await;
    let alert = bed
        .alerts
        .of(AlertKind::Stopped, AlertState::Firing)
        .remove(0);
    assert!(alert.text.contains("no replica identity"), "{}", alert.text);
    assert_eq!(alert.destination, None);
    pass(Duration::from_secs(300)).await;
    assert_eq!(bed.notices(AlertKind::Stopped), [1, 0]);
    bed.store.tables().maintenance_fails = false;
    pass(Duration::from_secs(61)).await;
    assert_eq!(bed.notices(AlertKind::Stopped), [1, 1]);
    relay.stop().await;
}
