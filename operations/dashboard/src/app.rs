//! The state that all requests for one store share.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outbox_core::Admin;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::access::User;
use crate::cache::Cached;
use crate::causes::Causes;
use crate::error::Problem;
use crate::handlers::{self, Handlers};
use crate::hiding::Hiding;
use crate::jobs::Jobs;
use crate::monitor::Monitor;
use crate::{Options, Services, causes, monitor, verdict};

/// Requests that query the store at the same time. A relay that serves the dashboard shares its
/// connections with them, so more would delay delivery.
const QUERIES_MAX: usize = 3;

pub(crate) struct App {
    pub options: Arc<Options>,
    pub admin: Arc<dyn Admin>,
    pub services: Arc<dyn Services>,
    pub hiding: Hiding,
    /// The same for consumers' dead letters.
    pub letter_hiding: Hiding,
    pub monitor: Monitor,
    pub causes: Cached<Causes>,
    pub handlers: Cached<Handlers>,
    pub findings: Cached<Vec<outbox_core::Finding>>,
    pub jobs: Arc<Jobs>,
    queries: Semaphore,
}

impl App {
    pub fn new(
        options: Arc<Options>,
        admin: Arc<dyn Admin>,
        services: Arc<dyn Services>,
        jobs: Arc<Jobs>,
    ) -> Self {
        let hiding = Hiding::new(options.hidden_payloads.clone());
        Self {
            letter_hiding: hiding.of_records(&*services),
            hiding,
            options,
            admin,
            services,
            monitor: Monitor::default(),
            causes: Cached::default(),
            handlers: Cached::default(),
            findings: Cached::default(),
            jobs,
            queries: Semaphore::new(QUERIES_MAX),
        }
    }

    /// Runs the background measurements until the future is dropped.
    pub async fn run(&self) -> Infallible {
        tokio::select! {
            never = monitor::run(self) => never,
            never = causes::run(self) => never,
            never = handlers::run(self) => never,
            never = verdict::run(self) => never,
        }
    }

    /// Waits until the request may query the store.
    pub async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        self.queries.acquire().await.ok()
    }

    /// Returns the store for changes in the name of `user`, who must be an operator.
    pub fn acting_as(&self, user: &User) -> Result<Arc<dyn Admin>, Problem> {
        user.check_operator(&self.options)?;
        Ok(outbox_operations::inspect(&*self.admin)?.acting_as(&user.name))
    }

    /// Makes the next requests wait for results that include a change that was just made.
    pub fn changed(&self) {
        self.monitor.snapshot.invalidate();
        self.causes.invalidate();
        self.handlers.invalidate();
        self.findings.invalidate();
    }

    /// Returns the rules for a consumer's dead letters, or for the outbox's messages.
    pub fn hiding_of(&self, is_letter: bool) -> &Hiding {
        match is_letter {
            true => &self.letter_hiding,
            false => &self.hiding,
        }
    }

    /// Returns the error of a message of `topic`, without passwords and hidden payloads.
    pub fn error_of(&self, is_letter: bool, topic: &str, text: &str) -> String {
        let text = self.hiding_of(is_letter).error(topic, text);
        self.services.redact(&text)
    }

    /// Returns the text of `problem` without passwords.
    pub fn text(&self, problem: &Problem) -> String {
        self.services.redact(&problem.error)
    }
}

/// Every critical section leaves its value consistent, so a panic in one poisons nothing.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
