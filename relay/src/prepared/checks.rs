//! Calls the clients' check URLs for the messages that they have not decided.

use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use outbox_core::{PutOff, Question, StoreError, Verdict};
use tokio::task::JoinSet;

use super::{PreparedClient, PreparedOptions};
use crate::limits::{PREPARED_CHECKS_AT_ONCE, PREPARED_CLAIM, PREPARED_LOOK, STORE_CALL_MAX};
use crate::monitoring::telemetry;
use crate::monitoring::text::cut;
use crate::runtime::timeout::bounded_by;
use crate::runtime::wake_up::Bell;

/// Checks the messages of each client independently, so an unresponsive client delays no other.
/// Never ends. A check that is dropped is repeated later.
pub(super) async fn ask_all(options: Arc<PreparedOptions>, bell: Bell, poll_idle: Duration) {
    let mut clients = JoinSet::new();
    for client in options.clients.clone() {
        let name = client.name().to_owned();
        metrics::counter!(telemetry::PREPARED_CHECKS, "client" => name, "answer" => "unknown")
            .increment(0);
        let checker = Checker {
            client,
            options: options.clone(),
            bell: bell.clone(),
        };
        clients.spawn(Arc::new(checker).run(PREPARED_LOOK.max(poll_idle)));
    }
    while clients.join_next().await.is_some() {}
    std::future::pending().await
}

/// Checks the messages of one client.
struct Checker {
    client: PreparedClient,
    options: Arc<PreparedOptions>,
    bell: Bell,
}

impl Checker {
    async fn run(self: Arc<Self>, pause: Duration) {
        loop {
            match self.clone().round().await {
                // There may be more.
                Ok(PREPARED_CHECKS_AT_ONCE) => continue,
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(
                        client = self.client.name(),
                        %error,
                        "failed to check prepared messages"
                    );
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Checks some messages concurrently, and returns their number.
    async fn round(self: Arc<Self>) -> Result<usize, StoreError> {
        let name = self.client.name();
        let store = &self.options.store;
        let due = store.questions(name, PREPARED_CHECKS_AT_ONCE, PREPARED_CLAIM);
        let questions = bounded_by(STORE_CALL_MAX, "find undecided messages", due).await?;
        let count = questions.len();
        let mut asked = JoinSet::new();
        for question in questions {
            asked.spawn(self.clone().ask(question));
        }
        while let Some(answered) = asked.join_next().await {
            // A check that panicked is repeated like any other.
            if let Ok(Err(error)) = answered {
                tracing::warn!(
                    client = name,
                    %error,
                    "failed to record the result of a prepared message's check; the check will be \
                     repeated"
                );
            }
        }
        Ok(count)
    }

    async fn ask(self: Arc<Self>, question: Question) -> Result<(), StoreError> {
        let answer = super::question::ask(&self.client, question.id).await;
        let word = answer
            .as_ref()
            .map_or("unknown", |verdict| verdict.as_str());
        let name = self.client.name().to_owned();
        metrics::counter!(telemetry::PREPARED_CHECKS, "client" => name, "answer" => word)
            .increment(1);
        // A row lock must delay only this client, also when the relay records a failed check.
        let _turn = self.client.store_turn().await;
        let problem = match answer {
            Ok(verdict) => match self.decide(&question, verdict).await {
                Ok(()) => return Ok(()),
                Err(error) => {
                    format!("the check URL returned {word}, but the relay failed to {error}")
                }
            },
            Err(problem) => problem,
        };
        let put_off = self.put_off(&question, &problem);
        let noted = self.options.store.put_off(question.id, &put_off);
        bounded_by(STORE_CALL_MAX, "record a check URL's response", noted).await
    }

    async fn decide(&self, question: &Question, verdict: Verdict) -> Result<(), StoreError> {
        let store = &self.options.store;
        let decided = store.decide(self.client.name(), question.id, verdict);
        let decided = bounded_by(STORE_CALL_MAX, "decide", decided).await?;
        if decided == Some(Verdict::Committed) {
            self.bell.ring();
        }
        tracing::info!(
            client = self.client.name(),
            id = %question.id,
            answer = verdict.as_str(),
            "checked a prepared message"
        );
        Ok(())
    }

    /// Schedules the next check. An overdue message is never discarded, and its checks continue.
    fn put_off(&self, question: &Question, problem: &str) -> PutOff {
        let retry = &self.options.retry;
        let (checks, now) = (question.checks.max(1), Utc::now());
        let next = retry.next_attempt(checks, question.prepared_at, now, &mut rand::rng());
        tracing::debug!(
            client = self.client.name(),
            id = %question.id,
            problem,
            "prepared message is still undecided"
        );
        PutOff {
            wait: match next {
                Some(_) => retry.jittered(checks, &mut rand::rng()),
                None => retry.max,
            },
            answer: cut(problem),
            overdue: next.is_none(),
        }
    }
}
