//! Where each node is.
//!
//! | node, below the address' path | what it is |
//! |---|---|
//! | `CONSUMER/claimed/ID` | ephemeral: a process is handling the message |
//! | `CONSUMER/applied/2026-12-22/c4/ID` | it was applied on that day (UTC) |
//! | `CONSUMER/dead/letter-0000000007` | a dead letter |
//!
//! ZooKeeper does not expire these nodes. So marks are grouped by day, and whole days are removed.
//! A day has 256 shards, because many clients cannot read a list over 1 MiB, which is 26,000 ids.

use std::time::Duration;

use chrono::{Days, NaiveDate};
use uuid::Uuid;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The nodes of one consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePaths(String);

impl NodePaths {
    /// Those of `consumer` below `folder`.
    pub fn new(folder: &str, consumer: &str) -> Self {
        Self(format!("{folder}/{consumer}"))
    }

    /// Where claims are.
    pub fn claims(&self) -> String {
        format!("{}/claimed", self.0)
    }

    /// The claim of a message.
    pub fn claim(&self, id: Uuid) -> String {
        format!("{}/{id}", self.claims())
    }

    /// Where the days are.
    pub fn days(&self) -> String {
        format!("{}/applied", self.0)
    }

    /// The folder for the mark of a message that was applied on `day`.
    pub fn shard(&self, day: NaiveDate, id: Uuid) -> String {
        // The last byte is random in all kinds of ids.
        format!("{}/{day}/{:02x}", self.days(), id.as_bytes()[15])
    }

    /// The mark of a message that was applied on `day`.
    pub fn mark(&self, day: NaiveDate, id: Uuid) -> String {
        format!("{}/{id}", self.shard(day, id))
    }

    /// Where dead letters are.
    pub fn dead(&self) -> String {
        format!("{}/dead", self.0)
    }
}

/// The first day whose marks are still needed, when they are kept for `time`.
pub fn first_day(today: NaiveDate, time: Duration) -> NaiveDate {
    let days = time.as_secs().div_ceil(DAY.as_secs());
    today
        .checked_sub_days(Days::new(days))
        .unwrap_or(NaiveDate::MIN)
}

/// The days on which a message may have been applied, up to tomorrow: others' clocks may be ahead.
pub fn days(today: NaiveDate, time: Duration) -> impl Iterator<Item = NaiveDate> {
    let tomorrow = today.succ_opt().unwrap_or(today);
    first_day(today, time)
        .iter_days()
        .take_while(move |day| *day <= tomorrow)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_lives_for_as_long_as_it_is_asked_to() {
        let day = |text: &str| text.parse::<NaiveDate>().expect("a day");
        let today = day("2026-03-01");
        // Made in the last second of February 22nd, it is needed until the end of this day.
        let week = DAY * 7;
        assert_eq!(first_day(today, week), day("2026-02-22"));
        assert_eq!(first_day(today, week + DAY / 2), day("2026-02-21"));
        assert_eq!(first_day(today, Duration::from_secs(1)), day("2026-02-28"));
        let looked_at: Vec<_> = days(today, DAY).collect();
        assert_eq!(looked_at, [day("2026-02-28"), today, day("2026-03-02")]);
    }
}
