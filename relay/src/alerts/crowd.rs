//! Sums up the notices of many stores, so that a fault of all of them is not a thousand notices.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{AlertKind, AlertState};

use super::group::{Event, Key};
use super::{Cause, RepeatableMap};

/// Notices of one kind that are sent singly in an interval, and stores that a summary names.
const NAMED_MAX: usize = 10;

/// The notices of one kind, cause and state in one interval.
#[derive(Debug)]
struct Window {
    began: Duration,
    passed: usize,
    /// The stores of the other notices, and the last of those.
    rest: Option<(BTreeSet<Arc<str>>, Event)>,
}

/// Times are since some fixed point.
#[derive(Debug)]
pub(super) struct Crowd {
    interval: Duration,
    windows: RepeatableMap<(AlertKind, Cause, AlertState), Window>,
    /// Alerts that began with a notice of their own. Each ends with one too.
    named: HashSet<Key>,
}

impl Crowd {
    pub fn new(interval: Duration) -> Self {
        Self {
            interval,
            windows: RepeatableMap::default(),
            named: HashSet::new(),
        }
    }

    /// Returns the summaries that are due, and those of `events` that are sent singly.
    pub fn pass(&mut self, events: Vec<Event>, now: Duration) -> Vec<Event> {
        let interval = self.interval;
        let ended = self.windows.extract_if(|_, w| now >= w.began + interval);
        let mut passed: Vec<Event> = ended.filter_map(|(_, w)| summary(w)).collect();
        passed.extend(events.into_iter().filter_map(|e| self.admit(e, now)));
        passed
    }

    fn admit(&mut self, event: Event, now: Duration) -> Option<Event> {
        let Some(store) = event.store.clone() else {
            return Some(event);
        };
        let key = event.key();
        if self.named.remove(&key) && event.state == AlertState::Resolved {
            return Some(event);
        }
        let window = (self.windows).entry((event.kind, event.cause.clone(), event.state));
        let window = window.or_insert(Window {
            began: now,
            passed: 0,
            rest: None,
        });
        if event.state == AlertState::Firing && window.passed < NAMED_MAX {
            window.passed += 1;
            self.named.insert(key);
            return Some(event);
        }
        let mut stores = window.rest.take().map(|rest| rest.0).unwrap_or_default();
        stores.insert(store);
        window.rest = Some((stores, event));
        None
    }

    /// Returns when the next summary is due.
    pub fn next(&self) -> Option<Duration> {
        let waiting = self.windows.values().filter(|w| w.rest.is_some());
        waiting.map(|window| window.began + self.interval).min()
    }

    /// Returns every summary, at the end.
    pub fn flush(&mut self) -> Vec<Event> {
        let windows = self.windows.drain();
        windows.filter_map(|(_, window)| summary(window)).collect()
    }
}

fn summary(window: Window) -> Option<Event> {
    let (stores, last) = window.rest?;
    if stores.len() == 1 {
        return Some(last);
    }
    let mut names: Vec<&str> = stores.iter().take(NAMED_MAX).map(|s| &**s).collect();
    names.extend((stores.len() > NAMED_MAX).then_some("…"));
    let (count, names) = (stores.len(), names.join(", "));
    Some(Event {
        text: format!(
            "{count} more stores ({names}); most recent: {}",
            last.line()
        ),
        store: None,
        destination: None,
        count: 1,
        ..last
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn events(state: AlertState, stores: impl Iterator<Item = usize>) -> Vec<Event> {
        let event = |number| Event {
            store: Some(format!("t{number:04}").into()),
            ..super::super::event(AlertKind::Stopped, state, None, "no schema".to_owned())
        };
        stores.map(event).collect()
    }

    #[test]
    fn a_thousand_stores_give_ten_notices_and_one_summary() {
        let mut crowd = Crowd::new(MINUTE);
        let first = crowd.pass(events(AlertState::Firing, 0..1_000), Duration::ZERO);
        assert_eq!(first, events(AlertState::Firing, 0..10));
        assert_eq!(crowd.next(), Some(MINUTE));
        let [summary] = &crowd.pass(Vec::new(), MINUTE)[..] else {
            panic!("one summary")
        };
        assert!(summary.text.starts_with("990 more stores (t0010, "));
        assert!(summary.text.ends_with("store \"t0999\": no schema"));
    }

    #[test]
    fn an_alert_that_began_singly_ends_singly() {
        let mut crowd = Crowd::new(MINUTE);
        crowd.pass(events(AlertState::Firing, 0..30), Duration::ZERO);
        let ended = crowd.pass(events(AlertState::Resolved, (0..30).rev()), Duration::ZERO);
        assert_eq!(ended, events(AlertState::Resolved, (0..10).rev()));
        assert_eq!(crowd.flush().len(), 2);
    }
}
