//! `outbox failures`, `show`, `retry`, `discard`, `pause`, `resume` and `rerun`: the commands that
//! work on destinations and consumers alike. `outbox consumer rename` finds its consumer as they do.

mod change;
mod encoder;
mod inboxes;
mod list;
pub(super) mod notes;
mod plan;
mod rename;
mod report;
mod scope;
pub(super) mod show;
mod text;

use std::sync::Arc;

use outbox_core::{Admin, InboxAdmin};

use super::{Opened, ask};
use crate::args::{Consumer, Lifecycle};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::store::{IfMissing, backend, open};
pub(super) use change::Plan;
pub use encoder::Encoder;
pub(super) use inboxes::{location, other_databases};
pub(super) use plan::Request;
pub(super) use scope::Scope;

/// The database that a command starts from. A consumer's may have no outbox.
#[derive(Clone, Copy)]
pub(super) struct Start<'a> {
    pub settings: &'a Settings,
    pub admin: Option<&'a dyn Admin>,
    pub inbox: Option<&'a dyn InboxAdmin>,
    pub output: Output,
    /// As [`Opened::all`].
    pub all: Option<&'a Settings>,
}

impl<'a> From<Opened<'a>> for Start<'a> {
    fn from(opened: Opened<'a>) -> Self {
        let start = Self {
            settings: opened.settings,
            admin: Some(opened.admin),
            inbox: opened.inbox,
            output: opened.output,
            all: opened.all,
        };
        let admin = start.admin.filter(|_| !start.is_shared_inbox());
        Self { admin, ..start }
    }
}

impl<'a> Start<'a> {
    /// Returns a start without an open database.
    pub fn bare(settings: &'a Settings, output: Output) -> Self {
        Self {
            settings,
            admin: None,
            inbox: None,
            output,
            all: None,
        }
    }

    /// A command on all stores visits each inbox that they share once, under its URL.
    fn is_shared_inbox(self) -> bool {
        let name = self.settings.store_name.as_deref();
        self.all.is_some() && name.is_some_and(|name| name.contains(':'))
    }

    fn has_store_flag(self) -> bool {
        let origin = self.settings.origins.get("store.url");
        origin.is_some_and(|origin| origin == "--store")
    }
}

/// A database that need not hold an outbox.
struct Database {
    admin: Option<Arc<dyn Admin>>,
    inbox: Option<Arc<dyn InboxAdmin>>,
}

impl Database {
    async fn open(settings: &Settings) -> Result<Self, Problem> {
        let (admin, inbox) = match open(&settings.store, IfMissing::Fail).await {
            Ok(store) => (Some(store.admin), store.store.inbox_port()),
            Err(problem) if problem.exit == Exit::Schema => {
                let inbox = backend(&settings.store)?.inbox().await;
                (None, Some(inbox.map_err(|_| problem)?))
            }
            Err(problem) => return Err(problem),
        };
        Ok(Self { admin, inbox })
    }

    fn start<'a>(&'a self, settings: &'a Settings, output: Output) -> Start<'a> {
        Start {
            admin: self.admin.as_deref(),
            inbox: self.inbox.as_deref(),
            ..Start::bare(settings, output)
        }
    }
}

/// Runs a command in the configured database.
pub(super) async fn run(
    command: &Lifecycle,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let database = Database::open(settings).await?;
    run_in(command, database.start(settings, output)).await
}

/// Runs `outbox consumer rename`.
pub(super) async fn rename(
    command: &Consumer,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let database = Database::open(settings).await?;
    let scope = Scope::open(database.start(settings, output), true).await?;
    rename::run(command, &scope).await
}

/// Runs a command in an open database.
pub(super) async fn run_in(command: &Lifecycle, start: Start<'_>) -> Result<Exit, Problem> {
    let scope = &Scope::of(command, start).await?;
    match (command, Request::of(command)?) {
        (_, Some(request)) => change(&request, scope).await,
        (Lifecycle::Failures(args), _) => list::run(args, scope).await,
        (Lifecycle::Show { id }, _) => show::run(*id, scope).await,
        _ => unreachable!("every other command is a request"),
    }
}

async fn change(request: &Request<'_>, scope: &Scope<'_>) -> Result<Exit, Problem> {
    let (plan, output) = (request.plan(scope).await?, scope.start.output);
    if request.consent.dry_run {
        return plan.preview(output);
    }
    if plan.needs_consent && !request.consent.yes {
        if !output.json {
            plan.preview(output)?;
        }
        let doing = request.doing();
        ask::confirm(&doing, &format!("Proceed to {doing}?"), output)?;
    } else {
        plan.warn(output);
    }
    plan.execute(scope).await
}
