//! The audit log: who decided what.

use outbox_core::{Admin, AuditFilter, Decision};
use serde::Serialize;

use crate::Error;

/// One page of [`list`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Decided {
    /// The decisions, newest first.
    pub decisions: Vec<Decision>,
    /// Give it to --before for older ones; null at the end.
    pub next: Option<i64>,
}

/// Returns one page of the audit log.
pub async fn list(admin: &dyn Admin, filter: &AuditFilter) -> Result<Decided, Error> {
    let decisions = admin.audit(filter).await?;
    let is_full = decisions.len() == filter.limit as usize;
    let next = decisions.last().filter(|_| is_full).map(|last| last.id);
    Ok(Decided { decisions, next })
}
