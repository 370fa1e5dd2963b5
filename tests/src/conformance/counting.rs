//! What waits: its count and its age.

use chrono::TimeDelta;
use outbox_core::{
    Counting, DeliveryState, Exception, Figure, RequestAction, Selection, Settlement, Tally,
};

use super::Fixture;
use super::stage::*;

/// Returns the tally of destination `d`, on which the operator, the relay and an exact count agree.
async fn tally(f: &dyn Fixture) -> Tally {
    let ageless = |mut tally: Tally| {
        for age in [
            &mut tally.oldest_waiting_seconds,
            &mut tally.oldest_pending_seconds,
            &mut tally.oldest_retrying_seconds,
        ] {
            *age = age.map(|_| 0.0);
        }
        tally
    };
    let tally = counted(f, Counting::Bounded).await;
    let exact = counted(f, Counting::Exact).await;
    let relays = f.store().tallies().await.expect("tallies").remove(0);
    assert_eq!(ageless(exact), ageless(tally.clone()));
    assert_eq!(ageless(relays), ageless(tally.clone()));
    assert!(tally.waiting_exact && tally.counts_exact, "{tally:?}");
    assert_eq!(tally.oldest_waiting_seconds.is_some(), tally.waiting > 0);
    tally
}

async fn counted(f: &dyn Fixture, counting: Counting) -> Tally {
    let reading = f.admin().reading(counting).await.expect("reading");
    reading.tally("d").expect("a tally").clone()
}

/// Each way to wait counts, and nothing else does.
pub async fn a_message_waits_if_it_is_due_and_neither_sent_nor_final(f: &dyn Fixture) {
    use DeliveryState::{Dead, Discarded, Expired, Parked, Retrying, Scheduled};
    let declared = [destination("d", &["t"])];
    f.admin().declare(&declared).await.expect("declare");
    let mut session = lead(&*f.store(), "d", "first").await;
    let later = now() + TimeDelta::hours(1);
    let mut all = [keyed("t", "k", 6), messages("t", 8), messages("other", 2)].concat();
    for at in [4, 6, 13] {
        all[at] = all[at].clone().deliver_after(later);
    }
    f.enqueue(all).await.expect("enqueue");
    let unread = tally(f).await;
    assert_eq!(
        (unread.waiting, unread.pending, unread.scheduled),
        (11, 11, 3)
    );

    let all = read(&mut *session, 14).await;
    let not_due = |at: usize| Exception {
        next_attempt: Some(later),
        ..row(&all[at], Scheduled)
    };
    let states = [Scheduled, Retrying, Expired, Discarded];
    let mut upsert: Vec<_> = all[7..]
        .iter()
        .zip(states)
        .map(|(m, s)| row(m, s))
        .collect();
    upsert.extend([
        row(&all[0], Dead),
        row(&all[1], Parked),
        not_due(4),
        not_due(6),
    ]);
    let settlement = Settlement {
        through: all[11].seq,
        upsert,
        markers: vec![(key("t", "k"), Some(all[2].seq))],
        ..Settlement::default()
    };
    session.settle(&settlement).await.expect("settle");
    let found = tally(f).await;
    // One parked record, and the three messages after the marker that are not delayed.
    assert_eq!((found.pending, found.retrying, found.parked), (1, 1, 4));
    assert_eq!((found.scheduled, found.dead, found.expired), (4, 1, 1));
    assert_eq!((found.waiting, found.blocked_keys), (7, 1));

    // The dead, the sent, the expired and the discarded one join. The others wait already.
    let named = [0, 1, 3, 7, 8, 9, 10, 11, 12].map(|at| all[at].seq);
    let (admin, named) = (f.admin(), Selection::Seqs(named.into()));
    for _ in 0..2 {
        let asked = admin.request("d", RequestAction::Resend, &named).await;
        asked.expect("request");
        let found = tally(f).await;
        assert_eq!((found.waiting, found.resending), (11, 4));
    }
}

/// Neither a delay nor the time before a resend is time that a message has waited.
pub async fn age_counts_from_when_a_message_became_due(f: &dyn Fixture) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    let sent = read(&mut *session, 1).await.remove(0);
    session.settle(&through(sent.seq)).await.expect("settle");
    let is_younger = async |than: chrono::DateTime<chrono::Utc>| {
        let age = tally(f).await.oldest_waiting_seconds.expect("one waits");
        let since = (now() - than).as_seconds_f64();
        assert!(age <= since, "{age} s, but it is due for {since} s");
    };

    let due = now() + TimeDelta::milliseconds(500);
    let delayed = messages("t", 1).remove(0).deliver_after(due);
    f.enqueue(vec![delayed]).await.expect("enqueue");
    tokio::time::sleep((due - now()).to_std().unwrap_or_default()).await;
    is_younger(due).await;
    let delayed = read(&mut *session, 1).await;
    let retrying = vec![row(&delayed[0], DeliveryState::Retrying)];
    settle_rows(&mut *session, &delayed, retrying).await;
    is_younger(due).await;

    let (admin, named) = (f.admin(), Selection::Seqs(vec![sent.seq]));
    let asked = admin.request("d", RequestAction::Resend, &named).await;
    asked.expect("request");
    is_younger(due).await;
    let request = session.requests().await.expect("requests").remove(0);
    let applied = Settlement {
        upsert: vec![Exception {
            redelivery: request.id as u32,
            ..row(&sent, DeliveryState::Retrying)
        }],
        requests: vec![request.id],
        ..Settlement::default()
    };
    session.settle(&applied).await.expect("settle");
    assert_eq!(tally(f).await.waiting, 2);
    is_younger(due).await;
}

/// Beyond the bound, a figure is close and says that it is an estimate.
pub async fn a_large_count_is_a_marked_estimate_unless_it_is_asked_exactly(f: &dyn Fixture) {
    const MANY: u64 = 11_000;
    let mut session = lead_all(f, "d").await;
    for _ in 0..MANY / 1_000 {
        f.enqueue(messages("t", 1_000)).await.expect("enqueue");
    }
    let check = async |figure: Figure| {
        let tally = counted(f, Counting::Bounded).await;
        let count = tally.get(figure);
        assert!(count.value.abs_diff(MANY) <= MANY / 20, "{tally:?}");
        assert!(count.value == MANY || !count.is_exact, "{tally:?}");
        let exact = counted(f, Counting::Exact).await;
        assert_eq!((exact.get(figure).value, exact.estimated), (MANY, vec![]));
        tally
    };
    check(Figure::Waiting).await;
    let all = read(&mut *session, MANY as usize).await;
    let dead = all.iter().map(|m| row(m, DeliveryState::Dead)).collect();
    settle_rows(&mut *session, &all, dead).await;
    let tally = check(Figure::Dead).await;
    assert_eq!((tally.waiting, tally.waiting_exact), (0, true));
    assert!(!tally.counts_exact, "{tally:?}");
    assert_eq!(status(f).await.destinations[0].dead, MANY);
}
