//! One transaction: claim the jobs, run their handlers, verify, commit.

use std::sync::atomic::Ordering;

use outbox_core::{
    Class, EndedTransaction, Inbox, InboxClaim, InboxCommitError, InboxContract, InboxTicket,
};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

use super::verdict::Verdict;
use crate::handler::Postponement;
use crate::jobs::job::{Failure, Job};
use crate::limits;
use crate::state::State;
use crate::transaction::{Call, HandlerFailed, describe, timeout_error, with_timeout};

const ENDED: &str = "the handler ended its transaction, so part of its effect may be stored. \
    Hint: leave commit and rollback to the consumer";
const ENDED_OR_DEADLOCK: &str =
    "the handler ended its transaction, or the server rolled it back after a deadlock";

/// A transaction that has begun, with its slot. A connection without a slot could starve the
/// holder of a slot that waits for the pool.
pub(super) struct Begun<Tx> {
    tx: Tx,
    slot: OwnedSemaphorePermit,
    /// When its connection was taken.
    since: Instant,
}

pub(super) enum Attempt<Tx> {
    /// It committed, with one verdict for each job. The next transaction may have begun.
    Committed(Vec<Verdict>, Option<Begun<Tx>>),
    /// No handler ran.
    NotStarted(String),
    Failed(Failed),
}

/// A handler, the verification or the commit failed.
pub(super) struct Failed {
    pub(super) failure: Failure,
    /// The jobs that were claimed.
    pub(super) claimed: Vec<usize>,
    /// The job that failed just as it would have alone.
    pub(super) culprit: Option<usize>,
    /// How many jobs precede the failing one, where that is known.
    pub(super) after: Option<usize>,
    /// The handler asked to run later, without using an attempt.
    pub(super) postponement: Option<Postponement>,
    /// The number of jobs in the call that failed, if it was the transaction's first.
    pub(super) first_call: Option<usize>,
    /// The handler certainly committed or rolled back.
    pub(super) has_ended: bool,
    /// The rollback found no sign that the handler had ended the transaction.
    pub(super) is_rolled_back: bool,
}

/// Runs one attempt. With `more`, the next transaction may begin with its commit.
pub(super) async fn attempt<I: Inbox>(
    state: &State<I>,
    jobs: &mut [Job],
    slot: Slot<I::Tx>,
    more: bool,
) -> Attempt<I::Tx> {
    let (begun, ticket, verdicts) = match claim(state, jobs, slot).await {
        Ok(claimed) => claimed,
        Err(error) => return Attempt::NotStarted(error),
    };
    let Begun { tx, slot, since } = begun;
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
    let mut failed = match state.applier.handle(tx, &calls).await {
        Ok(tx) => {
            let chain = more && since.elapsed() < limits::CONNECTION_KEPT_MAX;
            let verified = (!calls.is_empty()).then_some(&ticket);
            let commit = state.contract().commit_claimed(tx, verified, chain);
            match timeout(limits::INBOX_TIMEOUT, commit).await {
                Ok(Ok(next)) => {
                    let next = next.map(|tx| Begun { tx, slot, since });
                    return Attempt::Committed(verdicts, next);
                }
                Ok(Err(error)) => commit_failed(error, &ticket),
                Err(_) => Failed::new(timeout_error("commit"), None),
            }
        }
        Err(error) => handler_failed(state.contract(), error, &ticket).await,
    };
    failed.claimed = calls.iter().map(|call| call.at).collect();
    match failed.claimed[..] {
        [] => return Attempt::NotStarted(failed.failure.error),
        [only] => failed.culprit = Some(only),
        [first, ..] => failed.culprit = failed.culprit.filter(|at| *at == first),
    }
    Attempt::Failed(failed)
}

/// A permit to run a transaction.
pub(super) enum Slot<Tx> {
    Free(OwnedSemaphorePermit),
    Begun(Begun<Tx>),
}

async fn claim<I: Inbox>(
    state: &State<I>,
    jobs: &mut [Job],
    slot: Slot<I::Tx>,
) -> Result<(Begun<I::Tx>, InboxTicket, Vec<Verdict>), String> {
    let (contract, consumer) = (state.contract(), state.consumer());
    let alone = jobs[0].runs_alone();
    let started = alone || state.process.careful.load(Ordering::Relaxed);
    let (kept, slot) = match slot {
        Slot::Free(slot) => (None, slot),
        Slot::Begun(Begun { tx, slot, since }) => (Some((tx, since)), slot),
    };
    // The calls below need a connection, and this one may be the pool's last.
    let kept = kept.filter(|_| !started && !jobs.iter().any(|job| job.positional));
    for job in jobs.iter_mut() {
        identify(state, job).await?;
    }
    let references: String = jobs.iter().map(|job| job.reference.as_str()).collect();
    if started {
        let start = contract.start(consumer, &references, state.process.run, alone);
        with_timeout("start", start).await?;
    }
    let (mut tx, since) = match kept {
        Some(kept) => kept,
        None => {
            let tx = with_timeout("begin", state.applier.inbox.begin()).await?;
            (tx, Instant::now())
        }
    };
    let claim = InboxClaim {
        consumer,
        references: &references,
        attempts: jobs[0].attempts(),
        started,
        timeout: state.applier.attempt_timeout,
    };
    let ticket = with_timeout("claim", contract.claim(&mut tx, claim)).await?;
    let verdicts = Verdict::parse(&ticket.verdicts);
    let Some(verdicts) = verdicts.filter(|verdicts| verdicts.len() == jobs.len()) else {
        let (verdicts, count) = (&ticket.verdicts, jobs.len());
        return Err(format!(
            "claim: the inbox returned {verdicts:?} for {count} messages"
        ));
    };
    Ok((Begun { tx, slot, since }, ticket, verdicts))
}

/// Replaces an id that is derived from a position, once.
pub(super) async fn identify<I: Inbox>(state: &State<I>, job: &mut Job) -> Result<(), String> {
    if job.positional {
        let (consumer, created) = (state.consumer(), job.record.timestamp.timestamp_millis());
        let id = state.contract().identify(consumer, job.id, created);
        job.identify(consumer, with_timeout("identify", id).await?);
    }
    Ok(())
}

async fn handler_failed<Tx: Send>(
    contract: &dyn InboxContract<Tx>,
    handler: HandlerFailed<Tx>,
    ticket: &InboxTicket,
) -> Failed {
    let class = handler.error.class();
    let mut failed = Failed::new(handler.error.to_string(), Some(ticket));
    failed.failure.is_permanent = class == Class::Permanent;
    failed.postponement = Postponement::of(&handler.error);
    failed.first_call = handler.is_first.then_some(handler.records);
    failed.after = handler.after;
    failed.culprit = handler.after.filter(|_| handler.records == 1);
    // A statement of the handler may still be running, with its locks.
    let abandoned = match handler.tx {
        Some(tx) if !handler.timed_out => {
            let rolling_back = timeout(limits::PROBE_TIMEOUT, contract.roll_back(tx, ticket));
            match rolling_back.await {
                Ok(Some(ended)) => failed.note(ended),
                Ok(None) => failed.is_rolled_back = true,
                Err(_) => {}
            }
            return failed;
        }
        kept => kept,
    };
    match timeout(limits::PROBE_TIMEOUT, contract.terminate(ticket)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "failed to end the session of a handler"),
        Err(_) => tracing::warn!("timed out ending the session of a handler"),
    }
    drop(abandoned);
    failed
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
                is_permanent: false,
                ticket: ticket.map(|ticket| ticket.ticket.clone()),
            },
            claimed: Vec::new(),
            culprit: None,
            after: None,
            postponement: None,
            first_call: None,
            has_ended: false,
            is_rolled_back: false,
        }
    }

    fn note(&mut self, ended: EndedTransaction) {
        self.has_ended = ended == EndedTransaction::ByHandler;
        self.failure.is_permanent |= self.has_ended;
        self.postponement = self.postponement.filter(|_| !self.has_ended);
        let what = match ended {
            EndedTransaction::ByHandler => ENDED,
            _ => ENDED_OR_DEADLOCK,
        };
        self.failure.error = format!("{what}. It returned: {}", self.failure.error);
    }
}
