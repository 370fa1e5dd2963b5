//! Finds the messages of a page that no route covers, and decides which destination counts them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outbox_core::{Seq, StoreError, Unrouted};
use sqlx::Row;

use super::session::PostgresSession;
use crate::error::OrStoreError;
use crate::paging::foreign::Foreign;
use crate::schema::routes::AllRoutes;
use crate::sharing::Tick;
use crate::sql::COUNTER;

/// How long a session relies on another destination to count unrouted messages before it checks
/// again. That destination's leader counts as alive for much longer.
const COUNTER_PERIOD: Duration = Duration::from_secs(1);

/// Returns the foreign topics that no destination covers. Routes may have been added since they
/// were read, so they are read again before a topic counts as unrouted.
pub(crate) async fn among(
    session: &mut PostgresSession,
    mut foreign: Foreign,
    from: Seq,
    through: Seq,
) -> Result<Vec<Unrouted>, StoreError> {
    let others_count = session
        .others_count
        .is_some_and(|at| at.elapsed() < COUNTER_PERIOD);
    if foreign.is_empty() || others_count {
        return Ok(Vec::new());
    }
    let keep_unrouted = |foreign: &mut Foreign, routes: Arc<AllRoutes>| {
        foreign.retain(|topic, found| {
            !routes.any_covers(found.first.min(from), found.last.min(through), topic)
        });
    };
    keep_unrouted(&mut foreign, session.member.all_routes());
    if foreign.is_empty() {
        return Ok(Vec::new());
    }
    let watch = session.connected().await?;
    watch.clone().call(refresh_routes(session)).await?;
    keep_unrouted(&mut foreign, session.member.all_routes());
    if foreign.is_empty() || !watch.call(counts_unrouted(session)).await? {
        return Ok(Vec::new());
    }
    Ok(foreign.into_values().collect())
}

/// Reads all routes, unless another session has done so since this one's last snapshot.
async fn refresh_routes(session: &mut PostgresSession) -> Result<(), StoreError> {
    let member = &session.member;
    if !member.routes_were_read_since(member.horizon()) {
        let began = Tick::now();
        let routes = AllRoutes::read(&mut session.connection, session.store.statements()).await?;
        member.routes_read(began, routes);
    }
    Ok(())
}

/// Returns whether this session counts unrouted messages, which every session sees. This is decided
/// each time there are some, because a fixed destination would stop counting once no relay serves
/// it.
async fn counts_unrouted(session: &mut PostgresSession) -> Result<bool, StoreError> {
    let doing = "determine which destination counts unrouted messages";
    let row = session
        .store
        .query(COUNTER)
        .bind(&session.lease.destination)
        .fetch_one(&mut *session.connection)
        .await
        .or_store(doing)?;
    let counts: bool = row.try_get(0).or_store(doing)?;
    session.others_count = (!counts).then(Instant::now);
    Ok(counts)
}
