//! The targets that the relay sees.
//!
//! A topic is one target until one of its partitions fails. From then on each partition is a target
//! with its own backoff. The relay must name a target before a call, when the partitions of a new
//! topic are still unknown.
//!
//! Without transactions, the relay also learns the partition of each message, so that its calls can
//! overlap. A topic counts as one partition until its first call.

use std::collections::HashMap;
use std::sync::Arc;

use outbox_broker_kit::partition::murmur2;
use outbox_core::Targets;

use super::Queue;
use crate::options::Options;
use crate::partitioner::spread;
use crate::work::Work;

/// Further topics count as one partition each. Every new topic copies the counts of all.
const COUNTED_TOPICS_MAX: usize = 1_024;

/// The target names of the partitions of each divided topic. A store's name is not filled in,
/// because the relay names a target by topic and key alone.
pub(super) struct Division {
    topics: HashMap<Arc<str>, Arc<[Arc<str>]>>,
    has_changed: bool,
    /// The serial targets that were last reported.
    pub names: Targets,
    /// The number of partitions of each topic. `None` if a key alone does not decide the partition,
    /// because a header gives the record another key.
    counts: HashMap<String, Option<usize>>,
    has_new_counts: bool,
}

impl Division {
    pub fn new(options: &Options) -> Self {
        Self {
            topics: HashMap::new(),
            has_changed: false,
            names: options.targets(options.naming.targets()),
            counts: HashMap::new(),
            has_new_counts: false,
        }
    }

    /// Records the partition counts of a round's topics, and makes the targets pipelined.
    pub fn learn(&mut self, work: &Work<'_>, queues: &[Queue], options: &Options) {
        for queue in queues {
            let (message, count) = (work.message(queue.numbers[0]), queue.topic.leaders.len());
            let is_predicted = message.key.as_deref().is_none_or(|key| {
                let index = options
                    .partitioner
                    .partition(&options.format.text_key(key), count);
                index == queue.partition.index as usize
            });
            let name = options.naming.name(&message.topic, message.key.as_deref());
            let count = is_predicted.then_some(count);
            let is_new = match self.counts.get(&*name) {
                Some(known) => known.is_some() && *known != count,
                None => self.counts.len() < COUNTED_TOPICS_MAX,
            };
            if is_new {
                self.counts.insert(name.into_owned(), count);
                self.has_new_counts = true;
            }
        }
    }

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
        let has_new_counts = std::mem::take(&mut self.has_new_counts);
        if std::mem::take(&mut self.has_changed) {
            self.names = self.divided(options);
        } else if !has_new_counts {
            return None;
        }
        Some(match self.counts.is_empty() {
            true => self.names.clone(),
            false => self.pipelined(options),
        })
    }

    fn pipelined(&self, options: &Options) -> Targets {
        let (counts, naming) = (self.counts.clone(), options.naming.clone());
        let (format, partitioner) = (options.format, options.partitioner);
        self.names.clone().pipelined(move |message| {
            let name = naming.name(&message.topic, message.key.as_deref());
            let count = counts.get(&*name).copied().flatten().unwrap_or(1);
            let index = match &message.key {
                Some(key) => partitioner.partition(&format.text_key(key), count),
                None => spread(message.seq, count),
            };
            index.wrapping_add(murmur2(name.as_bytes()) as usize)
        })
    }

    fn divided(&self, options: &Options) -> Targets {
        let (topics, naming) = (self.topics.clone(), options.naming.clone());
        let (whole, format, partitioner) = (naming.targets(), options.format, options.partitioner);
        options.targets(Targets::named(move |topic, key| {
            match key.zip(topics.get(&*naming.name(topic, key))) {
                Some((key, names)) => {
                    names[partitioner.partition(&format.text_key(key), names.len())].clone()
                }
                None => whole.of(topic, key),
            }
        }))
    }
}
