//! What every request and response passes: the path prefix, the store in the path, the `Host` check,
//! the time limit and the security headers.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::header::{CACHE_CONTROL, HOST, ORIGIN, SET_COOKIE, WWW_AUTHENTICATE};
use axum::http::uri::Authority;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use outbox_core::check_store_name;
use tower_http::csrf::ProtectionError;

use crate::error::{Problem, ProblemKind, within};
use crate::site::{Site, StoreName};

/// The longest that a request may take, with reading its body, in seconds.
const REQUEST_SECONDS: u64 = 30;

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'self'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-robots-tag", "noindex"),
];

/// The address at the other end of the connection.
#[derive(Clone, Copy)]
pub(crate) struct Peer(pub IpAddr);

pub(crate) async fn guard(State(site): State<Arc<Site>>, request: Request, next: Next) -> Response {
    let origin = request.headers().get(ORIGIN);
    let is_https = origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
    let routed = within(REQUEST_SECONDS, "store", route(&site, request, next)).await;
    let mut response = with_error_body(&site, routed.into_response());
    let headers = response.headers_mut();
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let no_store = HeaderValue::from_static("no-store");
    headers.entry(CACHE_CONTROL).or_insert(no_store);
    // TLS ends at a proxy, so only the browser's Origin shows that the cookie can be Secure.
    if is_https && let Some(cookie) = headers.get_mut(SET_COOKIE) {
        let secure = HeaderValue::from_bytes(&[cookie.as_bytes(), b"; Secure"].concat());
        *cookie = secure.unwrap_or_else(|_| cookie.clone());
    }
    response
}

async fn route(site: &Site, mut request: Request, next: Next) -> Result<Response, Problem> {
    let (prefix, uri) = (site.options.prefix(), request.uri().clone());
    let path = uri.path().strip_prefix(&prefix);
    if path == Some("/livez") {
        return Ok("ok\n".into_response());
    }
    check_host(site, &request)?;
    let Some(mut path) = path.filter(|path| path.starts_with('/')) else {
        if path == Some("") || uri.path() == "/" {
            return Ok(Redirect::temporary(&format!("{prefix}/")).into_response());
        }
        let text = format!("This path does not exist. The dashboard is under {prefix}/.");
        return Err(ProblemKind::NotFound.because(text));
    };
    if let Some(rest) = path.strip_prefix("/stores/")
        && site.has_many_stores()
    {
        let name;
        (name, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let invalid = |rule| ProblemKind::NotFound.because(format!("No such store: {rule}"));
        check_store_name(name).map_err(invalid)?;
        if path.is_empty() {
            return Ok(Redirect::temporary(&format!("{prefix}/stores/{name}/")).into_response());
        }
        request.extensions_mut().insert(StoreName(name.to_owned()));
    }
    let query = uri.query().map(|query| format!("?{query}"));
    let inner = format!("{path}{}", query.unwrap_or_default()).parse();
    *request.uri_mut() = inner.map_err(|_| ProblemKind::Invalid.because("The URL is invalid."))?;
    Ok(next.run(request).await)
}

/// Stops DNS rebinding: another site cannot reach this server under a name of its own. It cannot
/// rebind an IP address, so those are always allowed.
fn check_host(site: &Site, request: &Request) -> Result<(), Problem> {
    let host = request.headers().get(HOST).and_then(|h| h.to_str().ok());
    let name = host.and_then(host_name).unwrap_or_default();
    let matches = |allowed: &String| match allowed.strip_prefix("*.") {
        Some(domain) => host_name(domain).is_some_and(|d| name.ends_with(&format!(".{d}"))),
        None => allowed == "*" || host_name(allowed).as_ref() == Some(&name),
    };
    let is_local = name == "localhost" || name.parse::<IpAddr>().is_ok();
    if is_local || site.options.allowed_hosts.iter().any(matches) {
        return Ok(());
    }
    let text = format!("The host {name:?} is not allowed. Hint: add it to ui.allowed_hosts.");
    Err(ProblemKind::Forbidden.because(text))
}

/// Returns the host of `host[:port]` in lower case, without the brackets of an IPv6 address.
pub(crate) fn host_name(text: &str) -> Option<String> {
    let authority: Authority = text.parse().ok().filter(|_| !text.contains('@'))?;
    let name = authority.host().trim_matches(['[', ']']);
    Some(name.trim_end_matches('.').to_ascii_lowercase())
}

/// Gives every error the same JSON body, also those of the router and the libraries.
fn with_error_body(site: &Site, mut response: Response) -> Response {
    let problem = response.extensions_mut().remove::<Problem>();
    let is_cross_site = response.extensions().get::<ProtectionError>().is_some();
    let problem = match (problem, response.status()) {
        (Some(problem), _) => problem,
        _ if is_cross_site => ProblemKind::Forbidden.because(
            "The request comes from another site. Hint: a reverse proxy must pass on the Host and \
             Origin headers unchanged.",
        ),
        (_, StatusCode::METHOD_NOT_ALLOWED) => {
            ProblemKind::MethodNotAllowed.because("This path does not support this method.")
        }
        (_, status) if status.is_client_error() => {
            ProblemKind::Invalid.because("The URL is invalid.")
        }
        (_, status) if status.is_server_error() => {
            ProblemKind::Failed.because("The request failed.")
        }
        _ => return response,
    };
    let (kind, error) = (problem.kind, site.redact(&problem.error));
    let mut response = (kind.status(), Json(Problem { error, kind })).into_response();
    if kind == ProblemKind::Unauthenticated {
        let scheme = HeaderValue::from_static("Bearer");
        response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
    }
    response
}
