//! The repairs of `outbox dead` in two steps, so that several stores can be confirmed in between.

use outbox_core::RequestAction;
use outbox_operations::dead::edit::{self as editing, EditPlan};
use outbox_operations::dead::retry::RetryPlan;
use outbox_operations::dead::{self, Messages, RequestPlan};
use uuid::Uuid;

use super::retrying::{self, with_unselected};
use super::{edit, matching};
use crate::args::{DeadRetry, DeadSelection};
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
pub enum Plan<'a> {
    Request(&'a DeadSelection, RequestPlan),
    Edit(&'a DeadSelection, EditPlan),
    Retry(RetryPlan),
}

impl<'a> Repair<'a> {
    /// Prints the preview, and returns the plan with its number of messages. `ids` are those of the
    /// arguments that this store has.
    pub(in crate::commands) async fn plan(
        self,
        ids: &[Uuid],
        opened: Opened<'_>,
    ) -> Result<(Plan<'a>, u64), Problem> {
        let (admin, output) = (opened.admin, opened.output);
        let messages = |args: &DeadSelection| match ids.is_empty() {
            true => matching(args).map(Messages::Matching),
            false => Ok(Messages::Ids(ids.to_vec())),
        };
        match self {
            Self::Request(args, action) => {
                let messages = messages(args)?;
                let plan = async {
                    let plan = dead::plan(admin, &args.destination, action, &messages).await?;
                    let preview = plan.preview(admin).await?;
                    print_result(&preview, admin, output).await?;
                    Ok((Plan::Request(args, plan), preview.messages))
                };
                with_unselected(Box::pin(plan), args, opened).await
            }
            Self::Edit(args, patch) => {
                let (messages, patch) = (messages(args)?, edit::patch(patch)?);
                let plan = async {
                    let name = &args.destination;
                    let plan = editing::plan(admin, name, &messages, patch, &|_| {}).await?;
                    edit::print_result(plan.preview(), output)?;
                    let count = plan.preview().messages;
                    Ok((Plan::Edit(args, plan), count))
                };
                with_unselected(Box::pin(plan), args, opened).await
            }
            Self::Retry(args) => {
                let plan = retrying::plan_retry(args, ids, opened).await?;
                retrying::print_result(plan.preview(), opened).await?;
                let count = plan.preview().messages;
                Ok((Plan::Retry(plan), count))
            }
        }
    }
}

impl Plan<'_> {
    /// Requests the repair, and prints the result.
    pub(in crate::commands) async fn execute(self, opened: Opened<'_>) -> Result<Exit, Problem> {
        let (admin, output) = (opened.admin, opened.output);
        match self {
            Self::Request(args, plan) => {
                let request =
                    async { print_result(&plan.execute(admin).await?, admin, output).await };
                with_unselected(Box::pin(request), args, opened).await
            }
            Self::Edit(args, plan) => {
                let edit =
                    async { edit::print_result(&plan.execute(admin, &|_| {}).await?, output) };
                with_unselected(Box::pin(edit), args, opened).await
            }
            Self::Retry(plan) => retrying::print_result(&plan.execute(admin).await?, opened).await,
        }
    }
}
