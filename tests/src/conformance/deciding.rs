//! What an operator decides about destinations and about messages that no destination covers.

use chrono::TimeDelta;
use outbox_core::{
    DeliveryState, ExceptionFilter, Lease, Pending, Request, RequestAction, Selection, Seq,
    Session, Settlement, Start, Store, StoreError,
};

use super::Fixture;
use super::stage::*;

/// Takes the lease of `name` and opens a session, with the lease to give back.
async fn lead_with_lease(store: &dyn Store, name: &str) -> (Lease, Box<dyn Session>) {
    let lease = claim(store, name, "first").await;
    let session = store.open(&lease).await.expect("open");
    (lease, session)
}

fn refused(result: Result<(), StoreError>) -> String {
    let error = result.expect_err("it is refused");
    assert!(matches!(error, StoreError::Refused { .. }), "{error}");
    error.to_string()
}

/// It stays paused until an operator resumes it, or its configuration changes `paused`.
pub async fn a_paused_destination_stays_paused_when_its_relay_starts_again(f: &dyn Fixture) {
    let declared = destination("d", &["*"]);
    let declare = async |d| f.admin().declare(&[d]).await.expect("declare");
    let is_paused = async || lease_row(&*f.store(), "d").await.paused;
    declare(declared.clone()).await;
    let before = lease_row(&*f.store(), "d").await.control_version;
    f.admin().pause("d", true).await.expect("pause");
    let paused = lease_row(&*f.store(), "d").await;
    assert!(paused.paused && paused.control_version > before);
    declare(declared.clone()).await;
    assert!(is_paused().await);
    let mut other = destination("d", &["other"]);
    declare(other.clone()).await;
    assert!(is_paused().await, "the file has changed other things only");
    f.admin().pause("d", false).await.expect("resume");
    assert!(!is_paused().await);
    other.paused = true;
    declare(other).await;
    assert!(is_paused().await, "the file says so now");
    declare(declared).await;
    assert!(!is_paused().await);
}

/// Its rows, requests and routes go with it, and it holds nothing back.
pub async fn a_removed_destination_is_gone_with_all_that_was_its(f: &dyn Fixture) {
    let both = [destination("d", &["*"]), destination("gone", &["t"])];
    f.admin().declare(&both).await.expect("declare");
    let (lease, mut session) = lead_with_lease(&*f.store(), "gone").await;
    f.enqueue(messages("t", 5)).await.expect("enqueue");
    f.enqueue(messages("u", 2)).await.expect("enqueue");
    let all = read(&mut *session, 5).await;
    let rows = vec![
        row(&all[0], DeliveryState::Dead),
        row(&all[1], DeliveryState::Scheduled),
    ];
    settle_rows(&mut *session, &all[..3], rows).await;
    let led = refused(f.admin().remove("gone").await);
    assert!(led.contains("\"first\""), "{led}");
    f.store().release(&lease).await.expect("release");

    let removal = f.admin().removal("gone").await.expect("removal");
    assert_eq!((removal.pending, removal.waiting, removal.dead), (2, 1, 1));
    f.admin().remove("gone").await.expect("remove");
    let names: Vec<_> = f.admin().destinations().await.expect("destinations");
    assert_eq!(names.len(), 1);
    assert_eq!(names[0].name, "d");
    let left = f.admin().exceptions(&ExceptionFilter::default()).await;
    assert_eq!(left.expect("exceptions").rows, []);
    let again = f.admin().remove("gone").await.expect_err("it is gone");
    assert!(matches!(again, StoreError::NotFound { .. }), "{again}");
    f.admin().declare(&both).await.expect("the name is free");
    let mut anew = lead(&*f.store(), "gone", "second").await;
    read(&mut *anew, 5).await;
}

/// And a file with its old name cannot send everything again.
pub async fn a_renamed_destination_goes_on_where_it_stood(f: &dyn Fixture) {
    let old = destination("old", &["*"]);
    f.admin()
        .declare(std::slice::from_ref(&old))
        .await
        .expect("declare");
    let (lease, mut session) = lead_with_lease(&*f.store(), "old").await;
    f.enqueue(keyed("t", "k", 6)).await.expect("enqueue");
    let all = read(&mut *session, 6).await;
    let settlement = Settlement {
        through: all[3].seq,
        upsert: vec![row(&all[1], DeliveryState::Dead)],
        markers: vec![(key("t", "k"), Some(all[2].seq))],
        ..Settlement::default()
    };
    session.settle(&settlement).await.expect("settle");
    refused(f.admin().rename("old", "new").await);
    f.store().release(&lease).await.expect("release");
    refused(f.admin().rename("old", "No Name").await);
    f.admin().rename("old", "new").await.expect("rename");

    let told = refused(f.admin().declare(&[old]).await);
    assert!(told.contains("\"new\""), "{told}");
    let new = destination("new", &["*"]);
    f.admin().declare(&[new]).await.expect("declare");
    let mut session = lead(&*f.store(), "new", "second").await;
    assert_eq!(session.opened().cursor, all[3].seq);
    let keys = &session.opened().keys;
    assert_eq!(
        (keys[0].blockers, keys[0].marker),
        (1, Some(all[2].seq)),
        "its rows came along"
    );
    assert_eq!(read(&mut *session, 2).await, all[4..]);
    session.settle(&through(all[5].seq)).await.expect("settle");

    let taken = destination("taken", &["*"]);
    f.admin().declare(&[taken]).await.expect("declare");
    let told = refused(f.admin().rename("taken", "new").await);
    assert!(told.contains("already"), "{told}");
}

/// A broker fences every epoch that is not above the last one it saw for a name, however the
/// destination got that name.
pub async fn whoever_gets_a_name_goes_on_behind_its_epochs(f: &dyn Fixture) {
    let declare = async |name: &str| {
        let declared = f.admin().declare(&[destination(name, &["*"])]).await;
        declared.expect("declare");
    };
    let lead_often = async |name: &str, times: usize| {
        let mut epoch = 0;
        for _ in 0..times {
            let lease = claim(&*f.store(), name, "first").await;
            f.store().release(&lease).await.expect("release");
            epoch = lease.epoch;
        }
        epoch
    };
    declare("a").await;
    let known = lead_often("a", 5).await;
    f.admin().remove("a").await.expect("remove");
    declare("a").await;
    assert!(lead_often("a", 1).await > known, "declared anew");

    let known = lead_often("a", 5).await;
    f.admin().remove("a").await.expect("remove");
    declare("b").await;
    f.admin().rename("b", "a").await.expect("rename");
    assert!(lead_often("a", 1).await > known, "got it by being renamed");

    let known = lead_often("a", 5).await;
    f.admin().rename("a", "c").await.expect("rename");
    f.admin().remove("c").await.expect("remove");
    declare("a").await;
    assert!(lead_often("a", 1).await > known, "lost it by being renamed");
}

/// Under another identity, a broker would not recognize sent but unsettled messages. A later
/// destination with the same name has sent nothing yet.
pub async fn brokers_know_a_destination_by_one_name_for_life(f: &dyn Fixture) {
    let publisher = async |name: &str| {
        let (lease, session) = lead_with_lease(&*f.store(), name).await;
        f.store().release(&lease).await.expect("release");
        session.opened().publisher.clone()
    };
    let declared = [destination("a", &["*"])];
    f.admin().declare(&declared).await.expect("declare");
    assert_eq!(publisher("a").await, "a");
    f.admin().rename("a", "b").await.expect("rename");
    assert_eq!(publisher("b").await, "a");
    f.admin().remove("b").await.expect("remove");
    f.admin().declare(&declared).await.expect("declare");
    assert_ne!(publisher("a").await, "a");
}

/// A destination's own former name is not a conflict.
pub async fn a_destination_may_be_renamed_back(f: &dyn Fixture) {
    let declared = [destination("a", &["*"])];
    f.admin().declare(&declared).await.expect("declare");
    f.admin().rename("a", "b").await.expect("rename");
    f.admin().rename("b", "a").await.expect("rename");
    f.admin().declare(&declared).await.expect("declare");
    refused(f.admin().declare(&[destination("b", &["*"])]).await);
}

/// The list has each destination's leader, or how long it has had none.
pub async fn destinations_tell_who_serves_them(f: &dyn Fixture) {
    let both = [destination("idle", &["a", "b"]), destination("led", &["*"])];
    f.admin().declare(&both).await.expect("declare");
    let (lease, _session) = lead_with_lease(&*f.store(), "led").await;
    let all = f.admin().destinations().await.expect("destinations");
    assert_eq!(all[0].patterns, ["a", "b"]);
    assert_eq!(all[0].led_by, None);
    assert!(all[0].idle_seconds.is_some_and(|s| s < 60.0));
    assert_eq!(all[1].led_by.as_deref(), Some("first"));
    assert_eq!(all[1].idle_seconds, None);
    f.store().release(&lease).await.expect("release");
    let all = f.admin().destinations().await.expect("destinations");
    assert_eq!(all[1].led_by, None);
}

/// This covers messages both before and after the cursor.
pub async fn unrouted_messages_are_delivered_once_somebody_covers_them(f: &dyn Fixture) {
    let mut declared = destination("d", &["t"]);
    f.admin()
        .declare(std::slice::from_ref(&declared))
        .await
        .expect("declare");
    let mut session = lead(&*f.store(), "d", "first").await;
    f.enqueue(messages("mis_typed", 3)).await.expect("enqueue");
    f.enqueue([messages("misstyped", 1), messages("t", 1)].concat())
        .await
        .expect("enqueue");
    let passed = read(&mut *session, 1).await;
    session
        .settle(&through(passed[0].seq))
        .await
        .expect("settle");
    nothing_more(&mut *session).await;
    f.enqueue(messages("mis_typed", 2)).await.expect("enqueue");
    assert_eq!(status(f).await.unrouted[0].count, 3);

    declared.patterns.push("mis_*".parse().expect("pattern"));
    f.admin().declare(&[declared]).await.expect("declare");
    let names = ["d".to_owned()];
    let asked = f.admin().resend_unrouted("mis_typed", &names).await;
    assert_eq!(asked.expect("resend"), 5);
    let left = status(f).await.unrouted;
    assert!(left.iter().all(|u| u.topic != "mis_typed"), "{left:?}");

    let mut session = lead(&*f.store(), "d", "second").await;
    let requests = session.requests().await.expect("requests");
    let behind = requests.iter().flat_map(|r| &r.messages);
    let cursor = session.opened().cursor;
    assert_eq!(behind.filter(|m| m.seq <= cursor).count(), 3);
    let fresh = read(&mut *session, 2).await;
    assert!(
        fresh
            .iter()
            .all(|m| &*m.topic == "mis_typed" && m.seq > cursor)
    );
    let again = f.admin().resend_unrouted("mis_typed", &names).await;
    assert_eq!(again.expect("resend"), 0, "nothing is unrouted any more");
}

/// It reads them by itself.
pub async fn a_new_destination_clears_the_count_of_what_it_covers_from_the_beginning(
    f: &dyn Fixture,
) {
    f.admin()
        .declare(&[destination("d", &["t"])])
        .await
        .expect("declare");
    let mut session = lead(&*f.store(), "d", "first").await;
    let batch = [messages("u", 3), messages("v", 1), messages("t", 1)];
    f.enqueue(batch.concat()).await.expect("enqueue");
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    let mut late = destination("late", &["v"]);
    late.start = Start::End;
    let new = [destination("new", &["u*"]), late];
    f.admin().declare(&new).await.expect("declare");
    let left = status(f).await.unrouted;
    let left: Vec<_> = left.iter().map(|u| u.topic.as_str()).collect();
    assert_eq!(left, ["v"]);
    read(&mut *lead(&*f.store(), "new", "first").await, 3).await;
}

/// The alert resolves, and nothing is sent.
pub async fn unrouted_messages_can_be_forgotten(f: &dyn Fixture) {
    f.admin()
        .declare(&[destination("d", &["t"])])
        .await
        .expect("declare");
    let mut session = lead(&*f.store(), "d", "first").await;
    f.enqueue([messages("u", 3), messages("t", 1)].concat())
        .await
        .expect("enqueue");
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    assert_eq!(f.admin().forget_unrouted("u").await.expect("forget"), 3);
    assert_eq!(status(f).await.unrouted, []);
    assert_eq!(f.admin().forget_unrouted("u").await.expect("forget"), 0);
    assert!(session.requests().await.expect("requests").is_empty());
}

/// An abandoned destination must not suppress the alert.
pub async fn unrouted_messages_are_counted_though_nobody_serves_the_first_destination(
    f: &dyn Fixture,
) {
    let both = [destination("abandoned", &["t"]), destination("d", &["t"])];
    for one in both {
        f.admin().declare(&[one]).await.expect("declare");
    }
    let mut session = lead(&*f.store(), "d", "first").await;
    f.enqueue([messages("u", 3), messages("t", 1)].concat())
        .await
        .expect("enqueue");
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    assert_eq!(status(f).await.unrouted[0].count, 3);

    let mut first = lead(&*f.store(), "abandoned", "first").await;
    read(&mut *first, 1).await;
    first.settle(&through(all[0].seq)).await.expect("settle");
    assert_eq!(status(f).await.unrouted[0].count, 3, "they count once");
}

/// A slow resend of millions must not hold up a decision about one message.
pub async fn a_request_with_a_rate_comes_last_and_in_parts_of_a_second(f: &dyn Fixture) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 25)).await.expect("enqueue");
    let all = read(&mut *session, 25).await;
    session.settle(&through(all[24].seq)).await.expect("settle");
    let wide = TimeDelta::hours(1);
    let window = Selection::Window {
        since: now() - wide,
        until: now() + wide,
        topic: None,
        key: None,
    };
    assert_eq!(f.admin().count("d", &window).await.expect("count"), 25);
    assert!(session.requests().await.expect("requests").is_empty());
    let asked = f.admin().resend("d", &window, Some(10)).await;
    assert_eq!(asked.expect("resend"), 25);
    let one = Selection::Ids(vec![all[0].id]);
    f.admin().resend("d", &one, None).await.expect("resend");
    let requests = session.requests().await.expect("requests");
    let parts: Vec<_> = requests
        .iter()
        .map(|r| (r.messages.len(), r.rate))
        .collect();
    let ten = Some(10);
    assert_eq!(parts, [(1, None), (10, ten), (10, ten), (5, ten)]);

    let applied = Settlement {
        requests: vec![requests[1].id],
        ..Settlement::default()
    };
    session.settle(&applied).await.expect("settle");
    let cancelled = f.admin().cancel_resends("d").await.expect("cancel");
    assert_eq!(cancelled, 16, "all that were not applied");
    assert!(session.requests().await.expect("requests").is_empty());
}

/// An impatient second try, and two operators at once.
pub async fn what_is_to_be_sent_again_is_not_asked_for_twice(f: &dyn Fixture) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let all = read(&mut *session, 3).await;
    session.settle(&through(all[2].seq)).await.expect("settle");
    let ids = |of: &[Pending]| Selection::Ids(of.iter().map(|message| message.id).collect());
    let admin = f.admin();
    let first = ids(&all[..2]);
    admin.resend("d", &first, None).await.expect("resend");
    admin.resend("d", &first, None).await.expect("again");
    let rest = ids(&all);
    let (one, other) = tokio::join!(
        admin.resend("d", &rest, None),
        admin.resend("d", &rest, None)
    );
    one.and(other).expect("both at once");
    let requests = session.requests().await.expect("requests");
    let asked = requests.iter().flat_map(|request| &request.messages);
    let asked: Vec<_> = asked.map(|message| message.seq).collect();
    assert_eq!(asked, [all[0].seq, all[1].seq, all[2].seq]);
}

/// The operator was told that it would not be sent.
pub async fn a_resend_that_was_taken_back_is_not_applied(f: &dyn Fixture) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
    let one = Selection::Ids(vec![all[0].id]);
    f.admin().resend("d", &one, None).await.expect("resend");
    let requests = session.requests().await.expect("requests");
    let cancelled = f.admin().cancel_resends("d").await;
    assert_eq!(cancelled.expect("cancel"), 1, "the relay has only read it");
    let too_late = Settlement {
        through: all[0].seq,
        upsert: vec![row(&all[0], DeliveryState::Retrying)],
        requests: vec![requests[0].id],
        ..Settlement::default()
    };
    session.settle(&too_late).await.expect_err("taken back");
    let rows = f.admin().exceptions(&ExceptionFilter::default()).await;
    assert_eq!(rows.expect("exceptions").rows, []);
}

/// Other operators' resends continue at their own rate.
pub async fn only_the_messages_that_are_named_are_taken_back(f: &dyn Fixture) {
    let (mut session, seqs) = asked_slowly(f).await;
    let read = session.requests().await.expect("requests");
    let taken = f.admin().take_back("d", &[seqs[0], seqs[3]]).await;
    assert_eq!(taken.expect("taken back"), 2);
    let too_late = Settlement {
        requests: read.iter().map(|request| request.id).collect(),
        ..Settlement::default()
    };
    session.settle(&too_late).await.expect_err("read before");
    let mut session = lead(&*f.store(), "d", "first").await;
    assert_eq!(left(&mut *session).await, [(seqs[1..3].to_vec(), Some(10))]);
}

/// A slow one is applied after the discard, though it was asked for before.
pub async fn what_is_given_up_is_not_sent_by_an_earlier_resend(f: &dyn Fixture) {
    let (mut session, seqs) = asked_slowly(f).await;
    let discard = RequestAction::Discard;
    let given_up = Selection::Seqs(vec![seqs[1]]);
    let asked = f.admin().request("d", discard, &given_up).await;
    assert_eq!(asked.expect("discard"), 1);
    let rest = vec![seqs[0], seqs[2], seqs[3]];
    let expected = [(vec![seqs[1]], None), (rest, Some(10))];
    assert_eq!(left(&mut *session).await, expected);
}

/// Four messages that are to be sent again, slowly.
async fn asked_slowly(f: &dyn Fixture) -> (Box<dyn Session>, Vec<Seq>) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 4)).await.expect("enqueue");
    let all = read(&mut *session, 4).await;
    session.settle(&through(all[3].seq)).await.expect("settle");
    let seqs: Vec<Seq> = all.iter().map(|message| message.seq).collect();
    let everything = Selection::Seqs(seqs.clone());
    let asked = f.admin().resend("d", &everything, Some(10)).await;
    assert_eq!(asked.expect("resend"), 4);
    (session, seqs)
}

/// What each request names, and its rate.
async fn left(session: &mut dyn Session) -> Vec<(Vec<Seq>, Option<u32>)> {
    let requests = session.requests().await.expect("requests");
    let named = |request: &Request| request.messages.iter().map(|m| m.seq).collect();
    requests.iter().map(|r| (named(r), r.rate)).collect()
}

/// Several destinations have rows of the same messages, and a page may end between them.
pub async fn exceptions_are_paged_without_leaving_one_out(f: &dyn Fixture) {
    const ROWS: usize = 700;
    let names = ["a", "b", "c"];
    let declared = names.map(|name| destination(name, &["*"]));
    f.admin().declare(&declared).await.expect("declare");
    f.enqueue(keyed("t", "k", ROWS)).await.expect("enqueue");
    for name in names {
        let mut session = lead(&*f.store(), name, "first").await;
        let all = read(&mut *session, ROWS).await;
        let rows = all.iter().map(|m| row(m, DeliveryState::Dead)).collect();
        settle_rows(&mut *session, &all, rows).await;
    }
    for limit in [1_000, 5_000, usize::MAX] {
        let mut filter = ExceptionFilter {
            limit,
            ..ExceptionFilter::default()
        };
        let mut found = Vec::new();
        loop {
            let page = f.admin().exceptions(&filter).await.expect("exceptions");
            found.extend(page.rows.into_iter().map(|r| (r.seq, r.destination)));
            filter.after = page.next;
            if filter.after.is_none() {
                break;
            }
        }
        assert_eq!(found.len(), 3 * ROWS, "limit {limit}");
        assert!(found.is_sorted() && found.windows(2).all(|w| w[0] != w[1]));
    }
}

/// It was never sent.
pub async fn a_discarded_message_is_not_shown_as_sent(f: &dyn Fixture) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    let all = read(&mut *session, 1).await;
    settle_rows(
        &mut *session,
        &all,
        vec![row(&all[0], DeliveryState::Discarded)],
    )
    .await;
    let found = f.admin().message(all[0].id).await.expect("message");
    let statuses = found.expect("found").statuses;
    assert_eq!(statuses, [("d".to_owned(), "discarded".to_owned())]);
    let one = &status(f).await.destinations[0];
    assert_eq!((one.dead, one.expired, one.retrying), (0, 0, 0));
}

/// A new destination that starts at the end has nothing to remove but its name.
pub async fn a_destination_without_messages_is_removed_for_nothing(f: &dyn Fixture) {
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let mut late = destination("late", &["*"]);
    late.start = Start::End;
    f.admin().declare(&[late]).await.expect("declare");
    let removal = f.admin().removal("late").await.expect("removal");
    assert_eq!(removal, outbox_core::Removal::default());
}
