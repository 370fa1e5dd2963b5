//! The audit log of operators' actions.

use std::collections::BTreeMap;

use outbox_core::{Admin, AuditFilter, Decision};
use serde::Serialize;

use crate::Error;
pub use crate::repair::detail::Detail;

/// One page of [`list`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Decided {
    /// The decisions, newest first.
    pub decisions: Vec<Decision>,
    /// Pass it to --before for older ones; null at the end.
    pub next: Option<i64>,
    /// The dashboard user of each decision that has one, by the decision's id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub users: BTreeMap<i64, String>,
    /// The cause and the patch of each repair, by the decision's id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<i64, Detail>,
}

/// Returns one page of the audit log.
pub async fn list(admin: &dyn Admin, filter: &AuditFilter) -> Result<Decided, Error> {
    let decisions = admin.audit(filter).await?;
    let is_full = decisions.len() == filter.limit as usize;
    let next = decisions.last().filter(|_| is_full).map(|last| last.id);
    let (users, details) = match (admin.inspect(), decisions.last(), decisions.first()) {
        (Some(store), Some(oldest), Some(newest)) => {
            let ids = oldest.id..=newest.id;
            let users = store.audit_users(ids.clone()).await?;
            (users, store.audit_details(ids).await?)
        }
        _ => Default::default(),
    };
    // An operator's own SQL can store any text.
    let parse = |(id, text): (i64, String)| Some((id, serde_json::from_str(&text).ok()?));
    Ok(Decided {
        decisions,
        next,
        users,
        details: details.into_iter().filter_map(parse).collect(),
    })
}
