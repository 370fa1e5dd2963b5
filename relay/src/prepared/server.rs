//! `/v1/prepared`: clients prepare messages and decide about them.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use outbox_core::{
    InvalidMessage, Message, Preparation, Prepare, StoreError, TopicPattern, Verdict,
};
use serde::Serialize;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::request::PrepareRequest;
use super::{PreparedClient, PreparedOptions};
use crate::error::HttpError;
use crate::limits::{
    self, PREPARED_BODY_BYTES_MAX, PREPARED_BODY_TIMEOUT, PREPARED_CONNECTIONS_MAX,
    PREPARED_REQUESTS_MAX,
};
use crate::monitoring::http::BoundedListener;
use crate::monitoring::telemetry;
use crate::options::Turn;
use crate::runtime::timeout::bounded_by;
use crate::runtime::wake_up::Bell;

/// The API's contract, for authors of clients.
// A symbolic link to docs/openapi/prepared.json, which `cargo package` replaces with the file.
const OPENAPI: &str = include_str!("openapi.json");

/// A bound port with its API.
pub(super) struct Server {
    listener: TcpListener,
    api: Arc<Api>,
}

struct Api {
    options: Arc<PreparedOptions>,
    bell: Bell,
}

impl Server {
    /// Binds the port.
    ///
    /// # Errors
    /// If it cannot be bound, or the address is not a loopback address and `allow_remote` is not
    /// set.
    pub(super) async fn bind(options: Arc<PreparedOptions>, bell: Bell) -> Result<Self, HttpError> {
        let addr = options.http.addr;
        if options.http.is_exposed() {
            return Err(HttpError::InTheClear { addr });
        }
        let listen = |source| HttpError::Listen { addr, source };
        let listener = TcpListener::bind(addr).await.map_err(listen)?;
        let bound = listener.local_addr().map_err(listen)?;
        tracing::info!(addr = %bound, "serving /v1/prepared");
        let api = Arc::new(Api { options, bell });
        Ok(Self { listener, api })
    }

    /// Returns the handle that wakes the leaders after a commit.
    pub(super) fn bell(&self) -> Bell {
        self.api.bell.clone()
    }

    /// Serves until `stop`, and finishes the responses in progress.
    pub(super) async fn run(self, stop: CancellationToken) {
        let app = Router::new()
            .route("/v1/prepared", post(prepare))
            .route("/v1/prepared/{id}/commit", post(commit))
            .route("/v1/prepared/{id}/rollback", post(roll_back))
            .route("/v1/openapi.json", get(openapi))
            .layer(DefaultBodyLimit::max(PREPARED_BODY_BYTES_MAX))
            .with_state(self.api);
        let listener = BoundedListener::new(self.listener, PREPARED_CONNECTIONS_MAX);
        let served = axum::serve(listener, app).with_graceful_shutdown(stop.cancelled_owned());
        if let Err(error) = served.await {
            tracing::error!(%error, "the HTTP server for prepared messages stopped");
        }
    }
}

/// The authenticated client of a request, with its permits. As a handler's first argument, it is
/// extracted before the body is read. A client's requests thus wait only for each other.
struct Caller(PreparedClient, Turn);

impl FromRequestParts<Arc<Api>> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Self, ApiError> {
        let shown = parts.headers.get(header::AUTHORIZATION);
        let shown = shown.map_or(&b""[..], |value| value.as_bytes());
        let token = shown.strip_prefix(b"Bearer ").unwrap_or_default();
        // Every token is compared, so the timing does not reveal which one nearly matches.
        let all = api.options.clients.iter();
        let known = all.fold(None, |known, client| match client.has_token(token) {
            true => Some(client),
            false => known,
        });
        let client = known.cloned().ok_or_else(|| {
            let text = "missing or unknown token. Hint: send `Authorization: Bearer TOKEN` with \
                 the token of a [[prepared.client]] in the relay's configuration";
            ApiError::new(StatusCode::UNAUTHORIZED, text)
        })?;
        let turn = client.turn().await.ok_or_else(|| {
            let text = format!(
                "client {:?} already has {PREPARED_REQUESTS_MAX} requests in progress. Hint: \
                 retry when some have completed",
                client.name()
            );
            ApiError::new(StatusCode::TOO_MANY_REQUESTS, text)
        })?;
        Ok(Self(client, turn))
    }
}

/// A body that has arrived completely and in time.
struct Body(Bytes);

impl FromRequest<Arc<Api>> for Body {
    type Rejection = ApiError;

    async fn from_request(request: Request, api: &Arc<Api>) -> Result<Self, ApiError> {
        let body = timeout(PREPARED_BODY_TIMEOUT, Bytes::from_request(request, api)).await;
        let body = body.map_err(|_| {
            let text = format!(
                "the request body did not arrive within {PREPARED_BODY_TIMEOUT:?}. Hint: \
                     send it without pauses"
            );
            ApiError::new(StatusCode::REQUEST_TIMEOUT, text)
        })?;
        body.map(Self).map_err(unread)
    }
}

/// The response with a message's state.
#[derive(Serialize)]
struct StateResponse {
    id: Uuid,
    /// `prepared`, or its verdict.
    state: &'static str,
}

fn state_response(id: Uuid, verdict: Option<Verdict>) -> Json<StateResponse> {
    let state = verdict.map_or("prepared", Verdict::as_str);
    Json(StateResponse { id, state })
}

async fn prepare(
    Caller(client, turn): Caller,
    State(api): State<Arc<Api>>,
    Body(body): Body,
) -> Result<(StatusCode, Json<StateResponse>), ApiError> {
    run_detached(turn, async move { api.prepare(&client, &body).await }).await
}

async fn commit(
    Caller(client, turn): Caller,
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
) -> Result<Json<StateResponse>, ApiError> {
    let work = async move { api.decide(&client, &id, Verdict::Committed).await };
    run_detached(turn, work).await
}

async fn roll_back(
    Caller(client, turn): Caller,
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
) -> Result<Json<StateResponse>, ApiError> {
    let work = async move { api.decide(&client, &id, Verdict::RolledBack).await };
    run_detached(turn, work).await
}

/// Finishes a request even if its client disconnects. The store would continue it anyway, and
/// occupy a connection. If its permits were freed early, a client that keeps retrying could take
/// every connection.
async fn run_detached<T: Send + 'static>(
    turn: Turn,
    work: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    let worked = tokio::spawn(async move {
        let _turn = turn;
        work.await
    });
    worked.await.unwrap_or_else(|panic| {
        let context = "handle a request".to_owned();
        let source = panic.into();
        Err(StoreError::Other { context, source }.into())
    })
}

async fn openapi(_: Caller) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI)
}

impl Api {
    /// Parses the message that a client wants to prepare, and checks its permission.
    fn read(&self, client: &PreparedClient, body: &[u8]) -> Result<Prepare, ApiError> {
        let bad = |text: String| ApiError::new(StatusCode::BAD_REQUEST, text);
        let request: PrepareRequest =
            serde_json::from_slice(body).map_err(|e| bad(format!("invalid request body: {e}")))?;
        let check_after = request.check_after().map_err(bad)?;
        let message = request.into_message().map_err(bad)?;
        message.validate().map_err(|error| match error {
            InvalidMessage::TooLong {
                field: "payload", ..
            } => ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
            error => bad(error.to_string()),
        })?;
        may_prepare(client, &message)?;
        Ok(Prepare {
            message,
            check_after,
            undecided_max: self.options.undecided_max,
        })
    }

    async fn prepare(
        &self,
        client: &PreparedClient,
        body: &[u8],
    ) -> Result<(StatusCode, Json<StateResponse>), ApiError> {
        let prepare = self.read(client, body)?;
        let id = prepare.message.id;
        let stored = self.options.store.prepare(client.name(), &prepare);
        match bounded_by(limits::STORE_CALL_MAX, "prepare", stored).await? {
            Preparation::New => {
                let name = client.name().to_owned();
                metrics::counter!(telemetry::PREPARED, "client" => name).increment(1);
                Ok((StatusCode::CREATED, state_response(id, None)))
            }
            Preparation::Known(verdict) => Ok((StatusCode::OK, state_response(id, verdict))),
            Preparation::Taken => Err(ApiError::new(
                StatusCode::CONFLICT,
                format!(
                    "a different message already has the id {id}. Hint: use a unique id for each \
                     message, or omit the id"
                ),
            )),
            Preparation::Full => Err(ApiError::new(
                StatusCode::TOO_MANY_REQUESTS,
                format!(
                    "client {:?} has reached the limit of {} undecided messages. Hint: commit or \
                     roll back some, make sure that its check URL responds, or raise \
                     prepared.undecided_max",
                    client.name(),
                    prepare.undecided_max
                ),
            )),
        }
    }

    async fn decide(
        &self,
        client: &PreparedClient,
        id: &str,
        wanted: Verdict,
    ) -> Result<Json<StateResponse>, ApiError> {
        let unknown = || {
            let text = format!(
                "client {:?} has no prepared message {id:?}. Hint: check the id. Committed and \
                 rolled-back messages are deleted after three days",
                client.name()
            );
            ApiError::new(StatusCode::NOT_FOUND, text)
        };
        let id: Uuid = id.parse().map_err(|_| unknown())?;
        let decided = self.options.store.decide(client.name(), id, wanted);
        let decided = bounded_by(limits::STORE_CALL_MAX, "decide", decided).await?;
        let verdict = decided.ok_or_else(unknown)?;
        if verdict != wanted {
            let (is, not) = (verdict.as_str(), wanted.as_str());
            let text = format!(
                "message {id} is already {is} and cannot be {not}: an earlier request or the \
                 client's check URL decided it"
            );
            return Err(ApiError::new(StatusCode::CONFLICT, text));
        }
        if verdict == Verdict::Committed {
            self.bell.ring();
        }
        Ok(state_response(id, Some(verdict)))
    }
}

fn may_prepare(client: &PreparedClient, message: &Message) -> Result<(), ApiError> {
    let topics = client.topics();
    if topics.iter().any(|pattern| pattern.matches(&message.topic)) {
        return Ok(());
    }
    let allowed: Vec<&str> = topics.iter().map(TopicPattern::as_str).collect();
    let text = format!(
        "client {:?} may not prepare messages of topic {:?}: prepared.client.topics allows only {}",
        client.name(),
        message.topic,
        allowed.join(", ")
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, text))
}

fn unread(rejection: BytesRejection) -> ApiError {
    if rejection.status() == StatusCode::PAYLOAD_TOO_LARGE {
        let text = format!(
            "the request body is longer than {PREPARED_BODY_BYTES_MAX} bytes. Hint: store large \
             data elsewhere, and put a reference to it in the message"
        );
        return ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text);
    }
    // The client is not at fault, and may retry.
    ApiError::new(
        StatusCode::REQUEST_TIMEOUT,
        "the request body is incomplete. Hint: send the request again",
    )
}

/// Why a request was rejected.
struct ApiError {
    status: StatusCode,
    text: String,
}

impl ApiError {
    fn new(status: StatusCode, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { status, text }
    }
}

/// The store's error is only logged, because a client can do nothing but retry.
impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        tracing::warn!(%error, "a prepared-message request failed");
        let text = "the relay's store cannot handle the request now; the relay's log output shows \
             why. Hint: send the request again with the same id";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, text)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = Json(json!({ "error": self.text }));
        match self.status {
            StatusCode::UNAUTHORIZED => {
                (self.status, [(header::WWW_AUTHENTICATE, "Bearer")], body).into_response()
            }
            status => (status, body).into_response(),
        }
    }
}
