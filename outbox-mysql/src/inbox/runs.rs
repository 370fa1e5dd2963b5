//! The calls that know a process by its run.

use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{
    Deferral, DeferralOutcome, DeferredMessage, Inbox, InboxClaim, InboxContract, InboxError,
    InboxFailure, InboxFetch, InboxHeartbeat, InboxRuns, InboxTicket,
};
use sqlx::Executor;
use uuid::Uuid;

use super::contract::{Tx, claim_with, messages, millis, text, value};
use super::{MySqlInbox, failed, report_call};
use crate::sql::{Sql, sql};

/// `outbox_inbox_claim` checks each message by itself, so the other claim is cheaper from
/// four references on, with or without a record.
const SET_BASED_DIGITS_MIN: usize = 4 * 96;

#[async_trait]
#[outbox_macros::outline]
impl InboxRuns<Tx> for MySqlInbox {
    async fn reserve(&self) -> Result<Tx, InboxError> {
        let mut tx = self.begin().await?;
        tx.execute("commit").await.map_err(failed)?;
        Ok(tx)
    }

    async fn fetch_lanes(
        &self,
        reserved: Option<&mut Tx>,
        fetch: InboxFetch<'_>,
    ) -> Result<Option<Vec<DeferredMessage>>, InboxError> {
        let call = sql!(
            "call outbox_inbox_fetch_lanes({consumer}, {run}, {held}, {max_rows}, {lane_rows})",
            consumer = fetch.consumer,
            run = fetch.run.simple().to_string(),
            held = fetch.held,
            max_rows = fetch.max_rows,
            lane_rows = fetch.lane_rows
        );
        let Some(reserved) = reserved else {
            return self.fetch_messages(call).await;
        };
        let rows = reserved.fetch_all(call.into_query()).await;
        messages(&rows.map_err(failed)?).map(Some)
    }

    async fn run_heartbeat(
        &self,
        reserved: Option<&mut Tx>,
        heartbeat: InboxHeartbeat<'_>,
        run: Uuid,
        interval: Duration,
        report: Option<&str>,
    ) -> Result<(bool, Option<String>), InboxError> {
        let (consumer, instance) = (heartbeat.consumer, heartbeat.instance);
        let backlog = heartbeat.report.map(|r| report_call(consumer, instance, r));
        let call = sql!(
            "call outbox_inbox_run_heartbeat({consumer}, {instance}, {run}, {event}, {lost}, {ms})",
            consumer,
            instance,
            run,
            event = heartbeat.event,
            lost = heartbeat.lost,
            ms = millis(interval)
        );
        let report = report.map(|report| {
            sql!(
                "call outbox_inbox_run_report({consumer}, {run}, {report})",
                consumer,
                run = run.simple().to_string(),
                report
            )
        });
        let script = Sql::join(backlog.into_iter().chain([call]).chain(report), "; ", "");
        let rows = match reserved {
            Some(reserved) => {
                let script = sql!("start transaction; {script}; commit", script);
                reserved.fetch_all(script.into_query()).await
            }
            None => self.fetch(script).await,
        };
        let rows = rows.map_err(failed)?;
        let response = rows.get(1..2).map(|row| value(row, 0).map(text));
        Ok((
            value(&rows, 0).map_err(failed)?,
            response.transpose().map_err(failed)?,
        ))
    }

    async fn requeue_failed(
        &self,
        deferral: Deferral<'_>,
        uses_attempt: bool,
        failure: InboxFailure<'_>,
    ) -> Result<DeferralOutcome, InboxError> {
        self.take_over(deferral, Some(uses_attempt), Some(failure))
            .await
    }

    async fn record(
        &self,
        consumer: &str,
        references: &str,
        run: Uuid,
        suspect_limit: u32,
        alone: bool,
    ) -> Result<String, InboxError> {
        let call = sql!(
            "call outbox_inbox_record({consumer}, {references}, {run}, {suspect_limit}, {alone})",
            consumer,
            references,
            run,
            suspect_limit,
            alone
        );
        self.fetch_text(call).await
    }

    async fn claim_recorded(
        &self,
        tx: &mut Tx,
        claim: InboxClaim<'_>,
    ) -> Result<InboxTicket, InboxError> {
        if !claim.started && claim.references.len() < SET_BASED_DIGITS_MIN {
            return self.claim(tx, claim).await;
        }
        let call = sql!(
            "call outbox_inbox_claim_recorded({consumer}, {references}, {attempts}, {timeout})",
            consumer = claim.consumer,
            references = claim.references,
            attempts = claim.attempts,
            timeout = millis(claim.timeout)
        );
        claim_with(tx, call).await
    }

    async fn peek(&self, claim: InboxClaim<'_>) -> Result<String, InboxError> {
        let call = sql!(
            "call outbox_inbox_peek({consumer}, {references}, {attempts}, {recorded})",
            consumer = claim.consumer,
            references = claim.references,
            attempts = claim.attempts,
            recorded = claim.started
        );
        self.fetch_text(call).await
    }

    async fn draining(&self, consumer: &str, references: &str) -> Result<String, InboxError> {
        let call = sql!(
            "call outbox_inbox_draining({consumer}, {references})",
            consumer,
            references
        );
        self.fetch_text(call).await
    }
}

impl MySqlInbox {
    async fn fetch_text(&self, call: Sql) -> Result<String, InboxError> {
        let rows = self.fetch(call).await.map_err(failed)?;
        value(&rows, 0).map(text).map_err(failed)
    }
}
