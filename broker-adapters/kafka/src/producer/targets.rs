//! The targets that the relay sees.
//!
//! A topic is one target until one of its partitions fails. From then on each partition is a target
//! with its own backoff. The relay must name a target before a call, when the partitions of a new
//! topic are still unknown.

use std::collections::HashMap;
use std::sync::Arc;

use outbox_core::Targets;

use crate::options::Options;

/// The target names of the partitions of each divided topic. A store's name is not filled in,
/// because the relay names a target by topic and key alone.
#[derive(Default)]
pub(super) struct Division {
    topics: HashMap<Arc<str>, Arc<[Arc<str>]>>,
    has_changed: bool,
}

impl Division {
    /// Makes each of the `count` partitions of `topic` a target.
    pub fn divide(&mut self, topic: &str, count: usize) {
        if self.topics.get(topic).map_or(1, |names| names.len()) != count {
            let names = (0..count).map(|index| format!("{topic}/{index}").into());
            self.topics.insert(topic.into(), names.collect());
            self.has_changed = true;
        }
    }

    /// Returns the targets, if they have changed since the last call.
    pub fn take_change(&mut self, options: &Options) -> Option<Targets> {
        if !std::mem::take(&mut self.has_changed) {
            return None;
        }
        let (topics, naming) = (self.topics.clone(), options.naming.clone());
        let (whole, format, partitioner) = (naming.targets(), options.format, options.partitioner);
        Some(options.targets(Targets::named(move |topic, key| {
            match key.zip(topics.get(&*naming.name(topic, key))) {
                Some((key, names)) => {
                    names[partitioner.partition(&format.text_key(key), names.len())].clone()
                }
                None => whole.of(topic, key),
            }
        })))
    }
}
