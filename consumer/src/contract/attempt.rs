//! One transaction: claim the jobs, run their handlers, verify, commit.

use std::ops::Range;
use std::pin::pin;

use outbox_core::{Class, EndedTransaction, Inbox, InboxCommitError, InboxTicket, Record};
use tokio::time::{Instant, timeout};

use super::claim::Claim;
use super::verdict::Verdict;
use crate::handler::{HandlerError, Postponement, is_unknown_type, trace_of};
use crate::jobs::job::{Failure, Job};
use crate::limits;
use crate::state::State;
use crate::transaction::{Call, HandlerFailed, describe, timeout_error};

const ENDED: &str = "the handler ended its transaction, so part of its effect may be stored. \
    Hint: leave commit and rollback to the consumer";
const ENDED_OR_DEADLOCK: &str =
    "the handler ended its transaction, or the server rolled it back after a deadlock";

/// A transaction that began with the commit of the one before.
pub(super) struct Begun<Tx> {
    tx: Tx,
    /// When its connection was taken.
    since: Instant,
}

pub(super) enum Attempt<Tx> {
    /// It committed, with one verdict for each job. The next transaction may have begun.
    Committed(Vec<Verdict>, Option<Begun<Tx>>),
    /// Nothing was applied, because not every job may run.
    Skipped(Vec<Verdict>),
    /// The jobs have new suspect limits, and did not run.
    Suspected,
    /// A shutdown, a revoked partition or a lease that was not renewed ended it.
    Cancelled,
    /// The database failed before a handler got a transaction.
    NotStarted(String),
    Failed(Failed),
}

impl<Tx> Attempt<Tx> {
    /// Returns the records that it has applied, or the one that has failed alone.
    pub(super) fn handled<'a>(&self, jobs: &'a [Job]) -> Vec<&'a Record> {
        match self {
            Self::Committed(verdicts, _) => std::iter::zip(jobs, verdicts)
                .filter(|(_, verdict)| **verdict == Verdict::Apply)
                .map(|(job, _)| &*job.record)
                .collect(),
            Self::Failed(failed) if failed.call == (0..1) => vec![&*jobs[failed.claimed[0]].record],
            _ => Vec::new(),
        }
    }
}

/// A handler, the verification or the commit failed.
pub(super) struct Failed {
    pub(super) failure: Failure,
    /// The jobs that were claimed.
    pub(super) claimed: Vec<usize>,
    /// Those among `claimed` whose call failed, or all of them.
    pub(super) call: Range<usize>,
    /// The handler asked to run later, without using an attempt.
    pub(super) postponement: Option<Postponement>,
    pub(super) is_unknown_type: bool,
    /// The handler certainly committed or rolled back.
    pub(super) has_ended: bool,
    /// The rollback found no sign that the handler had ended the transaction.
    pub(super) is_rolled_back: bool,
}

/// Runs one attempt. If it `chains`, the next transaction may begin with its commit.
pub(super) async fn attempt<I: Inbox>(
    state: &State<I>,
    jobs: &[Job],
    claim: &Claim,
    begun: Option<Begun<I::Tx>>,
    chains: bool,
) -> Attempt<I::Tx> {
    let (tx, since) = begun.map(|begun| (begun.tx, begun.since)).unzip();
    let (tx, ticket, verdicts) = match claim.begin(state, tx).await {
        Ok(claimed) => claimed,
        Err(error) => return Attempt::NotStarted(error),
    };
    let since = since.unwrap_or_else(Instant::now);
    let calls = jobs
        .iter()
        .enumerate()
        .filter(|(at, _)| verdicts[*at] == Verdict::Apply);
    let calls: Vec<Call> = calls
        .map(|(at, job)| Call {
            at,
            handler: job.handler,
            record: job.record.clone(),
            attempt: job.attempt(),
        })
        .collect();
    // The handler keeps its connection until the session has ended, so that no other user gets it.
    let mut handling = pin!(state.applier.handle(tx, &calls));
    let mut failed = match state
        .process
        .abandon
        .run_until_cancelled(&mut handling)
        .await
    {
        Some(Ok(tx)) => {
            let chain = chains
                && since.elapsed() < limits::CONNECTION_KEPT_MAX
                && state.process.scheduler.has_more(jobs[jobs.len() - 1].lane);
            match commit(state, tx, &ticket, !calls.is_empty(), chain).await {
                Ok(next) => {
                    return Attempt::Committed(verdicts, next.map(|tx| Begun { tx, since }));
                }
                Err(failed) if calls.is_empty() => {
                    return Attempt::NotStarted(failed.failure.error);
                }
                Err(failed) => Failed {
                    call: 0..calls.len(),
                    ..failed
                },
            }
        }
        Some(Err(error)) => handler_failed(state, error, &ticket).await,
        None => {
            terminate(state, &ticket).await;
            return Attempt::Cancelled;
        }
    };
    failed.claimed = calls.iter().map(|call| call.at).collect();
    Attempt::Failed(failed)
}

#[expect(
    clippy::result_large_err,
    reason = "it is moved once, into an `Attempt`"
)]
pub(super) async fn commit<I: Inbox>(
    state: &State<I>,
    tx: I::Tx,
    ticket: &InboxTicket,
    verify: bool,
    chain: bool,
) -> Result<Option<I::Tx>, Failed> {
    let commit = state
        .contract()
        .commit_claimed(tx, verify.then_some(ticket), chain);
    match timeout(limits::INBOX_TIMEOUT, commit).await {
        Ok(committed) => committed.map_err(|error| commit_failed(error, ticket)),
        Err(_) => Err(Failed::new(timeout_error("commit"), None)),
    }
}

/// Ends the transaction of a handler that has failed.
pub(super) async fn handler_failed<I: Inbox>(
    state: &State<I>,
    handler: HandlerFailed<I::Tx>,
    ticket: &InboxTicket,
) -> Failed {
    let mut failed = Failed::of_handler(&handler.error, Some(ticket));
    failed.call = handler.call;
    match handler.tx {
        Some(tx) if !handler.timed_out => {
            match timeout(
                limits::PROBE_TIMEOUT,
                state.contract().roll_back(tx, ticket),
            )
            .await
            {
                Ok(Some(ended)) => failed.note(ended),
                Ok(None) => failed.is_rolled_back = true,
                Err(_) => {}
            }
        }
        _abandoned => terminate(state, ticket).await,
    }
    failed
}

/// A statement of the handler may still be running, with its locks.
async fn terminate<I: Inbox>(state: &State<I>, ticket: &InboxTicket) {
    match timeout(limits::PROBE_TIMEOUT, state.contract().terminate(ticket)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "failed to end the session of a handler"),
        Err(_) => tracing::warn!("timed out ending the session of a handler"),
    }
}

fn commit_failed(error: InboxCommitError, ticket: &InboxTicket) -> Failed {
    match error {
        InboxCommitError::Ended(ended) => {
            let mut failed = Failed::new("no error".to_owned(), Some(ticket));
            failed.note(ended);
            failed
        }
        InboxCommitError::Verify(error) => Failed::new(describe(error), Some(ticket)),
        InboxCommitError::Commit(error) => Failed::new(describe(error), None),
        other => Failed::new(format!("{other:?}"), None),
    }
}

impl Failed {
    fn new(error: String, ticket: Option<&InboxTicket>) -> Self {
        Self {
            failure: Failure {
                error,
                trace: None,
                is_permanent: false,
                ticket: ticket.map(|ticket| ticket.ticket.clone()),
            },
            claimed: Vec::new(),
            call: 0..0,
            postponement: None,
            is_unknown_type: false,
            has_ended: false,
            is_rolled_back: false,
        }
    }

    pub(super) fn of_handler(error: &HandlerError, ticket: Option<&InboxTicket>) -> Self {
        Self::new(String::new(), ticket).reported_as(error)
    }

    /// Takes the text and the class of the handler's error, unless it has ended its transaction.
    pub(super) fn reported_as(mut self, error: &HandlerError) -> Self {
        self.failure.trace = trace_of(error);
        if !self.has_ended {
            self.failure.error = error.to_string();
            self.failure.is_permanent = error.class() == Class::Permanent;
            self.postponement = Postponement::of(error);
            self.is_unknown_type = is_unknown_type(error);
        }
        self
    }

    /// Returns the error for the caller of a closing transaction.
    pub(super) fn error(&self) -> HandlerError {
        match self.failure.is_permanent {
            true => HandlerError::permanent(&*self.failure.error),
            false => HandlerError::transient(&*self.failure.error),
        }
    }

    fn note(&mut self, ended: EndedTransaction) {
        self.has_ended = ended == EndedTransaction::ByHandler;
        self.failure.is_permanent |= self.has_ended;
        self.is_unknown_type &= !self.has_ended;
        let what = match ended {
            EndedTransaction::ByHandler => ENDED,
            _ => ENDED_OR_DEADLOCK,
        };
        self.failure.error = format!("{what}. It returned: {}", self.failure.error);
    }
}
