//! The calls that differ between a schema with `inbox_run` and an older one.

use std::pin::Pin;

use outbox_core::{
    Deferral, DeferralOutcome, DeferredMessage, Inbox, InboxClaim, InboxError, InboxFailure,
    InboxFetch, InboxHeartbeat, InboxRuns, InboxTicket,
};

use crate::state::State;
use crate::transaction::with_timeout;

type Call<'a, T> = Pin<Box<dyn Future<Output = Result<T, InboxError>> + Send + 'a>>;

/// Awaits `$call` with the reserved connection, if the consumer keeps one. An error or a
/// cancellation drops that connection.
macro_rules! on_reserved {
    ($state:ident, $runs:ident, |$tx:ident| $call:expr) => {
        Box::pin(async move {
            let Some(reserved) = &$state.pool.reserved else {
                let $tx = None;
                return $call.await;
            };
            let mut reserved = reserved.lock().await;
            let mut connection = match reserved.take() {
                Some(connection) => connection,
                None => $runs.reserve().await?,
            };
            let $tx = Some(&mut connection);
            let result = $call.await?;
            *reserved = Some(connection);
            Ok(result)
        })
    };
}

impl<I: Inbox> State<I> {
    pub(crate) fn runs(&self) -> Option<&dyn InboxRuns<I::Tx>> {
        self.contract().runs().filter(|_| self.schema.has_runs())
    }

    /// Renews the leases of the lanes in `held`, releases the others, and fetches.
    pub(crate) async fn fetch(
        &self,
        held: &str,
        rows: usize,
        lane_rows: usize,
    ) -> Result<Vec<DeferredMessage>, String> {
        let (consumer, run) = (self.consumer(), self.process.run);
        let (max_rows, lane_rows) = (rows as u32, lane_rows as u32);
        let fetch = InboxFetch {
            consumer,
            run,
            held,
            max_rows,
            lane_rows,
        };
        let call: Call<'_, _> = match (self.runs(), self.schema.has_queue()) {
            (Some(runs), _) => on_reserved!(self, runs, |tx| runs.fetch_lanes(tx, fetch)),
            (None, true) => self.contract().fetch_queue(consumer, run, held, max_rows),
            (None, false) if rows == 0 => return Ok(Vec::new()),
            (None, false) => return with_timeout("fetch", self.contract().due(consumer)).await,
        };
        let gone =
            "the fetch's function, or the privilege on it, is gone. Hint: run outbox migrate";
        with_timeout("fetch", call)
            .await?
            .ok_or_else(|| gone.to_owned())
    }

    /// Returns whether a process of the consumer crashed lately. If it `reports`, it also sends the
    /// process's activity.
    pub(crate) async fn heartbeat(
        &self,
        beat: InboxHeartbeat<'_>,
        reports: bool,
    ) -> Result<bool, String> {
        let Some(runs) = self.runs() else {
            return with_timeout("heartbeat", self.contract().heartbeat(beat)).await;
        };
        let (run, every) = (self.process.run, self.settings.report_interval);
        let report = reports.then(|| self.activity.report());
        let report = report.as_deref();
        let call: Call<'_, _> = on_reserved!(self, runs, |tx| runs
            .run_heartbeat(tx, beat, run, every, report));
        let (careful, response) = with_timeout("heartbeat", call).await?;
        if let Some(response) = response {
            self.activity.receive(self.consumer(), &response)?;
        }
        Ok(careful)
    }

    /// Records an attempt. Returns nothing if it may begin, and otherwise each message's suspect
    /// limit.
    pub(crate) async fn record(
        &self,
        references: &str,
        suspect_limit: u32,
        alone: bool,
    ) -> Result<Vec<u32>, String> {
        let (consumer, run) = (self.consumer(), self.process.run);
        let _permit = self.pool.permit().await;
        let Some(runs) = self.runs() else {
            let start = self.contract().start(consumer, references, run, alone);
            return with_timeout("start", start).await.map(|()| Vec::new());
        };
        let record = runs.record(consumer, references, run, suspect_limit, alone);
        let limits = with_timeout("record", record).await?;
        let parsed: Result<_, _> = limits.split_terminator(',').map(str::parse).collect();
        parsed.map_err(|_| format!("record: the inbox returned the limits {limits:?}"))
    }

    pub(crate) async fn claim(
        &self,
        tx: &mut I::Tx,
        claim: InboxClaim<'_>,
    ) -> Result<InboxTicket, String> {
        let call = match self.runs() {
            Some(runs) => runs.claim_recorded(tx, claim),
            None => self.contract().claim(tx, claim),
        };
        with_timeout("claim", call).await
    }

    /// Hands jobs of one lane to the database. Only a single one has a `failure`.
    pub(crate) async fn defer(
        &self,
        deferrals: &[Deferral<'_>],
        uses_attempt: bool,
        failure: Option<InboxFailure<'_>>,
    ) -> Result<Vec<DeferralOutcome>, String> {
        let (contract, _permit) = (self.contract(), self.pool.permit().await);
        if let Some((runs, failure)) = self.runs().zip(failure) {
            let storing = runs.requeue_failed(deferrals[0], uses_attempt, failure);
            // A trace that the database rejects must not hold the message up.
            if let Ok(outcome) = with_timeout("defer", storing).await {
                return Ok(vec![outcome]);
            }
        }
        let storing = match *deferrals {
            [only] if self.schema.has_queue() => contract.requeue(only, uses_attempt),
            [only] => contract.defer(only),
            _ => return with_timeout("defer", contract.requeue_lane(deferrals)).await,
        };
        Ok(vec![with_timeout("defer", storing).await?])
    }

    /// Returns for each of a broker's messages whether its key is leaving the queue. After an
    /// error it returns nothing, because moving a message to the queue is always safe.
    pub(crate) async fn draining(&self, references: &str) -> Vec<bool> {
        let Some(runs) = self.runs() else {
            return Vec::new();
        };
        let _permit = self.pool.permit().await;
        let digits = with_timeout("draining", runs.draining(self.consumer(), references)).await;
        digits
            .unwrap_or_default()
            .bytes()
            .map(|digit| digit == b'1')
            .collect()
    }
}
