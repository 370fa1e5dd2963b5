//! The two day fields of a cron expression. `cron_problem` on PostgreSQL and `outbox_check_cron` on
//! MySQL must accept no form that this rejects.

use chrono::{Datelike, NaiveDate, Weekday};
use cron::TimeUnitSpec;

const NAMES: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// The days on which a schedule occurs.
#[derive(Clone, Debug)]
pub(super) struct Days {
    of_month: Vec<Rule>,
    of_week: Vec<Rule>,
    needs_both: bool,
}

/// One choice of a day field. Weekdays count from Sunday, which is 0.
#[derive(Clone, Copy, Debug)]
enum Rule {
    Day(Day),
    /// `15W`: of Monday to Friday in the same month, the one that is nearest to this day.
    WorkdayNear(Day),
    Weekday(u32),
    /// `MON#1`: a weekday, and which of the month's it is.
    NthWeekday(u32, u32),
    LastWeekday(u32),
}

#[derive(Clone, Copy, Debug)]
enum Day {
    Number(u32),
    /// `L-2`: this many days before the month's last.
    BeforeLast(u32),
}

impl Days {
    pub fn parse(day: &str, weekday: &str) -> Result<Self, String> {
        let days = Self {
            of_month: rules(day, day_of_month)?,
            of_week: rules(weekday, day_of_week)?,
            // Cron requires both day fields to match if either begins with a star, as `*/2` does.
            needs_both: [day, weekday].iter().any(|f| f.starts_with(['*', '?'])),
        };
        // Both would have to match, and `*/20` with `MON#2` never does. SQL could not tell.
        let is_partial = |field: &&str| field.len() > 1 && field.contains(['*', '?']);
        let is_plain = |rule: &Rule| matches!(rule, Rule::Day(Day::Number(_)) | Rule::Weekday(_));
        let is_relative = !days.of_month.iter().chain(&days.of_week).all(is_plain);
        if is_relative && [day, weekday].iter().any(is_partial) {
            return Err("with L, W or #, a * must be alone in its day field".to_owned());
        }
        Ok(days)
    }

    pub fn include(&self, date: NaiveDate) -> bool {
        let any = |rules: &[Rule]| rules.iter().any(|rule| rule.includes(date));
        match self.needs_both {
            true => any(&self.of_month) && any(&self.of_week),
            false => any(&self.of_month) || any(&self.of_week),
        }
    }
}

impl Rule {
    fn includes(self, date: NaiveDate) -> bool {
        let is_on = |weekday| date.weekday().num_days_from_sunday() == weekday;
        match self {
            Self::Day(day) => day.in_month_of(date) == Some(date),
            Self::WorkdayNear(day) => day.in_month_of(date).and_then(nearest_workday) == Some(date),
            Self::Weekday(weekday) => is_on(weekday),
            Self::NthWeekday(weekday, nth) => is_on(weekday) && date.day0() / 7 + 1 == nth,
            Self::LastWeekday(weekday) => is_on(weekday) && date.with_day(date.day() + 7).is_none(),
        }
    }
}

impl Day {
    /// Returns `None` if the month is too short.
    fn in_month_of(self, date: NaiveDate) -> Option<NaiveDate> {
        match self {
            Self::Number(day) => date.with_day(day),
            Self::BeforeLast(days) => {
                let last = (28..=31).rev().find(|day| date.with_day(*day).is_some())?;
                date.with_day(last.checked_sub(days)?)
            }
        }
    }
}

fn nearest_workday(date: NaiveDate) -> Option<NaiveDate> {
    let shifted = |days| date.with_day(date.day().checked_add_signed(days)?);
    match date.weekday() {
        Weekday::Sat => shifted(-1).or(shifted(2)),
        Weekday::Sun => shifted(1).or(shifted(-2)),
        _ => Some(date),
    }
}

fn rules(field: &str, parse: fn(&str) -> Result<Vec<Rule>, String>) -> Result<Vec<Rule>, String> {
    let field = if field == "?" { "*" } else { field };
    let parts: Result<Vec<_>, _> = field.to_ascii_uppercase().split(',').map(parse).collect();
    Ok(parts?.concat())
}

fn day_of_month(part: &str) -> Result<Vec<Rule>, String> {
    if !part.contains(['L', 'W']) {
        let plain = super::compile(["0", "0", part, "*"])?;
        let days = (1..=31).filter(|day| plain.days_of_month().includes(*day));
        return Ok(days.map(|day| Rule::Day(Day::Number(day))).collect());
    }
    let up_to = |text: &str, most| text.parse().ok().filter(|n| (1..=most).contains(n));
    let anchor = part.strip_suffix('W').unwrap_or(part);
    let day = match anchor.strip_prefix("L-") {
        Some(days) => up_to(days, 30).map(Day::BeforeLast),
        None if anchor == "L" => Some(Day::BeforeLast(0)),
        None => up_to(anchor, 31).map(Day::Number),
    };
    let day =
        day.ok_or_else(|| format!("day of month {part:?} is not L, L-1 to L-30, LW or 1W to 31W"))?;
    Ok(vec![match part.ends_with('W') {
        true => Rule::WorkdayNear(day),
        false => Rule::Day(day),
    }])
}

fn day_of_week(part: &str) -> Result<Vec<Rule>, String> {
    let one = |text| weekday(text).ok().map(|day| day % 7);
    let relative = match (part.split_once('#'), part.strip_suffix('L')) {
        (Some((day, nth)), _) => {
            let nth = (1..=5).find(|n: &u32| n.to_string() == nth);
            one(day).zip(nth).map(|(d, n)| Rule::NthWeekday(d, n))
        }
        (None, Some(day)) => one(day).map(Rule::LastWeekday),
        (None, None) => return weekdays(part),
    };
    relative.map(|rule| vec![rule]).ok_or_else(|| {
        format!("day of week {part:?} is not one day with L or #1 to #5, as in FRIL or MON#1")
    })
}

/// Parses a day, a range or a star, with an optional step.
fn weekdays(part: &str) -> Result<Vec<Rule>, String> {
    let (range, step) = match part.split_once('/') {
        None => (part, None),
        Some((range, step)) => (range, Some(number(step)?)),
    };
    let (first, last) = weekday_range(range, step.is_some())?;
    if step == Some(0) {
        return Err(format!("the step in {part:?} is 0"));
    }
    let days = (first..=last).step_by(step.unwrap_or(1) as usize);
    Ok(days.map(|day| Rule::Weekday(day % 7)).collect())
}

/// First and last day of a part, counted so that the last is never before the first.
fn weekday_range(range: &str, stepped: bool) -> Result<(u32, u32), String> {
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

fn weekday(text: &str) -> Result<u32, String> {
    if let Some((day, _)) = (0..).zip(NAMES).find(|(_, name)| text == *name) {
        return Ok(day);
    }
    match number(text)? {
        day @ 0..=7 => Ok(day),
        day => Err(format!(
            "day of week {day} is out of range: 0 to 7 (0 and 7 are Sunday), or SUN to SAT"
        )),
    }
}

fn number(text: &str) -> Result<u32, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is neither a number nor a day name"))
}
