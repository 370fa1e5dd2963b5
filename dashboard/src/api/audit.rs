//! The audit log.

use axum::Json;
use axum::extract::State;
use chrono::{DateTime, Utc};
use outbox_core::AuditFilter;
use outbox_operations::audit;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::input::{self, Query};
use super::{Reply, Shared};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Filter {
    /// An RFC 3339 time, or an age such as `24h`.
    since: Option<String>,
    /// The `next` of the previous page.
    before: Option<i64>,
    /// 1 to 200. Default: 50.
    limit: Option<u32>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct AuditPage {
    /// Newest first.
    entries: Vec<AuditEntry>,
    /// Pass it as `before` to continue.
    next: Option<i64>,
}

#[derive(Serialize, ToSchema)]
struct AuditEntry {
    id: i64,
    at: DateTime<Utc>,
    /// The dashboard user. Null for the CLI, a relay or SQL.
    user: Option<String>,
    /// The database login. Null on SQLite.
    login: Option<String>,
    /// The address from which that login connected.
    address: Option<String>,
    /// For example `resend`, `edit`, `discard`, `pause`, `redrive` or `declare`.
    action: String,
    /// The destination, the consumer or whatever else it was about.
    subject: String,
    messages: u64,
}

/// List the audit log
#[utoipa::path(get, path = "/audit", operation_id = "listAudit", tag = "Audit",
    params(Filter),
    responses((status = 200, description = "One page", body = AuditPage)))]
pub(super) async fn audit(State(app): Shared, Query(filter): Query<Filter>) -> Reply<AuditPage> {
    let filter = AuditFilter {
        since: input::time("since", filter.since.as_deref())?,
        before: filter.before,
        limit: input::limit(filter.limit)?,
    };
    let _turn = app.turn().await;
    let mut page = audit::list(&*app.admin, &filter).await?;
    let entries = page.decisions.into_iter().map(|decision| AuditEntry {
        id: decision.id,
        at: decision.at,
        user: page.users.remove(&decision.id),
        login: decision.login,
        address: decision.address,
        action: decision.action,
        subject: decision.subject,
        messages: decision.messages,
    });
    Ok(Json(AuditPage {
        entries: entries.collect(),
        next: page.next,
    }))
}
