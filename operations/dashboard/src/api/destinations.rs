//! Pauses and resumes destinations. The overview lists them.

use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use outbox_operations::destination;

use super::Shared;
use crate::access::User;
use crate::error::Problem;

/// Pause a destination
///
/// Needs the role operator. Its messages are retained until it is resumed.
#[utoipa::path(post, path = "/destinations/{name}/pause", operation_id = "pauseDestination",
    tag = "Destinations",
    params(("name" = String, Path, description = "The destination")),
    responses((status = 204, description = "It is paused")))]
pub(super) async fn pause(
    Extension(app): Shared,
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<StatusCode, Problem> {
    destination::pause(&*app.acting_as(&user)?, &name).await?;
    app.monitor.snapshot.invalidate();
    app.findings.invalidate();
    Ok(StatusCode::NO_CONTENT)
}

/// Resume a destination
///
/// Needs the role operator.
#[utoipa::path(post, path = "/destinations/{name}/resume", operation_id = "resumeDestination",
    tag = "Destinations",
    params(("name" = String, Path, description = "The destination")),
    responses((status = 204, description = "It is not paused")))]
pub(super) async fn resume(
    Extension(app): Shared,
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<StatusCode, Problem> {
    destination::resume(&*app.acting_as(&user)?, &name).await?;
    app.monitor.snapshot.invalidate();
    app.findings.invalidate();
    Ok(StatusCode::NO_CONTENT)
}
