//! The pause between the polls of a consumer that has neither a broker nor a listener.

use std::time::Duration;

use tokio::time::Instant;

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// From here on the pause grows by only 1 ms for each second without messages.
const PAUSE_QUIET: Duration = Duration::from_millis(50);

/// When fetches have returned messages.
#[derive(Default)]
pub(super) struct Traffic {
    last: Option<Instant>,
    /// The time between the last two, so that one rare message starts no burst of polls.
    interval: Duration,
}

impl Traffic {
    pub(super) fn record(&mut self, now: Instant) {
        self.interval = now - self.last.replace(now).unwrap_or(now);
    }

    pub(super) fn pause(&self, now: Instant) -> Duration {
        self.last.map_or(PAUSE_MAX, |last| {
            let gap = self.interval.max(now - last);
            let pause = (gap / 8).min(PAUSE_QUIET + gap / 1_000);
            pause.clamp(PAUSE_MIN, PAUSE_MAX)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_queue_is_polled_as_in_every_language() {
        for case in crate::contract::policy_vectors("polls") {
            let ms = |field: &str| Duration::from_millis(case[field].as_u64().expect("a time"));
            let (mut traffic, start) = (Traffic::default(), Instant::now());
            traffic.record(start);
            assert_eq!(
                traffic.pause(start + ms("quiet_ms")),
                ms("wait_ms"),
                "{case}"
            );
        }
    }

    #[test]
    fn pause_follows_the_gap_between_messages() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        for (fetches, now, pause) in [
            (&[][..], 0, 200),
            (&[0, 20], 20, 10),
            (&[0, 20], 260, 30),
            (&[0, 3_000], 3_000, 53),
            (&[0, 3_000, 3_050], 3_050, 10),
            (&[0], 35_000, 85),
            (&[0], 600_000, 200),
        ] {
            let mut traffic = Traffic::default();
            for at in fetches {
                traffic.record(start + ms(*at));
            }
            assert_eq!(traffic.pause(start + ms(now)), ms(pause), "{fetches:?}");
        }
    }
}
