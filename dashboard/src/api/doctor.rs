//! The findings of `outbox doctor`.

use axum::Json;
use axum::extract::State;
use chrono::{DateTime, Utc};
use serde::Serialize;
use utoipa::ToSchema;

use super::health::Severity;
use super::input::{Freshness, Query};
use super::{Reply, Shared};

#[derive(Serialize, ToSchema)]
pub(super) struct Diagnosis {
    checked_at: DateTime<Utc>,
    /// Worst first.
    findings: Vec<Finding>,
}

#[derive(Serialize, ToSchema)]
struct Finding {
    severity: Severity,
    /// The stable name of the check.
    check: String,
    text: String,
    /// How to fix it.
    hint: Option<String>,
}

/// Get the findings of `outbox doctor`
#[utoipa::path(get, path = "/doctor", operation_id = "getDoctor", tag = "Status",
    params(Freshness),
    responses((status = 200, description = "The latest findings", body = Diagnosis)))]
pub(super) async fn doctor(
    State(app): Shared,
    Query(Freshness { fresh }): Query<Freshness>,
) -> Reply<Diagnosis> {
    let found = app.findings.get(fresh).await?;
    let findings = found.value.iter().map(|finding| Finding {
        severity: match finding.severity {
            outbox_core::Severity::Ok => Severity::Ok,
            outbox_core::Severity::Warning => Severity::Warning,
            outbox_core::Severity::Error => Severity::Error,
        },
        check: finding.check.clone(),
        text: app.services.redact(&finding.text),
        hint: Some(app.services.redact(&finding.cure)).filter(|hint| !hint.is_empty()),
    });
    Ok(Json(Diagnosis {
        checked_at: found.at,
        findings: findings.collect(),
    }))
}
