//! The alerts of one store that are not resolved, and what the store does not know of them yet.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outbox_core::{AlertKind, FiringAlert};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{RepeatableMap, SUBJECT_PREFIX};

/// Firing alerts that a relay reports beside its heartbeat.
const REPORTED_MAX: usize = 50;

/// Tells apart the alerts of one kind and destination.
pub(crate) type Cause = Option<Arc<str>>;

/// The store that a notification names, if it is one of many.
pub(crate) type StoreName = Option<Arc<str>>;

/// An alert of one store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Identity {
    pub kind: AlertKind,
    pub subject: Option<String>,
    pub cause: Cause,
}

impl Identity {
    /// Returns the name of its check, if it is the alert of one.
    pub(crate) fn check(&self) -> Option<&str> {
        self.subject.as_deref()?.strip_prefix(SUBJECT_PREFIX)
    }

    pub(crate) fn cause(&self) -> &str {
        self.cause.as_deref().unwrap_or_default()
    }
}

/// What has happened to an alert since it was last saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Fired(StoreName),
    Resolved,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub text: String,
    /// When it last happened, if it counts events.
    pub counted_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Open {
    pub own: RepeatableMap<Identity, Entry>,
    /// Fired by another relay. This one resolves them unless it fires them itself.
    pub inherited: RepeatableMap<Identity, StoreName>,
    pub unsaved: RepeatableMap<Identity, Change>,
    /// When `unsaved` last grew.
    pub changed_at: Option<Instant>,
}

/// The alerts of the open stores, of a relay that has many.
#[derive(Default)]
pub(super) struct OpenStores(Mutex<Vec<Arc<Firing>>>);

impl OpenStores {
    pub fn lock(&self) -> MutexGuard<'_, Vec<Arc<Firing>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The open alerts. They make it cheap to repeat a call that fires or resolves one.
#[derive(Default)]
pub(super) struct Firing {
    has_any: AtomicBool,
    open: Mutex<Open>,
    pub has_unsaved: Notify,
    pub was_saved: Notify,
}

impl Firing {
    pub fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    /// Resolves when the store knows of every change. Cancel-safe.
    pub async fn saved(&self) {
        while !self.lock().unsaved.is_empty() {
            self.was_saved.notified().await;
        }
    }

    /// Every change goes through this.
    pub fn change(&self, change: impl FnOnce(&mut Open)) {
        let mut open = self.lock();
        let unsaved = open.unsaved.len();
        change(&mut open);
        let has_any = !open.own.is_empty() || !open.inherited.is_empty();
        self.has_any.store(has_any, Ordering::Relaxed);
        if open.unsaved.len() > unsaved {
            open.changed_at = Some(Instant::now());
            self.has_unsaved.notify_one();
        }
    }

    /// Returns the alerts for `outbox status`, worst first. It leaves out what a reader finds
    /// itself: the reader would otherwise see a problem after it was fixed.
    pub fn reported(&self) -> Vec<FiringAlert> {
        let open = self.lock();
        let own = open.own.iter().filter(|(id, _)| id.check().is_none());
        let mut ranked: Vec<_> = own
            .filter_map(|(id, entry)| Some(((rank(id.kind)?, &id.subject, &id.cause), id, entry)))
            .collect();
        ranked.sort_by_key(|(order, ..)| *order);
        let alert = |(_, id, entry): (_, &Identity, &Entry)| {
            FiringAlert::new(id.kind, id.subject.clone(), entry.text.clone())
                .with_cause(id.cause.as_deref())
        };
        let mut alerts: Vec<_> = ranked.into_iter().map(alert).collect();
        if alerts.len() > REPORTED_MAX {
            let others = alerts.len() - REPORTED_MAX + 1;
            alerts.truncate(REPORTED_MAX);
            let last = &mut alerts[REPORTED_MAX - 1];
            (last.subject, last.cause) = (None, Some("more".to_owned()));
            last.text = format!("{others} more alerts are firing at a relay");
        }
        alerts
    }
}

/// Returns 0 for the worst kind, and `None` for one that is not reported.
fn rank(kind: AlertKind) -> Option<u8> {
    Some(match kind {
        AlertKind::Stopped => 0,
        AlertKind::Losses => 1,
        AlertKind::Outage => 2,
        AlertKind::Unapplied => 3,
        AlertKind::Lag => 4,
        AlertKind::Undecided => 5,
        AlertKind::StuckGap => 6,
        AlertKind::DefaultPartition => 7,
        AlertKind::Dead | AlertKind::Unrouted | AlertKind::UnexpectedDuplicate => return None,
    })
}
