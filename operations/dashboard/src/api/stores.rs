//! The list of stores, on a dashboard that has several.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use chrono::{DateTime, Utc};
use outbox_operations::verdict::State as Judged;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::Reply;
use super::input::{self, Query};
use crate::stores::Many;
use crate::stores::board::{Board, Row, Server};

/// A search that finds at most this many stores has them checked before the others.
const WANTED_MAX: usize = 10;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Filter {
    /// A part of the name of the store, its server or its relay, in any case.
    search: Option<String>,
    state: Option<StoreState>,
    /// The `next` of the previous page. The order changes with the states.
    offset: Option<u32>,
    /// 1 to 200. Default: 50.
    limit: Option<u32>,
}

/// The verdict's state, from worst to best. `checking`: no problem is known, but some checks have
/// not run yet, or their result is old.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoreState {
    Error,
    Unknown,
    Warning,
    Checking,
    Ok,
}

#[derive(Serialize, ToSchema)]
pub(super) struct StorePage {
    /// Worst first, then by dead messages and by name.
    stores: Vec<StoreSummary>,
    /// Pass it as `offset` to continue.
    next: Option<usize>,
    /// The stores that match `search`, by state.
    counts: StoreCounts,
    /// The stores on available servers that have not been read yet, whatever the filter.
    unread: usize,
    /// The servers that are unavailable. Their stores are `unknown`.
    outages: Vec<ServerOutage>,
    /// Why stores may be missing, such as a failed discovery.
    problems: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct StoreSummary {
    /// Its own API is at `stores/{name}/api/v1`, beside this one.
    name: String,
    server: String,
    state: StoreState,
    /// The worst check in one sentence.
    headline: String,
    /// Messages that are committed, due, and neither sent nor final. Null if the store was not read.
    waiting: Option<u64>,
    /// False if `waiting` is an estimate.
    waiting_exact: bool,
    /// `waiting`, and the messages that wait for the consumers in its own inbox.
    backlog: Option<u64>,
    backlog_exact: bool,
    /// Messages that the relay or those consumers are retrying.
    retrying: Option<u64>,
    retrying_exact: bool,
    /// Dead messages, and the dead letters in its own inbox. Null if the store was not read.
    dead: Option<u64>,
    /// False if `dead` is an estimate.
    dead_exact: bool,
    /// The relays that lead its destinations or, while it is dormant, the one that visits it.
    relays: Vec<String>,
    /// When it was last read, or failed to be.
    read_at: Option<DateTime<Utc>>,
}

#[derive(Default, Serialize, ToSchema)]
struct StoreCounts {
    error: usize,
    unknown: usize,
    warning: usize,
    checking: usize,
    ok: usize,
}

#[derive(Serialize, ToSchema)]
struct ServerOutage {
    server: String,
    stores: usize,
    error: String,
}

/// List the stores, worst first
///
/// Exists only on a dashboard for several stores. It returns what is known at once, and has the
/// stores read for the next 15 s. Repeat it until no store is `checking`.
#[utoipa::path(get, path = "/stores", operation_id = "listStores", tag = "Stores",
    params(Filter),
    responses((status = 200, description = "One page", body = StorePage)))]
pub(super) async fn list(
    State(many): State<Arc<Many>>,
    Query(filter): Query<Filter>,
) -> Reply<StorePage> {
    let limit = input::limit(filter.limit)? as usize;
    let mut page = many.watch(|board| page(board, &filter, limit));
    for problem in &mut page.problems {
        *problem = many.source.redact(problem);
    }
    Ok(Json(page))
}

fn page(board: &mut Board, filter: &Filter, limit: usize) -> StorePage {
    let search = filter.search.as_deref().unwrap_or_default();
    let search = search.trim().to_lowercase();
    let (mut counts, mut found) = (StoreCounts::default(), Vec::new());
    for (row, server) in board.rows().filter(|(row, _)| matches(row, &search)) {
        let (state, headline) = judged(row, server);
        *match state {
            StoreState::Error => &mut counts.error,
            StoreState::Unknown => &mut counts.unknown,
            StoreState::Warning => &mut counts.warning,
            StoreState::Checking => &mut counts.checking,
            StoreState::Ok => &mut counts.ok,
        } += 1;
        if filter.state.is_none_or(|wanted| wanted == state) {
            found.push((state, headline, row));
        }
    }
    found.sort_by_key(|(state, _, row)| {
        let figures = row.reading().and_then(|reading| reading.figures.as_ref());
        (
            *state,
            Reverse(figures.map_or(0, |figures| figures.dead.value)),
        )
    });
    let (total, offset) = (found.len(), filter.offset.unwrap_or(0) as usize);
    let shown = found.into_iter().skip(offset).take(limit);
    let stores: Vec<_> = shown.map(summary).collect();
    if !search.is_empty() && total <= WANTED_MAX {
        for store in stores.iter().filter(|s| s.state == StoreState::Checking) {
            board.want(&store.name);
        }
    }
    let outages = board.servers().iter().filter_map(|server| {
        Some(ServerOutage {
            error: server.outage.clone()?,
            server: server.name.clone(),
            stores: server.stores,
        })
    });
    let available = board.rows().filter(|(_, server)| server.outage.is_none());
    StorePage {
        unread: available.filter(|(row, _)| row.reading().is_none()).count(),
        next: Some(offset + stores.len()).filter(|next| *next < total),
        stores,
        counts,
        outages: outages.collect(),
        problems: board.list.problems.clone(),
    }
}

fn matches(row: &Row, search: &str) -> bool {
    let figures = row.reading().and_then(|reading| reading.figures.as_ref());
    let relays = figures.iter().flat_map(|figures| &figures.relays);
    let mut names = relays.chain([&row.store.name, &row.store.server]);
    search.is_empty() || names.any(|name| name.to_lowercase().contains(search))
}

fn judged<'a>(row: &'a Row, server: &Server) -> (StoreState, &'a str) {
    if server.outage.is_some() {
        return (StoreState::Unknown, "its server is unavailable");
    }
    let Some(reading) = row.reading() else {
        return (StoreState::Checking, "not read yet");
    };
    let state = match reading.state {
        Judged::Ok if row.is_checked() => StoreState::Ok,
        Judged::Ok => return (StoreState::Checking, "no problem found so far"),
        Judged::Warning => StoreState::Warning,
        Judged::Error => StoreState::Error,
        _ => StoreState::Unknown,
    };
    (state, &reading.headline)
}

fn summary((state, headline, row): (StoreState, &str, &Row)) -> StoreSummary {
    let figures = row.reading().and_then(|reading| reading.figures.as_ref());
    StoreSummary {
        name: row.store.name.clone(),
        server: row.store.server.clone(),
        state,
        headline: headline.to_owned(),
        waiting: figures.map(|figures| figures.waiting.value),
        waiting_exact: figures.is_none_or(|figures| figures.waiting.is_exact),
        backlog: figures.map(|figures| figures.backlog.value),
        backlog_exact: figures.is_none_or(|figures| figures.backlog.is_exact),
        retrying: figures.map(|figures| figures.retrying.value),
        retrying_exact: figures.is_none_or(|figures| figures.retrying.is_exact),
        dead: figures.map(|figures| figures.dead.value),
        dead_exact: figures.is_none_or(|figures| figures.dead.is_exact),
        relays: figures.map(|f| f.relays.clone()).unwrap_or_default(),
        read_at: row.reading().map(|reading| reading.at),
    }
}
