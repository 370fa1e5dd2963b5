//! Reads one page: runs the statements that `paging` asks for, and turns the rows into messages.
//!
//! - `source`: takes the rows from `cached` or from the session's own statements.
//! - `short`: reads the end of the table in one round trip. `statement` builds the longer reads.
//! - `header`, `rows`: decode the results.
//!
//! A page borrows a connection only when it needs a statement.

mod cached;
mod header;
pub(crate) mod rows;
pub(crate) mod short;
mod source;
pub(crate) mod statement;

use std::sync::Arc;

use outbox_core::{Page, PageLimit, Seq, StoreError};
use sqlx::Row;

use super::session::PostgresSession;
use super::{sequence, unrouted};
use crate::error::{OrStoreError, corrupt};
use crate::paging::foreign;
use crate::paging::reading::PageRows;
use crate::sharing::{Subject, Tick};
use crate::sql::{FLUSHED, FORCE_FLUSH, HOLDERS};
use short::window_start;
use source::PageSource;

/// How often the flush position is read before a flush is forced: other commits nearly always flush
/// first, and one round trip is about as long as a flush.
const FLUSH_READS_MAX: usize = 3;

pub(crate) const DOING: &str = "read a page of messages";

/// Reads the next page of a session.
pub(crate) async fn read(
    session: &mut PostgresSession,
    limit: PageLimit,
) -> Result<Page, StoreError> {
    let limit = PageLimit {
        rows: limit.rows.max(1),
        bytes: limit.bytes.max(1),
    };
    session.limit = limit;
    sequence::update(session).await?;
    let from = session.reading.position() + 1;
    let last_taken = session.sequence.last;
    let bound = last_taken.min(session.routes.same_until(from));
    let now = session.now();
    // Once past the seqs that were already counted, this session also counts late unrouted
    // messages.
    let counted = match from <= session.counted {
        true => session.counted,
        false => 0,
    };
    if let Some(fence) = session.member.fence() {
        session.reading.fence(fence.xid);
        // The session notices a reset only below the last seq that it knows.
        if fence.through <= last_taken {
            session.reading.fence_early(fence);
        }
    }
    // A cancelled call loses it, and the session must be dropped then anyway.
    let mut reading = std::mem::take(&mut session.reading);
    let mut table = PageSource {
        session,
        counted,
        has_own_rows: false,
    };
    let range = (window_start(from), bound, last_taken);
    let part = reading.page(&mut table, range, limit, now).await;
    let has_own_rows = table.has_own_rows;
    session.member.moved_to(reading.position());
    session.reading = reading;
    let mut part = part?;
    part.unflushed = part.unflushed.filter(|_| has_own_rows);
    // Its statement has found newer seqs.
    part.more |= session.sequence.last > last_taken;
    let page = hand_out(session, part, counted).await?;
    if session.reading.wants_locks(now) {
        let holders = holders(session).await?;
        session.reading.locks_read(holders.iter().copied());
    }
    Ok(page)
}

/// Waits until the rows are durable, and counts the unrouted messages.
async fn hand_out(
    session: &mut PostgresSession,
    part: PageRows,
    counted: Seq,
) -> Result<Page, StoreError> {
    let (mut messages, mut foreign) = (Vec::new(), part.foreign);
    for row in part.late {
        match row.message {
            Some(message) => messages.push(message),
            None if row.seq > counted => foreign::count(&mut foreign, &row.topic, row.seq),
            None => {}
        }
    }
    match messages.is_empty() {
        true => messages = part.messages,
        false => messages.extend(part.messages),
    }
    let unrouted = unrouted::among(session, foreign, part.from, part.through).await?;
    if !unrouted.is_empty() {
        session.unrouted.push((part.through, unrouted.clone()));
    }
    if let Some(lsn) = part.unflushed.filter(|_| !messages.is_empty()) {
        wait_until_flushed(session, lsn).await?;
    }
    let (gaps_open, gap_age_max) = session.reading.gaps(session.now());
    Ok(Page {
        messages,
        from: part.from,
        through: part.through,
        gaps_open,
        gap_age_max,
        unrouted,
        more: part.more,
    })
}

/// Waits until `lsn` is flushed. An asynchronous commit is visible before it is durable, and a
/// message that a crash can roll back must not be published.
pub(crate) async fn wait_until_flushed(
    session: &mut PostgresSession,
    lsn: i64,
) -> Result<(), StoreError> {
    let watch = session.connected().await?;
    watch.call(flush(session, lsn)).await
}

async fn flush(session: &mut PostgresSession, lsn: i64) -> Result<(), StoreError> {
    let doing = "wait until messages are durable";
    let reads = match session.wal.has_positions {
        true => FLUSH_READS_MAX,
        false => 0,
    };
    for _ in 0..reads {
        let row = session
            .store
            .query(FLUSHED)
            .fetch_one(&mut *session.connection)
            .await
            .or_store(doing)?;
        if row.get::<i64, _>(0) >= lsn {
            return Ok(());
        }
    }
    // Its own commit record comes after `lsn`, and its commit returns when that is flushed.
    session
        .store
        .query(FORCE_FLUSH)
        .execute(&mut *session.connection)
        .await
        .or_store(doing)?;
    Ok(())
}

/// Returns the transactions that could still commit a gap's seq. This is read after the page, so a
/// transaction that is missing here has ended, and the next page shows what it committed.
async fn holders(session: &mut PostgresSession) -> Result<Arc<[u32]>, StoreError> {
    let mut waiter = session.member.waiter(Subject::Locks);
    loop {
        if let Some(holders) = session.member.take_holders() {
            return Ok(holders);
        }
        if !session.member.is_alone() {
            session.disconnect().await?;
        }
        if let Some(_flight) = waiter.next().await {
            let watch = session.connected().await?;
            let began = Tick::now();
            let holders = watch.call(read_locks(session)).await?;
            session.member.holders_read(began, holders);
        }
    }
}

async fn read_locks(session: &mut PostgresSession) -> Result<Arc<[u32]>, StoreError> {
    let doing = "find the transactions that hold gaps open";
    let rows = session
        .store
        .query(HOLDERS)
        .fetch_all(&mut *session.connection)
        .await
        .or_store(doing)?;
    let xid = |row| -> Result<u32, StoreError> {
        let text: &str = Row::try_get(row, 0).or_store(doing)?;
        let malformed = |_| corrupt(doing, format!("xid {text:?} is not a number"));
        text.parse().map_err(malformed)
    };
    rows.iter().map(xid).collect()
}
