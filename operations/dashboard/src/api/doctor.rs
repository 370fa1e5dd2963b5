//! The verdict, and its checks as `outbox doctor` lists them.

use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_operations::verdict::{self as judgement, Check, observe};
use serde::Serialize;
use utoipa::ToSchema;

use super::health::Severity;
use super::input::{Freshness, Query};
use super::{Reply, Shared};
use crate::verdict::judged;

/// Whether the outbox works, as `outbox status` and `outbox doctor` judge it.
#[derive(Serialize, ToSchema)]
pub(super) struct Verdict {
    state: VerdictState,
    /// The worst check in one sentence.
    headline: String,
    /// The checks that did not pass, worst first.
    problems: Vec<Finding>,
}

/// From best to worst. `unknown`: something could not be checked.
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum VerdictState {
    Ok,
    Warning,
    Unknown,
    Error,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Diagnosis {
    /// When the slow checks of the store and the brokers began.
    checked_at: DateTime<Utc>,
    state: VerdictState,
    /// The worst check in one sentence.
    headline: String,
    /// Worst first.
    findings: Vec<Finding>,
}

#[derive(Serialize, ToSchema)]
struct Finding {
    /// `warning` if the state is `unknown`.
    severity: Severity,
    state: VerdictState,
    /// The stable name of the check.
    check: String,
    text: String,
    /// How to fix it.
    hint: Option<String>,
    /// Set if it is about one destination.
    destination: Option<String>,
    /// Set if it is about one consumer.
    consumer: Option<String>,
}

impl From<judgement::State> for VerdictState {
    fn from(state: judgement::State) -> Self {
        match state {
            judgement::State::Ok => Self::Ok,
            judgement::State::Warning => Self::Warning,
            judgement::State::Error => Self::Error,
            _ => Self::Unknown,
        }
    }
}

impl From<&Check> for Finding {
    fn from(check: &Check) -> Self {
        let finding = check.finding.clone();
        Self {
            severity: check.state.into(),
            state: check.state.into(),
            check: finding.check,
            text: finding.text,
            hint: Some(finding.cure).filter(|hint| !hint.is_empty()),
            destination: check.destination.clone(),
            consumer: check.consumer.clone(),
        }
    }
}

impl From<&judgement::Verdict> for Verdict {
    fn from(verdict: &judgement::Verdict) -> Self {
        Self {
            state: verdict.state.into(),
            headline: verdict.headline.clone(),
            problems: verdict.problems().map(Finding::from).collect(),
        }
    }
}

/// Get every check of the verdict, as `outbox doctor` lists them
#[utoipa::path(get, path = "/doctor", operation_id = "getDoctor", tag = "Status",
    params(Freshness),
    responses((status = 200, description = "The latest findings", body = Diagnosis)))]
pub(super) async fn doctor(
    Extension(app): Shared,
    Query(Freshness { fresh }): Query<Freshness>,
) -> Reply<Diagnosis> {
    let found = app.findings.get(fresh).await?;
    let observed = match app.monitor.snapshot.get(fresh).await {
        Ok(snapshot) => snapshot.value.observed.clone(),
        Err(problem) => {
            let error = format!("read the status. {}", problem.error);
            observe(&*app.admin, Err(error), Vec::new()).await
        }
    };
    let verdict = judged(&app, &observed, &found.value);
    Ok(Json(Diagnosis {
        checked_at: found.at,
        state: verdict.state.into(),
        findings: verdict.checks.iter().map(Finding::from).collect(),
        headline: verdict.headline,
    }))
}
