//! Forecasts the disk use of the messages, and names what holds retention back.

use std::time::Duration;

use outbox_core::store_rules::{HoldCause, RetentionHold, finding};
use outbox_core::{Admin, DiskUse, Finding, Severity};

use crate::text::{bytes, duration};
use crate::verdict::unread;

const CHECK: &str = "disk";

/// Maintenance deletes in steps, so a store is slightly above its limit most of the time.
const OVER_LIMIT: f64 = 1.25;

/// Retention may be late by an eighth, and by at least this.
const MARGIN_MIN: Duration = Duration::from_secs(3_600);

/// Holds that a finding names.
const HOLDS_NAMED: usize = 5;

/// Reports the size now and at the end of `retention`, a size above `max_bytes`, and what keeps
/// messages longer than `retention`. `None` if the store cannot measure it.
pub async fn forecast(
    admin: &dyn Admin,
    retention: Duration,
    max_bytes: Option<u64>,
) -> Option<Finding> {
    let judged = |disk: DiskUse| with_holds(judge(&disk, retention, max_bytes), &disk, retention);
    measure(admin)
        .await
        .map_or_else(Some, |disk| disk.map(judged))
}

/// Like [`forecast`], but only a size above `max_bytes` is a problem.
pub async fn size_limit(admin: &dyn Admin, retention: Duration, max_bytes: u64) -> Option<Finding> {
    let judged = |disk: DiskUse| match judge(&disk, retention, Some(max_bytes)) {
        size if size.severity == Severity::Ok => size,
        size => with_holds(size, &disk, retention),
    };
    measure(admin)
        .await
        .map_or_else(Some, |disk| disk.map(judged))
}

async fn measure(admin: &dyn Admin) -> Result<Option<DiskUse>, Finding> {
    let hint = "check the store's server and login";
    let disk = admin.disk_use().await;
    disk.map_err(|error| unread(CHECK, &error.to_string(), hint))
}

/// Adds the holds that are older than the retention. One that is beyond its margin is a warning.
fn with_holds(mut size: Finding, disk: &DiskUse, retention: Duration) -> Finding {
    let retention = retention.max(disk.retention_min);
    let mut holds: Vec<_> = disk.holds.iter().filter(|h| h.age > retention).collect();
    holds.sort_by_key(|hold| std::cmp::Reverse(hold.age));
    let Some(oldest) = holds.first() else {
        return size;
    };
    let mut texts: Vec<_> = holds.iter().map(|hold| describe(hold).0).collect();
    if texts.len() > HOLDS_NAMED {
        texts.truncate(HOLDS_NAMED);
        texts.push(format!("and {} more", holds.len() - HOLDS_NAMED));
    }
    size.text += &format!(". Kept beyond the retention: {}", texts.join("; "));
    let is_late = oldest.age - retention > MARGIN_MIN.max(retention / 8);
    if is_late && size.severity == Severity::Ok {
        (size.severity, size.cure) = (Severity::Warning, describe(oldest).1);
    }
    size
}

/// Returns a hold's text and hint.
fn describe(hold: &RetentionHold) -> (String, String) {
    let (name, age) = (&hold.destination, duration(hold.age.as_secs_f64()));
    let remove = format!("If it is no longer needed, run `outbox destination remove {name}`");
    match hold.cause {
        HoldCause::NoDestination => (
            format!("all messages of the last {age}, because no destination is declared"),
            "start a relay with a destination".to_owned(),
        ),
        HoldCause::Paused => (
            format!("all messages of the last {age}, because destination {name:?} is paused"),
            format!("run `outbox destination resume {name}`. {remove}"),
        ),
        HoldCause::Gap => (
            format!("all messages of the last {age}, because destination {name:?} has an open gap"),
            format!(
                "end the transaction that `gaps_stuck` names, and keep a relay running for {name:?}"
            ),
        ),
        HoldCause::BlockedKey => (
            format!("the messages of a key that destination {name:?} has blocked for {age}"),
            format!("run `outbox failures {name}`, then retry or discard the dead messages"),
        ),
        _ => (
            format!(
                "all messages of the last {age}, because destination {name:?} has not read them"
            ),
            format!(
                "run a relay that has {name:?} in its configuration, and see `outbox status`. {remove}"
            ),
        ),
    }
}

fn judge(disk: &DiskUse, retention: Duration, max_bytes: Option<u64>) -> Finding {
    let now = disk.bytes() as f64;
    let mut text = format!("messages use about {}", bytes(now));
    let max = max_bytes.map_or(f64::INFINITY, |max| max as f64);
    if let Some(daily) = disk.bytes_per_day().filter(|daily| *daily > 0.0) {
        let days = retention.as_secs_f64() / 86_400.0;
        text += &format!(
            ". At {} a day, a retention of {} needs {}",
            bytes(daily),
            duration(retention.as_secs_f64()),
            bytes(daily * days)
        );
        if daily * days > max {
            let kept = duration(max / daily * 86_400.0);
            text += &format!(", so maintenance.max_size keeps delivered ones for about {kept}");
        }
    }
    if now <= max * OVER_LIMIT {
        return finding(CHECK, &text, None);
    }
    text += &format!(". That is above maintenance.max_size ({})", bytes(max));
    let hint = "undelivered messages are never deleted, so check for unrouted ones, and for \
         a destination that is paused or behind. Otherwise check that a relay runs with this \
         setting, and that the store's minimum retention is not longer than the limit allows";
    finding(CHECK, &text, Some((Severity::Warning, hint.to_owned())))
}

#[cfg(test)]
mod tests {
    use outbox_core::DiskSlice;

    use super::*;

    const GIB: u64 = 1 << 30;
    const WEEK: Duration = Duration::from_secs(7 * 86_400);

    #[test]
    fn the_forecast_follows_the_last_day_and_the_limit() {
        let mut disk = DiskUse::default();
        disk.slices.push(DiskSlice::new(2 * GIB, 43_200.0, 0.0));
        let found = judge(&disk, WEEK, None);
        let text =
            "messages use about 2.0 GiB. At 4.0 GiB a day, a retention of 7.0 d needs 28.0 GiB";
        assert_eq!((found.severity, &*found.text), (Severity::Ok, text));
        let found = judge(&disk, WEEK, Some(12 * GIB));
        assert!(found.text.ends_with("for about 3.0 d"), "{found:?}");
        assert_eq!(judge(&disk, WEEK, Some(GIB)).severity, Severity::Warning);
    }

    #[test]
    fn hold_is_named_after_the_retention_and_a_warning_after_its_margin() {
        let found = |cause, hours: f64| {
            let mut disk = DiskUse::default();
            disk.holds = vec![RetentionHold::new("d".to_owned(), cause, hours * 3_600.0)];
            with_holds(judge(&disk, WEEK, None), &disk, WEEK)
        };
        assert!(!found("paused", 168.0).text.contains("Kept"));
        let within = found("paused", 189.0);
        assert!(within.text.ends_with("\"d\" is paused"), "{within:?}");
        assert_eq!(within.severity, Severity::Ok);
        for (cause, hint) in [
            ("none", "start a relay"),
            ("paused", "destination resume d"),
            ("unread", "destination remove d"),
            ("gap", "gaps_stuck"),
            ("key", "failures d"),
        ] {
            let late = found(cause, 190.0);
            assert_eq!(late.severity, Severity::Warning);
            assert!(late.cure.contains(hint), "{late:?}");
        }
    }
}
