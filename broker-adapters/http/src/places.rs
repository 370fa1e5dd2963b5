//! URLs and servers that get no requests for a while, and URLs that are known to work.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use reqwest::Url;
use tokio::time::Instant;

use crate::classify::{Blame, Refusal};

/// Working URLs that are remembered. Beyond this the set starts empty again.
const WORKING_MAX: usize = 10_000;

/// One destination's URLs and servers.
#[derive(Default)]
pub struct Places {
    /// The end and the reason of each pause.
    closed: Mutex<HashMap<String, (Instant, Refusal)>>,
    working: Mutex<HashSet<Url>>,
}

impl Places {
    /// Records that `url` has accepted a message.
    pub fn accepted(&self, url: Url) {
        let mut working = lock(&self.working);
        if working.len() >= WORKING_MAX {
            working.clear();
        }
        working.insert(url);
    }

    /// Returns whether `url` has ever accepted a message.
    pub fn has_worked(&self, url: &Url) -> bool {
        lock(&self.working).contains(url)
    }

    /// Returns why `url` gets no request now.
    pub fn closed(&self, url: &Url) -> Option<Refusal> {
        let closed = lock(&self.closed);
        if closed.is_empty() {
            return None;
        }
        let places = [url.to_string(), server(url)].into_iter();
        let mut pauses = places.filter_map(|place| closed.get(&place));
        let (_, refusal) = pauses.find(|(until, _)| *until > Instant::now())?;
        Some(refusal.clone())
    }

    /// Pauses the URL or the server that `refusal` blames.
    pub fn close(&self, url: &Url, refusal: &Refusal, pause: Duration) {
        let place = match refusal.blame {
            Blame::Message(_) => return,
            Blame::Url => url.to_string(),
            Blame::Server => server(url),
        };
        let (mut closed, now) = (lock(&self.closed), Instant::now());
        closed.retain(|_, (until, _)| *until > now);
        closed.insert(place, (now + pause, refusal.clone()));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// `https://host:port`.
pub fn server(url: &Url) -> String {
    url.origin().ascii_serialization()
}
