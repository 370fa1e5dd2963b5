//! The tables of a [`FakeOutbox`](super::FakeOutbox), and how a call finds them.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use uuid::Uuid;

use crate::handler::lock;
use crate::message::later;
use crate::{Dedup, Message, Timer, When, OCCURRENCE_HEADER};

/// Only a test starts a fake, so a service never looks for one.
static HAS_STARTED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static OF_THREAD: RefCell<Weak<Mutex<State>>> = RefCell::default();
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Fake(Arc<Mutex<State>>);

impl Fake {
    pub(crate) fn of_thread() -> Option<Self> {
        if !HAS_STARTED.load(Ordering::Relaxed) {
            return None;
        }
        let fake = OF_THREAD.try_with(|fake| fake.borrow().upgrade().map(Self));
        fake.ok().flatten().filter(|fake| fake.state().is_active)
    }

    pub(super) fn activate(&self) {
        HAS_STARTED.store(true, Ordering::Relaxed);
        self.state().is_active = true;
        OF_THREAD.with(|fake| fake.replace(Arc::downgrade(&self.0)));
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// Whether its thread's calls go to it.
    pub(super) is_active: bool,
    /// Those that the test has not read yet.
    pub(super) messages: Vec<Message>,
    pub(super) advanced: Duration,
    timers: BTreeMap<String, Waiting>,
    dedup: HashMap<(String, String), (Uuid, DateTime<Utc>)>,
    inbox: HashSet<(String, Uuid)>,
}

#[derive(Clone, Debug)]
struct Waiting {
    message: Message,
    /// `None` if it recurs.
    fire_at: Option<DateTime<Utc>>,
    since: DateTime<Utc>,
}

impl State {
    fn now(&self) -> DateTime<Utc> {
        later(Utc::now(), self.advanced)
    }

    pub(crate) fn enqueue(&mut self, messages: Vec<Message>) {
        self.messages.extend(messages);
    }

    pub(crate) fn enqueue_once(&mut self, message: Message, dedup: &Dedup) -> Uuid {
        let (key, id, now) = (
            (message.topic.clone(), dedup.key.clone()),
            message.id,
            self.now(),
        );
        if let Some((holder, _)) = self.dedup.get(&key).filter(|(_, until)| *until > now) {
            return *holder;
        }
        self.dedup.insert(key, (id, later(now, dedup.window)));
        self.messages.push(message);
        id
    }

    pub(crate) fn set_timer(&mut self, timer: Timer) -> Uuid {
        let (id, now) = (timer.message.id, self.now());
        let since = self.timers.get(&timer.name).map_or(now, |old| old.since);
        let asked = match timer.when {
            // The service's clock has not advanced.
            When::At(time) => Some(later(time, self.advanced)),
            When::After(delay) => Some(later(now, delay)),
            When::Cron { .. } => None,
        };
        let latest = later(since, timer.max_wait.unwrap_or(Duration::MAX));
        let waiting = Waiting {
            message: timer.message,
            fire_at: asked.map(|time| time.min(latest)),
            since,
        };
        self.timers.insert(timer.name, waiting);
        id
    }

    pub(crate) fn cancel_timer(&mut self, name: &str) -> bool {
        self.timers.remove(name).is_some()
    }

    pub(crate) fn accept(&mut self, consumer: &str, id: Uuid) -> bool {
        self.inbox.insert((consumer.to_owned(), id))
    }

    /// Returns whether there is such a timer.
    pub(super) fn fire(&mut self, name: &str) -> bool {
        let Some(timer) = self.timers.get(name).cloned() else {
            return false;
        };
        if timer.fire_at.is_some() {
            self.timers.remove(name);
            self.messages.push(timer.message);
        } else {
            self.messages.push(occurrence(timer.message));
        }
        true
    }

    pub(super) fn fire_due(&mut self) {
        let now = self.now();
        let timers = self.timers.iter();
        let timers = timers.filter_map(|(name, timer)| Some((timer.fire_at?, name.clone())));
        let mut due: Vec<_> = timers.filter(|(time, _)| *time <= now).collect();
        due.sort();
        for (_, name) in due {
            self.fire(&name);
        }
    }

    pub(super) fn reset(&mut self) {
        *self = Self {
            is_active: self.is_active,
            ..Self::default()
        };
    }
}

/// Returns the message of a recurring timer that fires now.
pub(super) fn occurrence(message: Message) -> Message {
    let time = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
    message.id(Uuid::now_v7()).header(OCCURRENCE_HEADER, time)
}
