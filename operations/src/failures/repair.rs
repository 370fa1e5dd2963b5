//! Retries or discards messages at a destination or a consumer.

use std::collections::BTreeSet;
use std::sync::Arc;

use outbox_core::{
    Admin, Broker, Counting, InboxAdmin, LeadState, MessageState, QueuedLetter, RequestAction, Seq,
    WAITING_FOR_TARGET,
};
use serde::Serialize;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Entry, Filter, PAGE_ROWS, Site, consumer, destination, find};
use crate::letters::repair::{delete, redrive};
use crate::repair::Repaired;
use crate::repair::destination::{Destination, Target};
use crate::repair::detail::Tally;
use crate::{Error, OnProgress, Stage};

/// What a repair does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verb {
    /// Ends a backoff or a postponement, and gives a dead message new attempts.
    Retry,
    /// Ends a message without delivering or applying it, so that its key continues.
    Discard,
}

/// The messages of a repair.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Selection {
    /// Those of these that the verb applies to. A discard also takes waiting and blocked ones.
    Ids(Vec<Uuid>),
    /// The failures that match.
    Matching(Filter),
}

/// What a repair would change.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Preview {
    /// How many messages it selects.
    pub messages: u64,
    /// How many of them are dead.
    pub dead: u64,
    /// How many may come after later messages of their keys.
    pub reordered: u64,
    /// The messages that they block.
    pub behind: u64,
    /// A destination's own backoff ends too, so that its waiting messages are tried.
    pub ends_backoff: bool,
}

/// A repair that has changed nothing yet. It never includes a message that fails later.
pub struct Plan {
    verb: Verb,
    /// Oldest first, which keeps the order among the dead messages of a key.
    dead: Vec<Entry>,
    live: Vec<Entry>,
    preview: Preview,
    broker: Option<Arc<dyn Broker>>,
}

impl Verb {
    /// Returns `retry` or `discard`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Retry => "retry",
            Self::Discard => "discard",
        }
    }

    /// Returns whether it would change a message that is named by its id.
    pub fn applies_to(self, entry: &Entry) -> bool {
        // The writer chose the time of a scheduled message.
        let is_scheduled =
            entry.seq.is_some() && entry.state == MessageState::Postponed && entry.error.is_none();
        match self {
            Self::Retry => entry.is_failing() && !is_scheduled,
            Self::Discard => entry.state != MessageState::Done && !entry.lacks_record,
        }
    }
}

/// Plans `verb` for `selection`. The plan is empty if nothing matches.
pub async fn plan(site: Site<'_>, verb: Verb, selection: &Selection) -> Result<Plan, Error> {
    let mut entries = match selection {
        Selection::Ids(ids) => find(site, ids).await?,
        Selection::Matching(filter) => matching(site, verb, filter).await?,
    };
    entries.retain(|entry| verb.applies_to(entry));
    entries.sort_by_key(|entry| (entry.seq, entry.letter, entry.id));
    entries.dedup_by_key(|entry| (entry.seq, entry.letter, entry.id));
    let is_reordered = |entry: &&Entry| verb == Verb::Retry && entry.is_overtaken;
    let mut preview = Preview {
        messages: entries.len() as u64,
        reordered: entries.iter().filter(is_reordered).count() as u64,
        behind: entries.iter().map(|entry| entry.behind).sum(),
        ..Preview::default()
    };
    let (dead, live): (Vec<_>, Vec<_>) =
        (entries.into_iter()).partition(|entry| entry.state == MessageState::Dead);
    preview.dead = dead.len() as u64;
    if let (Site::Destination(admin, name), Selection::Matching(filter)) = (site, selection)
        && verb == Verb::Retry
        && *filter == Filter::default()
    {
        preview.ends_backoff = !live.is_empty() || has_outage(admin, name).await?;
    }
    Ok(Plan {
        verb,
        dead,
        live,
        preview,
        broker: None,
    })
}

async fn matching(site: Site<'_>, verb: Verb, filter: &Filter) -> Result<Vec<Entry>, Error> {
    let mut entries = match site {
        Site::Destination(admin, name) => {
            let unlimited = i32::MAX as usize;
            destination::failing(admin, name, unlimited).await?.0
        }
        Site::Consumer(inbox, name) => consumer::all_failing(inbox, name).await?,
    };
    filter.apply(&site.place(), &mut entries);
    // No target has rejected these, so a discard must name their group or their state.
    if verb == Verb::Discard && filter.group.is_none() && filter.state.is_none() {
        entries.retain(|entry| entry.error.as_deref() != Some(WAITING_FOR_TARGET));
    }
    Ok(entries)
}

async fn has_outage(admin: &dyn Admin, name: &str) -> Result<bool, Error> {
    let all = admin.reading(Counting::Bounded).await?.status.destinations;
    let lead = all
        .into_iter()
        .find(|d| d.name == name)
        .and_then(|d| d.lead);
    Ok(lead.is_some_and(|lead| matches!(lead.state, LeadState::Outage { .. })))
}

impl Plan {
    /// Returns what would change.
    pub fn preview(&self) -> &Preview {
        &self.preview
    }

    /// Returns its messages.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.dead.iter().chain(&self.live)
    }

    /// Returns the topics of the dead messages, if only a broker can return them to their consumer.
    pub async fn broker_topics(&self, site: Site<'_>) -> Result<BTreeSet<String>, Error> {
        let first = self
            .dead
            .iter()
            .find_map(|entry| entry.id.and(entry.letter));
        if let (Site::Consumer(inbox, _), Verb::Retry, Some(letter)) = (site, self.verb, first)
            && inbox.redrive(letter, None, true).await? == QueuedLetter::NeedsBroker
        {
            return Ok(self.dead.iter().map(|one| one.topic.clone()).collect());
        }
        Ok(BTreeSet::new())
    }

    /// Sets the broker for [those messages](Self::broker_topics).
    pub fn set_broker(&mut self, broker: Arc<dyn Broker>) {
        self.broker = Some(broker);
    }

    /// Makes the change, and waits for no relay or handler. A destination's messages count as
    /// [queued](Repaired::queued). A consumer's change is recorded in the store `audit`.
    pub async fn execute(
        self,
        site: Site<'_>,
        audit: Option<&dyn Admin>,
        stop: &CancellationToken,
        progress: OnProgress<'_>,
    ) -> Result<Repaired, Error> {
        let (mut result, total) = (Repaired::default(), self.preview.messages);
        let mut tally = Tally::default();
        for entry in self.entries() {
            tally.count(&entry.topic, entry.error.as_deref());
        }
        match site {
            Site::Destination(admin, name) => {
                result.queued = self
                    .request(&Destination::new(admin, name, &tally, None))
                    .await?;
            }
            Site::Consumer(..) if total == 0 => {}
            Site::Consumer(inbox, name) => {
                if self.verb == Verb::Discard && !self.dead.is_empty() {
                    // No letter has this id. A login that may delete none fails before the audit.
                    inbox.remove_dead_letter(0).await?;
                }
                if let Some(admin) = audit {
                    tally
                        .record(admin, self.verb.as_str(), name, total as usize, None)
                        .await?;
                }
                // The live ones come first, because they may be about to die.
                for part in self.live.chunks(PAGE_ROWS).chain(self.dead.chunks(1)) {
                    if stop.is_cancelled() {
                        break;
                    }
                    result.done += self.change(inbox, name, part, &mut result).await?;
                    progress(Stage::Redriving.at(result.done + result.failed, total));
                }
            }
        }
        result.untouched = total.saturating_sub(result.done + result.failed + result.queued);
        Ok(result)
    }

    /// Stores the requests for the relay, and returns how many messages they name.
    async fn request(&self, at: &Destination<'_>) -> Result<u64, Error> {
        let seqs = |all: &[Entry]| -> Vec<Seq> { all.iter().filter_map(|one| one.seq).collect() };
        let (dead, live) = (seqs(&self.dead), seqs(&self.live));
        let (mut action, mut count) = (RequestAction::Discard, live.len() as u64);
        if self.verb == Verb::Retry {
            action = RequestAction::Resend;
            at.retry(self.preview.ends_backoff, &live).await?;
        } else if !live.is_empty() {
            count = at.request(action, &Target::Retrying(live), None).await?;
        }
        if !dead.is_empty() {
            count += at.request(action, &Target::of(false, dead), None).await?;
        }
        Ok(count)
    }

    /// Changes queued messages or one dead letter, and returns how many were changed.
    async fn change(
        &self,
        inbox: &dyn InboxAdmin,
        name: &str,
        part: &[Entry],
        result: &mut Repaired,
    ) -> Result<u64, Error> {
        let ids: Vec<Uuid> = part.iter().filter_map(|entry| entry.id).collect();
        let changed = match (self.verb, part[0].letter) {
            (Verb::Retry, None) => inbox.retry_now(name, &ids).await?.len(),
            (Verb::Discard, None) => inbox.discard_queued(name, &ids).await?.len(),
            (Verb::Discard, Some(letter)) => return delete(inbox, &[letter]).await,
            (Verb::Retry, Some(letter)) => {
                // The operator role may queue a letter, but not read its payload.
                if !ids.is_empty()
                    && inbox.redrive(letter, None, false).await? == QueuedLetter::Queued
                {
                    return Ok(1);
                }
                match redrive(inbox, self.broker.as_deref(), &[letter], None, result).await {
                    // Another operator was faster.
                    Err(Error::UnknownLetter(_)) => 0,
                    redriven => redriven?.len(),
                }
            }
        };
        Ok(changed as u64)
    }
}
