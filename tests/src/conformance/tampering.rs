//! What a DBA deletes is reported, and `outbox adopt` resumes delivery. Showing writes nothing.
//!
//! A store's tests implement [`Tamper`] and call
//! [`tampering_conformance!`](crate::tampering_conformance).

mod unsent;

use async_trait::async_trait;
use outbox_core::{DeliveryState, PageLimit, Pending, Session, Settlement};

use super::Fixture;
use super::stage::*;
pub use unsent::*;

/// A DBA's access to the store's tables.
#[async_trait]
pub trait Tamper: Fixture {
    /// Returns a text that changes with every write to the store.
    async fn writes(&self) -> String;

    /// Deletes every row of `message`, `delivery`, `parked_key`, `route`, `progress` or `lease`.
    async fn clear(&self, table: &str);

    /// Runs a statement that names tables as `outbox_…`.
    ///
    /// # Errors
    /// The database's message.
    async fn execute(&self, sql: &str) -> Result<(), String>;

    /// Returns the first column of such a query.
    async fn texts(&self, sql: &str) -> Vec<String>;

    /// Sets every cursor back to 0, as the restore of an early backup does.
    async fn reset_cursors(&self);

    /// Advances the sequence out of the first partition, so that retention can empty it.
    async fn end_partition(&self) {}
}

/// Makes these cases tests. `$fixture` names an async function that returns a new [`Tamper`].
#[macro_export]
macro_rules! tampering_conformance {
    ($fixture:ident) => {
        $crate::conformance_cases! { $fixture,
            tampering {
                showing_writes_nothing,
                deleted_route_stops_the_destination_until_it_is_adopted,
                deleted_cursor_keeps_its_messages_until_it_is_adopted,
                deleted_lease_loses_nothing,
                deleted_blocker_frees_its_key,
                deleted_marker_is_written_again,
                restored_cursor_is_not_overwritten,
                restored_cursor_below_a_blocker_frees_its_key,
                records_of_deleted_messages_are_reported_until_adopted,
                view_has_the_status_of_each_routed_message,
                guard_rejects_the_deletion_of_each_unsent_message,
                guard_lets_a_store_without_destinations_be_emptied,
                blocked_key_keeps_only_its_own_messages,
                resent_old_message_does_not_hide_the_cutoff,
                what_holds_retention_back_is_named,
            }
        }
    };
}

/// Leads `d`, with a dead message of key `k` and a parked one after it.
async fn with_blocked_key(f: &dyn Fixture) -> (Box<dyn Session>, Vec<Pending>) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(keyed("t", "k", 2)).await.expect("enqueue");
    let all = read(&mut *session, 2).await;
    let rows = vec![
        row(&all[0], DeliveryState::Dead),
        row(&all[1], DeliveryState::Parked),
    ];
    settle_rows(&mut *session, &all, rows).await;
    (session, all)
}

async fn assert_adopt_delivers(f: &dyn Fixture, count: usize) {
    f.admin().adopt().await.expect("adopt");
    assert!(!asks_for_adopt(f).await);
    let mut session = lead(&*f.store(), "d", "third").await;
    assert_eq!(session.opened().keys, []);
    read(&mut *session, count).await;
}

/// There is work for a relay and for maintenance, and showing does none of it.
pub async fn showing_writes_nothing(f: &impl Tamper) {
    let (_session, all) = with_blocked_key(f).await;
    let empty = f.writes().await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let before = f.writes().await;
    assert_ne!(before, empty, "the fixture notices a write");
    show_everything(&*f.another_process().await.1, &all[0]).await;
    assert_eq!(f.writes().await, before);
}

/// The cursor must not pass the messages as unrouted.
pub async fn deleted_route_stops_the_destination_until_it_is_adopted(f: &impl Tamper) {
    drop(lead_all(f, "d").await);
    f.clear("route").await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let lease = claim(&*f.store(), "d", "second").await;
    let error = f.store().open(&lease).await.map(drop).expect_err("stopped");
    assert!(error.to_string().contains("`outbox adopt`"), "{error}");
    assert!(asks_for_adopt(f).await);
    assert_adopt_delivers(f, 3).await;
}

/// Another destination is ahead, and must not let retention delete them.
pub async fn deleted_cursor_keeps_its_messages_until_it_is_adopted(f: &impl Tamper) {
    drop(lead_all(f, "d").await);
    f.clear("progress").await;
    let mut ahead = lead_all(f, "ahead").await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let all = read(&mut *ahead, 3).await;
    settle_rows(&mut *ahead, &all, Vec::new()).await;
    maintain(&*f.store(), &keep_nothing()).await;
    assert!(asks_for_adopt(f).await);
    assert_adopt_delivers(f, 3).await;
}

/// A store either creates the lease again, or asks for `adopt`.
pub async fn deleted_lease_loses_nothing(f: &impl Tamper) {
    drop(lead_all(f, "d").await);
    f.clear("lease").await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    if asks_for_adopt(f).await {
        f.admin().adopt().await.expect("adopt");
    }
    read(&mut *lead(&*f.store(), "d", "second").await, 3).await;
}

/// The relay would wait forever for a decision about the dead message.
pub async fn deleted_blocker_frees_its_key(f: &impl Tamper) {
    let (mut session, _) = with_blocked_key(f).await;
    f.clear("delivery").await;
    let error = session.poll().await.expect_err("the session ends");
    assert!(error.to_string().contains("were deleted"), "{error}");
    assert_eq!(lead(&*f.store(), "d", "second").await.opened().keys, []);
}

/// Messages after a marker have no record, so only the marker keeps them.
pub async fn deleted_marker_is_written_again(f: &impl Tamper) {
    let (mut session, all) = with_blocked_key(f).await;
    let mark = Settlement {
        markers: vec![(key("t", "k"), Some(all[1].seq + 1))],
        remove: vec![all[1].seq],
        ..Settlement::default()
    };
    session.settle(&mark).await.expect("settle");
    f.clear("parked_key").await;
    f.enqueue(keyed("t", "k", 1)).await.expect("enqueue");
    let later = read(&mut *session, 1).await;
    settle_rows(&mut *session, &later, Vec::new()).await;
    let mut session = lead(&*f.store(), "d", "second").await;
    let parked = session.parked(&key("t", "k"), PageLimit::default()).await;
    let parked = parked.expect("parked").messages;
    assert_eq!(parked.first().map(|m| m.id), Some(later[0].id));
}

/// The backup is from before the retry's record, so only its cursor keeps the message.
pub async fn restored_cursor_is_not_overwritten(f: &impl Tamper) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    let failed = read(&mut *session, 1).await;
    let retry = vec![row(&failed[0], DeliveryState::Retrying)];
    settle_rows(&mut *session, &failed, retry).await;
    f.clear("delivery").await;
    f.reset_cursors().await;
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    let later = Settlement {
        through: read(&mut *session, 1).await[0].seq,
        ..Settlement::default()
    };
    let error = session.settle(&later).await.expect_err("the session ends");
    assert!(error.to_string().contains("cursor moved back"), "{error}");
    let again = read(&mut *lead(&*f.store(), "d", "second").await, 2).await;
    assert_eq!(again[0].id, failed[0].id);
}

/// The relay reads the dead message again, and parks it behind its own record.
pub async fn restored_cursor_below_a_blocker_frees_its_key(f: &impl Tamper) {
    drop(with_blocked_key(f).await);
    f.reset_cursors().await;
    let mut session = lead(&*f.store(), "d", "second").await;
    let again = read(&mut *session, 2).await;
    let parked = again.iter().map(|m| row(m, DeliveryState::Parked));
    settle_rows(&mut *session, &again, parked.collect()).await;
    let error = session.poll().await.expect_err("the session ends");
    assert!(error.to_string().contains("above the cursor"), "{error}");
    let mut session = lead(&*f.store(), "d", "third").await;
    assert_eq!(session.opened().keys[0].blockers, 0);
    session.poll().await.expect("this session stays");
}

/// They block their key, although the sequence is intact.
pub async fn records_of_deleted_messages_are_reported_until_adopted(f: &impl Tamper) {
    drop(with_blocked_key(f).await);
    f.clear("message").await;
    f.enqueue(keyed("t", "k", 1)).await.expect("enqueue");
    assert!(asks_for_adopt(f).await);
    assert_adopt_delivers(f, 1).await;
}
