//! What `outbox relay --once` prints, and its exit code.

use outbox_core::{Count, Destination, Figure, Reading, StoreError, Visit};
use outbox_relay::Drained;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use crate::commands::hints;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::line;

/// The text has a line for at most this many stores.
const STORES_SHOWN: usize = 20;

#[derive(Debug, Serialize)]
pub struct Summary {
    /// Summed over the stores and destinations.
    sent: u64,
    /// Any store has one.
    backlog: bool,
    #[serde(flatten)]
    waiting: Waiting,
    stores: Vec<StoreSummary>,
    /// The problems of discovery.
    problems: Vec<String>,
    #[serde(skip)]
    discovery_exit: Option<Exit>,
}

#[derive(Debug, Default, Serialize)]
pub struct StoreSummary {
    /// Null for a single store without a name.
    name: Option<String>,
    sent: u64,
    /// Messages wait that the run should have sent.
    pub backlog: bool,
    #[serde(flatten)]
    waiting: Waiting,
    #[serde(flatten)]
    pub kept: Kept,
    /// Completes "failed to".
    problem: Option<String>,
    #[serde(skip)]
    exit: Option<Exit>,
}

/// What waits at the destinations that are not paused, if it was counted.
#[derive(Clone, Copy, Debug, Default)]
struct Waiting(Option<Count>);

impl Serialize for Waiting {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(Some(2))?;
        fields.serialize_entry("waiting", &self.0.map(|count| count.value))?;
        fields.serialize_entry("waiting_exact", &self.0.is_some_and(|count| count.is_exact))?;
        fields.end()
    }
}

impl Waiting {
    /// Returns the end of a sentence about a backlog.
    fn human(self) -> String {
        let count = self.0.filter(|count| count.value > 0);
        count.map_or_else(String::new, |count| format!(" ({count} waiting)"))
    }
}

/// Messages that stay in a store, but are no backlog.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Kept {
    has_scheduled: bool,
    dead: u64,
    /// `dead` is estimated or capped.
    dead_estimated: bool,
    /// The names of the paused destinations.
    paused: Vec<String>,
}

impl Kept {
    /// Returns what `visit` has found at `destinations`.
    pub fn visited(visit: &Visit, destinations: &[Destination]) -> Self {
        let mut kept = Self::default();
        for found in &visit.destinations {
            let name = &found.destination.name;
            if destinations.iter().any(|ours| ours.name == *name) {
                // A retry is due at some time too.
                let has_scheduled = found.due_in.is_some() && !found.has_waiting;
                let dead = Count::new(found.dead, found.is_dead_exact());
                kept.add(name, found.paused, has_scheduled, dead);
            }
        }
        kept
    }

    fn add(&mut self, destination: &str, is_paused: bool, has_scheduled: bool, dead: Count) {
        self.has_scheduled |= has_scheduled;
        self.dead += dead.value;
        self.dead_estimated |= !dead.is_exact;
        self.paused
            .extend(is_paused.then(|| destination.to_owned()));
    }
}

impl StoreSummary {
    pub fn new(name: Option<String>, result: Result<Drained, StoreError>) -> Self {
        let mut summary = Self {
            name,
            ..Self::default()
        };
        match result {
            Ok(drained) => {
                (summary.sent, summary.backlog) = (drained.sent, drained.has_backlog);
                summary.waiting = Waiting(drained.waiting);
                if let Some(text) = drained.stopped {
                    summary.fail(Problem::new(Exit::Refused, text));
                }
            }
            Err(error) => summary.fail(error.into()),
        }
        summary
    }

    /// Records the first problem.
    pub fn fail(&mut self, problem: Problem) {
        self.exit.get_or_insert(problem.exit);
        self.problem.get_or_insert(match &self.name {
            Some(name) => hints::with_store(&problem.text, name),
            None => problem.text,
        });
    }

    /// Adds the figures of the configured destinations.
    pub fn add_reading(&mut self, reading: &Reading, settings: &Settings) {
        let mut waiting = Count::default();
        for (found, tally) in reading.destinations() {
            if (settings.destinations.iter()).any(|ours| ours.destination.name == found.name) {
                if !found.paused {
                    self.backlog |= tally.retrying + tally.parked + tally.resending > 0;
                    waiting = waiting + tally.count();
                }
                let dead = tally.get(Figure::Dead);
                (self.kept).add(&found.name, found.paused, found.scheduled > 0, dead);
            }
        }
        self.waiting = Waiting(Some(waiting));
    }

    /// Returns `None` if there is nothing to report.
    fn human(&self) -> Option<String> {
        let kept = &self.kept;
        let mut notes = Vec::new();
        notes.extend(
            (self.backlog && self.name.is_some())
                .then(|| format!("backlog{}", self.waiting.human())),
        );
        notes.extend(kept.has_scheduled.then(|| "scheduled messages".to_owned()));
        let dead = Count::new(kept.dead, !kept.dead_estimated);
        notes.extend((kept.dead > 0).then(|| format!("{dead} dead")));
        notes.extend(kept.paused.iter().map(|name| format!("{name} is paused")));
        notes.extend(
            self.problem
                .iter()
                .map(|p| format!("FAILED to {}", line(p))),
        );
        let name = self.name.as_deref().unwrap_or("store");
        (!notes.is_empty()).then(|| format!("{name}: {}", notes.join("; ")))
    }
}

impl Summary {
    pub fn new(
        stores: Vec<StoreSummary>,
        problems: Vec<String>,
        discovery_exit: Option<Exit>,
    ) -> Self {
        Self {
            sent: stores.iter().map(|store| store.sent).sum(),
            backlog: stores.iter().any(|store| store.backlog),
            waiting: Waiting(stores.iter().map(|store| store.waiting.0).sum()),
            stores,
            problems,
            discovery_exit,
        }
    }

    /// A failure comes before a backlog.
    pub fn exit(&self) -> Exit {
        let failed = self.stores.iter().find_map(|store| store.exit);
        let backlog = self.backlog.then_some(Exit::Backlog);
        (failed.or(self.discovery_exit).or(backlog)).unwrap_or(Exit::Ok)
    }

    /// Returns where to find the cause, if the run has left a backlog or dead messages.
    pub fn hint(&self) -> Option<&'static str> {
        let has_dead = self.stores.iter().any(|store| store.kept.dead > 0);
        (self.backlog || has_dead).then_some(
            "Hint: `outbox status` shows why messages wait, and `outbox failures` their errors",
        )
    }

    pub fn human(&self) -> String {
        let plural = if self.sent == 1 { "" } else { "s" };
        let mut first = format!("sent {} message{plural}", self.sent);
        if self.stores.len() != 1 {
            first += &format!(" from {} stores", self.stores.len());
        }
        first += match self.exit() {
            Exit::Ok => "; no backlog",
            Exit::Backlog => "; a backlog remains",
            _ => "; not everything was delivered",
        };
        if self.backlog {
            first += &self.waiting.human();
        }
        let mut worst_first: Vec<_> = self.stores.iter().collect();
        worst_first.sort_by_key(|store| (store.exit.is_none(), !store.backlog));
        let mut notes = worst_first.into_iter().filter_map(StoreSummary::human);
        let mut lines = vec![first];
        lines.extend(self.problems.iter().cloned());
        lines.extend(notes.by_ref().take(STORES_SHOWN));
        let more = notes.count();
        lines.extend((more > 0).then(|| format!("and {more} more stores; --json lists all")));
        lines.join("\n")
    }
}
