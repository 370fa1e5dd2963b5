//! An operator's repairs at a consumer. Each procedure commits by itself.

use outbox_core::{AppendRecord, InboxAdminError};
use uuid::Uuid;

use super::Connections;
use crate::inbox::MySqlInbox;
use crate::inbox::append::packed;
use crate::sql::row::Columns;
use crate::sql::{Sql, sql};

/// The bytes of one rerun, unless it has a single message. They must fit `max_allowed_packet` in hex.
const RERUN_BYTES_MAX: usize = 1 << 20;

impl<P: Connections> MySqlInbox<P> {
    pub(super) async fn repair<T: Columns>(&self, call: Sql) -> Result<Vec<T>, InboxAdminError> {
        let rows = self.map(call, T::read).await;
        rows.map_err(|error| unusable(error, "operator"))
    }

    pub(super) async fn queue_again(
        &self,
        consumer: &str,
        mut records: &[AppendRecord],
    ) -> Result<Vec<Uuid>, InboxAdminError> {
        let mut queued = Vec::new();
        while !records.is_empty() {
            let (part, rest) = records.split_at(fitting(records).max(1));
            let (messages, data) = packed(part);
            let call = sql!(
                "call outbox_inbox_rerun({consumer}, {messages}, {data})",
                consumer,
                messages,
                data = &data[..]
            );
            queued.extend(self.repair::<Uuid>(call).await?);
            records = rest;
        }
        Ok(queued)
    }
}

fn fitting(records: &[AppendRecord]) -> usize {
    let mut bytes = 0;
    let fits = |record: &&AppendRecord| {
        bytes += record.payload.len() + record.envelope.len();
        bytes <= RERUN_BYTES_MAX
    };
    records.iter().take_while(fits).count()
}

/// Returns ids as the procedures take them.
pub(super) fn digits(ids: &[Uuid]) -> String {
    ids.iter().map(|id| id.simple().to_string()).collect()
}

/// Adds a hint to the error of a procedure that older inboxes lack, and that `role` may call.
pub(super) fn unusable(error: InboxAdminError, role: &str) -> InboxAdminError {
    let hint = "Hint: run `outbox migrate`, with --inbox for an inbox alone";
    match error {
        InboxAdminError::Missing(cause) => {
            InboxAdminError::Missing(format!("{cause}. {hint}").into())
        }
        InboxAdminError::Denied(cause) => InboxAdminError::Denied(
            format!("{cause}. {hint}, and grant the {role}'s role to this login").into(),
        ),
        error => error,
    }
}
