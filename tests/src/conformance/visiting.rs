//! Visits to an idle store, and closing a store.
//!
//! A store's tests implement [`Visits`] and call
//! [`visiting_conformance!`](crate::visiting_conformance).

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::TimeDelta;
use outbox_core::{
    DeliveryState, Exception, PageLimit, RequestAction, Selection, Session, Settlement, StoreError,
    Visit, Visitable, Visited, Visitor,
};

use super::Fixture;
use super::stage::*;
use crate::condition::until;

const HOUR: Duration = Duration::from_secs(3_600);
const TIMEOUT: Duration = Duration::from_secs(60);

/// A schema that this binary cannot use.
#[derive(Clone, Copy, Debug)]
pub enum Schema {
    /// The last migration is not recorded.
    Older,
    /// An unknown breaking migration is recorded.
    Newer,
    /// The migration history and the table of visits do not exist.
    Missing,
}

/// A store's visitor, and a DBA's access to what it reads.
#[async_trait]
pub trait Visits: Fixture {
    /// Returns a visitor of this store.
    fn visitor(&self) -> Arc<dyn Visitable>;

    /// Returns a visitor of a database or a file that does not exist.
    fn visitor_of_missing_store(&self) -> Arc<dyn Visitable>;

    /// Counts the stored visits, including expired ones.
    async fn visit_records(&self) -> i64;

    /// Changes the schema. It is called once for each variant, in their order.
    async fn set_schema(&self, schema: Schema);
}

/// Makes these cases tests. `$fixture` names an async function that returns a new [`Visits`].
#[macro_export]
macro_rules! visiting_conformance {
    ($fixture:ident) => {
        $crate::conformance_cases! { $fixture,
            visiting {
                visit_is_recorded_replaced_withdrawn_and_pruned,
                visit_shows_declarations_and_leases,
                commits_are_work_until_a_leader_has_caught_up,
                records_are_work_when_they_are_due_or_requested,
                parked_messages_are_work_when_their_key_is_free,
                messages_below_the_cursor_are_work,
                unusable_store_fails_its_visit,
                closed_store_can_be_led_again_at_once,
            }
        }
    };
}

async fn visit(f: &dyn Visits, instance: &str, valid_for: Duration) -> Visit {
    let visit = f.visitor().visit(instance, valid_for).await;
    visit.expect("visit")
}

/// Returns the first destination.
async fn found(f: &dyn Visits) -> Visited {
    visit(f, "relay", HOUR).await.destinations.remove(0)
}

/// Reads and settles as a leader does, until a visit finds no work for the first destination.
async fn catch_up(f: &dyn Visits, session: &mut dyn Session) {
    let idle = until("a visit finds no work", TIMEOUT, async || {
        let page = session.page(PageLimit::default()).await?;
        let late = page.messages.iter().filter(|message| message.late);
        let settlement = Settlement {
            late: late.map(|message| message.seq).collect(),
            ..through(page.through)
        };
        session.settle(&settlement).await?;
        Ok(!found(f).await.has_work)
    });
    idle.await.expect("in time");
}

/// Each relay has one record, which others and operators see while it is valid.
pub async fn visit_is_recorded_replaced_withdrawn_and_pruned(f: &dyn Visits) {
    let listed = |visitors: Vec<Visitor>| {
        assert!(visitors.iter().all(|one| one.age < one.valid_for));
        let all = visitors.into_iter();
        let mut all: Vec<_> = all.map(|one| (one.instance, one.valid_for)).collect();
        all.sort();
        all
    };
    let (a, b) = (("a".to_owned(), HOUR), ("b'ü\\".to_owned(), HOUR * 2));
    let first = visit(f, &b.0, HOUR).await;
    assert_eq!(first.destinations, []);
    assert_eq!(listed(first.visitors), [(b.0.clone(), HOUR)]);
    visit(f, &b.0, b.1).await;
    let both = [a.clone(), b.clone()];
    assert_eq!(listed(visit(f, &a.0, a.1).await.visitors), both);
    assert_eq!(listed(f.admin().visitors().await.expect("read")), both);

    let only_a = [a];
    let withdrawn = visit(f, &b.0, Duration::ZERO).await;
    assert_eq!(listed(withdrawn.visitors), only_a);
    visit(f, "gone", Duration::from_millis(1)).await;
    let expired = until("the visit expires", TIMEOUT, async || {
        Ok(listed(f.admin().visitors().await?) == only_a)
    });
    expired.await.expect("in time");
    assert_eq!(listed(visit(f, "a", HOUR).await.visitors), only_a);
    maintain(&*f.store(), &keep_nothing()).await;
    assert_eq!(f.visit_records().await, 1);
    assert_eq!(f.admin().status().await.expect("status").relays, []);
}

/// Destinations come sorted by name, and a visit changes none of them.
pub async fn visit_shows_declarations_and_leases(f: &dyn Visits) {
    let (a, b) = (destination("a", &["x.*", "y"]), destination("b", &["*"]));
    let declared = [b.clone(), a.clone()];
    f.admin().declare(&declared).await.expect("declare");
    let lease = claim(&*f.store(), "a", "leader").await;
    f.admin().pause("b", true).await.expect("pause");
    let before = status(f).await;
    let mut expected = [Visited::new(a), Visited::new(b)];
    (expected[0].owner, expected[1].paused) = (Some("leader".to_owned()), true);
    assert_eq!(visit(f, "relay", HOUR).await.destinations, expected);
    assert_eq!(status(f).await, before);
    f.store().release(&lease).await.expect("release");
    assert_eq!(found(f).await.owner, None);
}

/// Also with rollbacks, an open transaction, and topics that the destination does not cover.
pub async fn commits_are_work_until_a_leader_has_caught_up(f: &dyn Visits) {
    let declared = [destination("d", &["t"])];
    f.admin().declare(&declared).await.expect("declare");
    f.enqueue(messages("t", 2)).await.expect("enqueue");
    assert!(found(f).await.has_work);
    let mut session = lead(&*f.store(), "d", "leader").await;
    read(&mut *session, 2).await;
    assert!(found(f).await.has_work, "read, but not settled");
    catch_up(f, &mut *session).await;

    let rolled_back = async || f.enqueue_rolled_back(messages("t", 2)).await;
    rolled_back().await.expect("enqueue");
    f.enqueue(messages("uncovered", 1)).await.expect("enqueue");
    rolled_back().await.expect("enqueue");
    catch_up(f, &mut *session).await;

    let open = f.enqueue_open(messages("t", 1)).await.expect("enqueue");
    let during = tokio::time::timeout(TIMEOUT, visit(f, "other", HOUR)).await;
    let during = during.expect("a visit waits for no writer");
    assert!(during.visitors.iter().any(|one| one.instance == "other"));
    open.commit().await;
    assert!(found(f).await.has_work);
    catch_up(f, &mut *session).await;
}

/// Dead, expired and scheduled messages leave the store idle.
pub async fn records_are_work_when_they_are_due_or_requested(f: &dyn Visits) {
    use DeliveryState::{Dead, Expired, Retrying, Scheduled};
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 5)).await.expect("enqueue");
    let all = read(&mut *session, 5).await;
    let timed = |at: usize, state, hours| Exception {
        next_attempt: Some(now() + TimeDelta::hours(hours)),
        ..row(&all[at], state)
    };
    let mut after = async |rows| {
        settle_rows(&mut *session, &all, rows).await;
        let one = found(f).await;
        let hours = one.due_in.map(|due| due.as_secs().div_ceil(3_600));
        (one.has_work, hours, one.has_waiting, one.dead)
    };
    let ended = [(0, Dead), (1, Dead), (2, Expired)];
    let ended = ended.map(|(at, state)| row(&all[at], state)).to_vec();
    assert_eq!(after(ended).await, (false, None, false, 2));
    for (record, expected) in [
        (timed(3, Scheduled, 5), (false, Some(5), false, 2)),
        (timed(3, Scheduled, -1), (true, Some(0), false, 2)),
        (timed(3, Scheduled, 5), (false, Some(5), false, 2)),
        (timed(4, Retrying, -1), (true, Some(0), true, 2)),
        (timed(4, Retrying, 2), (false, Some(2), true, 2)),
    ] {
        assert_eq!(after(vec![record]).await, expected);
    }

    let (admin, dead) = (f.admin(), Selection::Ids(vec![all[0].id]));
    let asked = admin.request("d", RequestAction::Discard, &dead).await;
    assert_eq!(asked.expect("request"), 1);
    assert!(found(f).await.has_work);
    let applied = Settlement {
        requests: vec![session.requests().await.expect("requests")[0].id],
        ..Settlement::default()
    };
    session.settle(&applied).await.expect("settle");
    assert!(!found(f).await.has_work);
}

/// With a record each, or after a marker. Another key's blocker does not count.
pub async fn parked_messages_are_work_when_their_key_is_free(f: &dyn Visits) {
    use DeliveryState::{Dead, Parked, Retrying};
    let mut session = lead_all(f, "d").await;
    let both = [keyed("t", "other", 1), keyed("t", "k", 2)];
    f.enqueue(both.concat()).await.expect("enqueue");
    let all = read(&mut *session, 3).await;
    let rows = vec![row(&all[0], Dead), row(&all[2], Parked)];
    settle_rows(&mut *session, &all, rows).await;
    let marked = Settlement {
        remove: vec![all[2].seq],
        markers: vec![(key("t", "k"), Some(all[2].seq))],
        ..Settlement::default()
    };
    let retrying = Exception {
        next_attempt: Some(now() + TimeDelta::hours(1)),
        ..row(&all[1], Retrying)
    };
    let unblocked = Exception {
        blocks_key: false,
        ..row(&all[1], Dead)
    };
    for parking in [Settlement::default(), marked] {
        session.settle(&parking).await.expect("settle");
        for first in [row(&all[1], Dead), retrying.clone(), unblocked.clone()] {
            settle_rows(&mut *session, &all, vec![first.clone()]).await;
            let one = found(f).await;
            let expected = (!first.blocks_key, true);
            assert_eq!((one.has_work, one.has_waiting), expected, "{first:?}");
        }
    }
}

/// The sequence is at the cursor again, so only the messages show that it was reset.
pub async fn messages_below_the_cursor_are_work(f: &dyn Visits) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 2)).await.expect("enqueue");
    catch_up(f, &mut *session).await;
    drop(session);
    f.restart_sequence().await;
    f.enqueue(messages("t", 2)).await.expect("enqueue");
    assert!(found(f).await.has_work);
    let mut session = lead(&*f.store(), "d", "second").await;
    read(&mut *session, 2).await;
    catch_up(f, &mut *session).await;
}

/// None of these is an outage, which would count against the whole server.
pub async fn unusable_store_fails_its_visit(f: &dyn Visits) {
    // The second visit shows that the first has created nothing.
    for _ in 0..2 {
        let visit = f.visitor_of_missing_store().visit("relay", HOUR).await;
        let is_refused = matches!(visit, Err(StoreError::Refused { .. }));
        assert!(is_refused, "{visit:?}");
    }
    for schema in [Schema::Older, Schema::Newer, Schema::Missing] {
        f.set_schema(schema).await;
        let visit = f.visitor().visit("relay", HOUR).await;
        let is_rejected = matches!(visit, Err(StoreError::Schema { .. }));
        assert!(is_rejected, "{schema:?}: {visit:?}");
    }
}

/// A relay opens, leads, releases and closes a store for each burst of messages.
pub async fn closed_store_can_be_led_again_at_once(f: &dyn Visits) {
    let declared = [destination("d", &["*"])];
    f.admin().declare(&declared).await.expect("declare");
    for _ in 0..3 {
        f.enqueue(messages("t", 1)).await.expect("enqueue");
        let (store, admin) = f.another_process().await;
        let lease = claim(&*store, "d", "relay").await;
        let mut session = store.open(&lease).await.expect("open");
        let seq = read(&mut *session, 1).await[0].seq;
        session.settle(&through(seq)).await.expect("settle");
        drop(session);
        store.release(&lease).await.expect("release");
        store.leave("relay").await.expect("leave");
        store.backlogs().await.expect("backlogs");
        for _ in 0..2 {
            let closed = tokio::time::timeout(TIMEOUT, store.close()).await;
            closed.expect("in time");
        }
        admin.status().await.expect_err("a clone is closed too");
        assert_eq!(found(f).await, Visited::new(declared[0].clone()));
    }
}
