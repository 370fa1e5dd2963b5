//! Divides `concurrency` between the URLs of a server.
//!
//! A request needs a slot of its URL and one of its server. It returns the server's slot after
//! [`SLOW`] without a response. A URL whose last request took that long takes no slot of its
//! server, so it cannot delay the healthy URLs there.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use outbox_core::Attempt;
use reqwest::Url;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::timeout;

use crate::budget::{Call, Member};

/// A request without a response for this long is slow.
const SLOW: Duration = Duration::from_secs(1);
/// Slow URLs that are remembered between calls. One more replaces any of them.
const SLOW_URLS_MAX: usize = 10_000;
/// The permits of a [`Limit`]. At least the square of the highest `concurrency`, so that rounding
/// never admits an extra request.
const PERMITS: usize = 1 << 20;

/// The slots of one destination. Only URLs and servers with a call in progress have any.
pub struct Slots {
    concurrency: usize,
    budget: Member,
    urls: Mutex<InUse<UrlSlots>>,
    servers: Mutex<InUse<Limit>>,
    slow_urls: Mutex<HashSet<Url>>,
}

struct UrlSlots {
    all: Limit,
    retries: Limit,
    is_slow: watch::Sender<bool>,
}

impl Slots {
    pub fn new(concurrency: usize) -> Self {
        Self {
            concurrency,
            budget: Member::join(),
            urls: Mutex::default(),
            servers: Mutex::default(),
            slow_urls: Mutex::default(),
        }
    }

    /// Begins a call that has `messages` to send to `url`.
    pub fn begin<'a>(&'a self, url: &'a Url, messages: usize, attempt: Attempt) -> Route<'a> {
        let is_slow = lock(&self.slow_urls).contains(url);
        let server = url.origin().ascii_serialization();
        // A slow URL has connections beyond those of its server.
        let pool = if is_slow { url.as_str() } else { &server };
        Route {
            slots: self,
            url,
            is_retry: attempt == Attempt::Retry,
            call: self.budget.begin(pool, messages, self.concurrency),
            own: lock(&self.urls).get(url.as_str(), || UrlSlots {
                all: Limit::new(),
                retries: Limit::new(),
                is_slow: watch::Sender::new(is_slow),
            }),
            server: lock(&self.servers).get(&server, Limit::new),
        }
    }
}

/// One call's access to the slots of a URL and its server.
pub struct Route<'a> {
    slots: &'a Slots,
    url: &'a Url,
    is_retry: bool,
    call: Call,
    own: Arc<UrlSlots>,
    server: Arc<Limit>,
}

impl Route<'_> {
    /// Returns how many requests the call may have in progress.
    pub fn width(&self) -> usize {
        match self.is_retry {
            true => (self.call.concurrency / 2).max(1),
            false => self.call.concurrency,
        }
    }

    /// Waits until a request may start.
    pub async fn slot(&self) -> Slot<'_> {
        let retry = match self.is_retry {
            true => self.own.retries.enter(self.width()).await,
            false => None,
        };
        let url = self.own.all.enter(self.call.concurrency).await;
        let mut is_slow = self.own.is_slow.subscribe();
        let server = tokio::select! {
            biased;
            _ = is_slow.wait_for(|is_slow| *is_slow) => None,
            permit = self.server.enter(self.call.concurrency) => permit,
        };
        Slot {
            route: self,
            _url: [retry, url],
            server,
        }
    }

    fn set_slow(&self, is_slow: bool) {
        if *self.own.is_slow.borrow() == is_slow {
            return;
        }
        let mut slow_urls = lock(&self.slots.slow_urls);
        self.own.is_slow.send_replace(is_slow);
        if !is_slow {
            slow_urls.remove(self.url);
            return;
        }
        if slow_urls.len() >= SLOW_URLS_MAX
            && let Some(evicted) = slow_urls.iter().next().cloned()
        {
            slow_urls.remove(&evicted);
        }
        slow_urls.insert(self.url.clone());
    }
}

/// The permission for one request, until it is dropped.
pub struct Slot<'a> {
    route: &'a Route<'a>,
    _url: [Option<SemaphorePermit<'a>>; 2],
    server: Option<SemaphorePermit<'a>>,
}

impl Slot<'_> {
    /// Runs `request`, and returns the server's slot early if it is slow.
    pub async fn run<T>(&mut self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        let quick = timeout(SLOW, &mut request).await;
        self.route.set_slow(quick.is_err());
        match quick {
            Ok(response) => response,
            Err(_) => {
                self.server = None;
                request.await
            }
        }
    }
}

/// A semaphore whose size each request names, because `budget` changes it from call to call.
struct Limit(Semaphore);

impl Limit {
    fn new() -> Self {
        Self(Semaphore::new(PERMITS))
    }

    /// Takes one of `size` slots. The semaphore is never closed, so this always returns a permit.
    async fn enter(&self, size: usize) -> Option<SemaphorePermit<'_>> {
        self.0.acquire_many((PERMITS / size) as u32).await.ok()
    }
}

/// Values by name, which exist while a call holds them.
struct InUse<T>(HashMap<String, Weak<T>>);

impl<T> Default for InUse<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> InUse<T> {
    fn get(&mut self, name: &str, create: impl FnOnce() -> T) -> Arc<T> {
        if let Some(value) = self.0.get(name).and_then(Weak::upgrade) {
            return value;
        }
        // Pruning only a full table, and leaving it half empty, takes constant time per call.
        if self.0.len() == self.0.capacity() {
            self.0.retain(|_, value| value.strong_count() > 0);
            self.0.reserve(self.0.len());
        }
        let value = Arc::new(create());
        self.0.insert(name.to_owned(), Arc::downgrade(&value));
        value
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_is_bounded_however_many_urls_there_are() {
        let slots = Slots::new(16);
        for n in 0..2 * SLOW_URLS_MAX {
            let url = format!("https://{n}.example/in").parse().expect("a URL");
            slots.begin(&url, 1, Attempt::First).set_slow(true);
        }
        assert_eq!(lock(&slots.slow_urls).len(), SLOW_URLS_MAX);
        assert!(lock(&slots.urls).0.len() + lock(&slots.servers).0.len() < 100);
    }

    #[test]
    fn rounding_admits_no_extra_request() {
        assert!((1..=1_000).all(|size| PERMITS / (PERMITS / size) == size));
    }
}
