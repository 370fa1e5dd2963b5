//! What a relay does with a recurring timer that is due, and when timers need an operator.

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use commitsend_lite::internal::recurring;
use uuid::{Builder, Uuid};

use super::finding;
use crate::admin::{StoredTimer, TimerSummary};
use crate::health::{Finding, Severity};
use crate::message::Schedule;

/// How long a timer that cannot fire waits for the next try, which another relay may make.
const RETRY: TimeDelta = TimeDelta::minutes(1);

/// The next state of a recurring timer's row. A store writes it, and enqueues the occurrence, in
/// the transaction that has locked the row.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recurrence {
    /// The id of the message to enqueue, and the value of its
    /// [`OCCURRENCE_HEADER`](crate::OCCURRENCE_HEADER). `None`: nothing is due yet.
    pub occurrence: Option<(Uuid, String)>,
    /// The new [`StoredTimer::since`].
    pub since: DateTime<Utc>,
    /// The new [`StoredTimer::fire_at`], which is after `now`.
    pub fire_at: DateTime<Utc>,
    /// The new [`StoredTimer::problem`].
    pub problem: Option<String>,
}

/// Advances a recurring timer. Of several occurrences since it last fired, only the latest fires.
///
/// `now` is the store's clock. `database` is the store's [`timer_scope`]: it keeps
/// the ids apart when databases were cloned from a template that had the timer.
pub fn recur(timer: &StoredTimer, database: &str, now: DateTime<Utc>) -> Recurrence {
    let failed = |problem: String| Recurrence {
        occurrence: None,
        since: timer.since,
        fire_at: now + RETRY,
        problem: Some(problem),
    };
    let expression = timer.cron.as_deref().unwrap_or_default();
    let schedule = match recurring(expression, timer.time_zone.as_deref().unwrap_or("UTC")) {
        Ok(schedule) => schedule,
        Err(error) => return failed(error.to_string()),
    };
    let due = latest(&schedule, timer.since, now);
    let Some(fire_at) = schedule.next_after(now.max(timer.since)) else {
        return failed(format!("cron {expression:?} has no further occurrence"));
    };
    Recurrence {
        occurrence: due.map(|time| {
            let text = time.to_rfc3339_opts(SecondsFormat::Secs, true);
            let hash = Uuid::new_v5(&timer.id, format!("{database} {text}").as_bytes());
            // A UUIDv7, so that it sorts with the other messages in an inbox's index.
            let [.., a, b, c, d, e, f, g, h, i, j] = hash.into_bytes();
            let millis = time.timestamp_millis().cast_unsigned();
            let id = Builder::from_unix_timestamp_millis(millis, &[a, b, c, d, e, f, g, h, i, j]);
            (id.into_uuid(), text)
        }),
        since: due.unwrap_or(timer.since),
        fire_at,
        problem: None,
    }
}

/// Returns the text for [`recur`] that no two stores of a relay share. `database` is the name of a
/// database or a file's path, and `name` is from [`Store::set_name`](crate::Store::set_name).
///
/// A store without a name of its own keeps the ids that release 1.0.0 gave.
pub fn timer_scope(database: &str, name: Option<&str>) -> String {
    let stem = std::path::Path::new(database).file_stem();
    match name {
        Some(name) if name != database && stem != Some(name.as_ref()) => {
            format!("{database} {name}")
        }
        _ => database.to_owned(),
    }
}

/// Returns the last occurrence in `(since, now]`. It searches backwards in doubling steps, so a
/// long outage costs little.
fn latest(schedule: &Schedule, since: DateTime<Utc>, now: DateTime<Utc>) -> Option<DateTime<Utc>> {
    let next = |time: &DateTime<Utc>| schedule.next_after(*time).filter(|next| *next <= now);
    let mut found = next(&since)?;
    let mut step = TimeDelta::minutes(1);
    while now - step > found {
        found = next(&(now - step)).unwrap_or(found);
        step = step * 2;
    }
    std::iter::successors(Some(found), next).last()
}

/// A relay for many stores visits an idle one about twice in this time.
const LATE_SECONDS_MAX: f64 = 60.0;

/// Reports timers that no relay fires.
pub fn timers_finding(summary: &TimerSummary) -> Finding {
    let late = -summary.next_in_seconds.unwrap_or_default();
    let (text, hint) = if late > LATE_SECONDS_MAX {
        (
            format!("a timer has waited {late:.0} s for a relay to fire or schedule it"),
            "start a relay of version 1.0.0 or later. If one is running, read its log, and look \
             for an open transaction that has set or cancelled the timer",
        )
    } else if let Some(problem) = &summary.problem {
        (
            format!(
                "timers that cannot fire: {}. One of them: {problem}",
                summary.failing
            ),
            "run `outbox timer list`, then set them again or cancel them. If the problem is a cron \
             expression with L, W, # or ?, upgrade the relays of version 1.0.0",
        )
    } else {
        let more = if summary.more { "more than " } else { "" };
        let text = format!("timers, none overdue: {more}{}", summary.waiting);
        return finding("timers", &text, None);
    };
    finding("timers", &text, Some((Severity::Warning, hint.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> DateTime<Utc> {
        format!("{text}Z").parse().expect("a time")
    }

    fn timer(cron: &str, since: &str) -> StoredTimer {
        StoredTimer {
            cron: Some(cron.to_owned()),
            time_zone: Some("Europe/Berlin".to_owned()),
            since: at(since),
            ..StoredTimer::default()
        }
    }

    #[test]
    fn new_timer_waits_for_its_first_occurrence() {
        let timer = timer("0 9 * * *", "2026-01-05T08:00:00.001");
        let next = recur(&timer, "shop", at("2026-01-05T08:00:01"));
        assert_eq!((next.occurrence, next.since), (None, timer.since));
        assert_eq!(next.fire_at, at("2026-01-06T08:00:00"));
    }

    #[test]
    fn only_the_latest_missed_occurrence_fires_and_only_once() {
        for (cron, fired, following) in [
            ("* * * * *", "2026-01-05T12:30:00", "2026-01-05T12:31:00"),
            ("* 9 1 * *", "2026-01-01T08:59:00", "2026-02-01T08:00:00"),
            ("0 0 29 2 *", "2024-02-28T23:00:00", "2028-02-28T23:00:00"),
        ] {
            let (mut timer, now) = (
                timer(cron, "2016-01-01T00:00:00"),
                at("2026-01-05T12:30:20"),
            );
            let next = recur(&timer, "shop", now);
            assert_eq!(next.occurrence.expect("due").1, format!("{fired}Z"));
            assert_eq!(next.fire_at, at(following));
            timer.since = next.since;
            assert_eq!(recur(&timer, "shop", now).occurrence, None);
            // The store's clock was set back.
            let earlier = recur(&timer, "shop", at(fired) - TimeDelta::hours(1));
            assert_eq!((earlier.occurrence, earlier.fire_at), (None, at(following)));
        }
    }

    #[test]
    fn id_depends_on_timer_database_and_occurrence_only() {
        let id = |timer: &StoredTimer, database, now| {
            recur(timer, database, at(now)).occurrence.expect("due").0
        };
        let one = timer("@hourly", "2026-01-05T08:30:00");
        let other = StoredTimer {
            id: Uuid::max(),
            ..one.clone()
        };
        let first = id(&one, "shop", "2026-01-05T09:00:00");
        assert_eq!(first.get_version_num(), 7);
        assert_eq!(first, id(&one, "shop", "2026-01-05T09:59:00"));
        assert_ne!(first, id(&one, "shop", "2026-01-05T10:00:00"));
        assert_ne!(first, id(&one, "clone", "2026-01-05T09:00:00"));
        assert_ne!(first, id(&other, "shop", "2026-01-05T09:00:00"));
    }

    #[test]
    fn unknown_zone_keeps_the_occurrence_and_is_reported() {
        let mut timer = timer("@daily", "2026-01-01T00:00:00");
        timer.time_zone = Some("Europe/Atlantis".to_owned());
        let now = at("2026-01-05T00:00:00");
        let next = recur(&timer, "shop", now);
        assert_eq!((next.occurrence, next.since), (None, timer.since));
        assert!(next.fire_at > now);
        let summary = TimerSummary {
            failing: 1,
            problem: next.problem,
            ..TimerSummary::default()
        };
        let found = timers_finding(&summary);
        assert_eq!(found.severity, Severity::Warning);
        assert!(found.text.contains("Atlantis"), "{found:?}");
    }

    #[test]
    fn overdue_timer_is_a_warning() {
        for (seconds, severity) in [
            (9.0, Severity::Ok),
            (-9.0, Severity::Ok),
            (-99.0, Severity::Warning),
        ] {
            let summary = TimerSummary {
                next_in_seconds: Some(seconds),
                ..TimerSummary::default()
            };
            assert_eq!(timers_finding(&summary).severity, severity);
        }
    }

    #[test]
    fn scope_includes_only_a_name_that_the_database_does_not_give() {
        assert_eq!(timer_scope("shop", None), "shop");
        assert_eq!(timer_scope("shop", Some("shop")), "shop");
        assert_eq!(timer_scope("/data/shop.db", Some("shop")), "/data/shop.db");
        assert_eq!(timer_scope("shop", Some("eu")), "shop eu");
    }
}
