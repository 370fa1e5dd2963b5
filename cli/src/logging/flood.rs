//! Limits the rate of log lines, so that clients and repeated failures cannot fill a disk.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// The most lines of one call site within [`TIME`].
const LINES_MAX: u32 = 100;
/// See [`LINES_MAX`].
const TIME: Duration = Duration::from_secs(60);

/// Suppresses further lines, and logs that once. Debug and trace events are never suppressed.
#[derive(Default)]
pub struct Flood(Mutex<HashMap<Identifier, (Instant, u32)>>);

impl Flood {
    /// Counts a line of this call site, and returns the count in the current interval.
    fn count(&self, place: Identifier, now: Instant) -> u32 {
        let mut places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (since, lines) = places.entry(place).or_insert((now, 0));
        if now.duration_since(*since) >= TIME {
            (*since, *lines) = (now, 0);
        }
        *lines = lines.saturating_add(1);
        *lines
    }
}

impl<S: Subscriber> Layer<S> for Flood {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let place = event.metadata();
        if *place.level() > Level::INFO {
            return true;
        }
        let lines = self.count(place.callsite(), Instant::now());
        if lines == LINES_MAX + 1 {
            let (file, line) = (place.file().unwrap_or_default(), place.line().unwrap_or(0));
            // This warning is counted under its own call site.
            tracing::warn!(
                place = format!("{file}:{line}"),
                "more than {LINES_MAX} similar log lines in a minute: suppressing the rest"
            );
        }
        lines <= LINES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_each_place_so_many_lines_a_minute_are_counted() {
        let (flood, now) = (Flood::default(), Instant::now());
        let place = || {
            let event = tracing::callsite!(name: "a", kind: tracing::metadata::Kind::EVENT, fields: message);
            tracing::callsite::Identifier(event)
        };
        let place = place();
        for n in 1..=3 {
            assert_eq!(flood.count(place.clone(), now), n);
        }
        assert_eq!(flood.count(place, now + TIME), 1);
    }
}
