//! The files of the page, which are compiled into the binary.

use std::collections::HashMap;
use std::io::Write;
use std::sync::{Arc, LazyLock};

use axum::extract::{Request, State};
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY,
};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use ring::digest::{SHA256, digest};

use crate::error::ProblemKind;
use crate::hiding::hex;
use crate::site::{Site, StoreName};

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        [$(($name, include_str!(concat!("../web/", $name)))),*]
    };
}

const INDEX: &str = include_str!("../web/index.html");

/// Served under `/assets/`.
const FILES: &[(&str, &str)] = &files![
    "api.js",
    "chart.js",
    "confirmation.js",
    "dom.js",
    "format.js",
    "icon.svg",
    "icons.js",
    "jobs.js",
    "lifecycle.js",
    "main.js",
    "page.js",
    "patch.js",
    "payload.js",
    "repair.js",
    "rerun.js",
    "session.js",
    "state.js",
    "theme.js",
    "ticks.js",
    "trace.js",
    "widgets.js",
    "styles/base.css",
    "styles/components.css",
    "styles/views.css",
    "views/activity.js",
    "views/audit.js",
    "views/bulk.js",
    "views/consumers.js",
    "views/data.js",
    "views/destinations.js",
    "views/erasure.js",
    "views/failure.js",
    "views/failures.js",
    "views/message.js",
    "views/messages.js",
    "views/overview.js",
    "views/place.js",
    "views/reconcile.js",
    "views/report.js",
    "views/stores.js",
    "views/timeline.js",
    "views/timers.js",
    "views/verdict.js",
];

struct Asset {
    text: &'static str,
    gzip: Option<Vec<u8>>,
    etag: String,
}

static ASSETS: LazyLock<HashMap<&str, Asset>> = LazyLock::new(|| {
    let asset = |text: &'static str| {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
        let written = gzip.write_all(text.as_bytes());
        let hash = digest(&SHA256, text.as_bytes());
        Asset {
            text,
            gzip: written.and_then(|()| gzip.finish()).ok(),
            etag: format!("W/\"{}\"", hex(&hash.as_ref()[..12])),
        }
    };
    FILES
        .iter()
        .map(|&(name, text)| (name, asset(text)))
        .collect()
});

/// Serves an asset, or the page for any other path: the page's own router reads that.
pub(crate) async fn serve(State(site): State<Arc<Site>>, request: Request) -> Response {
    let path = request.uri().path();
    let name = path.strip_prefix("/assets/");
    let asset = name.and_then(|name| ASSETS.get(name));
    if path.starts_with("/api/") || (name.is_some() && asset.is_none()) {
        let text = "This path does not exist. Hint: api/v1/openapi.json lists the API's routes.";
        return ProblemKind::NotFound.because(text).into_response();
    }
    match (request.method(), asset) {
        (&Method::GET | &Method::HEAD, Some(asset)) => file(path, asset, request.headers()),
        (&Method::GET | &Method::HEAD, None) => {
            Html(index(&site, request.extensions().get())).into_response()
        }
        _ => StatusCode::METHOD_NOT_ALLOWED.into_response(),
    }
}

/// Returns the page. Neither the prefix nor a store's name can have a character that HTML would
/// interpret.
fn index(site: &Site, store: Option<&StoreName>) -> String {
    let home = format!("{}/", site.options.prefix());
    let base = match (store, site.has_many_stores()) {
        (_, false) => format!("<base href=\"{home}\""),
        (None, true) => format!("<base href=\"{home}\" data-list=\"{home}\""),
        (Some(StoreName(name)), true) => {
            format!(
                "<base href=\"{home}stores/{name}/\" data-list=\"{home}\" data-store=\"{name}\""
            )
        }
    };
    let page = match store {
        // All stores share the browser's copy of the assets.
        Some(_) => &INDEX.replace("=\"assets/", &format!("=\"{home}assets/")),
        None => INDEX,
    };
    page.replace("<base href=\"/\"", &base)
}

fn file(path: &str, asset: &'static Asset, request: &HeaderMap) -> Response {
    let has = |name, part: &str| {
        let value = request.get(name).and_then(|value| value.to_str().ok());
        value.is_some_and(|value| value.contains(part))
    };
    let kind = match path.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let headers = [
        (CONTENT_TYPE, kind),
        (CACHE_CONTROL, "no-cache"),
        (ETAG, &asset.etag),
        (VARY, "accept-encoding"),
    ];
    match asset.gzip.as_deref() {
        _ if has(IF_NONE_MATCH, &asset.etag) => (StatusCode::NOT_MODIFIED, headers).into_response(),
        Some(gzip) if has(ACCEPT_ENCODING, "gzip") => {
            (headers, [(CONTENT_ENCODING, "gzip")], gzip).into_response()
        }
        _ => (headers, asset.text).into_response(),
    }
}
