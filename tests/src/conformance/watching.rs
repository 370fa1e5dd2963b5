//! What the verdict reads: the relays' alerts and the disk use. Also the size limit.

use std::time::Duration;

use chrono::{SubsecRound, TimeDelta, Utc};
use outbox_core::{
    AlertKind, AlertOrigin, ConsumerStatus, FiringAlert, Maintenance, Message, OpenAlert,
    RelayReport,
};
use outbox_operations::verdict::count_from_sending;

use super::Fixture;
use super::stage::*;

const PAYLOAD_BYTES: u64 = 64 * 1024;

/// Messages of a batch. Together they exceed the 1 MiB below which PostgreSQL keeps a partition.
const BATCH: usize = 20;

const BATCH_BYTES: u64 = BATCH as u64 * PAYLOAD_BYTES;

/// Returns messages that no store can compress.
fn batch() -> Vec<Message> {
    let mut state = 1_u64;
    let mut next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        state.to_be_bytes()[0]
    };
    let payload: Vec<u8> = (0..PAYLOAD_BYTES).map(|_| next()).collect();
    let message = |_| Message::bytes("t", payload.clone());
    (0..BATCH).map(message).collect()
}

/// The alerts of a relay that has gone silent or left are no longer known to fire.
pub async fn alerts_are_read_only_while_their_relay_lives(f: &dyn Fixture) {
    let (store, (_, admin)) = (f.store(), f.another_process().await);
    let text = "broker unavailable".to_owned();
    let firing = [FiringAlert::new(
        AlertKind::Outage,
        Some("d".to_owned()),
        text,
    )];
    let report = async |lease_ttl_seconds, alerts| {
        let report = RelayReport {
            lease_ttl_seconds,
            ..RelayReport::default()
        };
        let reported = store.report_with_alerts("first", &report, alerts).await;
        reported.expect("report");
        admin.alerts().await.expect("alerts")
    };
    store.beat("first").await.expect("beat");
    assert_eq!(report(3_600.0, &firing[..]).await, firing);
    assert_eq!(report(3_600.0, &[]).await, []);
    assert_eq!(report(1e-6, &firing[..]).await, []);
    assert_eq!(report(3_600.0, &firing[..]).await, firing);
    store.leave("first").await.expect("leave");
    assert_eq!(admin.alerts().await.expect("alerts"), []);
}

/// An alert is replaced or deleted by its kind, subject and cause, whichever relay saved it.
pub async fn open_alerts_outlive_their_relay(f: &dyn Fixture) {
    let (first, (_, second)) = (f.admin(), f.another_process().await);
    let first = first.open_alerts().expect("it keeps alerts");
    let second = second.open_alerts().expect("it keeps alerts");
    let at = Utc::now();
    let alert = |cause, relay: &str| {
        let subject = (AlertKind::Outage, Some("d".to_owned()));
        OpenAlert::new(subject, AlertOrigin::new(None, cause), relay.to_owned(), at)
    };
    let held = Some("held:'bücher' \\ 📚");
    let fired = [alert(None, "first"), alert(held, "first")];
    first.save_alerts(&fired, &[]).await.expect("save");
    assert_eq!(second.read_alerts().await.expect("read").len(), 2);
    let (fired, resolved) = ([alert(held, "second")], [alert(None, "second")]);
    second.save_alerts(&fired, &resolved).await.expect("save");
    assert_eq!(first.read_alerts().await.expect("read"), fired);
}

/// A consumer reports an enqueue time, to the microsecond or to the millisecond.
pub async fn consumer_lag_counts_from_when_a_message_was_due(f: &dyn Fixture) {
    let reminder = Message::bytes("t", "").deliver_after(Utc::now() + TimeDelta::minutes(50));
    f.enqueue(vec![reminder]).await.expect("enqueue");
    let admin = f.admin();
    let found = admin.inspect().expect("it can").messages(&[1], 0).await;
    let enqueued = found.expect("read")[0].detail.created_at;
    let unknown = enqueued - TimeDelta::seconds(1);
    for (time, minutes) in [
        (enqueued, 10),
        (enqueued.trunc_subsecs(3), 10),
        (unknown, 60),
    ] {
        let name = "mail".to_owned();
        let mut standings = [ConsumerStatus::new(name.clone(), 0.0, Some(3_600.0))];
        count_from_sending(&*admin, &mut standings, &[(name, time)]).await;
        assert_eq!((standings[0].unapplied_seconds() + 30) / 60, minutes);
    }
}

/// The forecast and the size limit depend on it.
pub async fn disk_use_is_near_the_size_of_the_messages(f: &dyn Fixture) {
    let bytes = async || {
        let disk = f.admin().disk_use().await.expect("measure");
        disk.expect("the store measures it").bytes()
    };
    assert!(bytes().await < BATCH_BYTES / 10);
    f.enqueue(batch()).await.expect("enqueue");
    let bytes = bytes().await;
    assert!(
        (BATCH_BYTES * 4 / 5..BATCH_BYTES * 3 / 2).contains(&bytes),
        "{bytes}"
    );
}

/// The retention is a week, and no round is scheduled to delete.
pub async fn size_limit_deletes_delivered_messages_and_no_others(f: &dyn Fixture) {
    let policy = Maintenance {
        retention: Duration::from_secs(7 * 86_400),
        removes: false,
    };
    let store = f.store();
    let round = async |max_bytes| {
        let done = store.maintain_within(&policy, max_bytes).await;
        done.expect("maintain");
    };
    let is_retained = async |id| f.admin().message(id).await.expect("find").is_some();
    let mut session = lead_all(f, "d").await;
    let old = f.enqueue(batch()).await.expect("enqueue");
    let all = read(&mut *session, BATCH).await;
    settle_rows(&mut *session, &all, Vec::new()).await;
    round(4 * BATCH_BYTES).await;
    assert!(is_retained(old[0]).await, "the messages fit");

    let new = f.enqueue(batch()).await.expect("enqueue");
    // A round defers what another connection has locked.
    let deletes = async {
        while is_retained(old[0]).await {
            round(BATCH_BYTES * 3 / 2).await;
        }
    };
    let deleted = tokio::time::timeout(Duration::from_secs(120), deletes).await;
    deleted.expect("the oldest message is deleted");
    round(1).await;
    let all = read(&mut *lead(&*store, "d", "second").await, BATCH).await;
    assert_eq!(all.iter().map(|m| m.id).collect::<Vec<_>>(), new);
}

/// An unrouted message is below every cursor, but was never delivered.
pub async fn size_limit_keeps_unrouted_messages(f: &dyn Fixture) {
    let declared = [destination("d", &["routed"])];
    f.admin().declare(&declared).await.expect("declare");
    let mut session = lead(&*f.store(), "d", "first").await;
    let mut all = batch();
    all.extend(messages("routed", 1));
    let ids = f.enqueue(all).await.expect("enqueue");
    let routed = read(&mut *session, 1).await;
    settle_rows(&mut *session, &routed, Vec::new()).await;
    let policy = Maintenance {
        retention: Duration::from_secs(7 * 86_400),
        removes: true,
    };
    let disk = f.admin().disk_use().await.expect("measure");
    assert_eq!(disk.expect("measured").fit(&policy, 1), policy);
    let done = f.store().maintain_within(&policy, 1).await;
    done.expect("maintain");
    assert!(f.admin().message(ids[0]).await.expect("find").is_some());
}
