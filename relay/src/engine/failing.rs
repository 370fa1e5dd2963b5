//! Sessions that fail one after the other, though the store answers: a damaged page, or one that never comes.
//!
//! It outlives each session, for none of them lives to tell.

use std::sync::{Mutex, MutexGuard, PoisonError};

use outbox_core::{AlertKind, StoreError};
use tokio::time::Instant;

use super::changes::cut;
use super::{Context, Engine};
use crate::health::Led;
use crate::limits;

/// Since when, if they do.
#[derive(Debug, Default)]
pub(crate) struct Failing(Mutex<Option<Instant>>);

impl Failing {
    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        // Plain data: a panic elsewhere leaves nothing half-done in it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a failure that began `at`, unless an earlier one is known. Returns the earliest.
    pub(super) fn began(&self, at: Instant) -> Instant {
        *self.lock().get_or_insert(at)
    }

    pub(super) fn since(&self) -> Option<Instant> {
        *self.lock()
    }
}

impl Context {
    /// A session failed. An alert tells of it once nothing has got through for a while, unless the whole store is
    /// silent: the supervisor tells of that.
    pub(crate) fn session_failed(&self, error: &StoreError) {
        let since = self.progress.failing.began(Instant::now());
        let text = cut(&format!("failed to {error}"));
        let outage = Led::Outage { text: text.clone() };
        self.health.set(&self.name, outage);
        let patience = self.options.alerts.outage_after;
        if since.elapsed() >= patience && self.health.hears(self.clock.boot(), patience) {
            self.alerts.fire(AlertKind::Outage, Some(&self.name), || {
                format!(
                    "destination {:?} is stalled: {text}. The store responds to other calls; its \
                     log output may show the cause. The cursor does not advance; no messages are \
                     lost and no retry attempts are used",
                    self.name
                )
            });
        }
    }

    /// Whether sessions fail, and nothing has got through since.
    pub(crate) fn is_failing(&self) -> bool {
        self.progress.failing.lock().is_some()
    }

    /// Something was settled, or there is nothing left to do.
    pub(super) fn got_through(&self) {
        if self.progress.failing.lock().take().is_some() {
            self.progress.store_works();
            if self.in_outage() {
                return;
            }
            self.health.set(&self.name, Led::Running);
            if self.held.oldest().is_none() {
                self.takes_all();
            }
        }
    }
}

impl Engine {
    /// Whether another page may be read. After a failure none is read ahead: if that was what failed, the pages before
    /// it would never be settled, and be sent again by each session.
    ///
    /// Only a backlog is read ahead. Otherwise new messages would queue in small pages, and wait for
    /// each of those calls of the broker instead of joining the next one.
    pub(super) fn may_read(&self) -> bool {
        let is_settled = || !self.is_publishing() && !self.has_to_settle();
        match self.context.is_failing() {
            true => self.backlog.is_empty() && is_settled(),
            false if self.more || self.context.in_outage() => {
                self.backlog.len() < limits::PAGES_READ_AHEAD
            }
            false => self.backlog.is_empty() && self.publisher.out() == 0,
        }
    }
}
