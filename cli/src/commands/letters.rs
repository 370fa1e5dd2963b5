//! `outbox dead letters`, `letter`, `redrive` and `forget`: a consumer's dead letters.
//!
//! They are in the inbox, which is in the consumer's own database: `--store` names that.

mod route;
mod text;

use chrono::Utc;
use outbox_broker_adapters::{Address, ConnectError, endpoint};
use outbox_core::InboxAdmin;
use outbox_operations::letters::redrive::{self, RedrivePlan, Redriven, Unqueued};
use outbox_operations::letters::{self, Filter, ForgetPlan, Letters, Planned};
use outbox_operations::locks::despite_locks;
use outbox_operations::{Error, ErrorKind};

use super::lifecycle::{Start, notes};
use super::{Opened, ask, groups, hints, watching};
use crate::args::{self, LetterFilter, LetterSelection, LettersList};
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::output::{Output, shell_word, thousands};
use crate::store::backend;
use crate::time::between;
use text::{human_letter, human_list, human_redriven};

/// An open inbox.
#[derive(Clone, Copy)]
pub(super) struct Inbox<'a> {
    letters: &'a dyn InboxAdmin,
    /// Its store, if it has one, is for the audit log.
    start: Start<'a>,
}

impl<'a> Inbox<'a> {
    pub fn of(opened: Opened<'a>) -> Result<Self, Problem> {
        let none = || Problem::new(Exit::Schema, "open the inbox: this store has none");
        let (letters, mut start) = (opened.inbox.ok_or_else(none)?, Start::from(opened));
        start.admin = Some(opened.admin);
        Ok(Self { letters, start })
    }

    /// Awaits a read, and warns of a lock that blocks it.
    async fn read<T>(self, read: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        despite_locks(self.letters, read, |text| tracing::warn!("{text}")).await
    }

    async fn run(self, command: &args::Letters) -> Result<Exit, Problem> {
        let (inbox, output) = (self.letters, self.start.output);
        let (selection, plan) = match command {
            args::Letters::List(args) => {
                return list(args, self).await.map(|()| Exit::Ok);
            }
            args::Letters::Show { id } => {
                let shown = self.read(letters::show(inbox, *id)).await?;
                output.emit(&shown, human_letter)?;
                return Ok(Exit::Ok);
            }
            args::Letters::Redrive(args) => (&args.selection, self.plan_redrive(args).await?),
            args::Letters::Forget {
                selection: args, ..
            } => (args, self.plan_forget(args).await?),
        };
        if plan.letters() == 0 {
            let others = notes::anywhere(self.start).await;
            output
                .note(format!("No dead letter matches. Nothing was changed\n{others}").trim_end());
        }
        if selection.consent.dry_run {
            plan.preview(output)?;
            return Ok(Exit::Ok);
        }
        if matches!(plan, Plan::Forget(_)) && selection.ids.is_empty() && !selection.consent.yes {
            let count = thousands(plan.letters());
            let doing = format!("delete {count} dead letters");
            let question = format!("Permanently delete {count} dead letters and their payloads?");
            ask::confirm(&doing, &question, output)?;
        }
        plan.execute(self).await
    }

    pub async fn plan_redrive(self, args: &args::Redrive) -> Result<Plan, Problem> {
        let plan = redrive::plan(self.letters, &selected(&args.selection)).await?;
        if !self.start.output.json {
            notes::warn_of_order(plan.reordered(self.letters).await?, self.start.output);
        }
        Ok(Plan::Redrive(plan, args.broker.clone()))
    }

    pub async fn plan_forget(self, args: &LetterSelection) -> Result<Plan, Problem> {
        Ok(Plan::Forget(
            letters::plan_forget(self.letters, &selected(args)).await?,
        ))
    }
}

/// A change of dead letters that has not been made yet.
pub(super) enum Plan {
    /// With the value of `--broker`.
    Redrive(RedrivePlan, Option<String>),
    Forget(ForgetPlan),
}

impl Plan {
    fn planned(&self) -> (Planned, &'static str) {
        match self {
            Self::Redrive(plan, _) => (plan.preview(), "redriven"),
            Self::Forget(plan) => (plan.preview(), "deleted"),
        }
    }

    pub fn letters(&self) -> u64 {
        self.planned().0.letters as u64
    }

    pub fn preview(&self, output: Output) -> Result<(), Problem> {
        let ((planned, what), count) = (self.planned(), thousands(self.letters()));
        output.emit(&planned, |_| {
            format!("{count} dead letters would be {what}")
        })
    }

    pub async fn execute(self, inbox: Inbox<'_>) -> Result<Exit, Problem> {
        let count = thousands(self.letters());
        match self {
            Self::Redrive(plan, broker) => redrive(plan, broker.as_deref(), inbox).await,
            Self::Forget(plan) => {
                if let Some(admin) = inbox.start.admin {
                    report_unaudited(plan.audit(inbox.letters, admin).await);
                }
                let forgotten = plan.execute(inbox.letters).await?;
                (inbox.start.output)
                    .emit(&forgotten, |_| format!("deleted {count} dead letters"))?;
                Ok(Exit::Ok)
            }
        }
    }
}

/// Runs one of the sub-commands in a database that need not hold an outbox.
pub async fn run(
    command: &args::Letters,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let letters = &*backend(&settings.store)?.inbox().await?;
    let admin = match command {
        args::Letters::Redrive(_) | args::Letters::Forget { .. } => {
            super::admin(settings).await.ok()
        }
        args::Letters::List(_) if !output.json => super::admin(settings).await.ok(),
        args::Letters::List(_) | args::Letters::Show { .. } => None,
    };
    let start = Start {
        inbox: Some(letters),
        admin: admin.as_deref(),
        ..Start::bare(settings, output)
    };
    let exit = Inbox { letters, start }.run(command).await?;
    for (destination, database) in watching::delivered_to(settings) {
        output.note(&format!(
            "This left out the letters of destination {destination:?}, which are in another \
             database. Hint: repeat the command with{}",
            selecting(database)
        ));
    }
    Ok(exit)
}

/// Runs one of the sub-commands in an open store.
pub(super) async fn run_in(command: &args::Letters, opened: Opened<'_>) -> Result<Exit, Problem> {
    Inbox::of(opened)?.run(command).await
}

/// Returns the flags that select the inbox in `database`, each after a space.
pub(super) fn selecting(database: &StoreSettings) -> String {
    let url = shell_word(&database.url.masked_url());
    match database.schema == StoreSettings::default().schema {
        true => format!(" --store {url}"),
        false => format!(" --store {url} --schema {}", shell_word(&database.schema)),
    }
}

/// A consumer's login may change its letters, and need not be allowed to write the audit log.
fn report_unaudited(audited: Result<(), Error>) {
    // A database with only an inbox has no audit log.
    if let Some(error) = audited
        .err()
        .filter(|error| error.kind() != ErrorKind::Schema)
    {
        let text = Problem::from(error).text;
        tracing::warn!("this change is not in the audit log: failed to {text}");
    }
}

async fn list(args: &LettersList, at: Inbox<'_>) -> Result<(), Problem> {
    let (inbox, mut filter) = (at.letters, filter(&args.filter));
    filter.applied_since = args.all;
    let completed = async |text: String| {
        if text != "none" {
            return text;
        }
        let others = notes::anywhere(at.start).await;
        notes::with_others(text, &others, "no dead letter matches")
    };
    if args.groups {
        let grouped = at.read(letters::groups(inbox, &filter)).await?;
        let act = "Hint: redrive one group with `outbox dead redrive --group GROUP`";
        let act = hints::usable(act, at.start.settings);
        let text = completed(groups::human(&[&grouped], &act)).await;
        return at.start.output.emit(&grouped, |_| text);
    }
    let listed = letters::list(inbox, &filter, args.after, args.limit as usize);
    let listed = at.read(listed).await?;
    let text = completed(human_list(&listed)).await;
    at.start.output.emit(&listed, |_| text)
}

async fn redrive(plan: RedrivePlan, broker: Option<&str>, at: Inbox<'_>) -> Result<Exit, Problem> {
    let (inbox, settings, output) = (at.letters, at.start.settings, at.start.output);
    let given = broker.map(str::parse::<Address>);
    let given = given.transpose().map_err(|error| unopened(error.into()))?;
    let given = given.filter(|given| given.scheme() != "inbox");
    if let Some(admin) = at.start.admin {
        report_unaudited(plan.audit(inbox, admin, given.is_some()).await);
    }
    let (mut done, rest) = plan.enqueue(inbox, &output.bars()).await?;
    match given {
        Some(given) => {
            for (address, plan) in routes(&given, rest, settings)? {
                let broker = async { endpoint(&address)?.broker().await };
                let broker = broker.await.map_err(unopened)?;
                done.extend(plan.execute(inbox, &*broker, &output.bars()).await?);
            }
        }
        None if rest.ids().len() > 0 => return Err(no_broker(&done, &rest)),
        None => {}
    }
    output.emit(&done, human_redriven)?;
    Ok(match done.left.is_empty() {
        true => Exit::Ok,
        false => Exit::Failed,
    })
}

fn routes(
    given: &Address,
    letters: Unqueued,
    settings: &Settings,
) -> Result<Vec<(Address, RedrivePlan)>, Problem> {
    let destinations = match settings.lacks("destination") {
        true => &[][..],
        false => &settings.destinations[..],
    };
    let routes = letters.by_route(|topic| route::route(given, topic, destinations));
    routes.map_err(|error| unopened(error.into()))
}

fn unopened(error: ConnectError) -> Problem {
    let text = format!("open the broker given by --broker: {error}");
    Problem::new((&error).into(), text)
}

fn no_broker(done: &Redriven, rest: &Unqueued) -> Problem {
    let others = match done.redriven.len() as u64 {
        0 => String::new(),
        count => format!(" ({} others were redriven)", thousands(count)),
    };
    let text = format!(
        "redrive {} dead letters: their consumers read no queue in this inbox, or this login \
         cannot add to it{others}. Hint: pass the broker that they read with --broker; or run \
         `outbox migrate`, and use a login with the operator role",
        thousands(rest.ids().len() as u64)
    );
    Problem::new(Exit::Usage, text)
}

/// A filter leaves out what was applied since: the inbox would only drop it.
fn selected(args: &LetterSelection) -> Letters {
    match args.ids.is_empty() {
        true => Letters::Matching(filter(&args.filter)),
        false => Letters::Ids(args.ids.clone()),
    }
}

fn filter(args: &LetterFilter) -> Filter {
    let mut filter = Filter::default();
    filter.consumer = args.consumer.clone();
    filter.group = args.group.clone();
    filter.topic = args.topic.clone();
    filter.error = args.error.clone();
    filter.failed_between = between(&args.failed_between, Utc::now());
    filter
}
