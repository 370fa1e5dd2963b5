//! Grouping and rate limit, without time or tasks of its own.
//!
//! For each kind, destination and cause, the first event is sent at once. Later ones within the
//! interval are sent at its end, as one notice with their sum. An alert that resolves before it was
//! sent is dropped. One that keeps firing is sent again each day, so that operators do not overlook
//! it.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{Alert, AlertKind, AlertState};

use super::{Cause, RepeatableMap};
use crate::limits;

/// Replaces [`limits::ALERT_GROUPS_MAX`] for many stores. A forgotten alert gets no `resolved`
/// notice.
const GROUPS_OF_STORES_MAX: usize = 32_768;

/// A change of an alert, which may become a notice.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Event {
    pub kind: AlertKind,
    pub state: AlertState,
    pub destination: Option<String>,
    /// Set for one of many stores.
    pub store: Option<Arc<str>>,
    pub cause: Cause,
    pub count: u64,
    pub text: String,
    /// It is sent some time after its last occurrence, and may no longer apply.
    pub waited: bool,
    /// Another relay takes the alert over, so no notice is sent.
    pub left: bool,
    /// It resolves what another relay has fired.
    pub is_inherited: bool,
}

impl Event {
    pub(super) fn key(&self) -> Key {
        let (destination, store) = (self.destination.clone(), self.store.clone());
        (self.kind, destination, store, self.cause.clone())
    }

    /// Returns whether a receiver that ignores causes takes both for the same alert.
    fn looks_like(&self, other: &Self) -> bool {
        (self.kind, &self.destination, &self.store)
            == (other.kind, &other.destination, &other.store)
    }

    /// Returns the text that operators read.
    pub(crate) fn line(&self) -> String {
        let text = match self.count {
            count @ 2.. if self.kind == AlertKind::Dead => {
                format!("{count} messages are dead; most recent: {}", self.text)
            }
            _ => self.text.clone(),
        };
        match &self.store {
            Some(store) if text.contains("`outbox ") && !text.contains("--store") => {
                format!("store {store:?}: {text} (pass --store {store})")
            }
            Some(store) => format!("store {store:?}: {text}"),
            None => text,
        }
    }

    pub(crate) fn into_alert(self, at: DateTime<Utc>) -> Alert {
        let text = self.line();
        Alert {
            kind: self.kind,
            state: self.state,
            destination: self.destination,
            text,
            count: self.count,
            at,
        }
    }
}

/// A kind, a destination, a store and a cause.
pub(super) type Key = (AlertKind, Option<String>, Option<Arc<str>>, Cause);

/// Returns whether the kind is a condition that lasts. The other kinds count events.
fn lasts(kind: AlertKind) -> bool {
    match kind {
        AlertKind::Outage
        | AlertKind::StuckGap
        | AlertKind::Lag
        | AlertKind::DefaultPartition
        | AlertKind::Losses
        | AlertKind::Unapplied
        | AlertKind::Undecided
        | AlertKind::Stopped => true,
        AlertKind::Dead | AlertKind::Unrouted | AlertKind::UnexpectedDuplicate => false,
    }
}

/// The last notice of one alert, and its next one.
#[derive(Debug)]
struct Group {
    sent_at: Duration,
    sent_state: AlertState,
    /// The condition that is firing, and since when.
    lasting: Option<(Event, Duration)>,
    waiting: Option<Event>,
    /// When the last event arrived.
    last_event_at: Duration,
}

/// All groups. Times are since some fixed point.
#[derive(Debug)]
pub(crate) struct Groups {
    interval: Duration,
    groups: RepeatableMap<Key, Group>,
    ready: Vec<Event>,
}

impl Groups {
    /// At most one notice for each alert in `interval`.
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            interval,
            groups: RepeatableMap::default(),
            ready: Vec::new(),
        }
    }

    /// Adds an event.
    pub(crate) fn add(&mut self, event: Event, now: Duration) {
        let key = event.key();
        if event.left {
            self.groups.remove(&key);
            return;
        }
        if event.is_inherited {
            // Many stores can share the alert, and each of them resolves it.
            let is_known = self.groups.get(&key).is_some_and(|group| {
                let is_firing = group.sent_state == AlertState::Firing || group.waiting.is_some();
                is_firing || now.saturating_sub(group.sent_at) < self.interval
            });
            if !is_known {
                self.begin(key, event, now);
            }
            return;
        }
        let Some(group) = self.groups.get_mut(&key) else {
            if event.state == AlertState::Firing {
                self.begin(key, event, now);
            }
            return;
        };
        group.last_event_at = now;
        if lasts(event.kind) {
            group.lasting = (event.state == AlertState::Firing).then(|| (event.clone(), now));
        }
        let quiet = now.saturating_sub(group.sent_at) >= self.interval;
        // The resolution of a sent alert goes out at once, because an operator is waiting for it.
        let ends = event.state == AlertState::Resolved && group.sent_state == AlertState::Firing;
        match (&mut group.waiting, event.state) {
            (None, AlertState::Resolved) if group.sent_state == AlertState::Resolved => {}
            (waiting @ Some(_), AlertState::Resolved) if !ends => *waiting = None,
            (waiting, _) if ends || (quiet && waiting.is_none()) => {
                *waiting = None;
                group.sent_at = now;
                group.sent_state = event.state;
                self.ready.push(event);
            }
            (Some(waiting), _) => {
                waiting.count = waiting.count.saturating_add(event.count);
                waiting.text = event.text;
            }
            (waiting, _) => *waiting = Some(event),
        }
    }

    fn begin(&mut self, key: Key, event: Event, now: Duration) {
        let groups_max = match event.store {
            Some(_) => GROUPS_OF_STORES_MAX,
            None => limits::ALERT_GROUPS_MAX,
        };
        if self.groups.len() >= groups_max {
            let silent = self.groups.iter().filter(|(_, g)| g.waiting.is_none());
            let oldest = silent
                .min_by_key(|(_, g)| (g.sent_state == AlertState::Firing, g.sent_at))
                .map(|(k, _)| k.clone());
            oldest.and_then(|k| self.groups.remove(&k));
        }
        let is_lasting = lasts(event.kind) && event.state == AlertState::Firing;
        let group = Group {
            sent_at: now,
            sent_state: event.state,
            lasting: is_lasting.then(|| (event.clone(), now)),
            waiting: None,
            last_event_at: now,
        };
        self.groups.insert(key, group);
        self.ready.push(event);
    }

    /// Returns the notices that are due.
    pub(crate) fn due(&mut self, now: Duration) -> Vec<Event> {
        for group in self.groups.values_mut() {
            if now.saturating_sub(group.sent_at) >= self.interval
                && let Some(mut event) = group.waiting.take()
            {
                event.waited =
                    now.saturating_sub(group.last_event_at) >= limits::ALERT_SETTLED_AFTER;
                group.sent_at = now;
                group.sent_state = event.state;
                self.ready.push(event);
            }
            if now.saturating_sub(group.sent_at) >= limits::ALERT_AGAIN_AFTER
                && let Some((event, since)) = &group.lasting
            {
                let hours = now.saturating_sub(*since).as_secs() / 3_600;
                self.ready.push(Event {
                    text: format!("still firing after {hours} hours: {}", event.text),
                    ..event.clone()
                });
                group.sent_at = now;
            }
        }
        std::mem::take(&mut self.ready)
    }

    /// Returns the notices that must follow `notices`. A receiver that ignores causes would take
    /// the end of one cause for the end of all, so the newest of the others is sent again.
    pub(crate) fn still_firing(&self, notices: &[Event]) -> Vec<Event> {
        let is_last = |(at, event): &(usize, &Event)| {
            event.state == AlertState::Resolved
                && !notices[at + 1..].iter().any(|e| e.looks_like(event))
        };
        let other = |(_, ended): (usize, &Event)| {
            let sent_state = self.groups.values();
            let sent_state = sent_state.filter(|group| group.sent_state == AlertState::Firing);
            let lasting = sent_state.filter_map(|group| group.lasting.as_ref());
            let others = lasting.filter(|(event, _)| event.looks_like(ended));
            let (event, _) = others.max_by_key(|(_, since)| *since)?;
            Some(Event {
                text: format!("still firing: {}", event.text),
                ..event.clone()
            })
        };
        let ended = notices.iter().enumerate().filter(is_last);
        ended.filter_map(other).collect()
    }

    /// Returns when the next notice is due.
    pub(crate) fn next(&self) -> Option<Duration> {
        let next = |group: &Group| match (&group.waiting, &group.lasting) {
            (Some(_), _) => Some(group.sent_at + self.interval),
            (None, Some(_)) => Some(group.sent_at + limits::ALERT_AGAIN_AFTER),
            (None, None) => None,
        };
        self.groups.values().filter_map(next).min()
    }

    /// Returns all waiting notices, at shutdown.
    pub(crate) fn flush(&mut self) -> Vec<Event> {
        let waiting = self.groups.values_mut().filter_map(|g| g.waiting.take());
        self.ready.extend(waiting);
        std::mem::take(&mut self.ready)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn event(kind: AlertKind, state: AlertState, count: u64) -> Event {
        Event {
            kind,
            state,
            destination: Some("d".to_owned()),
            store: None,
            cause: None,
            count,
            text: format!("{count}"),
            waited: false,
            left: false,
            is_inherited: false,
        }
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_burst_is_one_notice_at_once_and_one_with_the_sum() {
        let mut groups = Groups::new(MINUTE);
        for second in 0..50 {
            groups.add(event(AlertKind::Dead, AlertState::Firing, 2), at(second));
        }
        let first = groups.due(at(50));
        assert_eq!(first.iter().map(|e| e.count).collect::<Vec<_>>(), [2]);
        assert_eq!(groups.next(), Some(MINUTE));
        assert!(groups.due(at(59)).is_empty());
        let second = groups.due(at(60));
        assert_eq!(second.iter().map(|e| e.count).collect::<Vec<_>>(), [98]);
        assert_eq!(groups.next(), None);
    }

    #[test]
    fn kinds_and_destinations_do_not_hold_each_other_up() {
        let mut groups = Groups::new(MINUTE);
        groups.add(event(AlertKind::Dead, AlertState::Firing, 1), at(0));
        groups.add(event(AlertKind::Unrouted, AlertState::Firing, 1), at(0));
        let mut other = event(AlertKind::Dead, AlertState::Firing, 1);
        other.destination = None;
        groups.add(other, at(0));
        assert_eq!(groups.due(at(0)).len(), 3);
    }

    #[test]
    fn an_end_is_said_at_once_and_only_when_the_beginning_was() {
        let mut groups = Groups::new(MINUTE);
        groups.add(event(AlertKind::Outage, AlertState::Resolved, 1), at(0));
        assert!(groups.due(at(0)).is_empty());
        groups.add(event(AlertKind::Outage, AlertState::Firing, 1), at(1));
        groups.add(event(AlertKind::Outage, AlertState::Resolved, 1), at(2));
        let sent: Vec<_> = groups.due(at(2)).iter().map(|e| e.state).collect();
        assert_eq!(sent, [AlertState::Firing, AlertState::Resolved]);
    }

    #[test]
    fn what_lasts_is_said_again_each_day_until_it_ends() {
        let mut groups = Groups::new(MINUTE);
        let day = limits::ALERT_AGAIN_AFTER;
        groups.add(event(AlertKind::Outage, AlertState::Firing, 1), at(0));
        groups.add(event(AlertKind::Dead, AlertState::Firing, 1), at(0));
        assert_eq!(groups.due(at(0)).len(), 2);
        assert_eq!(groups.next(), Some(day));
        assert!(groups.due(day - MINUTE).is_empty());
        let told = groups.due(day);
        assert_eq!(told.len(), 1);
        assert_eq!(told[0].text, "still firing after 24 hours: 1");
        assert_eq!(
            groups.due(day * 2)[0].text,
            "still firing after 48 hours: 1"
        );
        groups.add(
            event(AlertKind::Outage, AlertState::Resolved, 1),
            day * 2 + MINUTE,
        );
        assert_eq!(groups.due(day * 3).len(), 1);
        assert_eq!(groups.next(), None);
    }

    #[test]
    fn what_another_relay_goes_on_with_is_neither_ended_nor_said_again() {
        let mut groups = Groups::new(MINUTE);
        groups.add(event(AlertKind::Unapplied, AlertState::Firing, 1), at(0));
        assert_eq!(groups.due(at(0)).len(), 1);
        let mut left = event(AlertKind::Unapplied, AlertState::Resolved, 1);
        left.left = true;
        groups.add(left, at(1));
        assert!(groups.due(limits::ALERT_AGAIN_AFTER * 2).is_empty());
    }

    #[test]
    fn flapping_is_said_once_in_an_interval() {
        let mut groups = Groups::new(MINUTE);
        let mut sent = 0;
        for second in 0..120 {
            let state = match second % 2 {
                0 => AlertState::Firing,
                _ => AlertState::Resolved,
            };
            groups.add(event(AlertKind::Outage, state, 1), at(second));
            sent += groups.due(at(second)).len();
        }
        assert!((2..=6).contains(&sent), "{sent}");
    }

    #[test]
    fn what_still_waits_at_the_end_is_not_lost() {
        let mut groups = Groups::new(MINUTE);
        groups.add(event(AlertKind::Dead, AlertState::Firing, 1), at(0));
        groups.due(at(0));
        groups.add(event(AlertKind::Dead, AlertState::Firing, 5), at(1));
        assert_eq!(groups.flush().len(), 1);
        assert!(groups.flush().is_empty());
    }

    #[test]
    fn the_number_of_groups_is_bounded() {
        let mut groups = Groups::new(MINUTE);
        for number in 0..limits::ALERT_GROUPS_MAX + 10 {
            let mut one = event(AlertKind::Dead, AlertState::Firing, 1);
            one.destination = Some(number.to_string());
            groups.add(one, at(number as u64));
        }
        assert!(groups.groups.len() <= limits::ALERT_GROUPS_MAX);
    }
}
