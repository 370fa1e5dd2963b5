//! The audit log.

use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_core::AuditFilter;
use outbox_operations::audit;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::input::{self, Query};
use super::{Reply, Shared};
use crate::app::App;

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
    /// Set for a repair.
    detail: Option<AuditDetail>,
}

/// The cause and the patch of a repair.
#[derive(Serialize, ToSchema)]
struct AuditDetail {
    /// Set if all messages are known to have had this topic.
    topic: Option<String>,
    /// The most frequent cause of their failure.
    cause: Option<String>,
    other_causes: u64,
    /// The first 50 steps of an edit's JSON Patch. Long values are cut.
    #[schema(value_type = Vec<Object>)]
    patch: Vec<Value>,
    other_steps: u64,
}

/// List the audit log
#[utoipa::path(get, path = "/audit", operation_id = "listAudit", tag = "Audit",
    params(Filter),
    responses((status = 200, description = "One page", body = AuditPage)))]
pub(super) async fn audit(
    Extension(app): Shared,
    Query(filter): Query<Filter>,
) -> Reply<AuditPage> {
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
        detail: (page.details.remove(&decision.id)).map(|one| detail(&app, &decision.action, one)),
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

fn detail(app: &App, action: &str, detail: audit::Detail) -> AuditDetail {
    // The others may be about a consumer, whose rules include those of the store.
    let is_letter = !matches!(action, "resend" | "edit");
    let topics = detail.topic.as_deref().unwrap_or("*");
    let step = |step| app.hiding_of(is_letter).step(topics, step);
    AuditDetail {
        cause: (detail.cause).map(|cause| app.error_of(is_letter, topics, &cause)),
        other_causes: detail.other_causes,
        patch: detail.patch.into_iter().map(step).collect(),
        other_steps: detail.other_steps,
        topic: detail.topic,
    }
}
