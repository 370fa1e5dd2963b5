//! Which commands change a store, and how each is planned and executed in one of several.

use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::RequestAction;
use outbox_operations::resend::ResendPlan;
use outbox_operations::{self as operations, Error};
use uuid::Uuid;

use super::each::TIMEOUT;
use super::needs_one_store;
use crate::args::{
    self, Command, Consent, Dead, DeadMessages, Dedup, Destination, Everywhere, LetterSelection,
    Letters, Lifecycle, Timer, Unrouted,
};
use crate::commands::dead::planned::{self, Repair};
use crate::commands::lifecycle::{self, Request, Scope, notes};
use crate::commands::{Opened, adopt, destination, letters, operate, resend};
use crate::exit::{Exit, Problem};

/// `resend --wait` lasts as long as its relay needs.
const WAIT_TIMEOUT: Duration = Duration::from_hours(24);

const YES: Consent = Consent {
    yes: true,
    dry_run: false,
};
const DRY_RUN: Consent = Consent {
    yes: false,
    dry_run: true,
};

/// A command that changes stores.
pub struct Change<'a> {
    /// Completes "failed to".
    pub doing: String,
    pub consent: Consent,
    pub has_dry_run: bool,
    /// The messages that it names, each once.
    pub ids: Vec<Uuid>,
    kind: Kind<'a>,
}

enum Kind<'a> {
    Lifecycle(Request<'a>),
    Repair(Repair<'a>),
    /// With the end of its time range, which is the same for all stores.
    Resend(&'a args::Resend, DateTime<Utc>),
    Redrive(&'a args::Redrive),
    Forget(&'a LetterSelection),
    Remove(&'a str),
    Adopt,
    /// It applies to the stores that have this.
    Plain(Needs<'a>),
}

enum Needs<'a> {
    Nothing,
    Destination(&'a str),
    Timer(&'a str),
    Unrouted(&'a str),
}

/// What one store does after the confirmation.
pub enum Plan<'a> {
    Lifecycle(&'a Lifecycle, lifecycle::Plan),
    Repair(Repair<'a>, Box<planned::Plan>),
    Resend(&'a args::Resend, Box<ResendPlan>),
    Letters(letters::Plan),
    Remove(&'a str),
    Adopt,
    /// The command itself, which asks nothing.
    Plain,
}

/// Returns the change that `command` makes, or `None` if it only reads.
///
/// # Errors
/// If it needs one store.
pub fn change_of(command: &Command) -> Result<Option<Change<'_>>, Problem> {
    let plain = |doing: String, everywhere: &Everywhere, needs| Change {
        has_dry_run: false,
        ..Change::new(doing, &consent(everywhere, false), Kind::Plain(needs))
    };
    Ok(Some(match command {
        Command::Lifecycle(command) => return of_lifecycle(command),
        Command::Dead(Dead::Messages(dead)) => return of_dead(dead),
        Command::Dead(Dead::Letters(letters)) => return of_letters(letters),
        Command::Resend(args) if args.cancel => {
            let (name, yes) = (&args.destination, args.consent.yes);
            let doing = format!("cancel the resends to {name:?}");
            plain(doing, &Everywhere { yes }, Needs::Destination(name))
        }
        Command::Resend(args) => {
            let doing = format!("resend messages to {:?}", args.destination);
            let ids = resend::named_ids(&args.ids, &args.file)?;
            // No ID would mean no selection.
            if ids.is_empty() && args.since.is_none() {
                let (action, destination) = (RequestAction::Resend, args.destination.clone());
                return Err(Error::NoMatch {
                    action,
                    destination,
                }
                .into());
            }
            Change::new(doing, &args.consent, Kind::Resend(args, Utc::now())).naming(ids)
        }
        Command::Destination(Destination::Pause { name, everywhere }) => plain(
            format!("pause destination {name:?}"),
            everywhere,
            Needs::Destination(name),
        ),
        Command::Destination(Destination::Resume { name, everywhere }) => plain(
            format!("resume destination {name:?}"),
            everywhere,
            Needs::Destination(name),
        ),
        Command::Destination(Destination::Rename {
            old, everywhere, ..
        }) => plain(
            format!("rename destination {old:?}"),
            everywhere,
            Needs::Destination(old),
        ),
        Command::Destination(Destination::Apply {
            name, everywhere, ..
        }) => plain(
            format!("apply a relay's settings to destination {name:?}"),
            everywhere,
            Needs::Nothing,
        ),
        Command::Destination(Destination::CatchUp {
            name, everywhere, ..
        }) => plain(
            format!("settle the skipped messages of destination {name:?}"),
            everywhere,
            Needs::Destination(name),
        ),
        Command::Destination(Destination::Remove {
            name,
            consent,
            all_stores,
        }) => {
            check_meant(consent, *all_stores)?;
            Change::new(
                format!("remove destination {name:?}"),
                consent,
                Kind::Remove(name),
            )
        }
        Command::Unrouted(Unrouted::Resend {
            topic, everywhere, ..
        }) => {
            let doing = format!("deliver the unrouted messages of {topic:?}");
            plain(doing, everywhere, Needs::Unrouted(topic))
        }
        Command::Unrouted(Unrouted::Forget { topic, everywhere }) => {
            let doing = format!("dismiss the unrouted messages of {topic:?}");
            plain(doing, everywhere, Needs::Unrouted(topic))
        }
        Command::Timer(Timer::Set(set)) => plain(
            format!("set timer {:?}", set.name),
            &set.everywhere,
            Needs::Nothing,
        ),
        Command::Timer(Timer::Cancel { name, everywhere }) => plain(
            format!("cancel timer {name:?}"),
            everywhere,
            Needs::Timer(name),
        ),
        Command::Dedup(Dedup::Release { held, everywhere }) => plain(
            format!("free the key {:?}", held.key),
            everywhere,
            Needs::Nothing,
        ),
        Command::Protect(args) => {
            let doing = if args.remove {
                "stop protecting"
            } else {
                "protect"
            };
            plain(
                format!("{doing} unsent messages"),
                &args.everywhere,
                Needs::Nothing,
            )
        }
        Command::PayloadLimit(args) if args.size.is_some() => plain(
            "set the payload limit".to_owned(),
            &args.everywhere,
            Needs::Nothing,
        ),
        Command::Adopt(consent) => Change::new("adopt the copies".to_owned(), consent, Kind::Adopt),
        Command::Audit(_) => return Err(needs_one_store("audit")),
        Command::PayloadLimit(_)
        | Command::Destination(Destination::List)
        | Command::Unrouted(Unrouted::List)
        | Command::Timer(Timer::List { .. } | Timer::Show { .. })
        | Command::Dedup(Dedup::Show(_)) => return Ok(None),
        Command::Send(_) => return Err(needs_one_store("send")),
        Command::Capture(_) => return Err(needs_one_store("capture")),
        _ => return Err(needs_one_store("this command")),
    }))
}

/// A script that forgets `--store` must not delete the data of every tenant unseen.
fn check_meant(consent: &Consent, all_stores: bool) -> Result<(), Problem> {
    if !consent.yes || consent.dry_run || all_stores {
        return Ok(());
    }
    let text = "choose a store: the configuration has several, and this change cannot be undone. \
                Hint: pass --store NAME for one store, or --all-stores";
    Err(Problem::new(Exit::Usage, text))
}

fn consent(everywhere: &Everywhere, dry_run: bool) -> Consent {
    let yes = everywhere.yes;
    Consent { yes, dry_run }
}

fn of_lifecycle(command: &Lifecycle) -> Result<Option<Change<'_>>, Problem> {
    if let Lifecycle::Discard { repair, all_stores } = command {
        check_meant(&repair.consent, *all_stores || !repair.ids.is_empty())?;
    }
    Ok(Request::of(command)?.map(|request| {
        let (ids, consent) = (request.ids.clone(), request.consent.clone());
        Change {
            has_dry_run: request.selects_messages(),
            ..Change::new(request.doing(), &consent, Kind::Lifecycle(request)).naming(ids)
        }
    }))
}

fn of_dead(command: &DeadMessages) -> Result<Option<Change<'_>>, Problem> {
    if let Some(repair) = Repair::of(command) {
        let (destination, ids, consent) = repair.arguments();
        let doing = format!("{} messages at {destination:?}", repair.verb());
        return Ok(Some(
            Change::new(doing, &consent, Kind::Repair(repair)).naming(ids.to_vec()),
        ));
    }
    match command {
        DeadMessages::List(args) if args.after.is_some() => Err(needs_one_store("--after")),
        DeadMessages::Edit(args) if !args.trial => {
            Err(needs_one_store("`dead edit` without --patch"))
        }
        // A failed trial must stop everything else.
        DeadMessages::Resend(_) | DeadMessages::Edit(_) => Err(needs_one_store("--trial")),
        _ => Ok(None),
    }
}

fn of_letters(command: &Letters) -> Result<Option<Change<'_>>, Problem> {
    // Each inbox numbers its own letters.
    let by_number = || {
        let text = "choose a store: the configuration has several, and each inbox numbers its own \
                    dead letters. Hint: pass --store NAME, or --store URL for a shared inbox. \
                    `outbox dead letters` shows which";
        Err(Problem::new(Exit::Usage, text))
    };
    let (doing, selection, kind) = match command {
        Letters::List(args) if args.after != 0 => return Err(needs_one_store("--after")),
        Letters::List(_) => return Ok(None),
        Letters::Show { .. } => return by_number(),
        Letters::Redrive(args) => ("redrive dead letters", &args.selection, Kind::Redrive(args)),
        Letters::Forget {
            selection,
            all_stores,
        } => {
            check_meant(&selection.consent, *all_stores || !selection.ids.is_empty())?;
            ("delete dead letters", selection, Kind::Forget(selection))
        }
    };
    match selection.ids.is_empty() {
        true => Ok(Some(Change::new(
            doing.to_owned(),
            &selection.consent,
            kind,
        ))),
        false => by_number(),
    }
}

impl<'a> Change<'a> {
    fn new(doing: String, consent: &Consent, kind: Kind<'a>) -> Self {
        Self {
            doing,
            consent: consent.clone(),
            has_dry_run: true,
            ids: Vec::new(),
            kind,
        }
    }

    fn naming(self, mut ids: Vec<Uuid>) -> Self {
        ids.sort_unstable();
        ids.dedup();
        Self { ids, ..self }
    }

    /// Returns the destination of the messages that it may name.
    pub fn destination(&self) -> Option<&'a str> {
        match self.kind {
            Kind::Repair(repair) => Some(repair.arguments().0),
            Kind::Resend(args, _) => Some(&args.destination),
            _ => None,
        }
    }

    /// Returns how long the execution may take in one store.
    pub fn timeout(&self) -> Duration {
        match self.kind {
            Kind::Resend(args, _) if args.wait => WAIT_TIMEOUT,
            _ => TIMEOUT,
        }
    }

    /// Two redrives through one broker would collide.
    pub fn stores_at_once(&self) -> usize {
        match self.kind {
            Kind::Redrive(args) if args.broker.is_some() => 1,
            _ => usize::MAX,
        }
    }

    /// Prints what would change in one store. Returns its plan, unless that would change nothing,
    /// and the number of its messages. `ids` are those of [`Self::ids`] that the store has.
    pub(in crate::commands) async fn plan(
        &self,
        ids: &[Uuid],
        opened: Opened<'_>,
    ) -> Result<(Option<Plan<'a>>, u64), Problem> {
        let (settings, admin, output) = (opened.settings, opened.admin, opened.output);
        let of_letters = |plan: letters::Plan| {
            plan.preview(output)?;
            let count = plan.letters();
            Ok(((count > 0).then_some(Plan::Letters(plan)), count))
        };
        let plan = match self.kind {
            Kind::Lifecycle(ref request) => {
                let scope = Scope::of(request.command, opened.into()).await?;
                let plan = Box::pin(request.plan(&scope)).await?;
                plan.preview(output)?;
                let count = plan.messages();
                return Ok((Some(Plan::Lifecycle(request.command, plan)), count));
            }
            Kind::Repair(repair) => {
                let previewed = Box::pin(async {
                    let plan = repair.plan(ids, opened).await?;
                    plan.preview(opened).await.map(|_| plan)
                });
                let plan = repair.with_unselected(previewed, opened).await?;
                let count = plan.messages();
                return Ok((Some(Plan::Repair(repair, Box::new(plan))), count));
            }
            Kind::Resend(args, now) => {
                let selection = resend::selection(args, ids.to_vec(), now);
                let plan =
                    operations::resend::plan(admin, &args.destination, selection.clone()).await?;
                notes::warn_of_resend(opened.into(), &args.destination, &selection).await;
                resend::print_result(plan.preview(), admin, output).await?;
                let count = plan.preview().messages;
                return Ok((Some(Plan::Resend(args, Box::new(plan))), count));
            }
            Kind::Redrive(args) => {
                return of_letters(letters::Inbox::of(opened)?.plan_redrive(args).await?);
            }
            Kind::Forget(args) => {
                return of_letters(letters::Inbox::of(opened)?.plan_forget(args).await?);
            }
            Kind::Remove(name) => {
                destination::remove(name, &DRY_RUN, admin, settings, output).await?;
                Plan::Remove(name)
            }
            // The adoption of a healthy store would only cause duplicates.
            Kind::Adopt if admin.adoption().await?.problem.is_none() => {
                return Err(absent(
                    "adopt a store: relays accept each where it is. Hint: to adopt one that was \
                     restored from a backup, pass --store NAME"
                        .to_owned(),
                ));
            }
            Kind::Adopt => {
                adopt::run(&DRY_RUN, admin, output).await?;
                Plan::Adopt
            }
            Kind::Plain(ref needs) => {
                needs.check(opened).await?;
                output.emit(&(), |()| format!("would {}", self.doing))?;
                Plan::Plain
            }
        };
        Ok((Some(plan), 0))
    }
}

fn absent(text: String) -> Problem {
    Problem::new(Exit::NotFound, text)
}

impl Needs<'_> {
    /// Fails with [`Exit::NotFound`] if the store lacks it.
    async fn check(&self, opened: Opened<'_>) -> Result<(), Problem> {
        let admin = opened.admin;
        match *self {
            Self::Nothing => {}
            Self::Destination(name) => {
                operations::reconcile::destination(admin, Some(name)).await?;
            }
            Self::Timer(name) => {
                operations::timers::get(admin, name).await?;
            }
            Self::Unrouted(topic) => {
                let listed = operations::unrouted::list(admin).await?;
                if listed.unrouted.iter().all(|one| one.found.topic != topic) {
                    let topic = topic.to_owned();
                    return Err(Error::NoUnrouted { topic }.into());
                }
            }
        }
        Ok(())
    }
}

impl Plan<'_> {
    /// Makes the change in one store, and prints the result.
    pub(in crate::commands) async fn execute(
        self,
        command: &Command,
        opened: Opened<'_>,
    ) -> Result<Exit, Problem> {
        let (settings, admin, output) = (opened.settings, opened.admin, opened.output);
        match self {
            Self::Lifecycle(command, plan) => {
                plan.execute(&Scope::of(command, opened.into()).await?)
                    .await
            }
            Self::Repair(repair, plan) => {
                repair
                    .with_unselected(Box::pin(plan.execute(opened)), opened)
                    .await
            }
            Self::Resend(args, plan) => resend::execute(args, &plan, admin, output).await,
            Self::Letters(plan) => plan.execute(letters::Inbox::of(opened)?).await,
            Self::Remove(name) => {
                destination::remove(name, &YES, admin, settings, output).await?;
                Ok(Exit::Ok)
            }
            Self::Adopt => adopt::run(&YES, admin, output).await,
            Self::Plain => operate(command, opened).await,
        }
    }
}
