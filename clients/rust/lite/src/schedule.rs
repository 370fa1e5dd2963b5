//! Cron expressions as everybody writes them.
//!
//! The parser underneath wants seconds, counts Sunday as 1, refuses 0 and asks for the day of month
//! AND the day of week. This module takes the usual five fields: 0 and 7 are Sunday, names are
//! understood, and when neither day field begins with `*` either is enough. Times are UTC, unless a [`Zone`] is named.

use std::fmt;
use std::str::FromStr;

use chrono::{DateTime, TimeDelta, Utc};
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::Timestamp;

/// The most that clocks skip for daylight saving time.
const SKIP_MAX: TimeDelta = TimeDelta::hours(2);

const DAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// Five fields: minute, hour, day of month, month, day of week; or `@hourly`, `@daily`, `@weekly`,
/// `@monthly` or `@yearly`. In UTC, or the zone that was named.
///
/// When the clocks change, an expression whose hour begins with `*` follows them: it occurs in both
/// copies of a repeated hour, and not in a skipped one. Any other occurs once: in the first copy,
/// or as much later as the clocks have skipped.
#[derive(Clone, Debug)]
pub struct Schedule {
    text: String,
    /// One, or two when either day field is enough.
    any: Vec<cron::Schedule>,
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
    /// What its clocks show at `time`, written as if it was UTC.
    fn shown(&self, time: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let at = Timestamp::from_second(time.timestamp()).ok()?;
        let ahead = TimeDelta::seconds(self.0.to_offset(at).seconds().into());
        time.checked_add_signed(ahead)
    }

    /// When its UTC offset next changes.
    fn next_change(&self, time: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let at = Timestamp::from_second(time.timestamp()).ok()?;
        DateTime::from_timestamp(self.0.following(at).next()?.timestamp().as_second(), 0)
    }

    /// When its clocks show that. What they leave out in spring comes an hour later, what they show twice in autumn counts
    /// the first time.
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

/// Why a cron expression was refused.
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

    fn next_shown(&self, shown: DateTime<Utc>) -> Option<DateTime<Utc>> {
        self.any.iter().filter_map(|s| s.after(&shown).next()).min()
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

    /// The same, by the clocks of `zone`.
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
    // Cron requires both day fields to match if either begins with a star, as `*/2` does.
    let needs_both = [day, weekday].iter().any(|f| f.starts_with(['*', '?']));
    let weekday = weekdays(weekday)?;
    let compile = |day: &str, weekday: &str| {
        let expression = format!("0 {minute} {hour} {day} {month} {weekday}");
        cron::Schedule::from_str(&expression).map_err(|e| e.to_string())
    };
    let any = match needs_both {
        true => vec![compile(day, &weekday)?],
        false => vec![compile(day, "*")?, compile("*", &weekday)?],
    };
    Ok(Schedule {
        text: text.to_owned(),
        any,
        follows_clock: hour.starts_with('*'),
        zone: Zone::default(),
    })
}

/// The day-of-week field as a list of names, or `*`.
fn weekdays(field: &str) -> Result<String, String> {
    if matches!(field, "*" | "?") {
        return Ok("*".to_owned());
    }
    let mut days = [false; 7];
    for part in field.split(',') {
        let (range, step) = match part.split_once('/') {
            None => (part, None),
            Some((range, step)) => (range, Some(number(step)?)),
        };
        let (first, last) = weekday_range(range, step.is_some())?;
        let step = step.unwrap_or(1);
        if step == 0 {
            return Err(format!("the step in {part:?} is 0"));
        }
        (first..=last)
            .step_by(step)
            .for_each(|day| days[day % 7] = true);
    }
    let names = DAYS.iter().zip(days).filter(|(_, on)| *on);
    let names: Vec<&str> = names.map(|(name, _)| *name).collect();
    Ok(names.join(","))
}

/// First and last day of a part, counted so that the last is never before the first.
fn weekday_range(range: &str, stepped: bool) -> Result<(usize, usize), String> {
    if range == "*" {
        return Ok((0, 6));
    }
    let Some((first, last)) = range.split_once('-') else {
        let day = weekday(range)?;
        // `1/2` means from Monday on, every second day.
        return Ok((day, if stepped { 6.max(day) } else { day }));
    };
    let (first, last) = (weekday(first)?, weekday(last)?);
    // FRI-MON goes around the end of the week.
    Ok((first, if last < first { last + 7 } else { last }))
}

fn weekday(text: &str) -> Result<usize, String> {
    let upper = text.to_ascii_uppercase();
    if let Some(day) = DAYS.iter().position(|name| upper == *name) {
        return Ok(day);
    }
    match number(text)? {
        day @ 0..=7 => Ok(day),
        day => Err(format!(
            "day of week {day} is out of range: 0 to 7 (0 and 7 are Sunday), or SUN to SAT"
        )),
    }
}

fn number(text: &str) -> Result<usize, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is neither a number nor a day name"))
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
        assert!(message("61 0 * * *").contains("61"));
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

    #[test]
    fn a_day_that_never_comes_has_no_next() {
        let schedule: Schedule = "0 0 30 2 *".parse().expect("well-formed");
        assert_eq!(schedule.next_after(Utc::now()), None);
    }
}
