//! Publishes by POST: several messages at a time, those of a key one after the other.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::{ConnectError, deadline, lanes, side_by_side, store_of};
use outbox_core::{
    Answer, Attempt, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending,
    Response, Seq, Stopped, Targets,
};
use reqwest::{Method, Request, Url};
use tokio::time::{Instant, timeout};

use crate::classify::{Cause, Refusal};
use crate::client::Client;
use crate::options::Options;
use crate::request::request_of;
use crate::slots::Slots;

/// The receivers of one destination.
pub struct Webhooks {
    options: Options,
    client: Client,
    slots: Slots,
    /// URLs that are being sent to. They share the relay's link.
    busy_urls: AtomicUsize,
}

/// What receivers have reported in one call, beyond the outcomes.
#[derive(Default)]
struct Details {
    retry_after: Option<Duration>,
    invalid: Vec<Seq>,
}

impl Webhooks {
    /// Does not connect yet.
    pub fn new(options: Options) -> Result<Self, ConnectError> {
        Ok(Self {
            client: Client::new(&options)?,
            slots: Slots::new(options.concurrency),
            options,
            busy_urls: AtomicUsize::new(0),
        })
    }
}

#[async_trait]
impl Broker for Webhooks {
    /// Whether a receiver drops duplicates is its own business.
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// Sends HEAD, which no receiver treats as a message. Any response but a rejected login is a
    /// success. If the server depends on the topic, nothing is checked.
    async fn check(&self) -> Result<(), CheckError> {
        if !self.options.urls.share_server {
            return Ok(());
        }
        let url = self.options.urls.of(Some("store"), "topic");
        let url = url.map_err(CheckError::Unfit)?;
        let mut request = Request::new(Method::HEAD, url);
        *request.headers_mut() = self.options.headers.clone();
        match self.client.send(request).await {
            Err(Refusal {
                cause: Cause::Login | Cause::NoConnection | Cause::NoResponse,
                text,
                ..
            }) => Err(CheckError::Unavailable(text)),
            _ => Ok(()),
        }
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.deliver(batch, Attempt::First).await.answer
    }

    fn targets(&self) -> Targets {
        match self.options.urls.are_one {
            true => Targets::one().independent(),
            false => Targets::by_topic().independent(),
        }
    }

    async fn deliver(&self, batch: &Batch, attempt: Attempt) -> Response {
        let place =
            |message: &Pending| (store_of(message).map(str::to_owned), message.topic.clone());
        let mut urls = HashMap::new();
        for message in &batch.messages {
            let url = urls.entry(place(message));
            url.or_insert_with(|| self.options.urls.of(store_of(message), &message.topic));
        }
        let url_of = |message: &Pending| &urls[&place(message)];
        let details = Mutex::default();
        let answer = side_by_side(batch, url_of, async |part| {
            match url_of(&part.messages[0]) {
                Ok(url) => self.post(&part, url, attempt, &details).await,
                Err(problem) => {
                    let reject = async |_| Ok(failed(Class::Permanent, problem.clone()));
                    lanes(&part, 1, reject).await
                }
            }
        })
        .await;
        let details = details.into_inner().unwrap_or_else(PoisonError::into_inner);
        let mut response = Response::from(answer);
        response.retry_after = details.retry_after;
        response.invalid = details.invalid;
        response
    }

    fn can_overlap(&self) -> bool {
        self.options.concurrency > 1
    }

    async fn publish_overlapping(&self, batch: &Batch) -> Answer {
        self.deliver(batch, Attempt::Retry).await.answer
    }
}

impl Webhooks {
    /// Sends `batch`, whose messages all go to `url`. No request starts after an outage.
    async fn post(
        &self,
        batch: &Batch,
        url: &Url,
        attempt: Attempt,
        details: &Mutex<Details>,
    ) -> Answer {
        let began = Instant::now();
        let _busy = Counted::new(&self.busy_urls);
        let route = self.slots.begin(url, batch.messages.len(), attempt);
        let has_outage = AtomicBool::new(false);
        lanes(batch, route.width(), async |message| {
            if has_outage.load(Ordering::Relaxed) {
                return Ok(Outcome::Untried);
            }
            let left = batch.patience.saturating_sub(began.elapsed());
            let mut slot = match timeout(left, route.slot()).await {
                Ok(slot) if !has_outage.load(Ordering::Relaxed) => slot,
                _ => return Ok(Outcome::Untried),
            };
            let request = match self.request(message, url) {
                Ok(request) => request,
                Err(problem) => return Ok(failed(Class::Permanent, problem)),
            };
            let Err(refusal) = slot.run(self.client.send(request)).await else {
                return Ok(Outcome::Sent { duplicate: false });
            };
            let class = refusal.cause.class();
            has_outage.fetch_or(class == Class::Outage, Ordering::Relaxed);
            let mut details = details.lock().unwrap_or_else(PoisonError::into_inner);
            details.retry_after = details.retry_after.max(refusal.retry_after);
            if refusal.cause == Cause::Invalid {
                details.invalid.push(message.seq);
            }
            match refusal.cause == Cause::NoConnection && self.options.urls.share_server {
                true => Err(Stopped::Outage(refusal.text)),
                false => Ok(failed(class, refusal.text)),
            }
        })
        .await
    }

    fn request(&self, message: &Pending, url: &Url) -> Result<Request, String> {
        let (headers, body) = request_of(message, &self.options)?;
        let busy_urls = self.busy_urls.load(Ordering::Relaxed);
        let bytes = body.len() * busy_urls.min(self.options.concurrency);
        let mut request = Request::new(Method::POST, url.clone());
        *request.timeout_mut() = Some(deadline::for_bytes(self.options.timeout, bytes));
        *request.headers_mut() = headers;
        *request.body_mut() = Some(body.into());
        Ok(request)
    }
}

/// Adds one to a counter until it is dropped.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(counter: &'a AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self(counter)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn failed(class: Class, text: String) -> Outcome {
    Outcome::Failed(Failure { class, text })
}
