//! Runs a command in each store as with `--store NAME`, and prints the results together.

use std::collections::BTreeMap;
use std::time::Duration;

use outbox_core::Severity;
use outbox_operations::verdict::Check;
use serde::{Serialize, Serializer};
use uuid::Uuid;

use super::All;
use super::groups::names;
use super::report::{Judged, Report, paragraphs, problem_of};
use super::sweep::Done;
use crate::args::{Command, Dead};
use crate::commands::{Opened, lifecycle, operate, watching};
use crate::config::store_url::Location;
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::output::{Output, Printed};
use crate::store::UnsharedStore;
use crate::stores::Listing;

pub const TIMEOUT: Duration = Duration::from_secs(600);

/// What a command has found or done in one store.
pub enum Part {
    Printed(Printed, Exit),
    /// What the command names is not in this store. That is an error only if no store has it.
    Absent(Problem),
}

impl Part {
    /// Runs `command`, and keeps what it prints.
    pub async fn of(command: impl Future<Output = Result<Exit, Problem>>) -> Result<Self, Problem> {
        match Output::capture(command).await {
            (Ok(exit), printed) => Ok(Self::Printed(printed, exit)),
            (Err(problem), _) if problem.exit == Exit::NotFound => Ok(Self::Absent(problem)),
            (Err(problem), _) => Err(problem),
        }
    }
}

impl Serialize for Part {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Printed(printed, _) => printed.value.serialize(serializer),
            Self::Absent(_) => serializer.serialize_none(),
        }
    }
}

impl Judged for Part {
    fn problems(&self) -> Vec<Check> {
        let text = "the command has left out some messages, which its result names";
        let problem = || problem_of(Severity::Error, "result", text);
        Vec::from_iter((self.exit() != Exit::Ok).then(problem))
    }

    fn exit(&self) -> Exit {
        match self {
            Self::Printed(_, exit) => *exit,
            Self::Absent(_) => Exit::Ok,
        }
    }
}

/// Runs a command that only reads.
pub async fn run(command: &Command, all: &All<'_>) -> Result<Exit, Problem> {
    let (listing, sweep) = (listing(command, all).await, all.sweep("read", TIMEOUT));
    let done = sweep.run(&listing.stores, async |one, store| {
        Part::of(Box::pin(operate(command, opened(one, store, all)))).await
    });
    let exit = print(&listing, done.await, &[], all)?;
    if matches!(command, Command::Dead(Dead::Messages(_))) {
        let others = lifecycle::notes::in_shared_inboxes(all.settings, all.output).await;
        others.lines().for_each(|line| all.output.note(line));
    }
    Ok(exit)
}

pub fn opened<'a>(one: &'a Settings, store: &'a UnsharedStore, all: &All<'a>) -> Opened<'a> {
    Opened {
        settings: one,
        admin: &*store.admin,
        inbox: Some(&*store.inbox),
        output: all.output,
        all: Some(all.settings),
    }
}

/// Returns the stores. For a command on consumers it adds the inboxes that they share, each under
/// its URL.
pub async fn listing(command: &Command, all: &All<'_>) -> Listing {
    let mut listing = crate::stores::list(all.settings).await;
    let shared = match command {
        Command::Dead(Dead::Letters(_)) => {
            let delivered = watching::delivered_to(all.settings).into_iter();
            delivered.map(|(_, database)| database.clone()).collect()
        }
        Command::Lifecycle(command) if !command.starts_in_store() => {
            lifecycle::other_databases(all.settings)
        }
        _ => Vec::new(),
    };
    for database in shared {
        let at = Location::of(&database);
        let is_same = |store: &StoreSettings| Location::of(store) == at;
        if !listing.stores.values().any(is_same) {
            let flags = crate::commands::letters::selecting(&database);
            let name = flags.trim_start_matches(" --store ").replace('\'', "");
            listing.stores.insert(name, database);
        }
    }
    listing
}

#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    report: &'a Report<Part>,
    /// The IDs that no store has, as far as the stores could be read.
    #[serde(skip_serializing_if = "<[Uuid]>::is_empty")]
    unknown: &'a [Uuid],
}

/// Prints the results, and returns the exit status.
///
/// # Errors
/// If every store was read, and none has what the command names.
pub fn print(
    listing: &Listing,
    done: Vec<Done<Part>>,
    unknown: &[Uuid],
    all: &All<'_>,
) -> Result<Exit, Problem> {
    if let Some(problem) = absent_everywhere(&done).filter(|_| listing.exit.is_none()) {
        return Err(problem);
    }
    let report = &Report::new(listing, done);
    all.output.emit(&Document { report, unknown }, |_| {
        let unknown = unknown.iter().map(|id| format!("not found: {id}\n"));
        let hint = "to repeat the command for a store that has failed, add";
        let summary = unknown.collect::<String>() + &report.summary_with(hint);
        let parts = report.stores.iter();
        let parts = parts.filter_map(|entry| Some((&*entry.store, entry.result.as_ref()?)));
        paragraphs(&[texts(parts), report.problems().concat(), summary])
    })?;
    Ok(match report.exit(0) {
        Exit::Ok if !unknown.is_empty() => Exit::NotFound,
        exit => exit,
    })
}

/// Returns the longest of the errors, which has the best hint.
fn absent_everywhere(done: &[Done<Part>]) -> Option<Problem> {
    let mut texts = Vec::new();
    for one in done {
        let Ok(Part::Absent(problem)) = &one.result else {
            return None;
        };
        texts.push(&problem.text);
    }
    let text = texts.into_iter().max_by_key(|text| text.len())?;
    Some(Problem::new(Exit::NotFound, text))
}

/// Returns each text under the name of its store. Stores with the same text, such as "none", share
/// a paragraph, which comes after the others.
pub fn texts<'a>(parts: impl Iterator<Item = (&'a str, &'a Part)>) -> String {
    let mut groups: BTreeMap<String, (&str, Vec<&str>)> = BTreeMap::new();
    for (store, part) in parts {
        if let Part::Printed(Printed { text, .. }, _) = part
            && !text.is_empty()
        {
            let general = text.replace(&format!(" --store {store}`"), "`");
            let (_, stores) = groups.entry(general).or_insert((text, Vec::new()));
            stores.push(store);
        }
    }
    let mut groups = Vec::from_iter(groups);
    groups
        .iter_mut()
        .for_each(|(_, (_, stores))| stores.sort_unstable());
    groups.sort_by_key(|(_, (_, stores))| (stores.len(), stores[0]));
    let paragraph = |(general, (own, stores)): &(String, (&str, Vec<&str>))| {
        let text = if stores.len() == 1 {
            *own
        } else {
            general.as_str()
        };
        format!("{}\n{}\n", names(stores), text.trim_end())
    };
    paragraphs(&groups.iter().map(paragraph).collect::<Vec<_>>())
}
