//! Logging in and out.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};
use tower_sessions::Session;
use utoipa::ToSchema;

use super::Reply;
use super::input::Body;
use crate::Role;
use crate::access::{self, LoginMethod, User};
use crate::error::{Problem, ProblemKind};
use crate::guard::Peer;
use crate::site::{Named, Site};

/// Who makes this request. `user`, `role` and `method` are null if a login is required and missing.
#[derive(Serialize, ToSchema)]
pub(super) struct Identity {
    /// The name that the audit log records.
    user: Option<String>,
    role: Option<Role>,
    method: Option<LoginMethod>,
    /// Whether this server accepts a user name and a password.
    password_login: bool,
    /// The store's address, without secrets. Null without a user or a store.
    store: Option<String>,
    /// The setting `ui.environment`. Null without a user.
    environment: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Credentials {
    user: String,
    #[schema(format = Password)]
    password: String,
}

/// Get the current user
#[utoipa::path(get, path = "/session", operation_id = "getSession", tag = "Session",
    responses((status = 200, description = "The user, if any", body = Identity)))]
pub(super) async fn show(
    State(site): State<Arc<Site>>,
    name: Named,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    session: Session,
) -> Reply<Identity> {
    let user = access::identify(&site, peer, &headers, &session).await?;
    Ok(identity(&site, name, user))
}

/// Log in with a password
#[utoipa::path(post, path = "/session", operation_id = "logIn", tag = "Session",
    request_body = Credentials,
    responses((status = 200, description = "The user, with a session cookie", body = Identity)))]
pub(super) async fn log_in(
    State(site): State<Arc<Site>>,
    name: Named,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    session: Session,
    Body(Credentials { user, password }): Body<Credentials>,
) -> Reply<Identity> {
    if site.options.users_file.is_none() {
        let text = "This server has no password login, because ui.users_file is not set.";
        return Err(ProblemKind::Conflict.because(text));
    }
    let user = access::log_in(&site, (peer, &headers), &session, (user, password)).await?;
    Ok(identity(&site, name, Some(user)))
}

/// Log out
#[utoipa::path(delete, path = "/session", operation_id = "logOut", tag = "Session",
    responses((status = 204, description = "The session has ended")))]
pub(super) async fn log_out(session: Session) -> Result<StatusCode, Problem> {
    let failed = |error| ProblemKind::Failed.because(format!("Failed to log out: {error}."));
    session.flush().await.map_err(failed)?;
    Ok(StatusCode::NO_CONTENT)
}

fn identity(site: &Site, name: Named, user: Option<User>) -> Json<Identity> {
    Json(Identity {
        role: user.as_ref().map(|user| user.role),
        method: user.as_ref().map(|user| user.method),
        store: user.as_ref().and_then(|_| site.address(name)),
        environment: user.as_ref().and(site.options.environment.clone()),
        user: user.map(|user| user.name),
        password_login: site.options.users_file.is_some(),
    })
}
