//! The repairs of `outbox dead` in steps: plan, preview, confirm and execute. With several stores,
//! one confirmation comes between all their plans and executions.

use outbox_core::RequestAction;
use outbox_operations::Requested;
use outbox_operations::dead::edit::{self as editing, EditPlan};
use outbox_operations::dead::retry::RetryPlan;
use outbox_operations::dead::{self, RequestPlan};
use uuid::Uuid;

use super::retrying::{self, with_unselected};
use super::{confirm, edit, messages, warn};
use crate::args::{Consent, DeadEdit, DeadMessages, DeadRetry, DeadSelection};
use crate::commands::Opened;
use crate::commands::resend::print_result;
use crate::exit::{Exit, Problem};

/// A repair of dead or retrying messages.
#[derive(Clone, Copy)]
pub enum Repair<'a> {
    Request(&'a DeadSelection, RequestAction),
    /// With the value of `--patch`.
    Edit(&'a DeadSelection, &'a str),
    Retry(&'a DeadRetry),
}

/// A repair in one store that has not been requested yet.
pub enum Plan {
    Request(RequestPlan, Requested),
    Edit(EditPlan),
    Retry(RetryPlan),
}

/// Runs a repair in one store.
pub(super) async fn run(command: &DeadMessages, opened: Opened<'_>) -> Result<Exit, Problem> {
    let Some(repair) = Repair::of(command) else {
        unreachable!("the other commands have no plan");
    };
    let (destination, ids, consent) = repair.arguments();
    retrying::note_consumers(destination, opened).await;
    warn(command, ids, opened).await;
    let run = async {
        let plan = repair.plan(ids, opened).await?;
        if consent.dry_run {
            return plan.preview(opened).await;
        }
        match repair {
            Repair::Request(args, RequestAction::Discard) => {
                let what = ("discard", "Permanently discard");
                confirm(what, plan.messages(), args, opened.output)?;
            }
            Repair::Edit(args, _) => confirm(edit::ASKS, plan.messages(), args, opened.output)?,
            _ => {}
        }
        plan.execute(opened).await
    };
    repair.with_unselected(Box::pin(run), opened).await
}

impl<'a> Repair<'a> {
    /// Returns `None` for a command that only reads, runs a trial or opens an editor.
    pub fn of(command: &'a DeadMessages) -> Option<Self> {
        Some(match command {
            DeadMessages::Resend(args) if !args.trial => {
                Self::Request(&args.selection, RequestAction::Resend)
            }
            DeadMessages::Discard(args) => Self::Request(args, RequestAction::Discard),
            DeadMessages::Unblock(args) => Self::Request(args, RequestAction::Unblock),
            DeadMessages::Edit(DeadEdit {
                selection,
                patch: Some(patch),
                trial: false,
                ..
            }) => Self::Edit(selection, patch),
            DeadMessages::Retry(args) => Self::Retry(args),
            _ => return None,
        })
    }

    pub fn verb(self) -> &'static str {
        match self {
            Self::Request(_, action) => action.as_str(),
            Self::Edit(..) => "edit",
            Self::Retry(_) => "retry",
        }
    }

    /// Returns its destination, the IDs that it names, and its consent.
    pub fn arguments(self) -> (&'a str, &'a [Uuid], Consent) {
        match self {
            Self::Request(args, _) | Self::Edit(args, _) => {
                (&args.destination, &args.ids, args.consent.clone())
            }
            Self::Retry(args) => {
                let (yes, dry_run) = (args.everywhere.yes, args.dry_run);
                (&args.destination, &args.ids, Consent { yes, dry_run })
            }
        }
    }

    /// Runs a step, and reports the retrying messages that this repair leaves out.
    pub(in crate::commands) async fn with_unselected<T>(
        self,
        step: retrying::Repair<'_, T>,
        opened: Opened<'_>,
    ) -> Result<T, Problem> {
        match self {
            Self::Request(args, _) | Self::Edit(args, _) => {
                with_unselected(step, args, opened).await
            }
            Self::Retry(_) => step.await,
        }
    }

    /// `ids` are those of the arguments that this store has.
    pub(in crate::commands) async fn plan(
        self,
        ids: &[Uuid],
        opened: Opened<'_>,
    ) -> Result<Plan, Problem> {
        let (admin, (name, ..)) = (opened.admin, self.arguments());
        Ok(match self {
            Self::Request(args, action) => {
                let plan = dead::plan(admin, name, action, &messages(args, ids)?).await?;
                let preview = plan.preview(admin).await?;
                Plan::Request(plan, preview)
            }
            Self::Edit(args, patch) => {
                let (patch, bars) = (edit::patch(patch)?, opened.output.bars());
                Plan::Edit(editing::plan(admin, name, &messages(args, ids)?, patch, &bars).await?)
            }
            Self::Retry(args) => Plan::Retry(retrying::plan_retry(args, ids, opened).await?),
        })
    }
}

impl Plan {
    pub fn messages(&self) -> u64 {
        match self {
            Self::Request(_, preview) => preview.messages,
            Self::Edit(plan) => plan.preview().messages,
            Self::Retry(plan) => plan.preview().messages,
        }
    }

    pub(in crate::commands) async fn preview(&self, opened: Opened<'_>) -> Result<Exit, Problem> {
        match self {
            Self::Request(_, preview) => print_result(preview, opened.admin, opened.output).await,
            Self::Edit(plan) => edit::print_result(plan.preview(), opened.output),
            Self::Retry(plan) => retrying::print_result(plan.preview(), opened).await,
        }
    }

    /// Requests the repair, and prints the result.
    pub(in crate::commands) async fn execute(self, opened: Opened<'_>) -> Result<Exit, Problem> {
        let (admin, output) = (opened.admin, opened.output);
        match self {
            Self::Request(plan, _) => {
                print_result(&plan.execute(admin).await?, admin, output).await
            }
            Self::Edit(plan) => {
                edit::print_result(&plan.execute(admin, &output.bars()).await?, output)
            }
            Self::Retry(plan) => retrying::print_result(&plan.execute(admin).await?, opened).await,
        }
    }
}
