//! The JSON API under `/api/v1`. Its types are a public interface: add fields, never remove one.

mod admission;
mod audit;
mod consumers;
mod consumption;
mod destinations;
mod doctor;
mod erasures;
mod failures;
mod handlers;
mod health;
mod history;
mod input;
pub(crate) mod jobs;
mod letters;
mod message;
mod messages;
mod openapi;
mod overview;
mod reconciliations;
mod repair_job;
mod repairs;
mod report;
mod reruns;
mod selection;
mod session;
mod standings;
mod stores;
mod timers;

use std::sync::Arc;

use axum::routing::{get, post};
use axum::{Json, Router, middleware};
use tower_http::csrf::CsrfLayer;

use crate::access;
use crate::app::App;
use crate::error::Problem;
use crate::site::{self, Content, Site};

/// The request's store.
type Shared = axum::Extension<Arc<App>>;
type Reply<T> = Result<Json<T>, Problem>;

pub(crate) fn routes(site: &Arc<Site>) -> Router<Arc<Site>> {
    let login = middleware::from_fn_with_state(site.clone(), access::require_user);
    let store = middleware::from_fn_with_state(site.clone(), site::with_store);
    let mut routes = store_routes().route_layer(store);
    if let Content::Many(many) = &site.content {
        routes = routes.route("/stores", get(stores::list).with_state(many.clone()));
    }
    routes
        // Only the routes after this line are open without a login.
        .route_layer(login)
        .route(
            "/session",
            get(session::show)
                .post(session::log_in)
                .delete(session::log_out),
        )
        .route("/openapi.json", get(openapi::serve))
        .layer(access::session_layer(&site.options))
        .layer(CsrfLayer::new())
}

fn store_routes() -> Router<Arc<Site>> {
    Router::new()
        .route("/overview", get(overview::overview))
        .route("/history", get(history::history))
        .route("/doctor", get(doctor::doctor))
        .route("/messages", get(messages::search))
        .route("/messages/{id}", get(message::message))
        .route("/failures", get(failures::list))
        .route("/failures/{id}", get(failures::show))
        .route("/letters/{id}", get(letters::show))
        .route("/handler-failures", get(handlers::list))
        .route("/repairs", post(repairs::create))
        .route(
            "/reconciliations",
            get(reconciliations::list).post(reconciliations::create),
        )
        .route(
            "/reconciliations/{id}/resend",
            post(reconciliations::resend),
        )
        .route("/jobs", get(jobs::list))
        .route("/jobs/{id}", get(jobs::show))
        .route("/jobs/{id}/confirm", post(jobs::confirm))
        .route("/jobs/{id}/cancel", post(jobs::cancel))
        .route("/destinations/{name}/pause", post(destinations::pause))
        .route("/destinations/{name}/resume", post(destinations::resume))
        .route("/consumers/{name}", get(consumers::show))
        .route("/consumers/{name}/pause", post(consumers::pause))
        .route("/consumers/{name}/resume", post(consumers::resume))
        .route("/consumers/{name}/rerun", post(reruns::create))
        .route("/timers", get(timers::list))
        .route("/timers/detail", get(timers::show))
        .route("/timers/cancel", post(timers::cancel))
        .route("/dedup", get(admission::holder))
        .route("/dedup/release", post(admission::release))
        .route("/erasures", post(erasures::create))
        .route("/limits", get(admission::limits))
        .route("/audit", get(audit::audit))
}
