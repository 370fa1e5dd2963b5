//! Takes a page from the group's cache, and reads what the cache lacks for all sessions near it.

use std::collections::HashMap;
use std::sync::Arc;

use outbox_core::{PageLimit, Seq, StoreError, limits};

use super::header::Header;
use super::rows::LogRow;
use super::source::SessionLog;
use super::{DOING, short, wait_until_flushed};
use crate::error::damaged;
use crate::paging::reading::{Ask, Found};
use crate::read::session::PostgresSession;
use crate::sharing::{Company, Fetched, Lacking, Row, Subject, Tick};

impl SessionLog<'_> {
    /// Returns `None` if the session is to read by itself.
    pub(crate) async fn shared(&mut self, ask: &Ask<'_>) -> Result<Option<Found>, StoreError> {
        let found = self.serve_or_fetch(ask).await?;
        if found.is_some() {
            self.session.verify_for_cache().await?;
        }
        Ok(found)
    }

    fn serve(&mut self, ask: &Ask<'_>) -> Option<Found> {
        self.session.member.serve(ask, self.counted)
    }

    async fn serve_or_fetch(&mut self, ask: &Ask<'_>) -> Result<Option<Found>, StoreError> {
        let mut boarding = self.session.member.boarding(Subject::Rows {
            position: ask.after,
            through: ask.bound.min(ask.after + limits::PAGE_ROWS as Seq),
        });
        let _flight = loop {
            if let Some(found) = self.serve(ask) {
                return Ok(Some(found));
            }
            self.session.disconnect().await?;
            if let Some(flight) = boarding.next().await {
                break flight;
            }
        };
        // Behind a pooler a connection comes with a transaction, which a short page does not need.
        if !self.session.store.pooled() {
            self.session.connected().await?;
        }
        // Another statement may have ended while this session waited.
        if let Some(found) = self.serve(ask) {
            return Ok(Some(found));
        }
        let lacking = self.session.member.lacking(ask);
        let short = short::fetch(self.session, &lacking, ask.limit).await?;
        if short.is_some() {
            return Ok(self.serve(ask));
        }
        let member = &self.session.member;
        let reach = lacking.after + ask.limit.rows.max(limits::PAGE_ROWS) as Seq;
        let company = member.company(lacking.after, lacking.bound.min(reach));
        if company.sessions == 1 && lacking.after == ask.after {
            return Ok(None);
        }
        self.fetch(&lacking, &company, ask.limit).await?;
        Ok(self.serve(ask))
    }

    /// Reads `lacking` into the cache, unless the rows to look up exceed the limit.
    async fn fetch(
        &mut self,
        lacking: &Lacking,
        company: &Company,
        limit: PageLimit,
    ) -> Result<(), StoreError> {
        let ask = Ask {
            after: lacking.after,
            bound: lacking.bound,
            look_up: &lacking.look_up,
            limit: limit_for(company.sessions, limit),
        };
        let (began, mut rows) = (Tick::now(), Vec::new());
        let each = |row: LogRow| rows.push(row.into_cached());
        let header = self.select(&ask, &company.patterns, each).await?;
        if !lacking.look_up.is_empty() && header.first_cut().is_some() {
            return Ok(());
        }
        if !rows.is_sorted_by(|a, b| a.seq < b.seq) {
            return Err(damaged(DOING, "rows came out of order"));
        }
        share(self.session, lacking, company, began, header, rows).await
    }
}

/// Adds the result of the statement that read `lacking` to the cache, once it is durable.
pub(crate) async fn share(
    session: &mut PostgresSession,
    lacking: &Lacking,
    company: &Company,
    began: Tick,
    header: Header,
    mut rows: Vec<Row>,
) -> Result<(), StoreError> {
    let mut flush_lsn = header.flush_lsn;
    if flush_lsn < header.insert_lsn && rows.iter().any(|row| row.message.is_some()) {
        wait_until_flushed(session, header.insert_lsn).await?;
        flush_lsn = header.insert_lsn;
    }
    let serial = session.connection.serial();
    // Behind a pooler, only the commit completes a forced flush.
    session.disconnect().await?;
    mark_routed(session, &mut rows);
    let fetched = Fetched {
        began,
        cut: header.last_is_cut(),
        snapshot: header.snapshot,
        insert_lsn: header.insert_lsn,
        flush_lsn,
        rows,
    };
    let member = &session.member;
    member.fetched(lacking, fetched, company, serial);
    Ok(())
}

/// Matches each topic against all routes once, which saves every session from doing it.
fn mark_routed(session: &PostgresSession, rows: &mut [Row]) {
    let (Some(first), Some(last)) = (rows.first(), rows.last()) else {
        return;
    };
    let (routes, lo, hi) = (session.member.all_routes(), first.seq, last.seq);
    let mut topics: HashMap<Arc<str>, bool> = HashMap::new();
    for row in rows {
        let routed = topics.entry(row.topic.clone());
        row.routed = *routed.or_insert_with(|| routes.throughout(lo, hi, &row.topic));
    }
}

/// A statement for several sessions reads more than one's `limit`, up to a default page.
pub(crate) fn limit_for(sessions: usize, limit: PageLimit) -> PageLimit {
    let times = sessions.next_power_of_two();
    let scaled = |own: usize, most: usize| own.saturating_mul(times).min(most).max(own);
    PageLimit {
        rows: scaled(limit.rows, limits::PAGE_ROWS),
        bytes: scaled(limit.bytes, limits::PAGE_BYTES_MAX),
    }
}
