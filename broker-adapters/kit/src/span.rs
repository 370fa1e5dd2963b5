//! Parses human-readable durations.

use std::time::Duration;

use jiff::SpanRelativeTo;

/// The units, the largest first, with their milliseconds.
pub const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Parses a duration such as `250ms`, `1h30m`, `1.5h`, `24 hours`, `1w`, `01:30:00` or `PT1H`.
///
/// A day has 24 hours. Months and years are rejected, because their length varies.
///
/// # Errors
/// If `text` has no unit, is negative, or is not a whole number of milliseconds.
pub fn parse_span(text: &str) -> Result<Duration, String> {
    let trimmed = text.trim();
    let parsed = one_unit(trimmed).or_else(|| several_units(trimmed));
    parsed.ok_or_else(|| {
        format!(
            "{text:?} is not a duration. Hint: write a number with a unit from ms to w, such as \
             250ms, 10s, 1h30m or 7d"
        )
    })
}

/// Covers what `jiff` does not: fractions of days and weeks, and very large numbers.
fn one_unit(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let millis_each = match unit.trim_start() {
        "w" | "week" | "weeks" => 7 * 86_400_000,
        "day" | "days" => 86_400_000,
        unit => UNITS.iter().find(|(name, _)| *name == unit)?.1,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let scaled = format!("{whole}{fraction}").parse::<u128>().ok()?;
    let scaled = scaled.checked_mul(millis_each.into())?;
    let millis = u64::try_from(scaled / scale).ok()?;
    scaled
        .is_multiple_of(scale)
        .then(|| Duration::from_millis(millis))
}

fn several_units(text: &str) -> Option<Duration> {
    // `1,500s` may be 1.5 or 1500 seconds, and `1M` a minute or a month.
    let is_ambiguous = |pair: &[u8]| pair[0].is_ascii_digit() && pair[1] == b',';
    if text.as_bytes().windows(2).any(is_ambiguous)
        || (text.ends_with('M') && !text.starts_with('P'))
    {
        return None;
    }
    let span: jiff::Span = text.to_lowercase().parse().ok()?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    let duration = Duration::try_from(signed).ok()?;
    duration
        .subsec_nanos()
        .is_multiple_of(1_000_000)
        .then_some(duration)
}
