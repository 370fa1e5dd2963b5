//! Keeps one [`Store::long_poll`] running for the idle destinations of a store.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Class, Seq, Store, StoreError};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::logger;
use crate::runtime::timeout::bounded_by;

const TIMEOUT: Duration = Duration::from_secs(3);

/// A store's long poll ends sooner than this.
const DURATION_MAX: Duration = Duration::from_secs(1);

/// A long poll that ends sooner without a message has given way to other transactions.
const DURATION_MIN: Duration = Duration::from_millis(40);

/// How long the relay only polls after an outage, and after the store has declined.
const RETRY_AFTER_OUTAGE: Duration = Duration::from_secs(5);
const RETRY_AFTER_REJECTION: Duration = Duration::from_secs(60);

pub(super) struct LongPoll {
    /// `None` if long polls are off.
    store: Option<Arc<dyn Store>>,
    /// A task, because it outlives the wait of the destination that began it.
    running: Option<AbortOnDropHandle<Result<Option<bool>, StoreError>>>,
    retry_at: Instant,
    began: Instant,
    /// The last one gave way. The first step of the next then passes here, without a snapshot.
    has_given_way: bool,
}

impl std::fmt::Debug for LongPoll {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("LongPoll").field(&self.running).finish()
    }
}

impl LongPoll {
    pub fn new(store: Option<Arc<dyn Store>>) -> Self {
        Self {
            store,
            running: None,
            retry_at: Instant::now(),
            began: Instant::now(),
            has_given_way: false,
        }
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Begins a long poll, unless one is running or the last one has just failed.
    pub fn begin(&mut self, after: Seq, step: Duration) {
        if !self.is_running()
            && Instant::now() >= self.retry_at
            && let Some(store) = self.store.clone()
        {
            let pause = std::mem::take(&mut self.has_given_way).then_some(step);
            self.began = Instant::now() + pause.unwrap_or_default();
            let call = async move {
                if let Some(pause) = pause {
                    sleep(pause).await;
                }
                bounded_by(TIMEOUT, "long poll", store.long_poll(after, step)).await
            };
            self.running = Some(AbortOnDropHandle::new(tokio::spawn(call.in_current_span())));
        }
    }

    /// Lets the running long poll end, within `limit`. PostgreSQL logs a FATAL error if its client
    /// has gone by then.
    pub async fn finish(&mut self, limit: Duration) {
        if let Some(running) = self.running.take() {
            timeout(limit.min(DURATION_MAX), running).await.ok();
        }
    }

    /// Waits for the end of the running long poll, and returns whether it saw a message. Cancel-safe.
    pub async fn ended(&mut self) -> bool {
        let Some(running) = &mut self.running else {
            return std::future::pending().await;
        };
        let result = running.await;
        self.running = None;
        let pause = match result {
            Ok(Ok(Some(has_message))) => {
                self.has_given_way = !has_message && self.began.elapsed() < DURATION_MIN;
                return has_message;
            }
            Ok(Err(error)) => {
                // The polls take over, and report an outage if there is one.
                tracing::debug!(target: logger::BELL, %error, "a long poll failed");
                match error.class() {
                    Class::Permanent => RETRY_AFTER_REJECTION,
                    _ => RETRY_AFTER_OUTAGE,
                }
            }
            Ok(Ok(None)) | Err(_) => RETRY_AFTER_REJECTION,
        };
        self.retry_at = Instant::now() + pause;
        false
    }
}
