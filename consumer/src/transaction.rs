//! Runs handlers in a transaction, and is that transaction for an inbox without the contract.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use commitsend_lite::WithoutTransaction;
use commitsend_lite::internal::with_frames;
use outbox_core::{Class, Inbox, InboxError, Record};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::handler::{
    Handler, HandlerError, HandlerTx, Loan, Postponement, guarded, is_unknown_type, trace_of,
};
use crate::limits;
use crate::reader::buffer::Item;

/// What transactions need to know, shared by all workers.
pub(crate) struct Applier<I: Inbox> {
    pub(crate) consumer: String,
    pub(crate) inbox: I,
    pub(crate) handlers: Vec<Handler<I::Tx>>,
    /// A consumer has either these or `handlers`.
    pub(crate) without_transaction: Vec<Handler<WithoutTransaction<I::Tx>>>,
    pub(crate) attempt_timeout: Duration,
    /// The user lets calls of handlers share a transaction.
    pub(crate) shares: bool,
}

/// A transaction that has begun, and in which nothing was done.
pub(crate) struct Begun<Tx> {
    tx: Tx,
    /// When its connection was taken.
    since: Instant,
}

/// What a committed transaction did.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Applied {
    pub(crate) fresh: usize,
    pub(crate) duplicates: usize,
}

/// Why nothing was committed. If the response to a commit was lost, the next attempt finds the ids
/// in the inbox.
#[derive(Debug)]
pub(crate) enum Failed {
    /// The inbox is unavailable.
    Outage(String),
    /// A handler asked to run later, with its error and the number of its records.
    Postponed(Postponement, String, usize),
    Record(RecordFailure),
}

/// A record that failed, or a batch with one in it.
#[derive(Debug)]
pub(crate) struct RecordFailure {
    /// How many records precede it, where that is known.
    pub(crate) after: Option<usize>,
    pub(crate) permanent: bool,
    pub(crate) is_unknown_type: bool,
    pub(crate) error: String,
    pub(crate) trace: Option<String>,
}

/// A record that is new to the inbox.
pub(crate) struct Call {
    /// Its position in the batch.
    pub(crate) at: usize,
    pub(crate) handler: usize,
    pub(crate) record: Arc<Record>,
    pub(crate) attempt: u32,
}

/// A call of a handler that failed.
pub(crate) struct HandlerFailed<Tx> {
    pub(crate) error: HandlerError,
    /// `None` if the handler has kept it.
    pub(crate) tx: Option<Tx>,
    pub(crate) timed_out: bool,
    /// The records of the call, among all [`Call`]s of the transaction.
    pub(crate) call: Range<usize>,
}

impl<I: Inbox> Applier<I> {
    /// Returns whether every handler is a batch handler.
    pub(crate) fn takes_batches(&self) -> bool {
        self.handlers.iter().all(Handler::is_batch)
    }

    /// Returns whether records of these handlers may be in one transaction. By default that holds
    /// only for one call, so that no handler runs again because another has failed.
    pub(crate) fn may_share(&self, a: usize, b: usize) -> bool {
        match self.without_transaction.get(a) {
            Some(handler) => a == b && handler.is_batch(),
            None => self.shares || a == b && self.handlers[a].is_batch(),
        }
    }

    /// Returns whether any transaction may have several records.
    pub(crate) fn forms_batches(&self) -> bool {
        let count = self.handlers.len() + self.without_transaction.len();
        (0..count).any(|handler| self.may_share(handler, handler))
    }

    pub(crate) fn timed_out(&self) -> HandlerError {
        let text = format!("the handler timed out after {:?}", self.attempt_timeout);
        // A waiting future has no stack.
        with_frames(text.into(), String::new())
    }

    /// Runs the handlers in order, until one fails.
    pub(crate) async fn handle(
        &self,
        mut tx: I::Tx,
        calls: &[Call],
    ) -> Result<I::Tx, HandlerFailed<I::Tx>> {
        let share_a_call =
            |a: &Call, b: &Call| a.handler == b.handler && self.handlers[a.handler].is_batch();
        let mut done = 0;
        for run in calls.chunk_by(share_a_call) {
            let (first, limit) = (&run[0], self.attempt_timeout);
            let (loan, lent) = Loan::new(tx, first.attempt);
            let records = run.iter().map(|call| call.record.clone()).collect();
            let start = || self.handlers[first.handler].call(records, lent);
            let result = timeout(limit, guarded(start)).await;
            let timed_out = result.is_err();
            let (error, back) = match (result, loan.back()) {
                (Ok(Ok(())), Some(back)) => {
                    tx = back;
                    done += run.len();
                    continue;
                }
                (Ok(Ok(())), None) => (HandlerError::permanent(KEPT), None),
                (Ok(Err(error)), back) => (error, back),
                (Err(_), back) => (self.timed_out(), back),
            };
            return Err(HandlerFailed {
                error,
                tx: back,
                timed_out,
                call: done..done + run.len(),
            });
        }
        Ok(tx)
    }

    /// Applies `items` in one transaction, which may have begun. On an error it is rolled back as a
    /// whole. With `more` to be applied at once, the next one may begin with its commit.
    pub(crate) async fn apply(
        &self,
        items: &[Item],
        attempt: u32,
        begun: Option<Begun<I::Tx>>,
        more: bool,
    ) -> Result<(Applied, Option<Begun<I::Tx>>), Failed> {
        let ids: Vec<Uuid> = items.iter().map(|item| item.id).collect();
        let (Begun { tx, since }, accepted) =
            self.accept(begun, &ids).await.map_err(Failed::Outage)?;
        let fresh = items.iter().enumerate().filter(|(at, _)| accepted[*at]);
        let calls: Vec<Call> = fresh
            .map(|(at, item)| Call {
                at,
                handler: item.handler,
                record: item.record.clone(),
                attempt,
            })
            .collect();
        let tx = match self.handle(tx, &calls).await {
            Ok(tx) => tx,
            Err(failed) => return Err(self.handler_failed(failed, &calls, &ids).await),
        };
        let commit = async {
            match more && since.elapsed() < limits::CONNECTION_KEPT_MAX {
                true => self.inbox.commit_and_begin(tx).await,
                false => self.inbox.commit(tx).await.map(|()| None),
            }
        };
        let error = match timeout(limits::INBOX_TIMEOUT, commit).await {
            Ok(Ok(next)) => {
                let applied = Applied {
                    fresh: calls.len(),
                    duplicates: items.len() - calls.len(),
                };
                return Ok((applied, next.map(|tx| Begun { tx, since })));
            }
            Ok(Err(error)) => error,
            Err(_) => return Err(Failed::Outage(timeout_error("commit"))),
        };
        // A weak inbox writes only at the commit, so its probe proves nothing.
        let is_outage = matches!(error, InboxError::Outage(_))
            && (!self.inbox.takes_back() || !self.can_apply(&ids).await);
        Err(match is_outage {
            true => Failed::Outage(describe(error)),
            false => Failed::Record(RecordFailure {
                after: None,
                permanent: false,
                is_unknown_type: false,
                error: describe(error),
                trace: None,
            }),
        })
    }

    async fn accept(
        &self,
        begun: Option<Begun<I::Tx>>,
        ids: &[Uuid],
    ) -> Result<(Begun<I::Tx>, Vec<bool>), String> {
        let mut begun = match begun {
            Some(begun) => begun,
            None => Begun {
                tx: with_timeout("begin", self.inbox.begin()).await?,
                since: Instant::now(),
            },
        };
        let accepting = self.inbox.accept_many(&mut begun.tx, &self.consumer, ids);
        let accepted = with_timeout("accept", accepting).await?;
        // A record without a result must not be skipped as a duplicate.
        let (due, got) = (ids.len(), accepted.len());
        if got != due {
            return Err(format!(
                "accept: the inbox returned results for {got} of {due} ids"
            ));
        }
        Ok((begun, accepted))
    }

    /// The probe: returns whether the inbox works, and still lacks one of `ids`. It rolls back.
    async fn can_apply(&self, ids: &[Uuid]) -> bool {
        let probed = timeout(limits::PROBE_TIMEOUT, self.accept(None, ids)).await;
        matches!(probed, Ok(Ok((_, accepted))) if accepted.contains(&true))
    }

    async fn handler_failed(
        &self,
        failed: HandlerFailed<I::Tx>,
        calls: &[Call],
        ids: &[Uuid],
    ) -> Failed {
        let HandlerFailed {
            error, tx, call, ..
        } = failed;
        drop(tx);
        let (records, is_first) = (call.len(), call.start == 0);
        let after = (records == 1 || !is_first).then_some(calls[call.start].at);
        let (class, text) = (error.class(), error.to_string());
        let names_inbox = self.inbox.is_outage(error.get_ref());
        match (class, Postponement::of(&error)) {
            (_, Some(Postponement::Unavailable)) if names_inbox => Failed::Outage(text),
            // After earlier calls the batch is split, so that they commit first.
            (_, Some(postponement)) if is_first => Failed::Postponed(postponement, text, records),
            (Class::Transient, _) if names_inbox && !self.can_apply(ids).await => {
                Failed::Outage(text)
            }
            (class, _) => Failed::Record(RecordFailure {
                after,
                permanent: class == Class::Permanent,
                is_unknown_type: is_unknown_type(&error),
                error: text,
                trace: trace_of(&error),
            }),
        }
    }

    /// Stores `item` as a dead letter.
    pub(crate) async fn store_dead_letter(
        &self,
        item: &Item,
        attempts: u32,
        error: &str,
    ) -> Result<(), String> {
        let mut tx = with_timeout("begin", self.inbox.begin()).await?;
        let (inbox, consumer) = (&self.inbox, &self.consumer);
        let keeping = inbox.dead_letter(&mut tx, consumer, &item.record, attempts, error);
        with_timeout("store the dead letter", keeping).await?;
        with_timeout("commit", self.inbox.commit(tx)).await
    }
}

pub(crate) const KEPT: &str = "the handler returned without releasing the transaction. Hint: \
    await the tasks that it spawns, and let the HandlerTx go out of scope";

/// Awaits a call of the inbox, for a limited time.
pub(crate) async fn with_timeout<T>(
    what: &'static str,
    call: impl Future<Output = Result<T, InboxError>>,
) -> Result<T, String> {
    match timeout(limits::INBOX_TIMEOUT, call).await {
        Ok(done) => done.map_err(describe),
        Err(_) => Err(timeout_error(what)),
    }
}

/// Returns the error's text with its causes.
pub(crate) fn describe(error: InboxError) -> String {
    commitsend_lite::internal::describe(&error)
}

pub(crate) fn timeout_error(what: &'static str) -> String {
    let limit = limits::INBOX_TIMEOUT;
    format!("{what}: the inbox did not respond within {limit:?}")
}

/// Boxes a handler of single records.
pub(crate) fn each<Tx, F, Fut>(handler: F) -> Handler<Tx>
where
    F: Fn(Arc<Record>, HandlerTx<Tx>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    Handler::Each(Box::new(move |record, tx| Box::pin(handler(record, tx))))
}

/// Boxes a handler of batches.
pub(crate) fn batch<Tx, F, Fut>(handler: F) -> Handler<Tx>
where
    F: Fn(Vec<Arc<Record>>, HandlerTx<Tx>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    Handler::Batch(Box::new(move |records, tx| Box::pin(handler(records, tx))))
}
