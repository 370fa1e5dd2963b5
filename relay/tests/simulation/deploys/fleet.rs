//! The relays' configurations in the store in memory.

use std::time::Duration;

use async_trait::async_trait;
use outbox_core::fleet::{Amendment, Declared, Fleet, RelayConfig, Roster, Uncovered};
use outbox_core::{DeliveryState, Exception, Pending, Seq, StoreError, TopicPattern, age};
use outbox_relay::RelayOptions;

use super::admin::MemoryAdmin;

impl MemoryAdmin {
    fn skipped(&self, destination: &str, pattern: &TopicPattern, from: Seq) -> Vec<Pending> {
        let tables = self.store.tables();
        let routes = &tables.destinations[destination].routes;
        let all = (from..=tables.log.len() as Seq).filter_map(|seq| tables.committed(seq));
        let skipped = all.filter(|m| pattern.matches(&m.topic) && !routes.cover(m));
        skipped.cloned().collect()
    }

    /// Covers the skipped messages. Those that the cursor has passed get a record.
    fn catch_up(&self, destination: &str, pattern: &TopicPattern, from: Seq) -> u64 {
        let skipped = self.skipped(destination, pattern, from);
        let mut tables = self.store.tables();
        let last_seq = tables.log.len() as Seq;
        let rows = tables.destinations.get_mut(destination).expect("declared");
        for message in skipped.iter().filter(|message| message.seq <= rows.cursor) {
            let record = Exception {
                seq: message.seq,
                topic: message.topic.clone(),
                key: message.key.clone(),
                state: DeliveryState::Parked,
                attempts: 0,
                next_attempt: None,
                last_error: None,
                redelivery: 0,
                blocks_key: true,
            };
            rows.rows.insert(message.seq, record);
        }
        rows.routes.0.push((pattern.clone(), from..=last_seq));
        skipped.len() as u64
    }
}

#[async_trait]
impl Fleet for MemoryAdmin {
    async fn roster(&self) -> Result<Roster, StoreError> {
        let (state, tables) = (self.state(), self.store.tables());
        let declared = tables.destinations.iter().map(|(name, rows)| {
            let lease = (rows.epoch, rows.owner.is_some());
            Declared::parse(&state.declarations[name], rows.control_version, lease).expect("valid")
        });
        let mut roster = Roster {
            now: self.store.clock.now(),
            destinations: declared.collect(),
            ..Roster::default()
        };
        let lease_ttl = RelayOptions::default().lease_ttl;
        for (name, at) in &tables.beat_times {
            if age(*at, roster.now) < lease_ttl {
                let config = state.configs.get(name).map(RelayConfig::encode);
                roster.add(name.clone(), config.as_deref(), Some(*at));
            }
        }
        Ok(roster)
    }

    async fn join(
        &self,
        instance: &str,
        config: &RelayConfig,
        silence: Duration,
    ) -> Result<Option<Duration>, StoreError> {
        let (mut state, mut tables) = (self.state(), self.store.tables());
        let now = self.store.clock.now();
        let holder = state.configs.get(instance).map(|config| config.process);
        let since = tables.beat_times.get(instance).map(|at| age(*at, now));
        if holder != Some(config.process) && since.is_some_and(|since| since < silence) {
            return Ok(since);
        }
        state.configs.insert(instance.to_owned(), config.clone());
        tables.beat_times.insert(instance.to_owned(), now);
        Ok(None)
    }

    async fn announce(&self, instance: &str, config: &RelayConfig) -> Result<(), StoreError> {
        let mut state = self.state();
        let known = state.configs.get_mut(instance);
        if let Some(known) = known.filter(|known| known.process == config.process) {
            known.clone_from(config);
        }
        Ok(())
    }

    async fn amend(&self, amendments: &[Amendment]) -> Result<Option<u64>, StoreError> {
        let applies = |one: &Amendment| {
            let state = self.state();
            let stored = state.declarations.get(&one.destination.name);
            one.applies_to(stored.map(String::as_str))
        };
        if !amendments.iter().all(applies) {
            return Ok(None);
        }
        let mut queued = 0;
        for one in amendments {
            self.write(&one.destination, Some(one));
            for (pattern, from) in &one.catch_up {
                queued += self.catch_up(&one.destination.name, pattern, *from);
            }
        }
        Ok(Some(queued))
    }

    async fn passed(&self, destination: &str) -> Result<Seq, StoreError> {
        Ok(self.store.tables().destinations[destination].cursor)
    }

    async fn uncovered(
        &self,
        destination: &str,
        pattern: &TopicPattern,
        from: Seq,
    ) -> Result<Option<Uncovered>, StoreError> {
        let skipped = self.skipped(destination, pattern, from);
        Ok(skipped.first().map(|first| Uncovered {
            count: skipped.len() as u64,
            first: first.seq,
            since: first.created_at,
        }))
    }
}
