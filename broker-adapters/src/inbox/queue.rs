//! One consumer's queue: opens it at its first use, and bounds each call.

use std::error::Error;
use std::pin::{Pin, pin};
use std::sync::{Arc, Once};
use std::time::Duration;

use outbox_core::{AppendError, AppendRecord, Appended, Blocker, Fence, InboxAppender};
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};

/// A database that does not respond for this long is unavailable.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// When the server is asked what blocks a call. PostgreSQL ends an append's wait after 2 s.
const SLOW: Duration = Duration::from_millis(1_200);

type Port = Arc<dyn InboxAppender>;
type Opening = Pin<Box<dyn Future<Output = Result<Port, Box<dyn Error + Send + Sync>>> + Send>>;
type Open = Box<dyn Fn() -> Opening + Send + Sync>;

pub(super) struct Queue {
    consumer: String,
    open: Open,
    port: OnceCell<Port>,
    announced: Once,
}

impl Queue {
    pub fn new(consumer: String, open: Open) -> Self {
        Self {
            consumer,
            open,
            port: OnceCell::new(),
            announced: Once::new(),
        }
    }

    pub async fn check(&self) -> Result<(), AppendError> {
        let check = async { self.port().await?.check_queue(&self.consumer).await };
        self.within(TIMEOUT, AppendError::Unavailable, check).await
    }

    pub async fn append(
        &self,
        fence: &Fence,
        records: &[AppendRecord],
        limit: Duration,
    ) -> Result<Appended, AppendError> {
        let append = async {
            self.port()
                .await?
                .append(&self.consumer, fence, records)
                .await
        };
        // A smaller call may pass where a large one times out. One row waits only for a lock, which
        // this login may be unable to see, or for a silent server.
        let late = if records.len() > 1 {
            AppendError::Unavailable
        } else {
            AppendError::Busy
        };
        self.within(limit, late, append).await
    }

    /// Stores the fence, from which the consumer knows that something feeds it. Tries in the
    /// background until that succeeds, or the broker is dropped.
    pub fn announce(self: &Arc<Self>, fence: &Fence) {
        self.announced.call_once(|| {
            let (queue, fence) = (Arc::downgrade(self), fence.clone());
            tokio::spawn(async move {
                while let Some(queue) = queue.upgrade()
                    && queue.append(&fence, &[], TIMEOUT).await.is_err()
                {
                    sleep(TIMEOUT).await;
                }
            });
        });
    }

    async fn port(&self) -> Result<&Port, AppendError> {
        let port = self.port.get_or_try_init(|| (self.open)()).await;
        port.map_err(|error| AppendError::Unavailable(error.to_string()))
    }

    /// Runs `call`. If a lock ends it, the error names the session that holds the lock.
    async fn within<T>(
        &self,
        limit: Duration,
        late: fn(String) -> AppendError,
        call: impl Future<Output = Result<T, AppendError>>,
    ) -> Result<T, AppendError> {
        let mut call = pin!(timeout(limit, call));
        let (result, blocker) = tokio::select! {
            biased;
            result = &mut call => (result, None),
            blocker = self.blocker() => (call.await, Some(blocker)),
        };
        match (result, blocker) {
            (Err(_) | Ok(Err(AppendError::Busy(_))), Some(blocker)) => Err(AppendError::Busy(
                format!("{blocker}. Hint: {}", blocker.hint),
            )),
            (Ok(result), _) => result,
            (Err(_), None) => Err(late(format!(
                "no response from the database within {limit:.0?}"
            ))),
        }
    }

    async fn blocker(&self) -> Blocker {
        loop {
            sleep(SLOW).await;
            if let Some(port) = self.port.get()
                && let Some(blocker) = port.blockers().await.into_iter().next()
            {
                return blocker;
            }
        }
    }
}
