//! An attempt without a transaction: peek, run the handler, and claim the jobs afterwards.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use commitsend_lite::Delivery;
use commitsend_lite::internal::{EndClosing, delivery};
use outbox_core::Inbox;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::attempt::{Attempt, Failed, commit, handler_failed};
use super::claim::Claim;
use super::completer::Completer;
use super::verdict::Verdict;
use crate::handler::{HandlerError, HandlerTx, Loan, guarded};
use crate::jobs::job::Job;
use crate::state::State;
use crate::state::delays::conflict_pause;
use crate::state::outages::{INBOX, Outages};
use crate::transaction::{HandlerFailed, KEPT};

/// How long a closing transaction waits for the database, so that a short outage repeats no call.
const BEGIN_RETRY_MAX: Duration = Duration::from_secs(30);

const NOT_BEGUN: &str = "the closing transaction did not begin: the message is no longer this \
    handler's, or the database is unavailable. Hint: return this error from the handler";
const ABANDONED: &str = "the handler abandoned its closing transaction. Hint: await it";

pub(super) async fn attempt<I: Inbox>(
    state: &State<I>,
    jobs: &[Job],
    claim: &Claim,
    completer: &Completer,
    outages: &mut Outages<I>,
) -> Attempt<I::Tx> {
    let deferred = jobs[0].lane.deferred;
    if !deferred || claim.recorded || jobs.iter().any(Job::has_begun) {
        let verdicts = match completer.peek(claim).await {
            Some(verdicts) => Ok(verdicts),
            None => claim.peek(state).await,
        };
        match verdicts {
            Ok(verdicts) if Verdict::all_apply(&verdicts) => outages.end(INBOX),
            Ok(verdicts) => return Attempt::Skipped(verdicts),
            Err(error) => return Attempt::NotStarted(error),
        }
    }
    if deferred && !state.process.lease.is_fresh() {
        return Attempt::Cancelled;
    }
    let (delivery, closing) = Closing::new(jobs[0].attempt());
    let returned = CancellationToken::new();
    let handling = async {
        let _returned = returned.drop_guard_ref();
        handle(state, jobs, delivery).await
    };
    let (handled, closed) = tokio::join!(handling, closing.serve(state, claim, &returned, outages));
    let failed = match (handled, closed) {
        (Some(Ok(())), None) => return complete(state, claim, completer, outages).await,
        (None, None | Some(Attempt::NotStarted(_))) => return Attempt::Cancelled,
        (None, Some(Attempt::Failed(failed))) if !failed.has_ended => return Attempt::Cancelled,
        (Some(Err(error)), None) => Failed::of_handler(&error, None),
        (Some(Err(error)), Some(Attempt::Failed(failed))) => failed.reported_as(&error),
        (_, Some(Attempt::Failed(failed))) => failed,
        (Some(Err(error)), Some(committed @ Attempt::Committed(..))) => {
            tracing::warn!(
                consumer = state.consumer(), id = %jobs[0].id, error = error.to_string(),
                "the handler failed after its closing transaction; the message stays applied"
            );
            return committed;
        }
        (_, Some(attempt)) => return attempt,
    };
    Attempt::Failed(Failed {
        claimed: (0..jobs.len()).collect(),
        call: 0..jobs.len(),
        ..failed
    })
}

/// Runs the handler. Returns `None` if the consumer has cancelled it.
async fn handle<I: Inbox>(
    state: &State<I>,
    jobs: &[Job],
    delivery: Delivery<I::Tx>,
) -> Option<Result<(), HandlerError>> {
    let tokens = jobs
        .iter()
        .filter_map(Job::revoked)
        .chain([&state.process.abandon]);
    let mut waits: Vec<_> = tokens.map(|token| Box::pin(token.cancelled())).collect();
    let cancelled = poll_fn(|cx| {
        match waits
            .iter_mut()
            .any(|wait| wait.as_mut().poll(cx).is_ready())
        {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    });
    let handler = &state.applier.without_transaction[jobs[0].handler];
    let records: Vec<_> = jobs.iter().map(|job| job.record.clone()).collect();
    let handling = guarded(|| handler.call(records, delivery));
    tokio::select! {
        biased;
        // Dropping the handler's future is how it learns of both.
        () = cancelled => {
            if !state.process.abandon.is_cancelled() && state.process.revoked_warning.allows() {
                tracing::warn!(
                    consumer = state.consumer(),
                    "cancelling handlers, because their lease was not renewed or their partition \
                     was reassigned; their messages use no attempt"
                );
            }
            None
        }
        result = timeout(state.applier.attempt_timeout, handling) => {
            Some(result.unwrap_or_else(|_| Err(state.applier.timed_out())))
        }
    }
}

/// Claims the jobs of a handler that has succeeded. It also continues during a shutdown.
async fn complete<I: Inbox>(
    state: &State<I>,
    claim: &Claim,
    completer: &Completer,
    outages: &mut Outages<I>,
) -> Attempt<I::Tx> {
    if let Some(verdicts) = completer.complete(claim).await {
        return Attempt::Committed(verdicts, None);
    }
    loop {
        match claim.complete(state).await {
            Ok(verdicts) => return Attempt::Committed(verdicts, None),
            Err(_) if state.process.abandon.is_cancelled() => return Attempt::Cancelled,
            Err(error) => sleep(outages.failed(INBOX, error)).await,
        }
    }
}

/// The worker's side of a closing transaction. It runs beside the handler, so that dropping the
/// handler interrupts neither a commit nor a rollback.
struct Closing<Tx> {
    attempt: u32,
    requested: oneshot::Receiver<()>,
    lend: oneshot::Sender<HandlerTx<Tx>>,
    /// The result of the user's block.
    finished: oneshot::Receiver<Result<(), HandlerError>>,
    report: oneshot::Sender<Result<(), HandlerError>>,
}

impl<Tx: Send + 'static> Closing<Tx> {
    /// A send fails only if the other side has ended, which the next receive shows.
    fn new(attempt: u32) -> (Delivery<Tx>, Self) {
        let ((request, requested), (lend, lent)) = (oneshot::channel(), oneshot::channel());
        let ((finish, finished), (report, reported)) = (oneshot::channel(), oneshot::channel());
        let end: EndClosing = Box::new(|result| {
            let _ = finish.send(result);
            Box::pin(async { reported.await.unwrap_or_else(|_| Err(ABANDONED.into())) })
        });
        let begin = async {
            let _ = request.send(());
            let tx = lent.await.map_err(|_| HandlerError::outage(NOT_BEGUN))?;
            Ok((tx, end))
        };
        (
            delivery(attempt, Box::pin(begin)),
            Self {
                attempt,
                requested,
                lend,
                finished,
                report,
            },
        )
    }

    /// Returns `None` if the handler has `returned` without asking for a transaction.
    async fn serve<I: Inbox<Tx = Tx>>(
        self,
        state: &State<I>,
        claim: &Claim,
        returned: &CancellationToken,
        outages: &mut Outages<I>,
    ) -> Option<Attempt<Tx>> {
        tokio::select! {
            biased;
            requested = self.requested => requested.ok()?,
            () = returned.cancelled() => return None,
        }
        let deadline = Instant::now() + BEGIN_RETRY_MAX;
        let begun = returned.run_until_cancelled(async {
            loop {
                let permit = state.pool.permit().await;
                let error = match claim.begin(state, None).await {
                    Ok(claimed) => return Ok((permit, claimed)),
                    Err(error) if Instant::now() > deadline => return Err(error),
                    Err(error) => error,
                };
                drop(permit);
                let pause = conflict_pause(&error);
                sleep(pause.unwrap_or_else(|| outages.failed(INBOX, error))).await;
            }
        });
        let late = || Err("the handler ended before its closing transaction began".to_owned());
        let (_permit, (tx, ticket, verdicts)) = match begun.await.unwrap_or_else(late) {
            Ok(begun) => begun,
            Err(error) => return Some(Attempt::NotStarted(error)),
        };
        if !Verdict::all_apply(&verdicts) {
            return Some(Attempt::Skipped(verdicts));
        }
        let (loan, lent) = Loan::new(tx, self.attempt);
        drop(self.lend.send(lent));
        let finished = returned.run_until_cancelled(self.finished).await;
        let ended = match (finished.and_then(Result::ok), loan.back()) {
            (Some(Ok(())), Some(tx)) => commit(state, tx, &ticket, true, false).await,
            (finished, tx) => {
                let timed_out = finished.is_none();
                let error = match finished {
                    Some(Ok(())) => HandlerError::permanent(KEPT),
                    Some(Err(error)) => error,
                    None => ABANDONED.into(),
                };
                let failed = HandlerFailed {
                    error,
                    tx,
                    timed_out,
                    call: 0..claim.count,
                };
                Err(handler_failed(state, failed, &ticket).await)
            }
        };
        let _ = self
            .report
            .send(ended.as_ref().map(drop).map_err(Failed::error));
        Some(ended.map_or_else(Attempt::Failed, |_| Attempt::Committed(verdicts, None)))
    }
}
