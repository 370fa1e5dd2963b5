//! Standard cron expressions.
//!
//! The `cron` crate finds the minutes, hours and months. `days` decides on the days, because that
//! crate numbers weekdays differently, always requires both day fields, and lacks `L`, `W` and `#`.

mod days;

use std::fmt;
use std::str::FromStr;

use chrono::{DateTime, TimeDelta, Utc};
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::Timestamp;

use days::Days;

/// The most that clocks skip for daylight saving time.
const SKIP_MAX: TimeDelta = TimeDelta::hours(2);

/// The names and the values of the fields from the minute to the month.
const FIELDS: [(&str, &str); 4] = [
    ("minute", "0 to 59"),
    ("hour", "0 to 23"),
    ("day of month", "1 to 31"),
    ("month", "1 to 12 or JAN to DEC"),
];

/// Five fields: minute, hour, day of month, month, day of week; or `@hourly`, `@daily`, `@weekly`,
/// `@monthly` or `@yearly`. In UTC, or the zone that was named.
///
/// The day of month may be `L` (the last), `L-2` (two days before it), `15W` (the nearest of Monday
/// to Friday in that month) or `LW`. The day of week may be `MON#1` (the month's first Monday) or
/// `FRIL` (its last Friday). 0 and 7 are Sunday. Either day field is enough, unless one begins with
/// `*` or `?`.
///
/// When the clocks change, an expression whose hour begins with `*` follows them: it occurs in both
/// copies of a repeated hour, and not in a skipped one. Any other occurs once: in the first copy,
/// or as much later as the clocks have skipped.
#[derive(Clone, Debug)]
pub struct Schedule {
    text: String,
    /// Its times on every day of its months.
    times: Box<cron::Schedule>,
    days: Days,
    follows_clock: bool,
    zone: Zone,
}

/// A time zone by its IANA name, such as `Europe/Berlin`. Default UTC. The system's database is
/// preferred, because it is updated. A built-in copy serves the names that it lacks.
#[derive(Clone, Debug)]
pub struct Zone(TimeZone);

impl Default for Zone {
    fn default() -> Self {
        Self(TimeZone::UTC)
    }
}

impl Zone {
    /// Returns the local time at `time`, represented as UTC.
    fn shown(&self, time: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let at = Timestamp::from_second(time.timestamp()).ok()?;
        let ahead = TimeDelta::seconds(self.0.to_offset(at).seconds().into());
        time.checked_add_signed(ahead)
    }

    /// When its UTC offset next changes.
    fn next_change(&self, time: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let at = Timestamp::from_second(time.timestamp()).ok()?;
        // For a zone that has no rule for the future, jiff returns a change of the past.
        let change = self.0.following(at).next()?.timestamp();
        DateTime::from_timestamp(change.as_second(), 0).filter(|_| change > at)
    }

    /// Converts a local time to UTC. A time that is skipped in spring moves an hour later. A time
    /// that is repeated in autumn means its first occurrence.
    fn when(&self, shown: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let shown = Timestamp::from_second(shown.timestamp()).ok()?;
        let at = self.0.to_timestamp(Offset::UTC.to_datetime(shown)).ok()?;
        DateTime::from_timestamp(at.as_second(), 0)
    }
}

impl FromStr for Zone {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let zone = TimeZone::get(name).or_else(|_| TimeZoneDatabase::bundled().get(name));
        let zone = zone.ok().filter(|zone| !zone.is_unknown());
        zone.map(Self).ok_or_else(|| {
            format!(
                "{name:?} is not a time zone. Hint: use an IANA name such as Europe/Berlin or UTC"
            )
        })
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.iana_name().unwrap_or("UTC"))
    }
}

/// Why a cron expression was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSchedule {
    text: String,
    problem: String,
}

impl fmt::Display for InvalidSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "parse the schedule {:?}: {}", self.text, self.problem)
    }
}

impl std::error::Error for InvalidSchedule {}

impl InvalidSchedule {
    pub(crate) fn problem(&self) -> &str {
        &self.problem
    }
}

impl Schedule {
    /// The first time after `time`; `None` when there is none (30 February).
    pub fn next_after(&self, time: DateTime<Utc>) -> Option<DateTime<Utc>> {
        if self.follows_clock {
            return self.next_on_clock(time);
        }
        // A time that the clocks have skipped shortly before `time` may still be to come.
        let earlier = time.checked_sub_signed(SKIP_MAX)?;
        let mut shown = self
            .zone
            .shown(time)?
            .min(self.zone.shown(earlier)? + SKIP_MAX);
        loop {
            shown = self.next_shown(shown)?;
            let at = self.zone.when(shown)?;
            if at > time {
                return Some(at);
            }
        }
    }

    /// The search ends with the `cron` crate's last year, 2100.
    fn next_shown(&self, mut shown: DateTime<Utc>) -> Option<DateTime<Utc>> {
        loop {
            let next = self.times.after(&shown).next()?;
            if self.days.include(next.date_naive()) {
                return Some(next);
            }
            shown = next.date_naive().and_hms_opt(23, 59, 59)?.and_utc();
        }
    }

    /// Searches each period of constant UTC offset in turn.
    fn next_on_clock(&self, time: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let (mut after, mut period) = (time, time);
        loop {
            let offset = self.zone.shown(period)? - period;
            let at = self.next_shown(after + offset)? - offset;
            match self.zone.next_change(period) {
                Some(change) if change <= at => {
                    (after, period) = (change - TimeDelta::seconds(1), change)
                }
                _ => return Some(at),
            }
        }
    }

    /// Returns this schedule in the time zone `zone`.
    pub fn in_zone(self, zone: Zone) -> Self {
        Self { zone, ..self }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Schedule {
    type Err = InvalidSchedule;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).map_err(|problem| InvalidSchedule {
            text: text.to_owned(),
            problem,
        })
    }
}

fn parse(text: &str) -> Result<Schedule, String> {
    let fields = match text.trim() {
        "@hourly" => "0 * * * *",
        "@daily" => "0 0 * * *",
        "@weekly" => "0 0 * * 0",
        "@monthly" => "0 0 1 * *",
        "@yearly" => "0 0 1 1 *",
        fields => fields,
    };
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let [minute, hour, day, month, weekday] = fields[..] else {
        let count = fields.len();
        return Err(format!(
            "it has {count} fields, not 5: minute hour day-of-month month day-of-week"
        ));
    };
    let parsed =
        Days::parse(day, weekday).and_then(|days| Ok((days, compile([minute, hour, "*", month])?)));
    let (days, times) = parsed.or_else(|problem| {
        // Release 1.0.0 read `5*` as two fields, if the day of week left room for that.
        match cron::Schedule::from_str(&format!("0 {minute} {hour} {day} {month} *")) {
            Ok(times) if matches!(weekday, "*" | "?") => Ok((Days::parse("*", "*")?, times)),
            _ => Err(problem),
        }
    })?;
    Ok(Schedule {
        text: text.to_owned(),
        days,
        times: Box::new(times),
        follows_clock: hour.starts_with('*'),
        zone: Zone::default(),
    })
}

/// Parses the fields from the minute to the month.
///
/// The `cron` crate finds the ends of fields by itself. It would join `1, 2`, and split `5*` if it
/// were given fewer than all seven of its fields.
fn compile(fields: [&str; 4]) -> Result<cron::Schedule, String> {
    let is_open = |f: &&str| f.is_empty() || f.trim_matches([',', '-', '/']) != *f;
    if let Some(field) = fields.into_iter().find(is_open) {
        return Err(format!("a value is missing in {field:?}"));
    }
    let parse = |fields: [&str; 4]| format!("0 {} * *", fields.join(" ")).parse().ok();
    // The crate's own error draws an expression of seven fields, which the user has not written.
    parse(fields).ok_or_else(|| {
        let is_wrong = |at: &usize| {
            let mut alone = ["*"; 4];
            alone[*at] = fields[*at];
            parse(alone).is_none()
        };
        let at = (0..fields.len()).find(is_wrong).unwrap_or_default();
        let ((name, values), field) = (FIELDS[at], fields[at]);
        format!("{name} {field:?} is not *, N or A-B within {values}, with an optional /STEP")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::{Datelike, TimeZone, Timelike, Weekday};

    /// The first `count` times after Saturday, 1 June 2024, 00:00.
    fn times(text: &str, count: usize) -> Vec<DateTime<Utc>> {
        let schedule: Schedule = text.parse().expect("valid");
        let start = Utc.with_ymd_and_hms(2024, 6, 1, 0, 0, 0).unwrap();
        let mut times = vec![start];
        for _ in 0..count {
            let last = times[times.len() - 1];
            times.push(schedule.next_after(last).expect("there is a next"));
        }
        times.split_off(1)
    }

    fn days(text: &str, count: usize) -> Vec<Weekday> {
        times(text, count).iter().map(|t| t.weekday()).collect()
    }

    #[test]
    fn weekday_numbers_are_those_of_cron() {
        use Weekday::{Fri, Mon, Sat, Sun, Thu, Tue, Wed};
        assert_eq!(days("0 3 * * 0", 2), [Sun, Sun]);
        assert_eq!(days("0 3 * * 7", 2), [Sun, Sun]);
        assert_eq!(days("0 3 * * 1", 1), [Mon]);
        assert_eq!(days("0 3 * * mon", 1), [Mon]);
        assert_eq!(days("0 3 * * 1-5", 6), [Mon, Tue, Wed, Thu, Fri, Mon]);
        assert_eq!(days("0 3 * * 5-7", 3), [Sat, Sun, Fri]);
        assert_eq!(days("0 3 * * FRI-MON", 5), [Sat, Sun, Mon, Fri, Sat]);
        assert_eq!(days("0 3 * * */2", 4), [Sat, Sun, Tue, Thu]);
        assert_eq!(days("0 3 * * 1/2", 4), [Mon, Wed, Fri, Mon]);
    }

    #[test]
    fn five_fields_fire_on_the_minute() {
        let fired = times("*/15 * * * *", 5);
        let minutes: Vec<_> = fired.iter().map(|t| (t.minute(), t.second())).collect();
        assert_eq!(minutes, [(15, 0), (30, 0), (45, 0), (0, 0), (15, 0)]);
        assert_eq!(times("17 3 * * *", 1)[0].hour(), 3);
    }

    #[test]
    fn either_day_field_is_enough_when_both_are_restricted() {
        let fired = times("0 0 15 * MON", 3);
        let on: Vec<_> = fired.iter().map(|t| t.day()).collect();
        assert_eq!(on, [3, 10, 15], "two Mondays and the 15th");
    }

    #[test]
    fn both_day_fields_must_match_when_one_begins_with_a_star() {
        let dates = |text| -> Vec<_> {
            times(text, 2)
                .iter()
                .map(|t| (t.month(), t.day()))
                .collect()
        };
        assert_eq!(dates("0 0 15 * */7"), [(9, 15), (12, 15)], "Sundays only");
        assert_eq!(dates("0 0 */2 * MON"), [(6, 3), (6, 17)], "odd days only");
    }

    #[test]
    fn a_wrong_expression_says_what_is_wrong() {
        let message = |text: &str| text.parse::<Schedule>().expect_err("invalid").to_string();
        assert!(message("* * * *").contains("4 fields, not 5"));
        assert!(message("0 0 * * 8").contains("day of week 8 is out of range"));
        assert!(message("0 0 * * */0").contains("is 0"));
        assert!(message("0 0 * * x").contains("neither a number nor a day name"));
        for (text, field) in [
            ("61 0 * * *", r#"minute "61""#),
            ("0 ? * * *", r#"hour "?""#),
            ("0 0 1,32 * *", r#"day of month "32""#),
            ("0 0 * SUN *", r#"month "SUN""#),
        ] {
            let message = message(text);
            assert!(message.contains(&format!(": {field} is not")), "{message}");
            assert!(!message.contains('\n'), "{message}");
        }
    }

    /// In 2024 Berlin's clocks went from 2:00 to 3:00 on 31 March, and from 3:00 to 2:00 on 27 October.
    #[test]
    fn a_time_of_a_zone_comes_once_a_day_also_when_its_clocks_are_changed() {
        let zone: Zone = "Europe/Berlin".parse().expect("tzdata is installed");
        let schedule: Schedule = "30 2 * * *".parse().expect("valid");
        let schedule = schedule.in_zone(zone);
        for (start, expected) in [
            (
                "2024-03-29T12:00:00Z",
                ["03-30 01:30", "03-31 01:30", "04-01 00:30"],
            ),
            (
                "2024-10-25T12:00:00Z",
                ["10-26 00:30", "10-27 00:30", "10-28 01:30"],
            ),
            // The skipped half past two has not come yet.
            (
                "2024-03-31T01:10:00Z",
                ["03-31 01:30", "04-01 00:30", "04-02 00:30"],
            ),
            // The second half past two has not come yet.
            (
                "2024-10-27T01:10:00Z",
                ["10-28 01:30", "10-29 01:30", "10-30 01:30"],
            ),
        ] {
            let mut at: DateTime<Utc> = start.parse().expect("a time");
            for expected in expected {
                at = schedule.next_after(at).expect("there is a next");
                assert_eq!(at.format("%m-%d %H:%M").to_string(), expected, "{start}");
            }
        }
        let unknown = "Europe/Atlantis".parse::<Zone>().expect_err("sunk");
        assert!(
            unknown.contains("\"Europe/Atlantis\" is not a time zone"),
            "{unknown}"
        );
    }

    #[test]
    fn every_hour_occurs_while_the_clocks_change() {
        let schedule: Schedule = "*/20 * * * *".parse().expect("valid");
        let schedule = schedule.in_zone("Europe/Berlin".parse().expect("a zone"));
        for start in ["2024-03-30T22:00:00Z", "2024-10-26T22:00:00Z"] {
            let mut at: DateTime<Utc> = start.parse().expect("a time");
            for _ in 0..20 {
                assert_eq!(schedule.next_after(at), Some(at + TimeDelta::minutes(20)));
                at += TimeDelta::minutes(20);
            }
        }
    }

    /// The expected days are those of the calendar from June 2024 on.
    #[test]
    fn days_relative_to_the_month_occur_in_order() {
        for (days, expected) in [
            ("L * *", "24-06-30 24-07-31 24-08-31 24-09-30"),
            ("L 2 ?", "25-02-28 26-02-28 27-02-28 28-02-29"),
            ("l-2 * *", "24-06-28 24-07-29 24-08-29 24-09-28"),
            ("L-30 * *", "24-07-01 24-08-01 24-10-01 24-12-01"),
            ("15,L * *", "24-06-15 24-06-30 24-07-15 24-07-31"),
            ("LW * *", "24-06-28 24-07-31 24-08-30 24-09-30"),
            ("L-1W * *", "24-06-28 24-07-30 24-08-30 24-09-30"),
            ("1W * *", "24-06-03 24-07-01 24-08-01 24-09-02"),
            ("15W * *", "24-06-14 24-07-15 24-08-15 24-09-16"),
            ("31W * *", "24-07-31 24-08-30 24-10-31 24-12-31"),
            ("? * MON#1", "24-06-03 24-07-01 24-08-05 24-09-02"),
            ("* * 2#2,tue#4", "24-06-11 24-06-25 24-07-09 24-07-23"),
            ("* * 7#5", "24-06-30 24-09-29 24-12-29 25-03-30"),
            ("* 2 MON#5", "44-02-29 72-02-29"),
            ("* * 5L", "24-06-28 24-07-26 24-08-30 24-09-27"),
            ("* * SATL", "24-06-29 24-07-27 24-08-31 24-09-28"),
            ("L * MON#1", "24-06-03 24-06-30 24-07-01 24-07-31"),
            ("? * SUN,MON#1", "24-06-02 24-06-03 24-06-09 24-06-16"),
        ] {
            let found = times(&format!("0 12 {days}"), expected.split(' ').count());
            assert!(found.iter().all(|t| (t.hour(), t.minute()) == (12, 0)));
            let found: Vec<_> = found.iter().map(|t| t.format("%y-%m-%d")).collect();
            let found: Vec<_> = found.iter().map(ToString::to_string).collect();
            assert_eq!(found.join(" "), expected, "{days}");
        }
    }

    #[test]
    fn relative_days_are_those_of_the_zone() {
        for (text, zone, expected) in [
            ("0 1 L * *", "Pacific/Auckland", "2024-03-30T12:00:00Z"),
            ("0 23 L * *", "America/Los_Angeles", "2024-03-01T07:00:00Z"),
            ("* 0 * * MON#1", "Asia/Tokyo", "2024-03-03T15:00:00Z"),
            // Beirut's clocks skipped from 0:00 to 1:00 on that day.
            ("0 0 * * SUNL", "Asia/Beirut", "2024-03-30T22:00:00Z"),
            ("30 2 * 10 0L", "Europe/Berlin", "2024-10-27T00:30:00Z"),
        ] {
            let schedule: Schedule = text.parse().expect("valid");
            let schedule = schedule.in_zone(zone.parse().expect("a zone"));
            let start = Utc.with_ymd_and_hms(2024, 3, 1, 0, 0, 0).unwrap();
            assert_eq!(schedule.next_after(start), expected.parse().ok(), "{text}");
        }
    }

    #[test]
    fn a_rare_day_is_found_from_every_day_before_it() {
        let schedule: Schedule = "* * 1 * */7".parse().expect("valid");
        let sunday = Utc.with_ymd_and_hms(2027, 8, 1, 0, 0, 0).unwrap();
        for days in 0..270 {
            let start = sunday - TimeDelta::days(days) - TimeDelta::milliseconds(1);
            assert_eq!(schedule.next_after(start), Some(sunday), "{start}");
        }
    }

    #[test]
    fn a_zone_file_without_changes_or_a_rule_has_one_offset() {
        let mut block = [b"TZif2".as_slice(), &[0; 15 + 16]].concat();
        block.extend([1_u32, 4, 3_600].iter().flat_map(|n| n.to_be_bytes()));
        block.extend(b"\0\0TST\0");
        let file = [&block[..], &block, b"\n\n"].concat();
        let zone = Zone(jiff::tz::TimeZone::tzif("Test/Fixed", &file).expect("a zone"));
        let schedule: Schedule = "* * 4 * */7".parse().expect("valid");
        let monday = Utc.with_ymd_and_hms(2027, 1, 4, 12, 0, 0).unwrap();
        let next = schedule.in_zone(zone).next_after(monday);
        assert_eq!(next, "2027-04-03T23:00:00Z".parse().ok());
    }

    #[test]
    fn a_day_that_never_comes_has_no_next() {
        let schedule: Schedule = "0 0 30 2 *".parse().expect("well-formed");
        assert_eq!(schedule.next_after(Utc::now()), None);
    }

    #[test]
    fn joined_fields_are_read_as_release_1_0_0_read_them() {
        assert_eq!(times("0 0 5* * *", 3), times("0 0 5 * *", 3));
        assert_eq!(times("*5 * * * *", 70), times("* 5 * * *", 70));
        assert!("5* * * * MON".parse::<Schedule>().is_err());
    }
}
