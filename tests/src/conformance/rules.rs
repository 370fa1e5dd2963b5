//! The rules of [`outbox_core::store_rules`] through each store, including their copies in SQL.

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{
    AuditFilter, DeliveryState, Destination, Edit, RequestAction, Selection, Seq, Session, Start,
    StoreError, TopicPattern, limits,
};

use super::Fixture;
use super::stage::*;

async fn declare(f: &dyn Fixture, destination: &Destination) {
    let declared = f.admin().declare(std::slice::from_ref(destination)).await;
    declared.expect("declare");
}

/// Returns the audit log as `action subject messages`, oldest first.
async fn audited(f: &dyn Fixture) -> Vec<String> {
    let filter = AuditFilter {
        limit: 100,
        ..AuditFilter::default()
    };
    let decisions = f.admin().audit(&filter).await.expect("audit");
    let lines = decisions.iter().rev();
    lines
        .map(|d| format!("{} {} {}", d.action, d.subject, d.messages))
        .collect()
}

/// Returns the seqs of each request that the leader has not applied.
async fn requested(session: &mut dyn Session) -> Vec<Vec<Seq>> {
    let requests = session.requests().await.expect("requests");
    let seqs = requests.iter().map(|r| r.messages.iter().map(|m| m.seq));
    seqs.map(Iterator::collect).collect()
}

/// Leads destination `d`, which has one dead message, and returns that message's seq.
async fn one_dead(f: &dyn Fixture) -> (Box<dyn Session>, Seq) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    let all = read(&mut *session, 1).await;
    settle_rows(&mut *session, &all, vec![row(&all[0], DeliveryState::Dead)]).await;
    (session, all[0].seq)
}

/// Leads destination `d` past three unrouted messages of topic `u`.
async fn three_unrouted(f: &dyn Fixture) {
    declare(f, &destination("d", &["t"])).await;
    let mut session = lead(&*f.store(), "d", "first").await;
    let batch = [messages("u", 3), messages("t", 1)].concat();
    f.enqueue(batch).await.expect("enqueue");
    let all = read(&mut *session, 1).await;
    session.settle(&through(all[0].seq)).await.expect("settle");
}

fn all_time(topic: Option<TopicPattern>) -> Selection {
    Selection::Window {
        since: DateTime::<Utc>::MIN_UTC,
        until: DateTime::<Utc>::MAX_UTC,
        topic,
        key: None,
    }
}

/// `LIKE` and `GLOB` must treat `_`, `.`, `*` and case as [`TopicPattern::matches`] does.
pub async fn sql_matches_topics_as_patterns_do(f: &dyn Fixture) {
    let topics = ["a.b", "a.", "a", "a_b", "aXb", "A.b", "a-b", "x.y", "axbyc"];
    let patterns = ["a.*", "a_b", "a_*", "a.b", "*x*y*", "*b", "**"];
    let name = |n: usize| format!("d{n}");
    declare(f, &destination("all", &["*"])).await;
    for (n, pattern) in patterns.iter().enumerate() {
        declare(f, &destination(&name(n), &[pattern])).await;
    }
    let batch = topics.map(|topic| messages(topic, 1)).concat();
    let ids = Selection::Ids(f.enqueue(batch).await.expect("enqueue"));
    let admin = f.admin();
    for (n, pattern) in patterns.iter().enumerate() {
        let (name, pattern) = (name(n), pattern.parse::<TopicPattern>().expect("valid"));
        let expected: Vec<_> = topics.into_iter().filter(|t| pattern.matches(t)).collect();
        let filtered = all_time(Some(pattern.clone()));
        let counts = [
            admin.count(&name, &ids).await.expect("by id"),
            admin.count(&name, &all_time(None)).await.expect("window"),
            admin.count("all", &filtered).await.expect("by topic"),
            admin.removal(&name).await.expect("removal").pending,
        ];
        assert_eq!(counts, [expected.len() as u64; 4], "{pattern}");
        let mut session = lead(&*f.store(), &name, "first").await;
        let delivered = read(&mut *session, expected.len()).await;
        let delivered: Vec<_> = delivered.iter().map(|m| &*m.topic).collect();
        assert_eq!(delivered, expected, "{pattern}");
    }
}

/// Declare and rename return the same errors, and the schema accepts every valid name.
pub async fn names_are_validated_alike_by_declare_and_rename(f: &dyn Fixture) {
    let longest = "z".repeat(limits::NAME_BYTES_MAX);
    declare(f, &destination(&longest, &["*"])).await;
    f.admin().rename(&longest, "-0_9a").await.expect("rename");
    let too_long = longest + "z";
    for (name, cause) in [
        ("", "0 bytes long"),
        (too_long.as_str(), "64 bytes long, but must be 1 to 63"),
        ("Orders", "at byte 0"),
        ("a.b", "at byte 1"),
        ("ab\0", "at byte 2"),
    ] {
        let declared = f.admin().declare(&[destination(name, &["*"])]).await;
        for result in [declared, f.admin().rename("-0_9a", name).await] {
            let error = result.expect_err("invalid name");
            assert!(matches!(error, StoreError::Refused { .. }), "{error}");
            assert!(error.to_string().contains(cause), "{error}");
        }
    }
}

/// An unknown destination is reported first, and a name conflict before a live leader.
pub async fn rename_reports_its_errors_in_one_order(f: &dyn Fixture) {
    let _session = lead_all(f, "led").await;
    declare(f, &destination("former", &["*"])).await;
    f.admin().rename("former", "taken").await.expect("rename");
    for (old, new, cause) in [
        ("unknown", "taken", "does not exist"),
        ("led", "taken", "already"),
        ("led", "former", "renamed to \"taken\""),
        ("led", "free", "relay \"first\" leads"),
    ] {
        let error = f.admin().rename(old, new).await.expect_err("rejected");
        assert!(error.to_string().contains(cause), "{old}, {new}: {error}");
    }
}

/// It delivers its backlog and covers no new messages.
pub async fn destination_may_have_no_patterns(f: &dyn Fixture) {
    declare(f, &destination("d", &["*"])).await;
    declare(f, &destination("empty", &[])).await;
    f.enqueue(messages("before", 1)).await.expect("enqueue");
    declare(f, &destination("d", &[])).await;
    f.enqueue(messages("after", 1)).await.expect("enqueue");
    let mut session = lead(&*f.store(), "d", "first").await;
    assert_eq!(&*read(&mut *session, 1).await[0].topic, "before");
    nothing_more(&mut *session).await;
    nothing_more(&mut *lead(&*f.store(), "empty", "first").await).await;
}

/// A relay that restarts with such a configuration reloads no leader and writes no audit record.
pub async fn new_start_or_pattern_order_is_not_a_change(f: &dyn Fixture) {
    declare(f, &destination("d", &["a", "b"])).await;
    let version = lease_row(&*f.store(), "d").await.control_version;
    let mut same = destination("d", &["b", "a", "b"]);
    same.start = Start::End;
    declare(f, &same).await;
    let beside_a_change = [same, destination("new", &["*"])];
    f.admin().declare(&beside_a_change).await.expect("declare");
    assert_eq!(lease_row(&*f.store(), "d").await.control_version, version);
    assert_eq!(audited(f).await, ["declare d 0", "declare new 0"]);
}

/// A declaration can pause too. Pausing a paused destination is not recorded.
pub async fn audit_records_each_change_of_the_paused_state(f: &dyn Fixture) {
    let mut declared = destination("d", &["*"]);
    declare(f, &declared).await;
    declared.paused = true;
    declare(f, &declared).await;
    for paused in [true, false, false] {
        f.admin().pause("d", paused).await.expect("pause");
    }
    let expected = ["declare d 0", "declare d 0", "pause d 0", "resume d 0"];
    assert_eq!(audited(f).await, expected);
}

/// The record is written even if the store has no destinations.
pub async fn audit_records_the_adoption_of_the_store(f: &dyn Fixture) {
    f.admin().adopt().await.expect("adopt");
    assert_eq!(audited(f).await, ["adopt the store 0"]);
}

/// The messages are discarded, as with `forget_unrouted`.
pub async fn audit_records_unrouted_messages_resent_to_no_destination(f: &dyn Fixture) {
    three_unrouted(f).await;
    let resent = f.admin().resend_unrouted("u", &[]).await;
    assert_eq!(resent.expect("resend"), 3);
    assert_eq!(audited(f).await, ["declare d 0", "forget_unrouted u 3"]);
}

/// A destination that is listed twice gets each message once.
pub async fn unrouted_messages_are_requested_once_per_destination(f: &dyn Fixture) {
    three_unrouted(f).await;
    let twice = ["d".to_owned(), "d".to_owned()];
    let resent = f.admin().resend_unrouted("u", &twice).await;
    assert_eq!(resent.expect("resend"), 3);
    assert_eq!(f.admin().resends("d").await.expect("resends"), 3);
}

/// A seq that is listed twice counts once. Repeating the resend writes nothing.
pub async fn repeated_seq_is_counted_and_requested_once(f: &dyn Fixture) {
    let (mut session, seq) = one_dead(f).await;
    for twice in [
        Selection::Seqs(vec![seq; 2]),
        Selection::Still(vec![seq; 2]),
    ] {
        assert_eq!(f.admin().count("d", &twice).await.expect("count"), 1);
        let resent = f.admin().request("d", RequestAction::Resend, &twice).await;
        assert_eq!(resent.expect("resend"), 1);
    }
    assert_eq!(requested(&mut *session).await, [[seq]]);
    assert_eq!(audited(f).await, ["declare d 0", "resend d 1"]);
}

/// Two edits of one message in one call request one resend.
pub async fn message_edited_twice_is_requested_once(f: &dyn Fixture) {
    let (mut session, seq) = one_dead(f).await;
    let edits = ["first", "second"].map(|payload| Edit {
        seq,
        payload: payload.into(),
        headers: Default::default(),
    });
    f.admin().edit("d", &edits).await.expect("edit");
    assert_eq!(requested(&mut *session).await, [[seq]]);
}

/// The rate is at least 1 and fits an SQL `integer`.
pub async fn resend_rate_is_clamped(f: &dyn Fixture) {
    let (mut session, seq) = one_dead(f).await;
    for (rate, stored) in [(0, 1), (u32::MAX, i32::MAX.unsigned_abs())] {
        let one = Selection::Seqs(vec![seq]);
        let resent = f.admin().resend("d", &one, Some(rate)).await;
        resent.expect("resend");
        let requests = session.requests().await.expect("requests");
        assert_eq!(requests[0].rate, Some(stored));
        f.admin().cancel_resends("d").await.expect("cancel");
    }
}

/// Callers pass them to mean "no bound".
pub async fn earliest_and_latest_times_are_valid_bounds(f: &dyn Fixture) {
    let (_session, _) = one_dead(f).await;
    let earliest = DateTime::<Utc>::MIN_UTC;
    let dead = |since, until| Selection::Dead {
        since,
        until,
        expired: false,
    };
    let before_any_message = earliest + TimeDelta::days(1);
    for (selection, count) in [
        (all_time(None), 1),
        (dead(Some(earliest), None), 1),
        (dead(None, Some(before_any_message)), 0),
    ] {
        let counted = f.admin().count("d", &selection).await;
        assert_eq!(counted.expect("count"), count, "{selection:?}");
    }
    let mut new = destination("new", &["*"]);
    new.start = Start::At(earliest);
    declare(f, &new).await;
    read(&mut *lead(&*f.store(), "new", "first").await, 1).await;
    let mut late = destination("late", &["*"]);
    late.start = Start::At(DateTime::<Utc>::MAX_UTC);
    declare(f, &late).await;
    nothing_more(&mut *lead(&*f.store(), "late", "first").await).await;
}

/// An empty source name is valid. A position beyond `bigint` is rejected and writes nothing.
pub async fn import_has_the_same_bounds_in_every_store(f: &dyn Fixture) {
    let (admin, batch) = (f.admin(), messages("t", 1));
    admin.import("", 0, 5, &batch).await.expect("import");
    let error = admin.import("", 5, u64::MAX, &batch).await;
    let error = error.expect_err("too large");
    assert!(matches!(error, StoreError::Refused { .. }), "{error}");
    assert_eq!(admin.import_position("").await.expect("position"), 5);
    assert_eq!(status(f).await.last_seq, 1);
}
