//! The OpenAPI document. A test keeps `docs/openapi/dashboard.json` equal to it.

use axum::Json;
use serde_json::{Value, json};
use utoipa::OpenApi;

use super::{
    admission, audit, consumers, destinations, doctor, erasures, failures, handlers, history, jobs,
    letters, message, messages, overview, reconciliations, repairs, reruns, session, stores,
    timers,
};
use crate::error::Problem;

#[derive(OpenApi)]
#[openapi(
    paths(
        stores::list,
        overview::overview,
        history::history,
        doctor::doctor,
        messages::search,
        message::message,
        failures::list,
        failures::show,
        letters::show,
        handlers::list,
        repairs::create,
        reconciliations::list,
        reconciliations::create,
        reconciliations::resend,
        jobs::list,
        jobs::show,
        jobs::confirm,
        jobs::cancel,
        destinations::pause,
        destinations::resume,
        consumers::show,
        consumers::pause,
        consumers::resume,
        reruns::create,
        timers::list,
        timers::show,
        timers::cancel,
        admission::holder,
        admission::release,
        admission::limits,
        erasures::create,
        audit::audit,
        session::show,
        session::log_in,
        session::log_out,
    ),
    components(schemas(Problem, history::Range, messages::MessageState, stores::StoreState))
)]
struct Document;

pub(super) async fn serve() -> Json<Value> {
    let mut document = json!(Document::openapi());
    document["info"] = json!({
        "title": "Outbox dashboard API",
        "description": "Inspects and repairs an outbox. Later releases add fields and enum values, \
                        and remove none. With several stores, `/stores` lists them, and the \
                        routes of each are under `stores/{name}/api/v1` instead of `api/v1`.",
        "version": "1",
        "license": { "name": "MIT OR Apache-2.0" },
    });
    // Relative to this document, so it is right under any path prefix.
    document["servers"] = json!([{ "url": "." }]);
    document["components"]["securitySchemes"] = json!({
        "token": { "type": "http", "scheme": "bearer" },
        "session": { "type": "apiKey", "in": "cookie", "name": "outbox_session" },
    });
    document["security"] = json!([{ "token": [] }, { "session": [] }, {}]);
    let error = json!({
        "description": "An error. Its `kind` determines the status.",
        "content": { "application/json": { "schema": { "$ref": "#/components/schemas/Problem" } } },
    });
    let paths = document["paths"].as_object_mut().into_iter().flatten();
    for (_, operation) in paths.filter_map(|(_, path)| path.as_object_mut()).flatten() {
        operation["responses"]["default"] = error.clone();
    }
    Json(document)
}
