//! Enqueue once.
//!
//! A store's tests implement [`Dedups`] and call [`dedup_conformance!`](crate::dedup_conformance).

use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::{join, join_all};
use outbox_core::{Dedup, DedupHolder, Message, StoreError};
use uuid::Uuid;

use super::stage::*;
use super::timers::{audited, enqueued};
use super::{Fixture, Open};

const HOUR: Duration = Duration::from_hours(1);

/// A service's and a DBA's access to dedup keys.
#[async_trait]
pub trait Dedups: Fixture {
    /// Enqueues once in a transaction of its own, and commits it.
    async fn enqueue_once(&self, message: Message, dedup: &Dedup) -> Result<Uuid, StoreError>;

    /// Enqueues once in a transaction that stays open.
    async fn enqueue_once_open(&self, message: Message, dedup: &Dedup) -> (Uuid, Box<dyn Open>);

    /// Moves the end of every window into the past.
    async fn expire_dedup_keys(&self);

    /// Counts the stored keys, including expired ones.
    async fn dedup_rows(&self) -> i64;
}

/// Makes these cases tests. `$fixture` names an async function that returns a new [`Dedups`].
#[macro_export]
macro_rules! dedup_conformance {
    ($fixture:ident) => {
        $crate::conformance_cases! { $fixture,
            dedup {
                duplicate_gets_the_first_id_within_its_topic,
                concurrent_callers_store_one_message,
                rollback_frees_the_key_for_one_waiting_caller,
                expired_key_is_taken_over_or_pruned,
                invalid_call_is_named_and_holds_no_key,
                operators_see_and_release_keys_with_an_audit,
            }
        }
    };
}

async fn once(f: &dyn Dedups, topic: &str, key: &str) -> Uuid {
    let dedup = Dedup::new(key, HOUR);
    let id = f.enqueue_once(Message::bytes(topic, ""), &dedup).await;
    id.expect("enqueue once")
}

/// Calls concurrently with one key, and returns the id that all callers have got.
async fn race(f: &dyn Dedups) -> Uuid {
    let ids = join_all((0..3).map(|_| once(f, "t", "k"))).await;
    assert_eq!(ids, [ids[0]; 3]);
    ids[0]
}

async fn holder(f: &dyn Dedups, topic: &str, key: &str) -> Option<DedupHolder> {
    let admin = f.admin();
    admin
        .dedup()
        .expect("a port")
        .holder(topic, key)
        .await
        .expect("holder")
}

async fn ids(f: &dyn Dedups, count: usize) -> Vec<Uuid> {
    enqueued(f, count).await.iter().map(|m| m.id).collect()
}

/// Keys are compared as bytes, and a duplicate does not extend the window.
pub async fn duplicate_gets_the_first_id_within_its_topic(f: &dyn Dedups) {
    let first = Message::bytes("t", "first")
        .key("a")
        .header("h", "v")
        .expires_at(now() + HOUR);
    let id = f.enqueue_once(first.clone(), &Dedup::new("k", HOUR)).await;
    assert_eq!(id.expect("the first"), first.id);
    let held = holder(f, "t", "k").await;
    let second = Message::bytes("t", "second").key("b");
    let id = f.enqueue_once(second, &Dedup::new("k", 9 * HOUR)).await;
    assert_eq!(id.expect("a duplicate"), first.id);
    assert_eq!(holder(f, "t", "k").await, held);
    for (topic, key) in [
        ("u", "k"),
        ("t", "K"),
        ("t", "k "),
        ("t", "kk"),
        ("tk", "k"),
    ] {
        assert_ne!(once(f, topic, key).await, first.id);
    }
    let found = enqueued(f, 6).await.remove(0);
    assert_eq!((found.id, &found.payload), (first.id, &first.payload));
    assert_eq!(
        (found.key.as_deref(), found.expires_at),
        (Some("a"), first.expires_at)
    );
    assert_eq!(found.headers.as_deref(), Some(&first.headers));
}

/// The key is new, then expired, then held by an open transaction.
pub async fn concurrent_callers_store_one_message(f: &dyn Dedups) {
    let new = race(f).await;
    f.expire_dedup_keys().await;
    let taken_over = race(f).await;
    f.expire_dedup_keys().await;
    let (first, open) = f
        .enqueue_once_open(Message::bytes("t", ""), &Dedup::new("k", HOUR))
        .await;
    let (waited, ()) = join(race(f), after_a_round_trip(f, open.commit())).await;
    assert_eq!(waited, first);
    assert_eq!(ids(f, 3).await, [new, taken_over, first]);
}

/// Gives concurrent callers time to start waiting. The outcome is the same if they have not.
async fn after_a_round_trip(f: &dyn Dedups, end: impl Future<Output = ()>) {
    let (_, admin) = f.another_process().await;
    admin.declared().await.expect("read");
    end.await;
}

/// The waiting callers do not deadlock with each other.
pub async fn rollback_frees_the_key_for_one_waiting_caller(f: &dyn Dedups) {
    let (first, open) = f
        .enqueue_once_open(Message::bytes("t", ""), &Dedup::new("k", HOUR))
        .await;
    let (winner, ()) = join(race(f), after_a_round_trip(f, open.roll_back())).await;
    assert_ne!(winner, first);
    assert_eq!(ids(f, 1).await, [winner]);
}

/// Retention of messages does not free a key.
pub async fn expired_key_is_taken_over_or_pruned(f: &dyn Dedups) {
    let first = once(f, "t", "k").await;
    once(f, "t", "pruned").await;
    f.expire_dedup_keys().await;
    assert_eq!(holder(f, "t", "k").await, None);
    let second = once(f, "t", "k").await;
    assert_ne!(second, first);
    assert_eq!(f.dedup_rows().await, 2);
    maintain(&*f.store(), &keep_nothing()).await;
    assert_eq!(f.dedup_rows().await, 1);
    assert_eq!(once(f, "t", "k").await, second);
}

/// A duplicate is validated too.
pub async fn invalid_call_is_named_and_holds_no_key(f: &dyn Dedups) {
    let held = once(f, "t", "held").await;
    for (key, window, bytes, named) in [
        ("", HOUR, 0, "dedup_key"),
        (&"k".repeat(513), HOUR, 0, "dedup_key"),
        ("k", Duration::ZERO, 0, "dedup_window"),
        ("k", 367 * 24 * HOUR, 0, "dedup_window"),
        ("k", HOUR, (1 << 20) + 1, "payload"),
        ("held", HOUR, (1 << 20) + 1, "payload"),
    ] {
        let (message, dedup) = (Message::bytes("t", vec![0; bytes]), Dedup::new(key, window));
        let error = f.enqueue_once(message, &dedup).await.expect_err(named);
        assert!(matches!(error, StoreError::Invalid(_)), "{error}");
        assert!(error.to_string().contains(named), "{error}");
    }
    assert_eq!((f.dedup_rows().await, ids(f, 1).await), (1, vec![held]));
}

/// The audit log has the topic, and not the key.
pub async fn operators_see_and_release_keys_with_an_audit(f: &dyn Dedups) {
    let admin = f.admin();
    let release = async |topic| {
        admin
            .dedup()
            .expect("a port")
            .release_key(topic, "ké")
            .await
    };
    let first = once(f, "t", "ké").await;
    let held = holder(f, "t", "ké").await.expect("it is held");
    assert_eq!(held.id, first);
    assert!(
        (now() + HOUR / 2..now() + 2 * HOUR).contains(&held.until),
        "{held:?}"
    );
    assert!(!release("u").await.expect("another topic"));
    assert!(release("t").await.expect("release"));
    assert_eq!(holder(f, "t", "ké").await, None);
    assert_ne!(once(f, "t", "ké").await, first);
    f.expire_dedup_keys().await;
    assert!(!release("t").await.expect("an expired key"));
    assert_eq!(audited(f).await, ["release_dedup t 1"]);
}
