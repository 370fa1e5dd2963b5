//! The long poll of the store in memory, and the ways in which one can go wrong.

use std::time::Duration;

use outbox_core::{Seq, Store, StoreError};
use tokio::time::{sleep, timeout};

use super::store::MemoryStore;

const DURATION: Duration = Duration::from_millis(800);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum LongPoll {
    #[default]
    Unsupported,
    Works,
    /// It ends as if nothing had been committed.
    Misses,
    /// It reports a message at once, also if there is none.
    Spurious,
    Hangs,
    Fails,
}

impl LongPoll {
    pub const FAULTS: [Self; 4] = [Self::Misses, Self::Spurious, Self::Hangs, Self::Fails];

    pub async fn run(
        self,
        store: &MemoryStore,
        after: Seq,
        step: Duration,
    ) -> Result<Option<bool>, StoreError> {
        store.check().await?;
        store.tables().long_polls += 1;
        let ended = match self {
            Self::Unsupported => Ok(None),
            Self::Works => {
                let committed = store.tables().committed.clone();
                let commit = async {
                    loop {
                        let next = committed.notified();
                        if store.tables().newest_commit > after {
                            break;
                        }
                        next.await;
                    }
                };
                let has_message = timeout(DURATION, commit).await.is_ok();
                sleep(step / 2).await;
                Ok(Some(has_message))
            }
            Self::Misses => {
                sleep(DURATION).await;
                Ok(Some(false))
            }
            Self::Spurious => Ok(Some(true)),
            Self::Hangs => std::future::pending().await,
            Self::Fails => Err(StoreError::Outage("the connection broke".into())),
        };
        store.tables().long_polls_ended += 1;
        ended
    }
}
