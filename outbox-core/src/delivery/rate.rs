//! Rate limits, in messages per second.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Each second's messages are split into this many bursts, so that the receiver sees a steady
/// stream.
const BURSTS_A_SECOND: u32 = 10;

/// A bound on messages for each second, written `2000/s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate(pub NonZeroU32);

/// The error for text that is not a valid [`Rate`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid rate: expected an integer from 1 to 4294967295 followed by \"/s\", \
     such as \"2000/s\""
)]
pub struct InvalidRate(pub String);

impl FromStr for Rate {
    type Err = InvalidRate;

    fn from_str(text: &str) -> Result<Self, InvalidRate> {
        let count = text.strip_suffix("/s").and_then(|count| count.parse().ok());
        count.map(Self).ok_or_else(|| InvalidRate(text.to_owned()))
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/s", self.0)
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// Spaces messages out to keep to a [`Rate`]. Idle time earns no credit.
#[derive(Debug)]
pub struct Pacer {
    rate: Rate,
    /// When the time reserved for all earlier grants ends.
    free_at: Duration,
}

impl Pacer {
    /// The first messages may go at once.
    pub fn new(rate: Rate) -> Self {
        Self {
            rate,
            free_at: Duration::ZERO,
        }
    }

    /// How many messages may go at a time.
    pub fn burst(&self) -> usize {
        (self.rate.0.get() / BURSTS_A_SECOND).max(1) as usize
    }

    /// Reserves time for `messages`, and returns how long they must wait. `now` can have any fixed
    /// origin.
    pub fn grant(&mut self, messages: usize, now: Duration) -> Duration {
        let begin = self.free_at.max(now);
        self.free_at =
            begin + Duration::from_secs_f64(messages as f64 / f64::from(self.rate.0.get()));
        begin - now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_written_as_it_is_read() {
        let rate: Rate = "2000/s".parse().expect("a rate");
        assert_eq!(rate.to_string(), "2000/s");
        for wrong in [
            "2000",
            "0/s",
            "-1/s",
            "2000/m",
            "1.5/s",
            "/s",
            "4294967296/s",
        ] {
            assert!(wrong.parse::<Rate>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn no_second_has_more_messages_than_the_rate_and_a_burst() {
        for rate in [1, 7, 100, 2_000, 1_000_000] {
            let rate = Rate(NonZeroU32::new(rate).expect("not 0"));
            let mut pacer = Pacer::new(rate);
            let burst = pacer.burst();
            // Five seconds of a caller that always wants more, after a pause that grants nothing
            // extra.
            let (begin, mut now, mut gone) = (Duration::from_secs(60), Duration::from_secs(60), 0);
            loop {
                now += pacer.grant(burst, now);
                if now >= begin + Duration::from_secs(5) {
                    break;
                }
                gone += burst;
            }
            let (gone, full) = (gone as f64, f64::from(rate.0.get()) * 5.0);
            assert!(gone <= full + burst as f64, "{rate}: {gone}");
            assert!(gone >= full * 0.95, "{rate}: {gone}");
        }
    }
}
