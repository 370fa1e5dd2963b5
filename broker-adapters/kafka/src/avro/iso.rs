//! Dates and times in ISO 8601, as databases and programming languages print them.

use std::ops::RangeInclusive;

use chrono::{DateTime, NaiveDate};

pub(super) const SECONDS_PER_DAY: i64 = 86_400;

/// A parsed time of day, with or without a date.
pub(super) struct Reading<'a> {
    /// Since midnight, or since 1970 if there is a date.
    pub seconds: i64,
    pub is_leap_second: bool,
    /// The digits after the second.
    pub fraction: &'a str,
    /// In seconds east of UTC.
    pub offset: Option<i64>,
}

/// Returns the days since 1970.
pub(super) fn date(text: &str) -> Option<i64> {
    let mut text = Text(text.trim());
    text.date().filter(|_| text.0.is_empty())
}

pub(super) fn time(text: &str) -> Option<Reading<'_>> {
    Text(text.trim()).time(0)
}

pub(super) fn timestamp(text: &str) -> Option<Reading<'_>> {
    let mut text = Text(text.trim());
    let days = text.date()?;
    text.skip(&['T', 't', ' '])?;
    text.time(days)
}

/// The text that has yet to be parsed.
struct Text<'a>(&'a str);

impl<'a> Text<'a> {
    fn date(&mut self) -> Option<i64> {
        // A shorter year may be a day, or a year without its century.
        let year = self.sign().unwrap_or(1) * self.number(4..=6)?;
        let mut part = || self.skip(&['-']).and_then(|()| self.number(1..=2));
        let date = NaiveDate::from_ymd_opt(year as i32, part()? as u32, part()? as u32)?;
        Some((date - DateTime::UNIX_EPOCH.date_naive()).num_days())
    }

    /// Parses all the remaining text.
    fn time(mut self, days: i64) -> Option<Reading<'a>> {
        let hour = self.number(1..=2).filter(|hour| *hour < 24)?;
        self.skip(&[':'])?;
        let minute = self.number(1..=2).filter(|minute| *minute < 60)?;
        let (mut second, mut fraction) = (0, "");
        if self.skip(&[':']).is_some() {
            second = self.number(1..=2).filter(|second| *second <= 60)?;
            if self.skip(&['.', ',']).is_some() {
                fraction = self.digits(1..=usize::MAX)?;
            }
        }
        let offset = match self.0.trim_start() {
            "" => None,
            rest => Some(offset(rest)?),
        };
        Some(Reading {
            seconds: days * SECONDS_PER_DAY + hour * 3600 + minute * 60 + second,
            is_leap_second: second == 60,
            fraction,
            offset,
        })
    }

    fn sign(&mut self) -> Option<i64> {
        let plus = self.skip(&['+']).map(|()| 1);
        plus.or_else(|| self.skip(&['-', '−']).map(|()| -1))
    }

    fn skip(&mut self, any_of: &[char]) -> Option<()> {
        self.0.strip_prefix(any_of).map(|rest| self.0 = rest)
    }

    fn number(&mut self, length: RangeInclusive<usize>) -> Option<i64> {
        self.digits(length)?.parse().ok()
    }

    fn digits(&mut self, length: RangeInclusive<usize>) -> Option<&'a str> {
        let start = self.0.bytes().take(*length.end());
        let (digits, rest) = self
            .0
            .split_at(start.take_while(u8::is_ascii_digit).count());
        self.0 = rest;
        length.contains(&digits.len()).then_some(digits)
    }
}

/// Parses `Z`, `UTC`, `+01`, `+0100`, `+01:00` or `+00:53:28`.
fn offset(text: &str) -> Option<i64> {
    // Java adds the zone's name in brackets.
    let zoned = text.strip_suffix(']').and_then(|text| text.split_once('['));
    let mut text = Text(zoned.map_or(text, |(offset, _)| offset));
    if text.0.eq_ignore_ascii_case("z") || text.0.eq_ignore_ascii_case("utc") {
        return Some(0);
    }
    let sign = text.sign()?;
    let mut seconds = text.number(2..=2).filter(|hours| *hours < 24)? * 3600;
    for unit in [60, 1] {
        if !text.0.is_empty() {
            text.0 = text.0.strip_prefix(':').unwrap_or(text.0);
            seconds += text.number(2..=2).filter(|count| *count < 60)? * unit;
        }
    }
    text.0.is_empty().then_some(sign * seconds)
}
