//! Visits to the store in memory.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{DeliveryState, Seq, StoreError, Visit, Visitable, Visited, Visitor, age};

use super::session::blocked;
use super::store::{MemoryStore, Rows, Tables};

#[async_trait]
impl Visitable for MemoryStore {
    async fn visit(&self, instance: &str, valid_for: Duration) -> Result<Visit, StoreError> {
        let (now, mut tables) = (self.clock.now(), self.tables());
        if tables.down {
            return Err(StoreError::Outage("the store is down".into()));
        }
        tables.visits.insert(instance.to_owned(), (now, valid_for));
        let mut visit = Visit::default();
        visit.timer_in = tables.timer_in(now);
        let all = tables.destinations.values();
        visit.destinations = all.map(|rows| visited(&tables, rows, now)).collect();
        for (instance, &(at, valid_for)) in &tables.visits {
            if age(at, now) < valid_for {
                let visitor = Visitor::new(instance.clone(), age(at, now), valid_for);
                visit.visitors.push(visitor);
            }
        }
        Ok(visit)
    }
}

fn visited(tables: &Tables, rows: &Rows, now: DateTime<Utc>) -> Visited {
    let count = |state| rows.rows.values().filter(|row| row.state == state).count();
    let due = rows.rows.values().filter_map(|row| row.next_attempt).min();
    let mut unread = rows.cursor + 1..=tables.log.len() as Seq;
    let mut found = Visited::new(rows.config.clone());
    found.paused = rows.config.paused;
    found.owner = rows.owner.clone();
    found.has_work = unread.any(|seq| tables.committed(seq).is_some())
        || !rows.gaps.is_empty()
        || !rows.requests.is_empty()
        || due.is_some_and(|due| due <= now)
        || blocked(rows).iter().any(|key| key.blockers == 0);
    found.due_in = due.map(|due| age(now, due));
    found.has_waiting = count(DeliveryState::Retrying) + count(DeliveryState::Parked) > 0;
    found.dead = count(DeliveryState::Dead) as u64;
    found
}
