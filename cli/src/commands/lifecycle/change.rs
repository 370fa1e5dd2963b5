//! Previews a planned change, and makes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use outbox_core::Admin;
use outbox_operations::failures::repair::{self, Preview};
use outbox_operations::failures::{self, Site, rerun};
use outbox_operations::repair::Repaired;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::encoder::Encoder;
use super::inboxes::Location;
use super::report::{Outcome, Report, Skipped};
use super::scope::{Scope, Target};
use super::text::messages;
use super::{Start, notes};
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::store::{IfMissing, open};

/// A change in one store. It holds no connection, so that many can wait for one confirmation.
pub(in crate::commands) struct Plan {
    verb: &'static str,
    steps: Vec<Step>,
    pub(super) skipped: Vec<Skipped>,
    pub needs_consent: bool,
}

/// The change at one destination or consumer.
pub(super) struct Step {
    inbox: Option<Location>,
    work: Work,
    outcome: Outcome,
}

pub(super) enum Work {
    Repair(repair::Plan),
    Rerun(rerun::Plan, Encoder),
    Pause(bool),
}

impl Step {
    pub fn new(target: Target<'_>, work: Work) -> Self {
        let outcome = Outcome {
            place: target.site.place(),
            preview: match &work {
                Work::Repair(plan) => plan.preview().clone(),
                Work::Rerun(plan, _) => plan.preview().clone(),
                Work::Pause(_) => Preview::default(),
            },
            changed: 0,
            error: None,
        };
        let inbox = target.inbox.map(|inbox| inbox.location.clone());
        Self {
            inbox,
            work,
            outcome,
        }
    }

    async fn execute(
        self,
        scope: &Scope<'_>,
        audit: Option<&dyn Admin>,
    ) -> Result<Outcome, Problem> {
        let place = &self.outcome.place;
        let gone = || Problem::new(Exit::Unreachable, format!("find {place} again"));
        let is_it = |one: &Target<'_>| {
            one.name == place.name() && one.inbox.map(|at| &at.location) == self.inbox.as_ref()
        };
        let site = scope
            .targets()
            .into_iter()
            .find(is_it)
            .ok_or_else(gone)?
            .site;
        let (stop, bars) = (&CancellationToken::new(), &scope.start.output.bars());
        let mut done = Repaired::default();
        match (self.work, site, audit) {
            (Work::Repair(plan), ..) => done = plan.execute(site, audit, stop, bars).await?,
            (Work::Rerun(plan, encoder), Site::Consumer(inbox, _), Some(admin)) => {
                done = plan.execute(admin, inbox, &encoder, stop, bars).await?;
            }
            (Work::Rerun(..), ..) => return Err(gone()),
            (Work::Pause(paused), ..) => {
                done.done = failures::set_paused(site, audit, paused).await?.into();
            }
        }
        Ok(Outcome {
            changed: done.done + done.queued,
            error: done.failure.map(|(_, error)| error),
            ..self.outcome
        })
    }
}

impl Plan {
    pub(super) fn new(verb: &'static str, steps: Vec<Step>, is_bulk: bool) -> Self {
        let reorders = steps.iter().any(|step| step.outcome.preview.reordered > 0);
        Self {
            needs_consent: reorders || verb == "rerun" || (verb == "discard" && is_bulk),
            verb,
            steps,
            skipped: Vec::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub fn messages(&self) -> u64 {
        self.sum(|preview| preview.messages)
    }

    fn sum(&self, figure: fn(&Preview) -> u64) -> u64 {
        self.steps
            .iter()
            .map(|step| figure(&step.outcome.preview))
            .sum()
    }

    pub fn ids(&self) -> BTreeSet<Uuid> {
        let mut ids = BTreeSet::new();
        for step in &self.steps {
            match &step.work {
                Work::Repair(plan) => ids.extend(plan.entries().filter_map(|entry| entry.id)),
                Work::Rerun(plan, _) => ids.extend(plan.ids()),
                Work::Pause(_) => {}
            }
        }
        ids
    }

    /// Prints what would change, and its warnings.
    pub fn preview(&self, output: Output) -> Result<Exit, Problem> {
        let report = Report {
            action: self.verb,
            dry_run: true,
            results: self.steps.iter().map(|step| step.outcome.clone()).collect(),
            skipped: &self.skipped,
        };
        let exit = report.print(output)?;
        self.warn(output);
        Ok(exit)
    }

    pub fn warn(&self, output: Output) {
        notes::warn_of_order(self.sum(|preview| preview.reordered), output);
        match (self.verb, self.sum(|preview| preview.behind)) {
            ("rerun", _) => output.note("Warning: a rerun undoes nothing that the first run did"),
            ("discard", behind @ 1..) => output.note(&format!(
                "Warning: {} of the same keys will continue without the discarded ones",
                messages(behind)
            )),
            _ => {}
        }
    }

    /// Makes the change, and prints the result.
    pub async fn execute(self, scope: &Scope<'_>) -> Result<Exit, Problem> {
        let (other, mut results) = (other_audit_log(scope.start).await?, Vec::new());
        for step in self.steps {
            let audit = scope.start.admin.or(other.as_deref());
            results.push(Box::pin(step.execute(scope, audit)).await?);
        }
        // Usually only one half of a pair was paused.
        if self.verb == "resume" && results.iter().any(|one| one.changed > 0) {
            results.retain(|one| one.changed > 0);
        }
        let report = Report {
            action: self.verb,
            dry_run: false,
            results,
            skipped: &self.skipped,
        };
        report.print(scope.start.output)
    }
}

/// An inbox has no audit log of its own. That of the first store serves one that several share.
async fn other_audit_log(start: Start<'_>) -> Result<Option<Arc<dyn Admin>>, Problem> {
    if start.admin.is_some() {
        return Ok(None);
    }
    if let Some(all) = start.all
        && let Some((_, first)) = crate::stores::list(all).await.stores.pop_first()
    {
        return Ok(Some(open(&first, IfMissing::Fail).await?.admin));
    }
    tracing::warn!(
        "this change is not in an audit log: the database has only an inbox. Hint: add it to the \
         configuration as an [[inbox]], and omit --store"
    );
    Ok(None)
}
