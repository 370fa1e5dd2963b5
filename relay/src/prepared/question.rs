//! One request to a client's check URL.

use std::error::Error;

use outbox_core::Verdict;
use reqwest::Response;
use serde::Deserialize;
use uuid::Uuid;

use crate::limits::{PREPARED_ANSWER_BYTES_MAX, PREPARED_ANSWER_TIMEOUT};
use crate::options::PreparedClient;

/// Requests the state of a message.
///
/// # Errors
/// Describes what the client returned instead of a verdict.
pub(super) async fn ask(client: &PreparedClient, id: Uuid) -> Result<Verdict, String> {
    let response = client
        .check_request(id)
        .send()
        .await
        .map_err(|e| unanswered(&e))?;
    let status = response.status();
    if !status.is_success() {
        return Err(format!("the check URL returned {status}"));
    }
    let body = body(response).await?;
    let answer: Answer = serde_json::from_slice(&body).map_err(|_| {
        "the response is not {\"state\": \"committed\", \"rolled_back\" or \"unknown\"}".to_owned()
    })?;
    match answer.state {
        State::Committed => Ok(Verdict::Committed),
        State::RolledBack => Ok(Verdict::RolledBack),
        State::Unknown => Err("the check URL returned the state \"unknown\"".to_owned()),
    }
}

/// The response of a check URL. Other fields are ignored.
#[derive(Deserialize)]
struct Answer {
    state: State,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Committed,
    RolledBack,
    Unknown,
}

/// Reads the body, up to a size limit.
async fn body(mut response: Response) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(part) = response.chunk().await.map_err(|e| unanswered(&e))? {
        body.extend_from_slice(&part);
        if body.len() > PREPARED_ANSWER_BYTES_MAX {
            return Err(format!(
                "the response is longer than {PREPARED_ANSWER_BYTES_MAX} bytes"
            ));
        }
    }
    Ok(body)
}

/// Describes a failed request, without its URL.
fn unanswered(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return format!("no response within {PREPARED_ANSWER_TIMEOUT:?}");
    }
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    format!("no response: {cause}")
}
