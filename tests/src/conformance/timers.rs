//! Named timers.
//!
//! A store's tests implement [`Timers`] and call [`timers_conformance!`](crate::timers_conformance).

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Datelike, TimeDelta, Utc};
use futures_util::future::{join, join_all};
use outbox_core::{
    AuditFilter, Finding, Message, OCCURRENCE_HEADER, Pending, Severity, StoreError, StoredTimer,
    Timer, TimerQuery,
};
use sqlx::mysql::MySqlDatabaseError;
use uuid::Uuid;

use super::stage::*;
use super::visiting::Visits;
use super::{Fixture, Open};

mod held;
mod schedules;

pub use held::*;

const HOUR: Duration = Duration::from_hours(1);
const MIB: usize = 1 << 20;

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It commits.
    Commit,
    /// It rolls back.
    RollBack,
}

/// A service's and a DBA's access to timers.
#[async_trait]
pub trait Timers: Visits {
    /// Sets a timer in a transaction of its own.
    async fn set_timer(&self, timer: Timer, end: End) -> Result<Uuid, StoreError>;

    /// Cancels a timer in a transaction of its own.
    async fn cancel_timer(&self, name: &str, end: End) -> Result<bool, StoreError>;

    /// Cancels a timer in a transaction that stays open.
    async fn cancel_timer_open(&self, name: &str) -> (bool, Box<dyn Open>);

    /// Sets a recurring timer with the SQL function, and rolls back. The error is the server's
    /// message. `None`: the store has no SQL functions.
    async fn set_cron_in_sql(&self, cron: &str, zone: &str) -> Option<Result<(), String>>;

    /// Moves a timer's `since` and `fire_at` back, as if `age` had passed.
    async fn age_timer(&self, name: &str, age: Duration);
}

/// Makes these cases tests. `$fixture` names an async function that returns a new [`Timers`].
#[macro_export]
macro_rules! timers_conformance {
    ($fixture:ident) => {
        $crate::conformance_cases! { $fixture,
            timers {
                due_timers_fire_once_earliest_first_with_every_field,
                rollback_undoes_setting_and_cancelling,
                latest_setting_wins_and_max_wait_bounds_the_debounce,
                cancel_reports_whether_it_was_in_time,
                racing_cancels_and_two_relays_agree_on_each_timer,
                recurring_timer_fires_its_latest_occurrence_once,
                recurring_timer_keeps_its_schedule_until_that_changes,
                last_day_of_the_month_is_scheduled_and_fired_in_its_zone,
                invalid_timer_is_named_and_not_stored,
                sql_and_rust_accept_the_same_schedules,
                timer_above_a_lowered_payload_limit_stalls_no_other,
                operators_list_set_and_cancel_timers_with_an_audit,
                visit_and_doctor_report_the_earliest_timer,
                copy_fires_no_timer_until_it_is_adopted,
            }
        }
    };
}

fn message(payload: &str) -> Message {
    Message::bytes("t", payload.to_owned())
}

/// A timer that is due, whose payload is its name.
fn due(name: &str) -> Timer {
    Timer::at(name, now() - TimeDelta::seconds(1), message(name))
}

async fn set(f: &dyn Timers, timer: Timer) -> Uuid {
    f.set_timer(timer, End::Commit).await.expect("set")
}

async fn cancel(f: &dyn Timers, name: &str) -> bool {
    f.cancel_timer(name, End::Commit).await.expect("cancel")
}

/// Cancels a timer that a relay may be firing. If InnoDB purges the fired rows while two calls still
/// wait for them, both get a gap lock, and one is rolled back. That one has cancelled nothing.
async fn cancel_beside_a_relay(f: &dyn Timers, name: &str) -> bool {
    match f.cancel_timer(name, End::Commit).await {
        Err(StoreError::Outage(cause)) if is_mysql_deadlock(cause.downcast_ref()) => false,
        result => result.expect("cancel"),
    }
}

fn is_mysql_deadlock(error: Option<&sqlx::Error>) -> bool {
    const DEADLOCK: u16 = 1213;
    error
        .and_then(sqlx::Error::as_database_error)
        .and_then(|error| error.try_downcast_ref::<MySqlDatabaseError>())
        .is_some_and(|error| error.number() == DEADLOCK)
}

async fn stored(f: &dyn Timers, name: &str) -> Option<(StoredTimer, Message)> {
    let admin = f.admin();
    admin
        .timers()
        .expect("a port")
        .get(name)
        .await
        .expect("get")
}

async fn row_of(f: &dyn Timers, name: &str) -> StoredTimer {
    stored(f, name).await.expect("the timer waits").0
}

/// Returns the numbers of timers that one call has fired and handled.
async fn fire(f: &dyn Fixture) -> (u64, u64) {
    let done = f.store().fire_timers().await.expect("fire");
    (done.fired, done.handled)
}

/// Returns the message table, which must have `count` rows.
pub(super) async fn enqueued(f: &dyn Fixture, count: usize) -> Vec<Pending> {
    let mut session = lead_all(f, "d").await;
    let all = read(&mut *session, count).await;
    nothing_more(&mut *session).await;
    all
}

/// Returns the audit log as "action subject messages", oldest first.
pub(super) async fn audited(f: &dyn Fixture) -> Vec<String> {
    let filter = AuditFilter {
        since: None,
        before: None,
        limit: 100,
    };
    let all = f.admin().audit(&filter).await.expect("audit");
    let all = all.iter().rev();
    all.map(|d| format!("{} {} {}", d.action, d.subject, d.messages))
        .collect()
}

async fn finding(f: &dyn Fixture) -> Finding {
    let mut findings = f.admin().doctor().await.expect("doctor").into_iter();
    findings.find(|f| f.check == "timers").expect("a finding")
}

/// A timer that is not due stays.
pub async fn due_timers_fire_once_earliest_first_with_every_field(f: &dyn Timers) {
    assert_eq!(f.store().fire_timers().await.expect("fire").next_in, None);
    let full = Message::bytes("a.b", vec![0, 255])
        .key("ü")
        .header("h", "v");
    let json = Message::json("t", &42).expect("JSON");
    let ago = |seconds| now() - TimeDelta::seconds(seconds);
    assert_eq!(set(f, Timer::at("a", ago(10), full.clone())).await, full.id);
    set(f, Timer::at("b", ago(20), json.clone())).await;
    set(f, Timer::after("later", HOUR, message(""))).await;
    assert_eq!(stored(f, "a").await.expect("it waits").1, full);
    assert_eq!(stored(f, "b").await.expect("it waits").1, json);
    assert_eq!(fire(f).await, (2, 2));
    let idle = f.store().fire_timers().await.expect("fire");
    assert_eq!((idle.fired, idle.handled), (0, 0));
    assert!((HOUR / 2..=HOUR).contains(&idle.next_in.expect("one waits")));
    for (found, sent) in enqueued(f, 2).await.iter().zip([json, full]) {
        assert_eq!((found.id, &*found.topic), (sent.id, &*sent.topic));
        assert_eq!(found.key.as_deref(), sent.key.as_deref());
        assert_eq!(
            (&found.payload, &*found.content_type),
            (&sent.payload, &*sent.content_type)
        );
        assert_eq!(
            found.headers.as_deref().cloned().unwrap_or_default(),
            sent.headers
        );
    }
}

/// Timers belong to the caller's transaction.
pub async fn rollback_undoes_setting_and_cancelling(f: &dyn Timers) {
    f.set_timer(due("never"), End::RollBack).await.expect("set");
    set(f, due("kept")).await;
    let later = Timer::after("kept", HOUR, message("replaced"));
    f.set_timer(later, End::RollBack).await.expect("replace");
    assert!(f.cancel_timer("kept", End::RollBack).await.expect("cancel"));
    assert_eq!(fire(f).await, (1, 1));
    assert_eq!(payloads(&enqueued(f, 1).await), ["kept"]);
}

/// The wait is counted from the first setting.
pub async fn latest_setting_wins_and_max_wait_bounds_the_debounce(f: &dyn Timers) {
    let debounced = |text| Timer::after("n", HOUR, message(text)).max_wait(2 * HOUR);
    set(
        f,
        Timer::after("n", HOUR, message("1").key("k").header("h", "")),
    )
    .await;
    f.age_timer("n", HOUR / 2).await;
    let first = row_of(f, "n").await;
    set(f, debounced("2")).await;
    let second = row_of(f, "n").await;
    assert_eq!(second.since, first.since);
    assert!(second.fire_at > first.fire_at + HOUR / 4, "{second:?}");
    f.age_timer("n", 2 * HOUR).await;
    let id = set(f, debounced("3")).await;
    let third = row_of(f, "n").await;
    assert_eq!(third.fire_at, first.since);
    assert_eq!(fire(f).await, (1, 1));

    set(f, debounced("4")).await;
    assert_eq!(fire(f).await, (0, 0), "the wait starts again after firing");
    set(f, due("n")).await;
    assert_eq!(
        fire(f).await,
        (1, 1),
        "an earlier time replaces a later one"
    );
    let all = enqueued(f, 2).await;
    assert_eq!(payloads(&all), ["3", "n"]);
    assert_eq!(
        (all[0].id, &all[0].key, &all[0].headers),
        (id, &None, &None)
    );
}

/// A due timer can be cancelled until a relay has fired it. Names are compared as bytes.
pub async fn cancel_reports_whether_it_was_in_time(f: &dyn Timers) {
    set(f, due("a")).await;
    assert!(!cancel(f, "A").await && !cancel(f, "a ").await);
    assert!(cancel(f, "a").await);
    assert!(!cancel(f, "a").await);
    set(f, due("late")).await;
    assert_eq!(fire(f).await, (1, 1));
    assert!(!cancel(f, "late").await);

    set(f, due("held")).await;
    set(f, due("free")).await;
    let (in_time, open) = f.cancel_timer_open("held").await;
    assert!(in_time);
    // In the other stores, an open transaction may make all writers wait.
    if f.commits_late() {
        assert_eq!(fire(f).await, (1, 1), "a held timer is skipped");
    }
    open.commit().await;
    fire(f).await;
    assert_eq!(payloads(&enqueued(f, 2).await), ["late", "free"]);
}

/// Each timer is either cancelled in time or enqueued exactly once.
pub async fn racing_cancels_and_two_relays_agree_on_each_timer(f: &dyn Timers) {
    let stores = [f.store(), f.another_process().await.0];
    let (mut expected, mut fired) = (BTreeSet::new(), 0);
    for round in 0..8 {
        let names: Vec<_> = (0..6).map(|n| format!("{round}.{n}")).collect();
        for name in &names {
            set(f, due(name)).await;
        }
        let cancels = join_all(names[..4].iter().map(|name| cancel_beside_a_relay(f, name)));
        let fires = join_all(stores.iter().map(|store| store.fire_timers()));
        let (in_time, fires) = join(cancels, fires).await;
        fired += fires
            .into_iter()
            .map(|done| done.expect("fire").fired)
            .sum::<u64>();
        let in_time = in_time.into_iter().chain([false; 2]);
        expected.extend(names.into_iter().zip(in_time).filter(|n| !n.1).map(|n| n.0));
    }
    fired += fire(f).await.0;
    assert_eq!(fired, expected.len() as u64);
    let found = payloads(&enqueued(f, expected.len()).await);
    assert_eq!(BTreeSet::from_iter(found), expected);
}

/// A yearly schedule whose occurrences are months away from today.
fn yearly(zone: &str, payload: &str) -> Timer {
    let month = (now().month() + 5) % 12 + 1;
    Timer::cron("n", format!("30 9 1 {month} *"), zone, message(payload))
}

/// Missed occurrences are skipped, and two relays fire the latest only once.
pub async fn recurring_timer_fires_its_latest_occurrence_once(f: &dyn Timers) {
    let id = set(f, yearly("Asia/Tokyo", "report")).await;
    assert_eq!(fire(f).await, (0, 1), "it is only scheduled");
    let next = row_of(f, "n").await.fire_at;
    assert_eq!(next.format("%d %T").to_string(), "01 00:30:00");
    assert_eq!(fire(f).await, (0, 0));

    f.age_timer("n", 3 * 365 * 24 * HOUR).await;
    let other = f.another_process().await.0;
    let (one, two) = join(fire(f), other.fire_timers()).await;
    assert_eq!(one.0 + two.expect("fire").fired, 1);
    assert_eq!(fire(f).await, (0, 0));
    let (row, fired) = (row_of(f, "n").await, enqueued(f, 1).await.remove(0));
    let header = &fired.headers.as_ref().expect("headers")[OCCURRENCE_HEADER];
    let occurrence: DateTime<Utc> = header.parse().expect("a time");
    assert_eq!(Some(occurrence), next.with_year(next.year() - 1));
    assert_eq!((row.id, row.since, row.fire_at), (id, occurrence, next));
    assert_ne!(fired.id, id);
    assert!(cancel(f, "n").await);
}

/// Services set their recurring timers at each start, which must lose no occurrence.
pub async fn recurring_timer_keeps_its_schedule_until_that_changes(f: &dyn Timers) {
    let id = set(f, yearly("UTC", "old")).await;
    fire(f).await;
    f.age_timer("n", 365 * 24 * HOUR).await;
    let before = row_of(f, "n").await;
    assert_eq!(set(f, yearly("UTC", "new")).await, id);
    assert_eq!(row_of(f, "n").await, before);
    assert_eq!(fire(f).await, (1, 1));
    assert_eq!(payloads(&enqueued(f, 1).await), ["new"]);

    f.age_timer("n", 365 * 24 * HOUR).await;
    assert_ne!(set(f, yearly("Asia/Tokyo", "moved")).await, id);
    assert_eq!(fire(f).await, (0, 1), "a new schedule has no past");
    f.age_timer("n", 2 * HOUR).await;
    set(f, Timer::after("n", HOUR, message("once")).max_wait(HOUR)).await;
    let once = row_of(f, "n").await;
    assert_eq!((once.cron, once.time_zone), (None, None));
    assert_eq!(fire(f).await, (0, 0), "max_wait starts now");
}

/// Noon in Dubai is 8:00 in UTC.
pub async fn last_day_of_the_month_is_scheduled_and_fired_in_its_zone(f: &dyn Timers) {
    let is_last_noon = |time: DateTime<Utc>| {
        (time + TimeDelta::days(1)).format("%d %T").to_string() == "01 08:00:00"
    };
    let cron = format!("0 12 L {} ?", (now().month() + 5) % 12 + 1);
    set(f, Timer::cron("n", cron, "Asia/Dubai", message(""))).await;
    assert_eq!(fire(f).await, (0, 1));
    assert!(is_last_noon(row_of(f, "n").await.fire_at));
    f.age_timer("n", 365 * 24 * HOUR).await;
    assert_eq!(fire(f).await, (1, 1));
    let headers = enqueued(f, 1).await.remove(0).headers.expect("headers");
    let occurrence = headers[OCCURRENCE_HEADER].parse().expect("a time");
    assert!(is_last_noon(occurrence), "{occurrence}");
}

/// Services and operators get the same errors.
pub async fn invalid_timer_is_named_and_not_stored(f: &dyn Timers) {
    let admin = f.admin();
    let port = admin.timers().expect("a port");
    let full = (0..64).fold(message(""), |m, n| m.header(format!("h{n}"), ""));
    for (timer, named) in [
        (due(""), "name"),
        (due(&"n".repeat(513)), "name"),
        (Timer::after("n", Duration::MAX, message("")), "delay"),
        (due("n").max_wait(Duration::ZERO), "max_wait"),
        (
            Timer::after("n", HOUR, message("").delay(HOUR)),
            "deliver_after",
        ),
        (Timer::after("n", HOUR, Message::bytes("a b", "")), "topic"),
        (
            Timer::after("n", HOUR, Message::bytes("t", vec![0; MIB + 1])),
            "payload",
        ),
        (Timer::cron("n", "@daily", "UTC", full), "headers"),
    ] {
        let by_operator = port.set(&timer).await.expect_err(named);
        let by_service = f.set_timer(timer, End::Commit).await.expect_err(named);
        for error in [by_operator, by_service] {
            assert!(matches!(error, StoreError::Invalid(_)), "{error}");
            assert!(error.to_string().contains(named), "{error}");
        }
    }
    let unnamed = f.cancel_timer("", End::Commit).await.expect_err("no name");
    assert!(matches!(unnamed, StoreError::Invalid(_)), "{unnamed}");
    assert_eq!(port.summary().await.expect("summary").waiting, 0);
    set(f, due(&"é".repeat(256))).await;
}

/// A schedule that only SQL accepts would never fire.
pub async fn sql_and_rust_accept_the_same_schedules(f: &dyn Timers) {
    for (cron, zone, invalid) in schedules::all() {
        let rust = Timer::cron("n", cron, zone, message("")).validate();
        let rust = rust.map_err(|error| error.to_string());
        for result in [Some(rust), f.set_cron_in_sql(cron, zone).await]
            .into_iter()
            .flatten()
        {
            match invalid {
                None => assert_eq!(result, Ok(()), "{cron:?} in {zone:?}"),
                Some((argument, value)) => {
                    let error = result.expect_err(value);
                    assert!(error.contains(argument) && error.contains(value), "{error}");
                }
            }
        }
    }
}

/// It keeps its message, and fires when the limit allows that again.
pub async fn timer_above_a_lowered_payload_limit_stalls_no_other(f: &dyn Timers) {
    let admin = f.admin();
    let large = Message::bytes("t", vec![b'x'; MIB + 1]);
    admin.set_payload_limit(2 * MIB).await.expect("raise");
    set(f, Timer::at("large", now() - HOUR, large.clone())).await;
    set(f, due("small")).await;
    admin.set_payload_limit(MIB).await.expect("lower");
    assert_eq!(fire(f).await, (1, 2));
    let problem = row_of(f, "large").await.problem.expect("a problem");
    assert!(problem.contains("payload"), "{problem}");
    let summary = admin
        .timers()
        .expect("a port")
        .summary()
        .await
        .expect("summary");
    assert_eq!((summary.failing, summary.problem), (1, Some(problem)));
    assert_eq!(finding(f).await.severity, Severity::Warning);
    admin.set_payload_limit(2 * MIB).await.expect("raise");
    f.age_timer("large", HOUR).await;
    assert_eq!(fire(f).await, (1, 1));
    assert_eq!(enqueued(f, 2).await[1].payload, large.payload);
}

/// The audit log has topics, and no names.
pub async fn operators_list_set_and_cancel_timers_with_an_audit(f: &dyn Timers) {
    let admin = f.admin();
    let port = admin.timers().expect("a port");
    for (hours, name) in (1..).zip(["b", "a_2", "aé", "A", "a_1", "a%"]) {
        set(f, Timer::after(name, hours * HOUR, message(""))).await;
    }
    let names = async |query: TimerQuery, limit| {
        let found = port.list(&query, limit).await.expect("list");
        found
            .into_iter()
            .map(|timer| timer.name)
            .collect::<Vec<_>>()
    };
    let named = |prefix: &str, after: &str| TimerQuery::Named {
        prefix: prefix.to_owned(),
        after: after.to_owned(),
    };
    assert_eq!(names(TimerQuery::Earliest, 2).await, ["b", "a_2"]);
    assert_eq!(names(named("", ""), 3).await, ["A", "a%", "a_1"]);
    assert_eq!(names(named("a", "a_1"), 9).await, ["a_2", "aé"]);
    assert_eq!(names(named("a_", ""), 9).await, ["a_1", "a_2"]);
    assert_eq!(names(named("a%", ""), 9).await, ["a%"]);
    let summary = port.summary().await.expect("summary");
    assert_eq!(
        (summary.waiting, summary.more, summary.failing),
        (6, false, 0)
    );
    assert!((1_800.0..=3_600.0).contains(&summary.next_in_seconds.expect("some wait")));

    assert!(cancel(f, "A").await);
    let timer = Timer::cron(
        "b",
        "@daily",
        "Europe/Berlin",
        Message::bytes("report", "").key("k"),
    );
    port.set(&timer).await.expect("set");
    let row = row_of(f, "b").await;
    assert_eq!(
        (row.id, &*row.topic, row.key.as_deref()),
        (timer.message.id, "report", Some("k"))
    );
    assert_eq!(
        (row.cron.as_deref(), row.time_zone.as_deref()),
        (Some("@daily"), Some("Europe/Berlin"))
    );
    assert!(port.cancel("a_1").await.expect("cancel"));
    assert!(!port.cancel("a_1").await.expect("cancel"));
    assert_eq!(stored(f, "a_1").await, None);
    assert_eq!(audited(f).await, ["set_timer report 1", "cancel_timer t 1"]);
}

/// A store needs no destination for that.
pub async fn visit_and_doctor_report_the_earliest_timer(f: &dyn Timers) {
    let timer_in = async || {
        f.visitor()
            .visit("relay", HOUR)
            .await
            .expect("visit")
            .timer_in
    };
    assert_eq!(timer_in().await, None);
    set(f, Timer::after("far", 9 * HOUR, message(""))).await;
    set(f, Timer::after("n", HOUR, message(""))).await;
    assert!((HOUR / 2..=HOUR).contains(&timer_in().await.expect("two wait")));
    assert_eq!(finding(f).await.severity, Severity::Ok);
    set(f, Timer::at("n", now() - HOUR, message(""))).await;
    assert_eq!(timer_in().await, Some(Duration::ZERO));
    assert_eq!(finding(f).await.severity, Severity::Warning);
    fire(f).await;
    assert!(timer_in().await > Some(8 * HOUR));
}

/// Otherwise a copy would collect one message for each occurrence until it is adopted.
pub async fn copy_fires_no_timer_until_it_is_adopted(f: &dyn Timers) {
    drop(lead_all(f, "d").await);
    set(f, due("n")).await;
    let copy = f.copied().await;
    let rejected = copy.store().fire_timers().await.expect_err("a copy");
    assert!(rejected.to_string().contains("outbox adopt"), "{rejected}");
    copy.admin().adopt().await.expect("adopt");
    assert_eq!(fire(&*copy).await, (1, 1));
}
