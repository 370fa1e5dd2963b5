//! Turns the command line of a change into a [`Plan`].

use std::collections::BTreeSet;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use outbox_core::{Broker, MessageState};
use outbox_operations::failures::repair::{self, Selection, Verb};
use outbox_operations::failures::{Site, rerun};
use uuid::Uuid;

use super::change::{Plan, Step, Work};
use super::encoder::{Encoder, feeding};
use super::report::Skipped;
use super::scope::{Scope, Target};
use super::{show, text};
use crate::args::{Consent, Lifecycle, Repair, Rerun};
use crate::commands::{configured, resend};
use crate::exit::{Exit, Problem};
use crate::output::{line, shell_word};

/// A command that changes something.
pub(in crate::commands) struct Request<'a> {
    pub command: &'a Lifecycle,
    pub consent: Consent,
    pub ids: Vec<Uuid>,
    verb: &'static str,
    name: &'a str,
    /// The end of a time range, which is the same for all stores.
    now: DateTime<Utc>,
}

impl<'a> Request<'a> {
    /// Returns `None` for a command that only reads.
    pub fn of(command: &'a Lifecycle) -> Result<Option<Self>, Problem> {
        let yes = |yes| Consent {
            yes,
            dry_run: false,
        };
        let (verb, name, ids, consent) = match command {
            Lifecycle::Failures(_) | Lifecycle::Show { .. } => return Ok(None),
            Lifecycle::Retry(args) => ("retry", &args.name, args.ids.clone(), args.consent.clone()),
            Lifecycle::Discard { repair: args, .. } => (
                "discard",
                &args.name,
                args.ids.clone(),
                args.consent.clone(),
            ),
            Lifecycle::Rerun(args) => {
                let ids = resend::named_ids(&args.ids, &args.file)?;
                ("rerun", &args.consumer, ids, args.consent.clone())
            }
            Lifecycle::Pause(args) => ("pause", &args.name, vec![], yes(args.everywhere.yes)),
            Lifecycle::Resume(args) => ("resume", &args.name, vec![], yes(args.everywhere.yes)),
        };
        Ok(Some(Self {
            command,
            consent,
            ids,
            verb,
            name,
            now: Utc::now(),
        }))
    }

    pub fn selects_messages(&self) -> bool {
        !matches!(self.command, Lifecycle::Pause(_) | Lifecycle::Resume(_))
    }

    /// Completes "failed to".
    pub fn doing(&self) -> String {
        match self.selects_messages() {
            true => format!("{} messages of {:?}", self.verb, self.name),
            false => format!("{} {:?}", self.verb, self.name),
        }
    }

    /// # Errors
    /// [`Exit::NotFound`] if the change applies to nothing.
    pub async fn plan(&self, scope: &Scope<'_>) -> Result<Plan, Problem> {
        let (targets, mut steps) = (scope.named(self.name)?, Vec::new());
        let has_consumer = targets.iter().any(|one| one.inbox.is_some());
        for &target in &targets {
            let work = match self.command {
                Lifecycle::Retry(args) => repair(args, Verb::Retry, target, scope).await?,
                Lifecycle::Discard { repair: args, .. } => {
                    repair(args, Verb::Discard, target, scope).await?
                }
                Lifecycle::Rerun(args) => self.rerun(args, target, scope).await?,
                _ => self.pause(target, has_consumer, scope)?,
            };
            steps.extend(work.map(|work| Step::new(target, work)));
        }
        let mut plan = Plan::new(self.verb, steps, self.ids.is_empty());
        // Among several stores, an ID is reported only if none has it.
        if scope.start.all.is_none() {
            for &id in BTreeSet::from_iter(self.ids.clone()).difference(&plan.ids()) {
                let reason = self.why_not(id, &targets, scope).await;
                plan.skipped.push(Skipped { id, reason });
            }
        }
        match plan.is_empty() {
            true => Err(self.nothing(&plan, has_consumer, scope)),
            false => Ok(plan),
        }
    }

    /// A pause stops the handlers if the name has any. A resume also applies to their destination.
    fn pause(
        &self,
        target: Target<'_>,
        has_consumer: bool,
        scope: &Scope<'_>,
    ) -> Result<Option<Work>, Problem> {
        if target.store.is_some() {
            let text = format!(
                "{} for one store: its inbox serves all stores. Hint: omit --store, or use `outbox \
                 destination {} NAME`",
                self.doing(),
                self.verb
            );
            return Err(Problem::new(Exit::Usage, text));
        }
        let paused = matches!(self.command, Lifecycle::Pause(_));
        let feeds = target.inbox.is_none() && (has_consumer || scope.fed_by(target.name).is_some());
        Ok((!(paused && feeds)).then_some(Work::Pause(paused)))
    }

    async fn rerun(
        &self,
        args: &Rerun,
        target: Target<'_>,
        scope: &Scope<'_>,
    ) -> Result<Option<Work>, Problem> {
        let Site::Consumer(inbox, consumer) = target.site else {
            return Ok(None);
        };
        let Some(admin) = scope.start.admin else {
            let text = "read the messages: this database has only an inbox. Hint: pass the outbox \
                        as --store, and add this database to the configuration as an [[inbox]]";
            return Err(Problem::new(Exit::Schema, text));
        };
        let selection = match args.since {
            None => outbox_core::Selection::Ids(self.ids.clone()),
            Some(since) => outbox_core::Selection::Window {
                since: since.resolve(self.now),
                until: args.until.map_or(self.now, |until| until.resolve(self.now)),
                topic: args.topic.clone(),
                key: args.key.clone(),
            },
        };
        let plan = rerun::plan(
            admin,
            inbox,
            consumer,
            &selection,
            args.event_type.as_deref(),
        );
        let plan = target.read(plan).await?;
        let mut encoder = Encoder::new(scope.start.settings, consumer);
        encoder.destination.clone_from(&args.destination);
        Ok((plan.preview().messages > 0).then_some(Work::Rerun(plan, encoder)))
    }

    async fn why_not(&self, id: Uuid, targets: &[Target<'_>], scope: &Scope<'_>) -> String {
        let Some(show::State { place, entry }) = show::states(id, targets).await.0.pop() else {
            return "is not known there".to_owned();
        };
        let command = |verb, id| scope.command(verb, place.name(), &format!(" {id}"));
        let hint = match (self.verb, entry.applied_at, entry.blocked_by) {
            ("rerun", Some(_), _) => ", but is erased or past the store's retention".to_owned(),
            ("retry", Some(_), _) => format!(". Hint: {} runs it again", command("rerun", id)),
            ("retry", _, Some(first)) => format!(". Hint: run {}", command("retry", first)),
            ("rerun", ..) if entry.state == MessageState::Dead => {
                format!(". Hint: run {}", command("retry", id))
            }
            ("discard", ..) if entry.state != MessageState::Done => {
                ", which has no delivery record to discard. Hint: pause its consumer and discard \
                 it there once it is sent, or remove its content everywhere with `outbox erase`"
                    .to_owned()
            }
            _ => String::new(),
        };
        format!("is {} at {place}{hint}", text::state(&entry))
    }

    fn nothing(&self, plan: &Plan, has_consumer: bool, scope: &Scope<'_>) -> Problem {
        let why = match (self.verb, plan.skipped.first()) {
            ("rerun" | "pause", _) if !has_consumer => {
                "no consumer has this name. Hint: `outbox status` lists them".to_owned()
            }
            (_, Some(Skipped { id, reason })) => format!("message {id} {reason}"),
            ("rerun", _) => {
                "it has applied no message that matches. Hint: the inbox keeps applied \
                             IDs for a limited time. Use `outbox resend` for older messages"
                    .to_owned()
            }
            _ => format!(
                "no retrying, postponed or dead message matches. Hint: {} lists them",
                scope.command("failures", self.name, "")
            ),
        };
        let text = format!("{}: nothing was changed, because {why}", self.doing());
        Problem::new(Exit::NotFound, text)
    }
}

async fn repair(
    args: &Repair,
    verb: Verb,
    target: Target<'_>,
    scope: &Scope<'_>,
) -> Result<Option<Work>, Problem> {
    let selection = match args.ids.is_empty() {
        true => Selection::Matching(target.filter(&args.filter)),
        false => Selection::Ids(args.ids.clone()),
    };
    let mut plan = target
        .read(repair::plan(target.site, verb, &selection))
        .await?;
    if !args.consent.dry_run {
        let topics = plan.broker_topics(target.site).await?;
        if !topics.is_empty() {
            plan.set_broker(broker(target.name, &topics, scope).await?);
        }
    }
    let preview = plan.preview();
    Ok((preview.messages > 0 || preview.ends_backoff).then_some(Work::Repair(plan)))
}

/// Opens the broker that a consumer without a queue reads, if only one can have brought `topics`.
async fn broker(
    consumer: &str,
    topics: &BTreeSet<String>,
    scope: &Scope<'_>,
) -> Result<Arc<dyn Broker>, Problem> {
    let settings = scope.start.settings;
    let route = |topic: &String| {
        let all = feeding(&settings.destinations, consumer, topic).into_iter();
        Vec::from_iter(all.map(|d| &d.destination))
    };
    let mut routes: Vec<_> = topics.iter().map(route).collect();
    routes.dedup();
    if let [route] = &routes[..]
        && let [only] = route[..]
        && scope.fed_by(&only.name).is_none()
        && (scope.destinations.iter()).any(|d| d.name == only.name && d.broker == only.broker)
    {
        let opened = configured::publisher(settings, &only.name).await;
        return Ok(opened.map_err(outbox_operations::Error::from)?);
    }
    let text = format!(
        "retry the dead messages of consumer {consumer:?}: it reads no queue in its inbox, or this \
         login lacks the operator role. Nothing was changed. Hint: grant that role, or pass its \
         broker: `outbox dead redrive --consumer={} --broker URL`",
        line(&shell_word(consumer))
    );
    Err(Problem::new(Exit::Usage, text))
}
