//! Dates and times, from ISO 8601 text or from the number that Avro stores.

use apache_avro::{Days, Duration, Millis, Months};
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, Timelike};
use serde::Deserialize;

use super::json::{Json, Kind};
use super::misfit::Misfit;
use super::number;

const SECONDS_PER_DAY: i64 = 86_400;
const NANOS_PER_SECOND: u32 = 1_000_000_000;

/// The discriminant is the number of digits after the second.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    Millis = 3,
    Micros = 6,
    Nanos = 9,
}

impl Unit {
    fn per_second(self) -> i64 {
        10_i64.pow(self as u32)
    }

    /// Returns the units in `seconds` and `nanos`, which were parsed from `text`.
    fn count(self, text: &str, seconds: i64, nanos: u32) -> Result<i64, Misfit> {
        // chrono drops the digits after the ninth, so they are counted in the text.
        let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
        let digits = fraction.bytes().take_while(u8::is_ascii_digit);
        if digits.skip(self as usize).any(|digit| digit != b'0') {
            return Err(Misfit::new(format!(
                "the time has more than {} digits after the second",
                self as u32
            )));
        }
        if nanos >= NANOS_PER_SECOND {
            return Err(Misfit::new("Avro has no leap seconds"));
        }
        let part = i64::from(nanos) * self.per_second() / i64::from(NANOS_PER_SECOND);
        let count = i128::from(seconds) * i128::from(self.per_second()) + i128::from(part);
        i64::try_from(count).map_err(|_| Misfit::new("the time is out of range"))
    }
}

/// Returns the days since 1970.
pub(super) fn date(json: Json<'_>) -> Result<i32, Misfit> {
    if json.kind() == Kind::Number {
        return number::int(json);
    }
    let date = json.text("a date")?.parse::<NaiveDate>();
    let date = date.map_err(|_| malformed("a date such as 2030-01-31"))?;
    Ok((date - DateTime::UNIX_EPOCH.date_naive()).num_days() as i32)
}

/// Returns the units since midnight.
pub(super) fn of_day(json: Json<'_>, unit: Unit) -> Result<i64, Misfit> {
    if json.kind() == Kind::Number {
        let count = Some(number::long(json)?);
        let count = count.filter(|n| (0..SECONDS_PER_DAY * unit.per_second()).contains(n));
        return count.ok_or_else(|| Misfit::new("out of range for a time of day"));
    }
    let text = json.text("a time")?;
    let time = text.parse::<NaiveTime>();
    let time = time.map_err(|_| malformed("a time such as 09:30:00"))?;
    let seconds = time.num_seconds_from_midnight().into();
    unit.count(&text, seconds, time.nanosecond())
}

/// Returns the units since 1970 in UTC.
pub(super) fn instant(json: Json<'_>, unit: Unit) -> Result<i64, Misfit> {
    if json.kind() == Kind::Number {
        return number::long(json);
    }
    let text = json.text("a timestamp")?;
    let time = DateTime::parse_from_rfc3339(&text).or_else(|_| text.parse());
    let time =
        time.map_err(|_| malformed("a timestamp with an offset, such as 2030-01-31T09:30:00Z"))?;
    unit.count(&text, time.timestamp(), time.nanosecond())
}

/// Returns the units since 1970 on a wall clock.
pub(super) fn local(json: Json<'_>, unit: Unit) -> Result<i64, Misfit> {
    if json.kind() == Kind::Number {
        return number::long(json);
    }
    let text = json.text("a timestamp")?.replacen(' ', "T", 1);
    let time = text.parse::<NaiveDateTime>();
    let time =
        time.map_err(|_| malformed("a timestamp without an offset, such as 2030-01-31T09:30:00"))?;
    unit.count(&text, time.and_utc().timestamp(), time.nanosecond())
}

pub(super) fn duration(json: Json<'_>) -> Result<Duration, Misfit> {
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Parts {
        months: u32,
        days: u32,
        milliseconds: u32,
    }
    let parts = Some(json).filter(|json| json.kind() == Kind::Object);
    let parts = parts.and_then(|json| serde_json::from_str::<Parts>(json.raw()).ok());
    let parts = parts.ok_or_else(|| {
        Misfit::new("expected an object with whole months, days and milliseconds, none negative")
    })?;
    Ok(Duration::new(
        Months::new(parts.months),
        Days::new(parts.days),
        Millis::new(parts.milliseconds),
    ))
}

fn malformed(expected: &str) -> Misfit {
    Misfit::new(format!("the string is not {expected}"))
}
