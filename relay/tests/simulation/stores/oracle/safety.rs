//! What must hold whatever happens.

use std::collections::{BTreeMap, BTreeSet};

use super::{Judge, Rule};
use crate::stores::plan::store_name;

impl Judge<'_> {
    pub fn safety(&mut self) {
        for route in 0..self.plan.routes {
            self.messages(route);
        }
        let mut last = BTreeMap::new();
        for publish in &self.trace.publishes {
            if let Some(before) = last.insert((publish.store, publish.route), publish) {
                let is_apart = before.process == publish.process || before.until <= publish.from;
                self.require(is_apart, Rule::TwoPublishers, || {
                    format!("{before:?} and {publish:?}")
                });
            }
        }
    }

    fn messages(&mut self, route: usize) {
        let (plan, mut seen, mut highest) = (self.plan, BTreeSet::new(), BTreeMap::new());
        for publish in self.trace.publishes.iter().filter(|p| p.route == route) {
            for &index in &publish.stored {
                let message = plan.messages[index];
                let text = || format!("message {index}: {publish:?}");
                let is_real = message.commits && message.ends <= publish.from;
                let is_named = publish.header == Some(store_name(message.store));
                self.require(is_real && is_named, Rule::Invented, text);
                self.require(message.due <= Some(publish.from), Rule::Untimely, text);
                let has_position = message.due.is_none() && message.begins == message.ends;
                if seen.insert(index) && has_position {
                    let before = highest.insert((message.store, message.key), index);
                    self.require(before < Some(index), Rule::OutOfOrder, text);
                }
            }
        }
        for (index, message) in plan.messages.iter().enumerate() {
            self.require(
                !message.commits || seen.contains(&index),
                Rule::Lost,
                || format!("route {route}, message {index}: {message:?}"),
            );
        }
    }
}
