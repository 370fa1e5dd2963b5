//! Publishes by POST: several messages at a time, those of a key one after the other.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::{ConnectError, deadline, lanes, side_by_side};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending, Stopped,
};
use reqwest::{Method, Request, Url};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::classify::{Blame, Refusal, confirm_unprocessable};
use crate::client::Client;
use crate::crowd::Member;
use crate::options::Options;
use crate::places::{Places, server};
use crate::request::request_of;

/// Shortest time for which a URL or a server is left alone while there are others.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The receivers of one destination.
pub struct Webhooks {
    options: Options,
    client: Client,
    places: Places,
    crowd: Member,
    /// Held by the call that uses the second half of `concurrency`.
    second_half: Mutex<()>,
}

impl Webhooks {
    /// Connects to nothing yet.
    pub fn new(options: Options) -> Result<Self, ConnectError> {
        Ok(Self {
            client: Client::new(&options)?,
            options,
            places: Places::default(),
            crowd: Member::join(),
            second_half: Mutex::default(),
        })
    }
}

#[async_trait]
impl Broker for Webhooks {
    /// Whether a receiver drops duplicates is its own business.
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// Asks with HEAD, which nobody takes for a message. Whatever the answer is, the receiver is there,
    /// unless it does not accept our login. Where topics have servers of their own there is nobody to ask.
    async fn check(&self) -> Result<(), CheckError> {
        if !self.options.urls.share_server {
            return Ok(());
        }
        let url = self.options.urls.of("topic").map_err(CheckError::Unfit)?;
        let mut request = Request::new(Method::HEAD, url);
        *request.headers_mut() = self.options.headers.clone();
        match self.client.send(request).await {
            Err(refusal) if refusal.blame == Blame::Server => {
                Err(CheckError::Unavailable(refusal.text))
            }
            _ => Ok(()),
        }
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let all = self.options.concurrency;
        match self.second_half.try_lock() {
            Ok(_second_half) => self.post(batch, all).await,
            Err(_) => self.post(batch, all.div_ceil(2)).await,
        }
    }

    fn can_overlap(&self) -> bool {
        self.options.concurrency > 1
    }

    async fn publish_overlapping(&self, batch: &Batch) -> Answer {
        let _second_half = self.second_half.lock().await;
        self.post(batch, self.options.concurrency / 2).await
    }
}

impl Webhooks {
    /// Sends `batch` with up to `width` concurrent requests to each server.
    async fn post(&self, batch: &Batch, width: usize) -> Answer {
        let mut targets = HashMap::new();
        for message in &batch.messages {
            targets.entry(message.topic.clone()).or_insert_with(|| {
                let url = self.options.urls.of(&message.topic);
                (url.as_ref().ok().map(server), url)
            });
        }
        let servers: HashSet<_> = targets.values().map(|(server, _)| server).collect();
        let servers = servers.len();
        let server_of = |message: &Pending| &targets[&message.topic].0;
        let url_of = |message: &Pending| targets[&message.topic].1.clone();
        let call = self.crowd.begin(batch.messages.len(), width);
        let mut answer = side_by_side(batch, server_of, async |part| {
            lanes(&part, call.concurrency, |message| {
                self.send(message, url_of(message), servers)
            })
            .await
        })
        .await;
        confirm_unprocessable(&batch.messages, &mut answer.outcomes);
        answer
    }

    /// Sends `message` over a link that it shares with requests to `servers` servers.
    async fn send(
        &self,
        message: &Pending,
        url: Result<Url, String>,
        servers: usize,
    ) -> Result<Outcome, Stopped> {
        let request = url.and_then(|url| Ok((url, request_of(message, &self.options)?)));
        let (url, (headers, body)) = match request {
            Ok(request) => request,
            Err(problem) => return Ok(failed(Class::Permanent, problem)),
        };
        if let Some(refusal) = self.places.closed(&url) {
            return self.outage(refusal);
        }
        let timeout = deadline::for_bytes(self.options.timeout, body.len() * servers);
        let mut request = Request::new(Method::POST, url.clone());
        *request.timeout_mut() = Some(timeout);
        *request.headers_mut() = headers;
        *request.body_mut() = Some(body.into());
        let began = Instant::now();
        let Err(refusal) = self.client.send(request).await else {
            self.places.accepted(url);
            return Ok(Outcome::Sent { duplicate: false });
        };
        if let Blame::Message(class) = refusal.blame {
            return Ok(failed(class, refusal.text));
        }
        // Where the refusal stops the batch, the relay isolates a bad message by splitting instead.
        let is_unknown = refusal.may_be_message
            && self.places.has_worked(&url)
            && !self.concerns_all(refusal.blame);
        // Other messages provide the evidence, so only a server that is slow to fail is paused.
        if !is_unknown || refusal.blame == Blame::Server {
            let pause = self.pause(&refusal, began.elapsed());
            self.places.close(&url, &refusal, pause);
        }
        match is_unknown {
            true => Ok(failed(Class::Transient, refusal.text)),
            false => self.outage(refusal),
        }
    }

    /// Holds one message, or stops the batch when all messages go the same way.
    fn outage(&self, refusal: Refusal) -> Result<Outcome, Stopped> {
        match self.concerns_all(refusal.blame) {
            true => Err(Stopped::Outage(refusal.text)),
            false => Ok(failed(Class::Outage, refusal.text)),
        }
    }

    fn concerns_all(&self, blame: Blame) -> bool {
        match blame {
            Blame::Message(_) => false,
            Blame::Url => self.options.urls.are_one,
            Blame::Server => self.options.urls.share_server,
        }
    }

    /// How long to leave alone whoever `took` so long to refuse a message. A batch waits for each such try:
    /// all of them may take a fifth of the others' time. Where there are no others the relay sets the pace.
    fn pause(&self, refusal: &Refusal, took: Duration) -> Duration {
        let asked_for = refusal.patience.unwrap_or_default();
        match self.concerns_all(refusal.blame) {
            true => asked_for,
            false => asked_for.max(PAUSE_MIN).max(took * 4),
        }
    }
}

fn failed(class: Class, text: String) -> Outcome {
    Outcome::Failed(Failure { class, text })
}
