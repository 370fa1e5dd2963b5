//! Reads query strings and bodies. Every mistake gets an error that names the parameter.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use chrono::{DateTime, Datelike, TimeDelta, Utc};
use outbox_core::Admin;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use crate::access::User;
use crate::app::App;
use crate::error::{Problem, ProblemKind};

/// A patch may replace a payload of 1 MiB, which doubles as hex.
const BODY_BYTES_MAX: usize = 3 << 20;
/// A page has this many rows by default, and at most.
const PAGE_ROWS: (u32, u32) = (50, 200);

/// The parameters of the query string. An empty one counts as absent, as forms send it.
pub(super) struct Query<T>(pub T);

/// A JSON body.
pub(super) struct Body<T>(pub T);

/// The request's store, for changes in the name of its user. It rejects a user who is no operator,
/// before the body is read.
pub(super) struct Acting(pub Arc<dyn Admin>);

impl<S: Sync> FromRequestParts<S> for Acting {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let known = parts
            .extensions
            .get::<Arc<App>>()
            .zip(parts.extensions.get::<User>());
        let (app, user) =
            known.ok_or_else(|| ProblemKind::Failed.because("The request failed."))?;
        app.acting_as(user).map(Self)
    }
}

/// The parameter of the results that are computed in the background.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Freshness {
    /// Wait for a new result instead of returning the latest one.
    #[serde(default)]
    #[param(required = false)]
    pub fresh: bool,
}

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let pairs = parts.uri.query().unwrap_or_default().split('&');
        let is_set = |pair: &&str| pair.split_once('=').is_some_and(|(_, v)| !v.is_empty());
        let pairs: Vec<&str> = pairs.filter(is_set).collect();
        if let Some(pair) = pairs.iter().find(|pair| pair.contains("%00")) {
            return Err(invalid(name(pair), "it contains a NUL character"));
        }
        let parsed = serde_urlencoded::from_str(&pairs.join("&")).map(Self);
        parsed.map_err(|error| {
            // The error does not name the parameter, but each one can be read alone.
            let mut alone = pairs.iter();
            match alone.find(|pair| serde_urlencoded::from_str::<T>(pair).is_err()) {
                Some(pair) => invalid(name(pair), error),
                None => invalid("query", error),
            }
        })
    }
}

fn name(pair: &str) -> &str {
    pair.split('=').next().unwrap_or_default()
}

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for Body<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let kind = request.headers().get(CONTENT_TYPE);
        if !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json")) {
            return Err(invalid("Content-Type", "it must be application/json"));
        }
        let bytes = axum::body::to_bytes(request.into_body(), BODY_BYTES_MAX).await;
        let bytes = bytes.map_err(|_| invalid("body", "it is incomplete, or larger than 3 MiB"))?;
        let json = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
        let parsed = serde_json::from_slice(json).map(Self);
        parsed.map_err(|error| invalid("body", error))
    }
}

pub(super) fn invalid(name: &str, problem: impl Display) -> Problem {
    ProblemKind::Invalid.because(format!("Invalid {name}: {problem}."))
}

pub(super) fn parse<T: FromStr<Err: Display>>(
    name: &str,
    text: Option<&str>,
) -> Result<Option<T>, Problem> {
    let parsed = text.map(|text| text.trim().parse()).transpose();
    parsed.map_err(|error| invalid(name, error))
}

pub(super) fn message_id(text: &str) -> Result<uuid::Uuid, Problem> {
    let problem = |_| invalid("message ID", format!("{text:?} is not a UUID"));
    text.trim().parse().map_err(problem)
}

pub(super) fn limit(limit: Option<u32>) -> Result<u32, Problem> {
    match limit.unwrap_or(PAGE_ROWS.0) {
        limit if (1..=PAGE_ROWS.1).contains(&limit) => Ok(limit),
        _ => Err(invalid("limit", format!("it must be 1 to {}", PAGE_ROWS.1))),
    }
}

/// Parses an RFC 3339 time, or an age such as `15m`.
pub(super) fn time(name: &str, text: Option<&str>) -> Result<Option<DateTime<Utc>>, Problem> {
    let Some(text) = text.map(str::trim) else {
        return Ok(None);
    };
    let exact = DateTime::parse_from_rfc3339(text).ok().map(|t| t.to_utc());
    let time = exact.or_else(|| Utc::now().checked_sub_signed(span(text)?));
    let problem =
        format!("{text:?} is neither an age such as 15m nor a time such as 2026-01-31T12:00:00Z");
    let time = time.filter(|time| (1..=9999).contains(&time.year()));
    time.map(Some).ok_or_else(|| invalid(name, problem))
}

/// Parses a whole number with the unit `s`, `m`, `h` or `d`.
pub(super) fn span(text: &str) -> Option<TimeDelta> {
    let units = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
    units.into_iter().find_map(|(unit, seconds)| {
        let count: u32 = text.strip_suffix(unit)?.trim_end().parse().ok()?;
        TimeDelta::try_seconds(i64::from(count) * seconds)
    })
}
