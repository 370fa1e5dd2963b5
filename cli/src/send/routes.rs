//! Finds enqueued topics that no destination covers, because a mistyped topic is never delivered.

use std::collections::BTreeSet;

use outbox_core::{Admin, Message, TopicPattern};

use crate::exit::Problem;

/// The most topics that are listed. Further ones probably have the same cause.
const UNCOVERED_MAX: usize = 20;

/// The patterns of all destinations, and the topics that none of them covers.
#[derive(Default)]
pub struct Routes {
    /// Empty until the first relay declares its destinations, which then start at the beginning.
    patterns: Vec<TopicPattern>,
    /// Enqueued topics that no destination covers.
    pub uncovered: BTreeSet<String>,
}

impl Routes {
    /// Reads the patterns from the store.
    pub async fn read(admin: &dyn Admin) -> Result<Self, Problem> {
        let destinations = admin.status().await?.destinations;
        let patterns = destinations.iter().flat_map(|d| &d.patterns);
        Ok(Self {
            patterns: patterns.filter_map(|p| p.parse().ok()).collect(),
            uncovered: BTreeSet::new(),
        })
    }

    /// Checks the topics of enqueued messages.
    pub fn sent(&mut self, messages: &[Message]) {
        if self.patterns.is_empty() || self.uncovered.len() >= UNCOVERED_MAX {
            return;
        }
        let covered = |topic: &str| self.patterns.iter().any(|p| p.matches(topic));
        let mut last: Option<&str> = None;
        for message in messages {
            let topic = message.topic.as_str();
            // Most lines have the topic of the one before.
            if last != Some(topic) && !covered(topic) {
                self.uncovered.insert(topic.to_owned());
            }
            last = Some(topic);
        }
    }
}
