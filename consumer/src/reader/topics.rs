//! The topics that a consumer should read, and that its broker lacks.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Fetcher;
use crate::monitoring::notices::Notice;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Reading waits for a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct MissingTopics {
    names: BTreeSet<String>,
    checked: Option<Instant>,
}

impl MissingTopics {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn contains(&self, topic: &str) -> bool {
        self.names.contains(topic)
    }

    /// Reports each topic that has gone or come since the last check. A check that fails changes
    /// nothing, because the reader reports an outage of the broker.
    pub(super) async fn check_when_due(&mut self, fetcher: &Fetcher) {
        if self.checked.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return;
        }
        let check = fetcher.source.missing_topics(&fetcher.patterns);
        let checked = timeout(CHECK_TIMEOUT, check).await;
        self.checked = Some(Instant::now());
        let Ok(Ok(names)) = checked else {
            return;
        };
        let (names, consumer) = (BTreeSet::from_iter(names), &fetcher.consumer);
        for topic in names.difference(&self.names) {
            let text = format!(
                "consumer {consumer:?} cannot read topic {topic:?}: it does not exist, or the login \
                 may not read it. Hint: create it or grant access; it is then read without a restart"
            );
            tracing::warn!("{text}");
            (fetcher.notices).send(Notice::Outage(format!("topic {topic}"), text));
        }
        for topic in self.names.difference(&names) {
            tracing::info!(consumer, topic, "the topic is available");
            (fetcher.notices).send(Notice::Recovered(format!("topic {topic}")));
        }
        self.names = names;
    }
}
