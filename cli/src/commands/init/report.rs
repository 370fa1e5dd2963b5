//! What `outbox init` prints.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;

use super::file::{Action, Plan, Written};
use super::roles::Grant;
use super::test_message::Tested;
use super::topics;
use crate::config::DEFAULT_FILE;
use crate::exit::Exit;
use crate::output::shell_word;

#[derive(Debug, Serialize)]
pub struct Report {
    /// Whether `outbox relay` can start now.
    pub ready: bool,
    /// The store, without its password.
    store: String,
    /// `None` if this login did not migrate the schema.
    pub schema_version: Option<u32>,
    /// Whether this run has protected the unsent messages, as `outbox protect` does.
    pub protected: bool,
    /// The connected login, if it needs no roles.
    pub owner: Option<String>,
    pub grants: Vec<Grant>,
    /// The SQL that is left for a superuser.
    pub superuser_script: Option<String>,
    destinations: Vec<Destination>,
    /// `None` if init stopped before it came to the file.
    pub file: Option<Written>,
    pub test_messages: Vec<Tested>,
    pub warnings: Vec<String>,
    /// The next step.
    next: String,
    #[serde(skip)]
    relay_command: String,
    /// The destination that was added to an existing file.
    #[serde(skip)]
    added: Option<String>,
}

#[derive(Debug, Serialize)]
struct Destination {
    name: String,
    topics: Vec<String>,
    /// Without secrets.
    broker: String,
}

impl Report {
    pub fn new(plan: &Plan) -> Self {
        let destination = |d: &outbox_core::Destination| Destination {
            name: d.name.clone(),
            topics: d.patterns.iter().map(|p| p.as_str().to_owned()).collect(),
            broker: d.broker.clone(),
        };
        let destinations = plan.settings.destinations.iter();
        Self {
            ready: false,
            store: crate::send::store_name(&plan.settings.store),
            schema_version: None,
            protected: false,
            owner: None,
            grants: Vec::new(),
            superuser_script: None,
            destinations: destinations.map(|d| destination(&d.destination)).collect(),
            file: None,
            test_messages: Vec::new(),
            warnings: Vec::new(),
            next: String::new(),
            added: plan.addition.as_ref().map(|added| added.name.clone()),
            relay_command: match plan.path == Path::new(DEFAULT_FILE) {
                true => "outbox relay".to_owned(),
                false => format!(
                    "outbox relay --config {}",
                    shell_word(&plan.path.to_string_lossy())
                ),
            },
        }
    }

    /// Decides the next step and the exit status.
    pub fn finish(&mut self) -> Exit {
        let mut relay = format!("start the relay with `{}`", self.relay_command);
        if self.added.is_some() {
            relay += ", or send SIGHUP to the running ones";
        }
        let script = "have a superuser run the script";
        let (next, exit) = if self.file.is_none() {
            (format!("{script}, then repeat this command"), Exit::Refused)
        } else if !self.ready {
            (format!("{script}, then {relay}"), Exit::Refused)
        } else if self.test_messages.iter().any(|tested| !tested.confirmed) {
            let next = "fix the test message's error, then repeat this command";
            (next.to_owned(), Exit::Failed)
        } else if self.has_pending_grants() {
            (format!("{script}, and {relay}"), Exit::Ok)
        } else {
            (relay, Exit::Ok)
        };
        self.next = next;
        exit
    }

    fn has_pending_grants(&self) -> bool {
        self.grants.iter().any(|grant| !grant.granted)
    }
}

pub fn human(report: &Report) -> String {
    let mut lines = vec![("Store", report.store.clone())];
    let schema = match (report.schema_version, &report.file) {
        (Some(version), _) => format!("at version {version}"),
        (None, Some(_)) => "already installed by another role".to_owned(),
        (None, None) => "missing or hidden, and this login cannot create it".to_owned(),
    };
    lines.push(("Schema", schema));
    if report.protected {
        lines.push(("Schema", "rejects a DELETE of unsent messages".to_owned()));
    }
    lines.extend(roles(report).into_iter().map(|line| ("Roles", line)));
    for d in &report.destinations {
        let topics = match d.topics.join(", ").as_str() {
            "*" => "all topics".to_owned(),
            topics => topics.to_owned(),
        };
        let line = format!("{} (destination {:?}, {topics})", d.broker, d.name);
        lines.push(("Broker", line));
    }
    let config = report.file.iter().flat_map(file);
    lines.extend(config.map(|line| ("Config", line)));
    let tests = report.test_messages.iter().flat_map(test_message);
    lines.extend(tests.map(|line| ("Test", line)));

    let (mut text, mut previous) = (String::new(), "");
    for (label, line) in lines {
        let shown = if label == previous { "" } else { label };
        text += &format!("{shown:8}{line}\n");
        previous = label;
    }
    for warning in &report.warnings {
        text += &format!("\nWarning: {warning}\n");
    }
    let brokers = report.destinations.iter().map(|d| d.broker.as_str());
    let mut notes: Vec<_> = brokers.filter_map(topics::note).collect();
    notes.dedup();
    for note in notes {
        text += &format!("\n{note}\n");
    }
    if let Some(name) = report
        .added
        .as_ref()
        .filter(|_| report.test_messages.is_empty())
    {
        text += &format!(
            "\nDestination {name:?} will also get the earlier messages that the store retains. To \
             skip them, first add `start = \"end\"` to it.\n"
        );
    }
    // The roles are optional until another login needs one.
    let is_needed = !report.ready || report.has_pending_grants();
    if let Some(script) = report.superuser_script.as_ref().filter(|_| is_needed) {
        text += &format!("\nThis login lacks the privileges for these steps.\n\n{script}");
    }
    format!("{text}\nNext: {}.", report.next)
}

fn roles(report: &Report) -> Vec<String> {
    let mut by_login: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for grant in &report.grants {
        let roles = by_login.entry((&grant.login, grant.granted)).or_default();
        roles.push(grant.role.as_str());
    }
    let owner = report.owner.iter();
    let owner = owner.map(|login| format!("{login} can enqueue, consume, relay and operate"));
    let others = by_login.into_iter().map(|((login, granted), roles)| {
        let verb = if granted { "has" } else { "still needs" };
        format!("{login} {verb} {}", roles.join(", "))
    });
    owner.chain(others).collect()
}

fn file(written: &Written) -> Vec<String> {
    let path = &written.path;
    let mut lines = vec![match written.action {
        Action::Created => format!("wrote {path}"),
        Action::Replaced => format!("replaced {path}"),
        Action::Extended => format!("added a destination to {path}"),
        Action::Unchanged => format!("{path} is unchanged"),
    }];
    if !written.variables.is_empty() {
        let variables = written.variables.join(" and ");
        lines.push(format!("it reads {variables} from the environment"));
    }
    let secret = |file| format!("it reads a secret URL from {file} (mode 0600)");
    lines.extend(written.secret_files.iter().map(secret));
    lines
}

fn test_message(tested: &Tested) -> Vec<String> {
    let mut lines: Vec<_> = (tested.created.iter())
        .map(|target| format!("created {target}"))
        .collect();
    let (id, topic, name) = (tested.id, &tested.topic, &tested.destination);
    lines.push(format!("enqueued message {id} with topic {topic:?}"));
    let broker = format!("the broker of {name:?}");
    lines.push(match (&tested.read_back, &tested.problem) {
        (Some(payload), _) => format!("read it back from {broker}: {payload}"),
        (None, None) => format!("{broker} confirmed it"),
        (None, Some(problem)) if tested.confirmed => {
            format!("{broker} confirmed it, but reading it back failed: {problem}")
        }
        (None, Some(problem)) => format!("FAILED to deliver it to {name:?}: {problem}"),
    });
    lines
}
