//! Backoff for targets that reject messages, so that they are not retried for each message.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outbox_core::{Class, Failure};
use tokio::time::Instant;

/// The pause for a target that rejects immediately.
const PAUSE: Duration = Duration::from_secs(1);
/// A slow target is paused for as long as its consecutive failures took, up to this limit.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Most targets that are remembered. Names that contain the key are unbounded. Further targets get
/// no backoff.
const PLACES_MAX: usize = 10_000;

/// The last error of each queue, subject or topic that rejects messages.
#[derive(Debug, Default)]
pub struct Places {
    refusing: Mutex<HashMap<String, Refusing>>,
}

#[derive(Debug)]
struct Refusing {
    until: Instant,
    cost: Duration,
    text: String,
}

impl Places {
    /// Returns the last error of `place` as an outage, while it is paused.
    pub fn refusal(&self, place: &str) -> Option<Failure> {
        let refusing = self.refusing();
        let refusal = refusing.get(place)?;
        (Instant::now() < refusal.until).then(|| outage(refusal.text.clone()))
    }

    /// Pauses `place` after a rejection that took `cost`.
    pub fn refuses(&self, place: &str, text: String, cost: Duration) -> Failure {
        let (now, mut refusing) = (Instant::now(), self.refusing());
        let before = refusing.get(place);
        let cost = match before {
            // Concurrent messages waited for the same failure, so count it once.
            Some(before) if now < before.until => before.cost,
            before => before.map_or(Duration::ZERO, |before| before.cost) + cost,
        };
        if before.is_none() && refusing.len() >= PLACES_MAX {
            refusing.retain(|_, refusal| now < refusal.until);
        }
        if refusing.len() < PLACES_MAX {
            let refusal = Refusing {
                until: now + cost.clamp(PAUSE, PAUSE_MAX),
                cost,
                text: text.clone(),
            };
            refusing.insert(place.to_owned(), refusal);
        }
        outage(text)
    }

    /// Clears the error of `place`, which has accepted a message.
    pub fn takes(&self, place: &str) {
        let mut refusing = self.refusing();
        if !refusing.is_empty() {
            refusing.remove(place);
        }
    }

    fn refusing(&self) -> MutexGuard<'_, HashMap<String, Refusing>> {
        self.refusing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn outage(text: String) -> Failure {
    Failure {
        class: Class::Outage,
        text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_place_that_lets_us_wait_is_left_alone_for_as_long_as_it_has_cost() {
        let places = Places::default();
        assert_eq!(places.refusal("a"), None);
        for (cost, pause) in [(0, 1), (5, 5), (5, 10), (100, 60)] {
            let failure = places.refuses("a", "full".to_owned(), cost * S);
            places.refuses("a", "full".to_owned(), cost * S);
            tokio::time::advance(pause * S - S / 10).await;
            assert_eq!(places.refusal("a"), Some(failure), "{cost}");
            assert_eq!(places.refusal("b"), None);
            tokio::time::advance(S / 5).await;
            assert_eq!(places.refusal("a"), None, "{cost}");
        }
        places.refuses("a", "full".to_owned(), S);
        places.takes("a");
        assert_eq!(places.refusal("a"), None);
    }
}
