//! Stands in for the relay, the broker and the inbox: decides which handler gets which message next.

use std::collections::HashSet;
use std::time::Duration;

use chrono::Utc;
use uuid::Uuid;

use crate::message::later;
use crate::{Class, Handlers, Message, OutboxError};

/// Ends a drain whose handlers answer each other forever.
const DELIVERIES_MAX: usize = 10_000;

pub(super) struct Queue<Tx> {
    /// Each with the time that the test had advanced when it was enqueued.
    messages: Vec<(Message, Duration)>,
    subscribers: Vec<(String, Handlers<Tx>)>,
    /// In the order of their messages.
    waiting: Vec<Delivery>,
    applied: HashSet<(usize, Uuid)>,
    advanced: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Delivery {
    message: usize,
    subscriber: usize,
    pub(super) attempt: u32,
}

impl<Tx> Queue<Tx> {
    pub(super) fn new() -> Self {
        Self {
            messages: Vec::new(),
            subscribers: Vec::new(),
            waiting: Vec::new(),
            applied: HashSet::new(),
            advanced: Duration::ZERO,
        }
    }

    pub(super) fn subscribe(&mut self, pattern: &str, handlers: Handlers<Tx>) {
        self.subscribers.push((pattern.to_owned(), handlers));
        for message in 0..self.messages.len() {
            self.route(message, self.subscribers.len() - 1);
        }
        self.waiting.sort();
    }

    pub(super) fn push(&mut self, message: Message) {
        self.messages.push((message, self.advanced));
        for subscriber in 0..self.subscribers.len() {
            self.route(self.messages.len() - 1, subscriber);
        }
    }

    fn route(&mut self, message: usize, subscriber: usize) {
        if matches(
            &self.subscribers[subscriber].0,
            &self.messages[message].0.topic,
        ) {
            self.waiting.push(Delivery {
                message,
                subscriber,
                attempt: 1,
            });
        }
    }

    pub(super) fn messages(&self) -> Vec<Message> {
        self.messages
            .iter()
            .map(|(message, _)| message.clone())
            .collect()
    }

    pub(super) fn advance(&mut self, duration: Duration) {
        self.advanced = self.advanced.saturating_add(duration);
    }

    pub(super) fn reset(&mut self) {
        *self = Self {
            subscribers: std::mem::take(&mut self.subscribers),
            ..Self::new()
        };
    }

    /// Returns the first delivery that is due, for a drain that has made `count` of them.
    pub(super) fn next(&self, count: usize) -> Result<Option<Delivery>, OutboxError> {
        let is_due = |delivery: &&Delivery| {
            let (message, advanced) = &self.messages[delivery.message];
            let now = later(Utc::now(), self.advanced - *advanced);
            message.deliver_after.map_or(true, |time| time <= now)
                && message.expires_at.map_or(true, |time| now < time)
                && !self.applied.contains(&(delivery.subscriber, message.id))
        };
        match self.waiting.iter().find(is_due) {
            Some(_) if count == DELIVERIES_MAX => Err(OutboxError::Test(format!(
                "the drain stopped after {DELIVERIES_MAX} deliveries. Hint: look for handlers that \
                 keep enqueueing"
            ))),
            next => Ok(next.copied()),
        }
    }

    pub(super) fn open(&self, delivery: Delivery) -> (&Handlers<Tx>, Message) {
        let (_, handlers) = &self.subscribers[delivery.subscriber];
        (handlers, self.messages[delivery.message].0.clone())
    }

    /// A failed delivery stays, for the next drain. A postponed one uses no attempt.
    pub(super) fn settle(
        &mut self,
        delivery: Delivery,
        result: Result<(), OutboxError>,
    ) -> Result<(), OutboxError> {
        let at = self.waiting.binary_search(&delivery).expect("it waits");
        if result.is_ok() {
            self.waiting.remove(at);
            let id = self.messages[delivery.message].0.id;
            self.applied.insert((delivery.subscriber, id));
        } else if !matches!(&result, Err(OutboxError::Handler(e)) if e.class() == Class::Outage) {
            self.waiting[at].attempt += 1;
        }
        result
    }
}

/// `*` stands for any characters, as in a consumer's patterns.
fn matches(pattern: &str, topic: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else {
        return pattern == topic;
    };
    let rest = topic.strip_prefix(start);
    rest.is_some_and(|rest| (0..=rest.len()).any(|at| matches(pattern, &rest[at..])))
}
