//! What the store admits at an enqueue: its payload limit, and the keys of "enqueue once".

use axum::http::StatusCode;
use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_operations::dedup;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::input::{Acting, Body, Query};
use super::{Reply, Shared};
use crate::error::Problem;

#[derive(Serialize, ToSchema)]
pub(super) struct Limits {
    /// The size of the largest payload that the store accepts.
    payload_bytes: usize,
}

#[derive(Deserialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct DedupKey {
    /// The message's topic.
    topic: String,
    /// The dedup key that the service passed.
    key: String,
}

/// Both fields are null if the key is free.
#[derive(Serialize, ToSchema)]
pub(super) struct DedupState {
    /// The ID of the message that holds the key.
    message: Option<Uuid>,
    /// The end of its window.
    until: Option<DateTime<Utc>>,
}

/// Get the store's limits
#[utoipa::path(get, path = "/limits", operation_id = "getLimits", tag = "Data",
    responses((status = 200, description = "The limits", body = Limits)))]
pub(super) async fn limits(Extension(app): Shared) -> Reply<Limits> {
    let _turn = app.turn().await;
    let payload_bytes = app.admin.payload_limit().await?;
    Ok(Json(Limits { payload_bytes }))
}

/// Look up a key of "enqueue once"
#[utoipa::path(get, path = "/dedup", operation_id = "getDedupKey", tag = "Data",
    params(DedupKey),
    responses((status = 200, description = "Which message holds it", body = DedupState)))]
pub(super) async fn holder(
    Extension(app): Shared,
    Query(DedupKey { topic, key }): Query<DedupKey>,
) -> Reply<DedupState> {
    let _turn = app.turn().await;
    let holder = dedup::show(&*app.admin, &topic, &key).await?.holder;
    Ok(Json(DedupState {
        message: holder.map(|holder| holder.id),
        until: holder.map(|holder| holder.until),
    }))
}

/// Free a key of "enqueue once"
///
/// Needs the role operator. The next enqueue with this key stores its message.
#[utoipa::path(post, path = "/dedup/release", operation_id = "releaseDedupKey", tag = "Data",
    request_body = DedupKey,
    responses((status = 204, description = "It is free")))]
pub(super) async fn release(
    Acting(admin): Acting,
    Body(DedupKey { topic, key }): Body<DedupKey>,
) -> Result<StatusCode, Problem> {
    dedup::release(&*admin, &topic, &key).await?;
    Ok(StatusCode::NO_CONTENT)
}
