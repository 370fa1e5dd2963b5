//! The commands, one a file: each opens what it needs, does one thing, and prints it.

mod adopt;
mod ask;
mod audit;
mod broker;
mod completions;
mod config_check;
#[path = "../../../operations/src/dead/mod.rs"]
mod dead;
#[path = "../../../operations/src/destination.rs"]
mod destination;
#[path = "../../../operations/src/difference.rs"]
mod difference;
#[path = "../../../operations/src/doctor.rs"]
mod doctor;
mod drain;
mod group;
mod health;
#[path = "../../../operations/src/letters/mod.rs"]
mod letters;
mod log;
mod migrate;
mod publisher;
mod reconcile;
mod relay;
mod remote;
#[path = "../../../operations/src/resend.rs"]
mod resend;
mod status;
mod topic;
#[path = "../../../operations/src/unrouted.rs"]
mod unrouted;
mod watching;

use std::collections::BTreeSet;

use outbox_core::{Admin, RequestAction, Selection};
use serde::Serialize;
use uuid::Uuid;

use crate::args::{Command, Config, Dead};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, thousands};
use crate::send;
use crate::signals;
use crate::store::{IfMissing, open};

/// Runs one command to its end.
pub async fn run(command: &Command, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    if !command.finishes() {
        signals::end_at_once(output)?;
    }
    match command {
        // Runs outside of this runtime, which is one that it must be able to kill.
        Command::Demo(demo) => crate::demo::run(demo, settings, output),
        Command::Config(Config::Check(args)) => config_check::run(args, settings, output).await,
        Command::Relay(_) => relay::run(settings, output).await,
        Command::Broker(_) => broker::run(settings, output).await,
        Command::Topic(args) => topic::run(args, settings, output).await,
        Command::Group(args) => group::run(args, settings, output).await,
        Command::Publisher(args) => publisher::run(args, settings, output).await,
        Command::Migrate(args) => migrate::run(args, settings, output).await,
        Command::Send(args) => {
            let store = open(&settings.store, IfMissing::Create).await?;
            send::run(args, &*store.admin, output).await
        }
        Command::Status => status::run(&*admin(settings).await?, output).await,
        Command::Dead(Dead::Messages(dead)) => {
            dead::run(dead, &*admin(settings).await?, settings, output).await
        }
        Command::Dead(Dead::Letters(letters)) => letters::run(letters, settings, output).await,
        Command::Resend(args) => resend::run(args, &*admin(settings).await?, output).await,
        Command::Reconcile(args) => reconcile::run(args, settings, output).await,
        Command::Destination(args) => {
            destination::run(args, &*admin(settings).await?, output).await
        }
        Command::Unrouted(args) => unrouted::run(args, &*admin(settings).await?, output).await,
        Command::Audit(args) => audit::run(args, &*admin(settings).await?, output).await,
        Command::Adopt(args) => adopt::run(args, &*admin(settings).await?, output).await,
        Command::Log(command) => log::run(command, settings, output),
        Command::Doctor => doctor::run(settings, output).await,
        Command::Health(args) => health::run(args, settings, output).await,
        Command::Completions(args) => completions::run(args, output),
    }
}

async fn admin(settings: &Settings) -> Result<std::sync::Arc<dyn Admin>, Problem> {
    Ok(open(&settings.store, IfMissing::Fail).await?.admin)
}

/// What an operator asked for, for `--json`.
#[derive(Debug, Serialize)]
struct Requested {
    destination: String,
    action: RequestAction,
    /// How many messages the request names.
    messages: u64,
    /// Nothing was requested.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
    /// The relay has come to all of them.
    #[serde(skip)]
    done: bool,
    /// Those that were named and are not there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unknown: Vec<Uuid>,
}

impl Requested {
    /// # Errors
    /// When it names no message.
    fn new(destination: &str, action: RequestAction, messages: u64) -> Result<Self, Problem> {
        if messages == 0 {
            let text = format!(
                "{} at {destination:?}: no message matches. `outbox dead list` shows what there is",
                action.as_str()
            );
            return Err(Problem::new(Exit::NotFound, text));
        }
        Ok(Self {
            destination: destination.to_owned(),
            action,
            messages,
            dry_run: false,
            done: false,
            unknown: Vec::new(),
        })
    }

    fn tell(&self, output: Output) -> Result<Exit, Problem> {
        output.emit(self, |r| {
            let (action, messages) = (r.action.as_str(), thousands(r.messages));
            let said = match (r.dry_run, r.done) {
                (true, _) => format!("{action} would name {messages} messages at {}", r.destination),
                (_, true) => format!("{action} of {messages} messages at {} is done", r.destination),
                _ => format!(
                    "{action} of {messages} messages at {} is requested; the relay that leads it does it at once, unless it is paused",
                    r.destination
                ),
            };
            let unknown = r.unknown.iter().map(|id| format!("\nnot there: {id}"));
            unknown.fold(said, |said, line| said + &line)
        })?;
        Ok(match self.unknown.is_empty() {
            true => Exit::Ok,
            false => Exit::NotFound,
        })
    }
}

/// Which of the ids that `selection` names it does not find.
async fn unknown(
    admin: &dyn Admin,
    destination: &str,
    selection: &Selection,
) -> Result<Vec<Uuid>, Problem> {
    type Select = fn(Vec<Uuid>) -> Selection;
    let (ids, select): (_, Select) = match selection {
        Selection::Ids(ids) => (ids, Selection::Ids),
        Selection::Open(ids) => (ids, Selection::Open),
        _ => return Ok(Vec::new()),
    };
    let ids: BTreeSet<Uuid> = ids.iter().copied().collect();
    let (mut parts, mut unknown) = (vec![Vec::from_iter(ids)], Vec::new());
    while let Some(mut part) = parts.pop() {
        let found = admin.count(destination, &select(part.clone())).await?;
        if found == 0 {
            unknown.append(&mut part);
        } else if found < part.len() as u64 {
            let other = part.split_off(part.len() / 2);
            parts.extend([other, part]);
        }
    }
    Ok(unknown)
}
