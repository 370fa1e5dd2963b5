//! Limits what one user, transactional id or publisher may have in the writer's queue. Each file
//! and each frame costs the writer time, so one client with many would delay all others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::QUEUE_NEW_FILE;
use crate::tables::Tables;
use crate::tables::partition::Partition;

/// One semaphore for each user, transactional id or publisher.
#[derive(Debug)]
pub(crate) struct Turns {
    of_one_max: usize,
    shares: Mutex<HashMap<Arc<str>, Weak<Semaphore>>>,
}

impl Turns {
    /// Each key may queue writes to `of_one_max` files.
    pub fn new(of_one_max: usize) -> Self {
        Self {
            of_one_max,
            shares: Mutex::default(),
        }
    }

    /// Waits until the key `one` may queue writes to `files` more files. `None` means this process,
    /// which has no limit.
    pub async fn take(&self, one: Option<&Arc<str>>, files: usize) -> Option<OwnedSemaphorePermit> {
        let share = self.of(one?);
        let files = files.clamp(1, self.of_one_max) as u32;
        // It is never closed.
        share.acquire_many_owned(files).await.ok()
    }

    fn of(&self, one: &Arc<str>) -> Arc<Semaphore> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(share) = shares.get(one).and_then(Weak::upgrade) {
            return share;
        }
        // Remove the keys that have nothing queued.
        shares.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(self.of_one_max));
        shares.insert(one.clone(), Arc::downgrade(&share));
        share
    }
}

/// The cost of an append to a partition, in files. It is higher if the segment must be opened or
/// created.
pub(crate) fn files(tables: &Tables, topic: &str, partition: u32) -> usize {
    let held = tables.partition(topic, partition);
    match held.is_some_and(Partition::is_open) {
        true => 1,
        false => QUEUE_NEW_FILE,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_the_user_with_a_full_share_waits() {
        const SHARE: usize = 4;
        let turns = Turns::new(SHARE);
        let [shop, mail] = ["shop", "mail"].map(Arc::<str>::from);
        let take = |user, files| turns.take(user, files).now_or_never();
        let all = take(Some(&shop), 2 * SHARE).expect("at once");
        assert!(take(Some(&shop), 1).is_none(), "he has his share");
        let others = take(Some(&mail), 1).expect("at once");
        assert!(take(None, 1).expect("at once").is_none());
        drop(all);
        take(Some(&shop), 1).expect("at once");
        drop(others);
        assert_eq!(turns.shares.lock().expect("no panic").len(), 2);
        take(Some(&Arc::from("new")), 1).expect("at once");
        assert_eq!(turns.shares.lock().expect("no panic").len(), 1);
    }
}
