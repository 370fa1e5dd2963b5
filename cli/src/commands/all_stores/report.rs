//! The results of all stores as one report, with one exit status.

use std::cmp::Reverse;

use outbox_core::Severity;
use outbox_core::store_rules::finding;
use outbox_operations::verdict::{Check, State};
use serde::Serialize;

use super::groups::Groups;
use super::sweep::{Done, Failure};
pub use crate::commands::conclusion::paragraphs;
use crate::commands::verdict::lines;
use crate::exit::Exit;
use crate::output::thousands;
use crate::stores::Listing;

/// A command's result for one store.
pub trait Judged: Serialize {
    /// Returns what needs attention.
    fn problems(&self) -> Vec<Check>;

    /// Returns the exit status that the command has for this store alone.
    fn exit(&self) -> Exit {
        Exit::Ok
    }
}

/// `None`: the store has nothing that the command applies to.
impl<T: Judged> Judged for Option<T> {
    fn problems(&self) -> Vec<Check> {
        self.iter().flat_map(T::problems).collect()
    }

    fn exit(&self) -> Exit {
        self.as_ref().map_or(Exit::Ok, T::exit)
    }
}

/// What `--json` prints.
#[derive(Serialize)]
pub struct Report<T> {
    /// The worst state of any store, or of the discovery.
    state: State,
    counts: Counts,
    /// If there is one, `stores` may be incomplete.
    discovery_errors: Vec<String>,
    /// Worst first.
    pub stores: Vec<Entry<T>>,
    #[serde(skip)]
    discovery_exit: Option<Exit>,
}

#[derive(Serialize)]
struct Counts {
    ok: usize,
    warning: usize,
    unknown: usize,
    error: usize,
}

/// One store of a [`Report`].
#[derive(Serialize)]
pub struct Entry<T> {
    pub store: String,
    server: String,
    pub state: State,
    exit_code: u8,
    /// Why there is no result.
    error: Option<String>,
    /// What the command prints for this store alone.
    pub result: Option<T>,
    #[serde(skip)]
    exit: Exit,
    #[serde(skip)]
    problems: Vec<Check>,
    #[serde(skip)]
    is_outage: bool,
}

impl<T: Judged> From<Done<T>> for Entry<T> {
    fn from(done: Done<T>) -> Self {
        let (exit, problems) = match &done.result {
            Ok(result) => (result.exit(), result.problems()),
            Err(Failure { problem, .. }) => {
                let text = format!("failed to {}", problem.text);
                let check = problem_of(Severity::Error, problem.exit.word(), &text);
                (problem.exit, vec![check])
            }
        };
        let failure = done.result.as_ref().err();
        Self {
            store: done.store,
            server: done.server,
            state: problems.iter().map(|c| c.state).max().unwrap_or(State::Ok),
            exit_code: exit.code(),
            error: failure.map(|failure| failure.problem.text.clone()),
            is_outage: failure.is_some_and(|failure| failure.is_outage),
            result: done.result.ok(),
            exit,
            problems,
        }
    }
}

/// Returns a failed check from a text that may end with a hint.
pub fn problem_of(severity: Severity, check: &str, text: &str) -> Check {
    let split = text.split_once(". Hint: ");
    let (text, hint) = split.or(text.split_once(". Cure: ")).unwrap_or((text, ""));
    finding(check, text, Some((severity, hint.to_owned()))).into()
}

impl<T: Judged> Report<T> {
    pub fn new(listing: &Listing, done: Vec<Done<T>>) -> Self {
        let mut stores: Vec<Entry<T>> = done.into_iter().map(Entry::from).collect();
        stores.sort_by_cached_key(|entry| (Reverse(entry.state), entry.store.clone()));
        let count = |state| stores.iter().filter(|entry| entry.state == state).count();
        Self {
            state: match stores.first() {
                _ if listing.exit.is_some() => State::Error,
                Some(worst) => worst.state,
                None => State::Warning,
            },
            counts: Counts {
                ok: count(State::Ok),
                warning: count(State::Warning),
                unknown: count(State::Unknown),
                error: count(State::Error),
            },
            discovery_errors: listing.problems.clone(),
            discovery_exit: listing.exit,
            stores,
        }
    }

    /// Returns the result of each store that has one.
    pub fn results(&self) -> impl Iterator<Item = &T> {
        self.stores.iter().filter_map(|entry| entry.result.as_ref())
    }

    fn failed(&self) -> impl Iterator<Item = &Entry<T>> {
        self.stores.iter().filter(|entry| entry.exit != Exit::Ok)
    }

    /// Returns the status that all failures share, or else [`Exit::Failed`]. Up to `allowed` failed
    /// stores do not count if another one succeeded. A failed discovery always counts.
    pub fn exit(&self, allowed: usize) -> Exit {
        let failed = self.failed().count();
        let is_allowed = failed <= allowed && failed < self.stores.len();
        let exits = self.failed().filter(|_| !is_allowed).map(|one| one.exit);
        let exits = exits.chain(self.discovery_exit);
        let shared = exits.reduce(|a, b| if a == b { a } else { Exit::Failed });
        shared.unwrap_or(Exit::Ok)
    }

    /// Returns the discovery's problems, and then the stores' problems, worst first.
    pub fn problems(&self) -> Vec<String> {
        self.problems_as(lines, "         ")
    }

    /// Like [`Self::problems`]. `lines` shows one, and its stores follow after `indent`.
    pub fn problems_as(&self, lines: fn(&Check) -> String, indent: &str) -> Vec<String> {
        let mut groups = Groups::default();
        for entry in &self.stores {
            let outage = entry.is_outage.then_some(entry.server.as_str());
            for check in &entry.problems {
                groups.add(&entry.store, check, outage);
            }
        }
        let errors = self.discovery_errors.iter();
        let errors = errors.map(|text| lines(&problem_of(Severity::Error, "discovery", text)));
        errors.chain(groups.texts(lines, indent)).collect()
    }

    /// Returns the number of stores in each state, and how to continue after a failure.
    pub fn summary(&self) -> String {
        self.summary_with("the command is safe to repeat. To run it for one store, add")
    }

    /// Like [`Self::summary`]. `hint` comes before the flag that selects a failed store.
    pub fn summary_with(&self, hint: &str) -> String {
        let counts = [
            (self.counts.ok, "ok"),
            (self.counts.warning, "with a warning"),
            (self.counts.unknown, "unknown"),
            (self.counts.error, "with an error"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let counts = counts.map(|(count, what)| format!("{} {what}", thousands(*count as u64)));
        let counts = counts.collect::<Vec<_>>().join(", ");
        let mut text = match self.stores.len() {
            0 => "0 stores\n".to_owned(),
            all => format!("{}: {counts}\n", stores(all)),
        };
        if self.discovery_exit.is_some() && !self.stores.is_empty() {
            text.push_str("discovery had errors, so stores may be missing from this report\n");
        }
        if let Some(Entry { store, .. }) = self.failed().next() {
            text.push_str(&format!("Hint: {hint} --store {store}\n"));
        }
        text
    }
}

/// Returns "1 store" or "1,000 stores".
pub fn stores(count: usize) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} store{plural}", thousands(count as u64))
}
