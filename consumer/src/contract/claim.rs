//! What precedes a handler: the jobs' ids, the record of their attempt, and the claim.

use std::sync::atomic::Ordering;

use outbox_core::{Inbox, InboxClaim, InboxCommitError, InboxTicket};
use tokio::time::timeout;

use super::verdict::Verdict;
use crate::jobs::job::Job;
use crate::limits;
use crate::state::State;
use crate::transaction::{describe, timeout_error, with_timeout};

/// The messages of one claim.
#[derive(Clone)]
pub(super) struct Claim {
    pub(super) references: String,
    pub(super) count: usize,
    pub(super) attempts: Option<u32>,
    pub(super) recorded: bool,
}

/// Returns whether an attempt that begins with `first` is recorded, so that a crash is traced.
pub(super) fn is_recorded<I: Inbox>(state: &State<I>, first: &Job) -> bool {
    first.runs_alone() || first.suspect_limit > 0 || state.process.careful.load(Ordering::Relaxed)
}

/// Replaces each id that is derived from a position, once.
pub(super) async fn identify<I: Inbox>(state: &State<I>, jobs: &mut [Job]) -> Result<(), String> {
    for job in jobs.iter_mut().filter(|job| job.positional) {
        let (consumer, created) = (state.consumer(), job.record.timestamp.timestamp_millis());
        let _permit = state.pool.permit().await;
        let id = state.contract().identify(consumer, job.id, created);
        job.identify(consumer, with_timeout("identify", id).await?);
    }
    Ok(())
}

impl Claim {
    /// Returns `None` if the jobs have got new suspect limits, and must return to the scheduler.
    pub(super) async fn prepare<I: Inbox>(
        state: &State<I>,
        jobs: &mut [Job],
        recorded: bool,
    ) -> Result<Option<Self>, String> {
        identify(state, jobs).await?;
        let references: String = jobs.iter().map(|job| job.reference.as_str()).collect();
        let (first, count) = (&jobs[0], jobs.len());
        let limits = match recorded {
            true => {
                state
                    .record(&references, first.suspect_limit, first.runs_alone())
                    .await?
            }
            false => Vec::new(),
        };
        if limits.is_empty() {
            let attempts = first.attempts();
            return Ok(Some(Self {
                references,
                count,
                attempts,
                recorded,
            }));
        }
        for (job, limit) in jobs.iter_mut().zip(limits) {
            job.suspect_limit = limit;
            if limit > 0 && state.process.is_new_suspect_limit(limit) {
                tracing::warn!(
                    consumer = state.consumer(),
                    "searching for a message that ends its process: the suspects of a crash run \
                     at most {limit} at a time"
                );
            }
        }
        Ok(None)
    }

    /// Claims the messages for a handler, in `tx` or else in a new transaction.
    pub(super) async fn begin<I: Inbox>(
        &self,
        state: &State<I>,
        tx: Option<I::Tx>,
    ) -> Result<(I::Tx, InboxTicket, Vec<Verdict>), String> {
        let mut tx = match tx {
            Some(tx) => tx,
            None => with_timeout("begin", state.applier.inbox.begin()).await?,
        };
        if let Some(level) = state.settings.isolation {
            with_timeout("begin", state.contract().isolate(&mut tx, level)).await?;
        }
        self.claim(state, tx).await
    }

    async fn claim<I: Inbox>(
        &self,
        state: &State<I>,
        mut tx: I::Tx,
    ) -> Result<(I::Tx, InboxTicket, Vec<Verdict>), String> {
        let ticket = state.claim(&mut tx, self.arguments(state)).await?;
        let verdicts = self.verdicts(&ticket.verdicts)?;
        Ok((tx, ticket, verdicts))
    }

    /// Claims the messages and commits, after handlers that needed no transaction.
    pub(super) async fn complete<I: Inbox>(
        &self,
        state: &State<I>,
    ) -> Result<Vec<Verdict>, String> {
        let _permit = state.pool.permit().await;
        let tx = with_timeout("begin", state.applier.inbox.begin()).await?;
        let (tx, _, verdicts) = self.claim(state, tx).await?;
        let commit = state.contract().commit_claimed(tx, None, false);
        match timeout(limits::INBOX_TIMEOUT, commit).await {
            Ok(Ok(_)) => Ok(verdicts),
            Ok(Err(InboxCommitError::Commit(error))) => Err(describe(error)),
            Ok(Err(other)) => Err(format!("{other:?}")),
            Err(_) => Err(timeout_error("commit")),
        }
    }

    /// Returns the verdicts that a claim would get now.
    pub(super) async fn peek<I: Inbox>(&self, state: &State<I>) -> Result<Vec<Verdict>, String> {
        let runs = state.runs().expect("it was checked at the start");
        let _permit = state.pool.permit().await;
        self.verdicts(&with_timeout("peek", runs.peek(self.arguments(state))).await?)
    }

    fn arguments<'a, I: Inbox>(&'a self, state: &'a State<I>) -> InboxClaim<'a> {
        InboxClaim {
            consumer: state.consumer(),
            references: &self.references,
            attempts: self.attempts,
            started: self.recorded,
            timeout: state.applier.attempt_timeout,
        }
    }

    fn verdicts(&self, letters: &str) -> Result<Vec<Verdict>, String> {
        let count = self.count;
        let verdicts = Verdict::parse(letters).filter(|verdicts| verdicts.len() == count);
        verdicts
            .ok_or_else(|| format!("claim: the inbox returned {letters:?} for {count} messages"))
    }
}
