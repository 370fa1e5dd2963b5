//! The report's bar charts, as inline SVG.
//!
//! Horizontal positions are percentages, so a chart fits any width without scaling its labels.

use chrono::{DateTime, TimeDelta, Utc};
use outbox_reconcile::{Report, Slice};

use super::{table, time};
use crate::output::thousands;

/// Height of a chart's plot area, in pixels.
const HEIGHT: f64 = 130.0;

/// Keeps one missing message visible beside thousands.
const BAR_HEIGHT_MIN: f64 = 2.0;

/// Most intervals on the value axis. More would make the labels overlap.
const VALUE_STEPS_MAX: f64 = 4.0;

/// Most intervals on the time axis. The style sheet hides every other label on a phone.
const TIME_STEPS_MAX: i64 = 8;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// Round distances between time labels, in seconds. Longer ranges use whole days.
const TIME_STEPS: [i64; 17] = [
    1,
    2,
    5,
    10,
    15,
    30,
    MINUTE,
    2 * MINUTE,
    5 * MINUTE,
    10 * MINUTE,
    15 * MINUTE,
    30 * MINUTE,
    HOUR,
    2 * HOUR,
    3 * HOUR,
    6 * HOUR,
    12 * HOUR,
];

/// What one chart shows. Each has its own scale, because losses are tiny beside the traffic.
struct Series {
    class: &'static str,
    title: &'static str,
    value: fn(&Slice) -> f64,
    label: fn(f64) -> String,
    /// Smallest distance between two labels of the value axis.
    step_min: f64,
}

const SERIES: [Series; 3] = [
    Series {
        class: "committed",
        title: "Committed messages",
        value: |slice| slice.committed as f64,
        label: count,
        step_min: 1.0,
    },
    Series {
        class: "missing",
        title: "Missing messages",
        value: |slice| slice.missing as f64,
        label: count,
        step_min: 1.0,
    },
    Series {
        class: "latency",
        title: "Longest time from creation to arrival",
        value: |slice| slice.lag_seconds,
        label: seconds,
        step_min: 0.001,
    },
];

/// Returns a chart for each series that has a value above 0, and their data as a table.
pub(super) fn charts(report: &Report) -> String {
    let charts: String = SERIES.iter().filter_map(|s| chart(report, s)).collect();
    if charts.is_empty() {
        return "<p>No messages were committed in this time range.</p>".to_owned();
    }
    let rows = report.slices.iter().enumerate().map(|(index, slice)| {
        let cells = SERIES.map(|series| format!("<td>{}", (series.label)((series.value)(slice))));
        format!("<td>{}{}", time(start(report, index)), cells.concat())
    });
    let columns = ["created from", "committed", "missing", "longest time"];
    format!(
        "{charts}<details><summary>Show the data</summary>{}</details>",
        table("numbers", &columns, rows)
    )
}

fn chart(report: &Report, series: &Series) -> Option<String> {
    let peak = report.slices.iter().map(series.value).fold(0.0, f64::max);
    if peak <= 0.0 {
        return None;
    }
    let step = round_up(peak / VALUE_STEPS_MAX).max(series.step_min);
    let steps = (peak / step).ceil();
    let Series { class, title, .. } = series;
    Some(format!(
        "<figure class=\"{class}\"><figcaption>{title}</figcaption><svg height=\"{HEIGHT}\" \
         role=\"img\" aria-label=\"{title} over time, at most {}\">{}{}{}</svg>\
         <p>Time of creation (UTC), {} per bar</p></figure>",
        (series.label)(peak),
        value_axis(series, step, steps as u32),
        time_axis(report.since, report.until),
        bars(report, series, step * steps),
        duration(start(report, 1) - report.since),
    ))
}

fn value_axis(series: &Series, step: f64, steps: u32) -> String {
    let ticks = (0..=steps).map(|index| {
        let y = HEIGHT * (1.0 - f64::from(index) / f64::from(steps));
        format!(
            "<line x2=\"100%\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>\
             <text x=\"-8\" y=\"{y:.1}\" dy=\"4\">{}</text>",
            (series.label)(step * f64::from(index))
        )
    });
    format!("<g class=\"values\">{}</g>", ticks.collect::<String>())
}

fn time_axis(since: DateTime<Utc>, until: DateTime<Utc>) -> String {
    let range = (until - since).as_seconds_f64().max(f64::EPSILON);
    let ticks = time_ticks(since, until).into_iter().map(|(at, label)| {
        let x = (at - since).as_seconds_f64() / range * 100.0;
        format!(
            "<line x1=\"{x:.2}%\" x2=\"{x:.2}%\" y1=\"{HEIGHT}\" y2=\"{}\"/>\
             <text x=\"{x:.2}%\" y=\"{HEIGHT}\" dy=\"20\">{label}</text>",
            HEIGHT + 5.0
        )
    });
    format!("<g class=\"times\">{}</g>", ticks.collect::<String>())
}

/// Returns the round times in a range, with their labels.
pub(super) fn time_ticks(
    since: DateTime<Utc>,
    until: DateTime<Utc>,
) -> Vec<(DateTime<Utc>, String)> {
    let least = (until - since).num_seconds() / TIME_STEPS_MAX;
    let step = TIME_STEPS.into_iter().find(|step| *step >= least);
    let step = step.unwrap_or(((least - 1) / DAY + 1) * DAY);
    let labelled = |at: DateTime<Utc>| {
        let format = match step {
            _ if step > 30 * DAY => "%Y-%m-%d",
            _ if step < MINUTE => "%H:%M:%S",
            _ if at.timestamp() % DAY == 0 => "%b %-d",
            _ => "%H:%M",
        };
        (at, at.format(format).to_string())
    };
    (since.timestamp().div_euclid(step)..=until.timestamp().div_euclid(step))
        .filter_map(|index| DateTime::from_timestamp(index * step, 0))
        .filter(|at| *at >= since)
        .map(labelled)
        .collect()
}

/// `top` is the value at the top of the plot area.
fn bars(report: &Report, series: &Series, top: f64) -> String {
    let width = 100.0 / report.slices.len() as f64;
    let values = report.slices.iter().map(series.value).enumerate();
    let bar = |(index, value): (usize, f64)| {
        let height = (value / top * HEIGHT).max(BAR_HEIGHT_MIN);
        format!(
            "<rect x=\"{:.2}%\" y=\"{:.1}\" width=\"{:.2}%\" height=\"{height:.1}\">\
             <title>{} to {}: {}</title></rect>",
            (index as f64 + 0.1) * width,
            HEIGHT - height,
            width * 0.8,
            time(start(report, index)),
            time(start(report, index + 1)),
            (series.label)(value)
        )
    };
    values.filter(|(_, value)| *value > 0.0).map(bar).collect()
}

/// Returns the time at which the slice `index` starts.
fn start(report: &Report, index: usize) -> DateTime<Utc> {
    let range = (report.until - report.since).num_milliseconds();
    let offset = range * index as i64 / report.slices.len().max(1) as i64;
    report.since + TimeDelta::milliseconds(offset)
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn round_up(value: f64) -> f64 {
    let power = 10_f64.powf(value.log10().floor());
    let mut rounded = [power, 2.0 * power, 5.0 * power].into_iter();
    rounded.find(|r| *r >= value).unwrap_or(10.0 * power)
}

fn count(value: f64) -> String {
    thousands(value.round() as u64)
}

fn seconds(value: f64) -> String {
    match value < 1_000.0 {
        true => format!("{} s", (value * 1_000.0).round() / 1_000.0),
        false => format!("{} s", count(value)),
    }
}

fn duration(length: TimeDelta) -> String {
    let length = length.as_seconds_f64();
    let units = [(DAY, "d"), (HOUR, "h"), (MINUTE, "min")];
    match units.into_iter().find(|(unit, _)| length >= *unit as f64) {
        Some((unit, name)) => format!("{} {name}", (length / unit as f64 * 10.0).round() / 10.0),
        None => seconds(length),
    }
}
