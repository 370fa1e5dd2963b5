//! Reads the end of the message table into the group's cache, in one round trip.
//!
//! The statement reads past the last seq known to be taken, waits until its rows are durable, and
//! returns the sequence's value. That value is newer than the snapshot, so the cache learns only
//! of missing seqs that an earlier value or a later row proves taken.

mod statement;

use outbox_core::{PageLimit, Seq, StoreError};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, SqlSafeStr};

use super::DOING;
use super::cached::{limit_for, share};
use super::header::Header;
use super::rows::{Kind, MessageRow};
use crate::error::OrStoreError;
use crate::paging::reading::RangeQuery;
use crate::read::one_trip;
use crate::read::session::PostgresSession;
use crate::schema::recovery::went_back;
use crate::sharing::{Lacking, Tick};
use statement::ShortRequest;

/// The most seqs after the position that the statement reads. A longer range is worth its planning,
/// and COPY returns its rows at a lower cost.
const SEQS_MAX: usize = 256;

/// Seqs of one window. A window is at least as wide as a partition, and begins where the first
/// partitions do, so that a plan holds one partition or two. Each window is planned once.
const WINDOW_SEQS: Seq = 1_000_000;

/// Returns the first seq of the window that holds `seq`, which is 1 or above.
pub(crate) fn window_start(seq: Seq) -> Seq {
    (seq - 1).div_euclid(WINDOW_SEQS) * WINDOW_SEQS + 1
}

/// Returns the last seq that a statement for `lacking` reads, or `None` if it cannot read all of
/// it.
fn reach(lacking: &Lacking, rows: usize) -> Option<Seq> {
    let first = window_start(lacking.after + 1);
    let reach = (lacking.after + rows.min(SEQS_MAX) as Seq).min(first + WINDOW_SEQS - 1);
    (lacking.bound <= reach && lacking.look_up.iter().all(|&seq| seq >= first)).then_some(reach)
}

/// Runs [`fetch`] for the session's next page.
pub(crate) async fn read_ahead(session: &mut PostgresSession) -> Result<Option<bool>, StoreError> {
    let (after, limit) = (session.reading.position(), session.limit);
    let floor = window_start(after + 1);
    let lacking = session.member.lacking(&RangeQuery {
        after,
        bound: session.sequence.taken,
        look_up: &session.reading.look_up(floor, session.now()),
        limit,
    });
    fetch(session, &lacking, limit).await
}

/// Reads `lacking` and what follows it. Returns whether there were rows, or `None` if they exceed
/// this statement's limits.
pub(crate) async fn fetch(
    session: &mut PostgresSession,
    lacking: &Lacking,
    limit: PageLimit,
) -> Result<Option<bool>, StoreError> {
    let after = lacking.after;
    let audience = session.member.audience(after, after + SEQS_MAX as Seq);
    let limit = limit_for(audience.sessions, limit);
    let Some(reach) = reach(lacking, limit.rows) else {
        return Ok(None);
    };
    let request = ShortRequest {
        after,
        reach,
        look_up: &lacking.look_up,
        patterns: &audience.patterns,
        bytes: i64::try_from(limit.bytes).unwrap_or(i64::MAX),
        wal: session.wal,
    };
    let (began, taken_before) = (Tick::now(), session.sequence.taken);
    let (mut facts, mut rows) = (None, Vec::new());
    for row in select(session, &request).await? {
        let row = MessageRow::decode(&row, &mut session.interner)?;
        match row.kind {
            Kind::Header => facts = Some(row.topic),
            _ => rows.push(row.into_cached()),
        }
    }
    let header = Header::read(facts, session)?;
    rows.sort_unstable_by_key(|row| row.seq);
    let proven = taken_before.max(rows.last().map_or(0, |row| row.seq));
    let taken = header.taken;
    if taken < proven {
        return Err(went_back());
    }
    if header.last_is_cut() {
        return Ok(None);
    }
    let has_rows = !rows.is_empty();
    let read = lacking.read_ahead(reach, taken_before);
    share(session, &read, &audience, began, header, rows).await?;
    // A page that ends at `proven` needs no further statement. A backlog needs one anyway.
    let last = if taken > reach { taken } else { proven };
    session.sequence.advance(last, taken);
    session.member.sequence_read(began, last);
    Ok(Some(has_rows))
}

async fn select(
    session: &mut PostgresSession,
    request: &ShortRequest<'_>,
) -> Result<Vec<PgRow>, StoreError> {
    if one_trip::applies(session) {
        let sql = request.with_literals(session.store.schema(), &one_trip::condition(session));
        let rows = one_trip::run(session, &sql).await?;
        if !rows.is_empty() {
            return Ok(rows);
        }
    }
    let watch = session.connected().await?;
    let text = request.with_parameters(session.store.schema());
    let rows = sqlx::query(AssertSqlSafe(text).into_sql_str())
        .persistent(!session.store.pooled())
        .bind(request.after)
        .bind(request.reach)
        .bind(request.look_up)
        .bind(request.bytes)
        .bind(&session.lease.destination)
        .bind(session.token)
        .fetch_all(&mut *session.connection);
    watch.call(async { rows.await.or_store(DOING) }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statement_stays_within_its_rows_and_its_window() {
        for (after, bound, look_up, rows, expected) in [
            (10, 10, vec![3], 8_192, Some(266)),
            (10, 266, vec![], 8_192, Some(266)),
            (10, 267, vec![], 8_192, None),
            (10, 12, vec![], 2, Some(12)),
            (10, 13, vec![], 2, None),
            (999_999, 1_000_000, vec![7], 9, Some(1_000_000)),
            (999_999, 1_000_001, vec![], 9, None),
            (1_000_000, 1_000_001, vec![], 9, Some(1_000_009)),
            (1_000_000, 1_000_001, vec![1_000_000], 9, None),
        ] {
            let lacking = Lacking {
                after,
                bound,
                look_up,
            };
            assert_eq!(reach(&lacking, rows), expected, "{lacking:?}");
        }
    }
}
