//! The sessions of the stores that publish through the same connections.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::journal::Journal;
use super::transactions::Transactions;
use crate::producer::{Producer, Suspended};

/// A store that has published nothing for this long is dormant, or served by another relay.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(15);

/// What is known about one store.
#[derive(Default)]
pub(super) struct Session {
    /// It is taken during each transaction. After a failure or a cancellation the next call
    /// therefore begins a new session, which ends that transaction and learns its result.
    pub transactions: Option<Transactions>,
    /// What was published, as far as it was read. It outlives `transactions`.
    pub journal: Option<Journal>,
}

/// Stores by name. A relay's only store has none.
pub(super) struct Sessions {
    pub current: Session,
    pub store: Option<String>,
    used_at: Instant,
    others: HashMap<Option<String>, (Session, Suspended, Instant)>,
}

impl Sessions {
    pub fn new() -> Self {
        Self {
            current: Session::default(),
            store: None,
            used_at: Instant::now(),
            others: HashMap::new(),
        }
    }

    /// Makes the session of `store` the current one, and gives `producer` its ID.
    pub fn select(&mut self, store: Option<&str>, producer: &mut Producer) {
        let used_at = std::mem::replace(&mut self.used_at, Instant::now());
        if self.store.as_deref() == store {
            return;
        }
        let store = store.map(str::to_owned);
        let known = self.others.remove(&store);
        let (mut session, mut id) = known
            .map(|(session, id, _)| (session, id))
            .unwrap_or_default();
        std::mem::swap(&mut self.current, &mut session);
        producer.switch(&mut id);
        let previous = std::mem::replace(&mut self.store, store);
        self.others.insert(previous, (session, id, used_at));
    }

    pub fn drop_idle(&mut self) {
        self.others.retain(|_, (.., at)| at.elapsed() < IDLE_MAX);
        if self.used_at.elapsed() >= IDLE_MAX {
            self.current = Session::default();
        }
    }
}
