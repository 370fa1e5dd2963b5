//! The view `message_status`, the guard of unsent messages, and retention beside a blocked key.

use std::collections::BTreeSet;
use std::time::Duration;

use chrono::TimeDelta;
use outbox_core::store_rules::HoldCause;
use outbox_core::{
    Counting, DeliveryState, Exception, Message, PageLimit, Pending, RequestAction, Selection,
    Session, Settlement, Severity, Subjects,
};
use uuid::Uuid;

use super::Tamper;
use crate::conformance::Fixture;
use crate::conformance::stage::*;

/// The topic of each message of [`one_of_each`], its status at `d`, and whether it waits.
const CASES: [(&str, &str, bool); 14] = [
    ("t.sent", "sent", false),
    ("t.retrying", "retrying", true),
    ("t.parked", "parked", true),
    ("t.scheduled", "scheduled", false),
    ("t.due", "scheduled", true),
    ("t.dead", "dead", false),
    ("t.expired", "expired", false),
    ("t.discarded", "discarded", false),
    ("t.dead-resent", "dead", true),
    ("t.resent", "sent", true),
    ("t.follower", "parked", true),
    ("t.sent-later", "sent", false),
    ("t.pending", "pending", true),
    ("t.delayed", "scheduled", false),
];

/// The first of [`CASES`] that no relay has read.
const UNREAD: usize = 12;

/// Gives `d` a message for each of [`CASES`], and returns their ids. One more has no route.
async fn one_of_each(f: &dyn Fixture) -> Vec<Uuid> {
    let declared = [destination("d", &["t.*"])];
    f.admin().declare(&declared).await.expect("declare");
    let mut session = lead(&*f.store(), "d", "first").await;
    let tomorrow = now() + TimeDelta::days(1);
    let message = |(topic, ..): &(&str, _, _)| match *topic {
        "t.scheduled" | "t.delayed" => Message::bytes(*topic, "").deliver_after(tomorrow),
        topic => Message::bytes(topic, "").key("k"),
    };
    f.enqueue(messages("unrouted", 1)).await.expect("enqueue");
    let first = CASES[..UNREAD].iter().map(message).collect();
    let mut ids = f.enqueue(first).await.expect("enqueue");
    let all = read(&mut *session, UNREAD).await;
    let record = |(message, (topic, status, _)): (&Pending, (&str, &str, bool))| {
        let state = DeliveryState::from_word(status).filter(|_| topic != "t.follower")?;
        let record = row(message, state);
        Some(Exception {
            next_attempt: message.deliver_after.or(record.next_attempt),
            last_error: (topic == "t.retrying").then(|| "503".to_owned()),
            ..record
        })
    };
    let settlement = Settlement {
        through: all[UNREAD - 1].seq,
        upsert: all.iter().zip(CASES).filter_map(record).collect(),
        markers: vec![(key("t.follower", "k"), Some(all[10].seq))],
        ..Settlement::default()
    };
    session.settle(&settlement).await.expect("settle");
    let (admin, resent) = (f.admin(), Selection::Ids(ids[8..10].to_vec()));
    let requested = admin.request("d", RequestAction::Resend, &resent).await;
    assert_eq!(requested.expect("request"), 2);
    let unread = CASES[UNREAD..].iter().map(message).collect();
    ids.extend(f.enqueue(unread).await.expect("enqueue"));
    ids
}

async fn topics(f: &impl Tamper, table: &str, condition: &str) -> BTreeSet<String> {
    let query = format!("select topic from outbox_{table} where {condition}");
    let found = f.texts(&query).await;
    let topics: BTreeSet<_> = found.iter().cloned().collect();
    assert_eq!(topics.len(), found.len(), "{query}: {found:?}");
    topics
}

fn cases(wanted: impl Fn(&str, bool) -> bool) -> BTreeSet<String> {
    let cases = CASES.iter().filter(|case| wanted(case.1, case.2));
    cases.map(|case| case.0.to_owned()).collect()
}

/// It agrees with `outbox status`, and with what the dashboard shows of one message.
pub async fn view_has_the_status_of_each_routed_message(f: &impl Tamper) {
    let ids = one_of_each(f).await;
    let view = async |condition: &str| topics(f, "message_status", condition).await;
    assert_eq!(view("destination = 'd'").await, cases(|_, _| true));
    assert_eq!(view("waiting").await, cases(|_, waits| waits));
    assert_eq!(view("not waiting").await, cases(|_, waits| !waits));
    let reading = f.admin().reading(Counting::Exact).await.expect("status");
    assert_eq!(
        reading.tallies[0].waiting,
        view("waiting").await.len() as u64
    );
    let failed = "attempts = 1 and last_error = '503' and next_attempt is not null";
    assert_eq!(view(failed).await, cases(|status, _| status == "retrying"));
    let delayed = view("status = 'scheduled' and due_at = next_attempt").await;
    assert_eq!(
        delayed,
        cases(|status, waits| status == "scheduled" && !waits)
    );
    for (id, (topic, status, _)) in ids.into_iter().zip(CASES) {
        let same = cases(|other, _| other == status);
        assert_eq!(view(&format!("status = '{status}'")).await, same);
        let shown = f.admin().message(id).await.expect("message");
        // On MySQL, an unread message has no seq yet.
        let Some(shown) = shown.filter(|_| topic != "t.delayed") else {
            continue;
        };
        assert_eq!(shown.statuses[0].1.trim_end_matches("_from"), status);
        let by_seq = format!("topic = '{topic}' and coalesce(seq, {0}) = {0}", shown.seq);
        assert_eq!(view(&by_seq).await.len(), 1, "{topic}");
    }
}

async fn protection(f: &dyn Fixture) -> String {
    let findings = f.admin().doctor().await.expect("doctor");
    let mut structure = findings.iter().filter(|found| found.check == "structure");
    assert!(structure.all(|found| found.severity == Severity::Ok));
    let found = findings.iter().find(|found| found.check == "protection");
    let found = found.expect("the check");
    assert_eq!(found.severity, Severity::Ok, "{found:?}");
    found.text.clone()
}

/// Sent, expired and discarded messages can go, and so can unrouted ones that a relay has counted.
pub async fn guard_rejects_the_deletion_of_each_unsent_message(f: &impl Tamper) {
    one_of_each(f).await;
    f.enqueue(messages("unread", 1)).await.expect("enqueue");
    assert!(protection(f).await.contains("run `outbox protect`"));
    assert!(f.admin().set_protected(true).await.expect("protect"));
    assert!(!f.admin().set_protected(true).await.expect("protect"));
    assert!(protection(f).await.starts_with("the database rejects"));
    let mut unsent = cases(|status, waits| waits || ["scheduled", "dead"].contains(&status));
    unsent.insert("unread".to_owned());
    let all = topics(f, "message", "1 = 1").await;
    let error = f.execute("delete from outbox_message").await;
    assert!(error.expect_err("rejected").contains("is not sent yet"));
    assert_eq!(topics(f, "message", "1 = 1").await, all);
    for topic in &all {
        let delete = format!("delete from outbox_message where topic = '{topic}'");
        let deleted = f.execute(&delete).await;
        assert_eq!(deleted.is_err(), unsent.contains(topic), "{topic}");
    }
    assert_eq!(topics(f, "message", "1 = 1").await, unsent);
    assert!(f.admin().set_protected(false).await.expect("remove"));
    assert!(!f.admin().set_protected(false).await.expect("remove"));
    f.clear("message").await;
}

/// The clients' test helpers and the applications' test suites empty such a store.
pub async fn guard_lets_a_store_without_destinations_be_emptied(f: &impl Tamper) {
    f.admin().set_protected(true).await.expect("protect");
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let deleted = f.execute("delete from outbox_message").await;
    deleted.expect("delete");
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    f.clear("message").await;
    assert!(topics(f, "message", "1 = 1").await.is_empty());
}

/// Returns the followers of the marker of key `k`, and clears it.
async fn release(session: &mut dyn Session) -> Vec<Pending> {
    let mut found = Vec::new();
    loop {
        let part = session.parked(&key("t", "k"), PageLimit::default()).await;
        let part = part.expect("parked");
        found.extend(part.messages);
        let next = part
            .through
            .map(|through| through + 1)
            .filter(|_| part.more);
        let settlement = Settlement {
            markers: vec![(key("t", "k"), next)],
            ..Settlement::default()
        };
        session.settle(&settlement).await.expect("settle");
        if next.is_none() {
            return found;
        }
    }
}

async fn holds(f: &dyn Fixture) -> Vec<(String, HoldCause)> {
    let disk = f.admin().disk_use().await.expect("disk use");
    let holds = disk.expect("every store measures it").holds.into_iter();
    let holds = holds.inspect(|hold| assert!(hold.age < Duration::from_secs(600)));
    holds.map(|hold| (hold.destination, hold.cause)).collect()
}

/// The followers fill more than one chunk of retention. One is discarded, and one is erased.
pub async fn blocked_key_keeps_only_its_own_messages(f: &impl Tamper) {
    const FOLLOWERS: usize = 2_200;
    let mut session = lead_all(f, "d").await;
    f.admin().set_protected(true).await.expect("protect");
    let pairs = keyed("t", "k", FOLLOWERS + 1).into_iter();
    let mixed = pairs.flat_map(|blocked| [blocked, Message::bytes("t", "").key("other")]);
    f.enqueue(mixed.collect()).await.expect("enqueue");
    let all = read(&mut *session, 2 * (FOLLOWERS + 1)).await;
    let blocked: Vec<_> = all.iter().step_by(2).cloned().collect();
    let settlement = Settlement {
        through: all[all.len() - 1].seq,
        upsert: vec![
            row(&blocked[0], DeliveryState::Dead),
            row(&blocked[1], DeliveryState::Discarded),
        ],
        markers: vec![(key("t", "k"), Some(blocked[1].seq))],
        ..Settlement::default()
    };
    session.settle(&settlement).await.expect("settle");
    f.end_partition().await;
    maintain(&*f.store(), &keep_nothing()).await;
    let retained = async || f.texts("select status from outbox_message_status").await;
    assert_eq!(retained().await.len(), blocked.len());
    assert_eq!(holds(f).await, [("d".to_owned(), HoldCause::BlockedKey)]);

    let mut subjects = Subjects::default();
    subjects.ids.push(blocked[2].id);
    let admin = f.admin();
    let erased = admin.erasure().expect("erasure").erase(&subjects).await;
    assert_eq!(erased.expect("erase").unsent, 1);
    maintain(&*f.store(), &keep_nothing()).await;
    let mut session = lead(&*f.store(), "d", "second").await;
    assert_eq!(release(&mut *session).await, blocked[3..]);
    maintain(&*f.store(), &keep_nothing()).await;
    maintain(&*f.store(), &keep_nothing()).await;
    assert_eq!(retained().await, ["dead"]);
    assert_eq!(holds(f).await, []);
}

/// An old message outlives its neighbours as a dead one, and is then sent.
pub async fn resent_old_message_does_not_hide_the_cutoff(f: &impl Tamper) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 3)).await.expect("enqueue");
    let all = read(&mut *session, 3).await;
    settle_rows(&mut *session, &all, vec![row(&all[0], DeliveryState::Dead)]).await;
    f.end_partition().await;
    maintain(&*f.store(), &keep_nothing()).await;
    let sent = Settlement {
        through: all[2].seq,
        remove: vec![all[0].seq],
        ..Settlement::default()
    };
    session.settle(&sent).await.expect("settle");

    let since = all[0].created_at;
    let extent = f.admin().extent(since, since).await.expect("extent");
    assert!(extent.retained_since > Some(all[2].created_at));

    // A young message is retained for its age, before a relay reads it and once it has a record.
    f.enqueue(messages("t", 2)).await.expect("enqueue");
    let unread = f.admin().extent(since, since).await.expect("extent");
    let young = read(&mut *session, 2).await;
    assert_eq!(unread.retained_since, Some(young[0].created_at));
    let dead = row(&young[0], DeliveryState::Dead);
    settle_rows(&mut *session, &young, vec![dead]).await;
    let extent = f.admin().extent(since, since).await.expect("extent");
    assert_eq!(extent.retained_since, Some(young[0].created_at));
}

/// A destination that has read everything holds nothing.
pub async fn what_holds_retention_back_is_named(f: &impl Tamper) {
    f.enqueue(messages("t", 2)).await.expect("enqueue");
    assert_eq!(holds(f).await, [(String::new(), HoldCause::NoDestination)]);
    let mut paused = destination("paused", &["*"]);
    paused.paused = true;
    let others = [destination("abandoned", &["*"]), paused];
    f.admin().declare(&others).await.expect("declare");
    let mut session = lead_all(f, "d").await;
    let all = read(&mut *session, 2).await;
    settle_rows(&mut *session, &all, Vec::new()).await;
    let mut found = holds(f).await;
    found.sort_by_key(|hold| hold.0.clone());
    let expected = [
        ("abandoned", HoldCause::Unread),
        ("paused", HoldCause::Paused),
    ];
    assert_eq!(
        found,
        expected.map(|(name, cause)| (name.to_owned(), cause))
    );
}
