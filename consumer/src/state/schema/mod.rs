//! Support for older schemas. No other module knows which functions the inbox has.

mod calls;
mod rules;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use outbox_core::{Inbox, InboxError, InboxFetch};
use tokio_util::sync::CancellationToken;

use super::outages::{INBOX, Outages};
use super::{End, State};
use crate::error::ConsumerError;
use crate::transaction::with_timeout;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::contract::access";

/// The functions that the login can call. [`check_queue`] finds them before any task starts.
#[derive(Default)]
pub(crate) struct Schema {
    /// `inbox_fetch` and `inbox_requeue`.
    has_queue: AtomicBool,
    /// Also `inbox_fetch_lanes`, and the other calls that know a process by its run.
    has_runs: AtomicBool,
}

impl Schema {
    fn has_queue(&self) -> bool {
        self.has_queue.load(Ordering::Relaxed)
    }

    fn has_runs(&self) -> bool {
        self.has_runs.load(Ordering::Relaxed)
    }
}

/// Finds out which of the queue's functions the login can call. Waits for the database.
pub(crate) async fn check_queue<I: Inbox>(
    state: &Arc<State<I>>,
    stop: &CancellationToken,
) -> Result<(), End> {
    let consumer = state.consumer();
    let mut outages = Outages::new(state.clone(), stop.clone());
    let (has_queue, has_runs) = loop {
        let fetched = stop.run_until_cancelled(with_timeout("fetch", probe_queue(state)));
        match fetched.await.ok_or(End::Stop)? {
            Ok(found) => break found,
            Err(error) => outages.wait(INBOX, error).await?,
        }
    };
    outages.end_all();
    state.schema.has_queue.store(has_queue, Ordering::Relaxed);
    state.schema.has_runs.store(has_runs, Ordering::Relaxed);
    if !has_runs && !state.settings.transactional {
        return Err(End::Failed(ConsumerError::Access {
            consumer: consumer.to_owned(),
            reason: "a handler without a transaction needs inbox_fetch_lanes, but it or the \
                     privilege on it is missing. Hint: run outbox migrate"
                .to_owned(),
        }));
    }
    if has_queue && !has_runs && state.contract().runs().is_some() {
        tracing::warn!(
            target: LOGGER,
            consumer,
            "inbox_fetch_lanes, or the privilege on it, is missing, so processes share work less \
             evenly, and recover from a crash more slowly. Hint: run outbox migrate"
        );
    }
    match (has_queue, state.has_broker) {
        (true, true) => {}
        (true, false) => {
            tracing::info!(target: LOGGER, consumer, "no broker: reading only the queue in the inbox");
        }
        (false, true) => tracing::warn!(
            target: LOGGER,
            consumer,
            "inbox_fetch, or the privilege on it, is missing, so at most max_pending messages can \
             be retrying, and postponed ones wait in memory. Hint: run outbox migrate"
        ),
        (false, false) => {
            return Err(End::Failed(ConsumerError::Access {
                consumer: consumer.to_owned(),
                reason: "a consumer without a broker needs inbox_fetch, but it or the privilege \
                         on it is missing. Hint: run outbox migrate"
                    .to_owned(),
            }));
        }
    }
    Ok(())
}

/// Returns `has_queue` and `has_runs`.
async fn probe_queue<I: Inbox>(state: &State<I>) -> Result<(bool, bool), InboxError> {
    let (contract, consumer, run) = (state.contract(), state.consumer(), state.process.run);
    let has_queue = contract.fetch_queue(consumer, run, "", 0).await?.is_some();
    let fetch = InboxFetch {
        consumer,
        run,
        held: "",
        max_rows: 0,
        lane_rows: 1,
    };
    match contract.runs().filter(|_| has_queue) {
        Some(runs) => Ok((true, runs.fetch_lanes(None, fetch).await?.is_some())),
        None => Ok((has_queue, false)),
    }
}
