//! What is known of each store, and which one to read next. Nothing here does I/O.
//!
//! Every store first gets a quick reading, so that problems show early, and then the slow checks.
//! After that the order is by how overdue a store is.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::Finding;
use outbox_operations::verdict::State;
use tokio::time::Instant;

use super::sweep::Reading;
use super::{ListedStore, StoreList};

/// Stores are read for this long after a request for the list.
const WATCHED_FOR: Duration = Duration::from_secs(15);
/// Stores of one server that are read at a time.
const SERVER_READINGS_MAX: usize = 2;
/// The intervals of the readings and of the slow checks of a healthy store.
const HEALTHY: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(600)];
/// The same for any other store.
const TROUBLED: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(60)];
/// A store does not count as healthy if its reading, or its slow checks, are older.
const AGE_MAX: [Duration; 2] = [Duration::from_secs(300), Duration::from_secs(1_800)];
/// A store that a user has open is read at most this often.
const WANTED_INTERVAL: Duration = Duration::from_secs(3);
/// A server is unavailable when this many of its stores become unreachable in a row.
const OUTAGE_STORES: usize = 3;
/// How often one store of an unavailable server is tried.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Board {
    pub list: Arc<StoreList>,
    /// Sorted by name.
    rows: Vec<Row>,
    servers: Vec<Server>,
    watched: Option<Instant>,
}

pub(crate) struct Row {
    pub store: ListedStore,
    /// An index into `Board::servers`.
    server: usize,
    reading: Option<(Instant, Reading)>,
    /// The results of the slow checks.
    findings: Option<(Instant, Vec<Finding>)>,
    is_wanted: bool,
    is_being_read: bool,
}

#[derive(Default)]
pub(crate) struct Server {
    pub name: String,
    pub stores: usize,
    /// The last error, while the server is unavailable.
    pub outage: Option<String>,
    /// Stores that have become unreachable since one last responded.
    lost: usize,
    readings: usize,
    last_turn: Option<Instant>,
}

/// The permission to read one store. Pass it to [`Board::record`], and then to [`Board::end`].
pub(super) struct Turn {
    pub store: ListedStore,
    pub began: Instant,
    /// The slow findings to judge it with. `None`: run those checks.
    pub findings: Option<Vec<Finding>>,
    /// No user waits for this reading.
    pub is_routine: bool,
}

/// Why a store is read, least urgent first.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Reason {
    Due,
    Unchecked,
    Unread,
    Wanted,
}

impl Row {
    pub fn reading(&self) -> Option<&Reading> {
        self.reading.as_ref().map(|(_, reading)| reading)
    }

    /// Returns whether every check was made, and recently.
    pub fn is_checked(&self) -> bool {
        self.age() < AGE_MAX[0] && self.findings_age() < AGE_MAX[1]
    }

    fn age(&self) -> Duration {
        (self.reading.as_ref()).map_or(Duration::MAX, |(at, _)| at.elapsed())
    }

    fn findings_age(&self) -> Duration {
        (self.findings.as_ref()).map_or(Duration::MAX, |(at, _)| at.elapsed())
    }

    fn is_unreachable(&self) -> bool {
        self.reading().is_some_and(|reading| reading.is_unreachable)
    }

    fn intervals(&self) -> [Duration; 2] {
        match self.reading().map(|reading| reading.state) {
            Some(State::Ok) => HEALTHY,
            _ => TROUBLED,
        }
    }

    /// Returns why the store should be read now, and its age in intervals.
    fn urgency(&self, server: &Server) -> Option<(Reason, f64)> {
        let (age, interval) = (self.age(), self.intervals()[0]);
        if server.outage.is_some() {
            // In rotation, because a store may also fail for a cause of its own.
            let is_due = server.last_turn?.elapsed() >= PROBE_INTERVAL && server.readings == 0;
            return is_due.then_some((Reason::Due, age.as_secs_f64()));
        }
        let is_readable = self.reading().is_some_and(|read| read.figures.is_some());
        let is_unchecked = is_readable && !self.is_checked();
        let reason = match () {
            () if self.is_wanted && (is_unchecked || age >= WANTED_INTERVAL) => Reason::Wanted,
            // One store has become unreachable. The others show whether the server has failed.
            () if server.lost > 0 && !self.is_unreachable() => Reason::Wanted,
            () if age >= AGE_MAX[0] => Reason::Unread,
            () if is_unchecked => Reason::Unchecked,
            () if age >= interval => Reason::Due,
            () => return None,
        };
        Some((reason, age.div_duration_f64(interval)))
    }
}

impl Board {
    /// Adds and removes stores. The others keep their readings.
    pub(super) fn follow(&mut self, list: Arc<StoreList>) {
        if Arc::ptr_eq(&self.list, &list) {
            return;
        }
        let rows = self.rows.drain(..).map(|row| (row.store.clone(), row));
        let mut rows: BTreeMap<_, _> = rows.collect();
        let mut indexes = BTreeMap::new();
        let old = std::mem::take(&mut self.servers).into_iter();
        let mut old: BTreeMap<_, _> = old.map(|server| (server.name.clone(), server)).collect();
        for store in &list.stores {
            let server = *indexes.entry(&store.server).or_insert_with(|| {
                self.servers.push(Server {
                    name: store.server.clone(),
                    stores: 0,
                    ..old.remove(&store.server).unwrap_or_default()
                });
                self.servers.len() - 1
            });
            self.servers[server].stores += 1;
            let row = rows.remove(store).unwrap_or_else(|| Row {
                store: store.clone(),
                server,
                reading: None,
                findings: None,
                is_wanted: false,
                is_being_read: false,
            });
            self.rows.push(Row { server, ..row });
        }
        self.rows.sort_by(|a, b| a.store.name.cmp(&b.store.name));
        self.list = list;
    }

    /// Returns every store with its server, by name.
    pub fn rows(&self) -> impl Iterator<Item = (&Row, &Server)> {
        self.rows.iter().map(|row| (row, &self.servers[row.server]))
    }

    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    pub(super) fn row(&mut self, name: &str) -> Option<&mut Row> {
        let index = self
            .rows
            .binary_search_by(|row| (*row.store.name).cmp(name));
        self.rows.get_mut(index.ok()?)
    }

    /// Makes a store the next to be read, with its slow checks, and returns it.
    pub fn want(&mut self, name: &str) -> Option<ListedStore> {
        let row = self.row(name)?;
        row.is_wanted = true;
        Some(row.store.clone())
    }

    pub(super) fn watch(&mut self) {
        self.watched = Some(Instant::now());
    }

    pub(super) fn is_watched(&self) -> bool {
        self.watched.is_some_and(|at| at.elapsed() < WATCHED_FOR)
    }

    pub(super) fn next_turn(&mut self) -> Option<Turn> {
        if !self.is_watched() {
            return None;
        }
        let free = self.rows().enumerate().filter(|(_, (row, server))| {
            !row.is_being_read && server.readings < SERVER_READINGS_MAX
        });
        let due = free.filter_map(|(index, (row, server))| Some((row.urgency(server)?, index)));
        let ((reason, _), index) = due.reduce(|a, b| if b.0 > a.0 { b } else { a })?;
        let (row, began) = (&mut self.rows[index], Instant::now());
        let server = &mut self.servers[row.server];
        (server.readings, server.last_turn) = (server.readings + 1, Some(began));
        row.is_being_read = true;
        let is_slow = std::mem::take(&mut row.is_wanted)
            || reason != Reason::Unread && row.findings_age() >= row.intervals()[1];
        let known = row.findings.as_ref().map(|(_, findings)| findings.clone());
        Some(Turn {
            store: row.store.clone(),
            began,
            findings: (!is_slow).then(|| known.unwrap_or_default()),
            is_routine: reason == Reason::Due && row.age() < AGE_MAX[0] / 2,
        })
    }

    pub(super) fn record(&mut self, turn: &Turn, reading: Reading, found: Option<Vec<Finding>>) {
        let row = self.row(&turn.store.name);
        let Some(row) = row.filter(|row| row.store == turn.store) else {
            return;
        };
        let error = reading.is_unreachable.then(|| reading.headline.clone());
        let (index, was_unreachable) = (row.server, row.is_unreachable());
        // What was found before a failure may not hold after it.
        let known = found
            .map(|found| (turn.began, found))
            .or(row.findings.take());
        row.findings = known.filter(|_| reading.figures.is_some());
        (row.reading, row.is_being_read) = (Some((turn.began, reading)), false);
        let mut siblings = self.rows.iter().filter(|row| row.server == index);
        let server = &mut self.servers[index];
        server.lost = match error {
            Some(_) => server.lost + usize::from(!was_unreachable),
            None => 0,
        };
        server.outage = error.filter(|_| {
            server.lost >= OUTAGE_STORES || server.stores > 1 && siblings.all(Row::is_unreachable)
        });
    }

    pub(super) fn end(&mut self, turn: &Turn) {
        let mut servers = self.servers.iter_mut();
        if let Some(server) = servers.find(|server| server.name == turn.store.server) {
            server.readings = server.readings.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests;
