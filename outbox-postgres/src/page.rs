//! One page: reads the log for `reading`, and turns what it hands out into messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outbox_core::{Page, PageLimit, Pending, Seq, StoreError, Unrouted};
use sqlx::{PgConnection, Row};
use uuid::Uuid;

use crate::error::{OrStoreError, damaged};
use crate::page_rows::{Interner, Kind, LogRow, copy_rows, prepared_rows};
use crate::page_statement::{LateRequest, PageRequest, Scope, window_start};
use crate::reading::{Ask, Found, LateAsk, LateFound, LateRow, Log, Part};
use crate::routes::Routes;
use crate::session::PostgresSession;
use crate::snapshot::Snapshot;
use crate::sql::{COUNTER, FLUSHED, FORCE_FLUSH, FORCE_FLUSH_BY_LOCK, HOLDERS};
use crate::store::PostgresStore;

/// How often the flush position is read before a flush is forced: other commits nearly always flush
/// first, and one round trip is about as long as a flush.
const FLUSH_READS_MAX: usize = 3;

/// How long a session goes by that another destination counts unrouted messages. That one is known to live for
/// much longer.
const COUNTER_PERIOD: Duration = Duration::from_secs(1);

const DOING: &str = "read a page of messages";

/// Reads the next page of a session.
pub(crate) async fn read(
    session: &mut PostgresSession,
    limit: PageLimit,
) -> Result<Page, StoreError> {
    if !session.sequence.fresh {
        session.read_sequence().await?;
    }
    session.sequence.fresh = false;
    let limit = PageLimit {
        rows: limit.rows.max(1),
        bytes: limit.bytes.max(1),
    };
    let from = session.reading.position() + 1;
    let last_taken = session.sequence.last;
    let bound = last_taken.min(session.routes.same_until(from));
    let now = session.now();
    // Behind what was counted already, late messages are this session's to count as well.
    let counted = match from <= session.counted {
        true => session.counted,
        false => 0,
    };
    let mut log = SessionLog {
        store: &session.store,
        connection: &mut session.connection,
        interner: &mut session.interner,
        routes: &session.routes,
        destination: &session.lease.destination,
        token: session.token,
        wal_positions: session.wal.has_positions,
        counted,
    };
    let part = session
        .reading
        .page(
            &mut log,
            (window_start(from), bound, last_taken),
            limit,
            now,
        )
        .await?;
    let page = hand_out(session, part, counted).await?;
    if session.reading.wants_locks(now) {
        read_locks(session).await?;
    }
    Ok(page)
}

/// Waits until what was read is durable, and counts what nobody wants.
async fn hand_out(
    session: &mut PostgresSession,
    part: Part,
    counted: Seq,
) -> Result<Page, StoreError> {
    let (mut messages, mut foreign) = (Vec::new(), part.foreign);
    for row in part.late {
        match row.message {
            Some(message) => messages.push(message),
            None if row.seq > counted => count(&mut foreign, &row.topic, row.seq),
            None => {}
        }
    }
    match messages.is_empty() {
        true => messages = part.messages,
        false => messages.extend(part.messages),
    }
    let unrouted = only_unrouted(session, foreign, part.from, part.through).await?;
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

/// The log behind a session's connection.
struct SessionLog<'a> {
    store: &'a PostgresStore,
    connection: &'a mut PgConnection,
    interner: &'a mut Interner,
    routes: &'a Routes,
    destination: &'a str,
    token: Uuid,
    wal_positions: bool,
    /// Messages that no route covers were counted up to here.
    counted: Seq,
}

impl SessionLog<'_> {
    fn scope(&self) -> Scope<'_> {
        Scope {
            schema: self.store.schema(),
            destination: self.destination,
            token: self.token,
            wal_positions: self.wal_positions,
        }
    }
}

impl Log for SessionLog<'_> {
    async fn stretch(&mut self, ask: &Ask<'_>) -> Result<Found, StoreError> {
        let request = PageRequest {
            scope: self.scope(),
            after: ask.after,
            bound: ask.bound,
            patterns: &self.routes.patterns_at(ask.after + 1),
            look_up: ask.look_up,
            limit: ask.limit,
        };
        // Behind a pooler nothing stays prepared.
        let prepared = request.prepared().filter(|_| !self.store.pooled());
        let copy = match &prepared {
            Some(_) => String::new(),
            None => request.copy(),
        };
        let expected = usize::try_from(ask.bound - ask.after).unwrap_or(0);
        let mut rows = Rows {
            header: None,
            looked_up: Vec::new(),
            messages: Vec::with_capacity(expected.min(ask.limit.rows)),
            missing: Vec::new(),
            last: ask.after,
            disordered: false,
            counted: self.counted,
            foreign: BTreeMap::new(),
        };
        let routes = self.routes;
        let each = |row| rows.take(row, routes);
        match prepared {
            Some(prepared) => prepared_rows(self.connection, prepared, self.interner, each).await?,
            None => copy_rows(self.connection, &copy, self.interner, each).await?,
        }
        rows.found(!ask.look_up.is_empty())
    }

    async fn late(&mut self, ask: &LateAsk<'_>) -> Result<LateFound, StoreError> {
        // The topics that are ours must be the same in all of it.
        let hi = ask.hi.min(self.routes.same_until(ask.lo));
        let request = LateRequest {
            scope: self.scope(),
            ask: &LateAsk { hi, ..*ask },
            patterns: &self.routes.patterns_at(ask.lo),
        };
        let copy = request.copy();
        let (mut header, mut rows) = (None, Vec::new());
        let each = |row: LogRow| match row.kind {
            Kind::Header => header = Some(row.topic),
            _ => rows.push(row.into_late()),
        };
        copy_rows(self.connection, &copy, self.interner, each).await?;
        let header = Header::read(header)?;
        let cut = header.cuts.first().copied().flatten();
        Ok(LateFound {
            rows,
            cut: cut.or((hi < ask.hi).then_some(hi)),
        })
    }
}

/// What the statement answered.
struct Rows {
    header: Option<Arc<str>>,
    looked_up: Vec<LateRow>,
    messages: Vec<Pending>,
    missing: Vec<(Seq, Seq)>,
    last: Seq,
    /// Rows came out of order: the books of gaps would be wrong.
    disordered: bool,
    /// Messages that no route covers were counted up to here.
    counted: Seq,
    /// Topics of the stretch that are not ours, behind that.
    foreign: BTreeMap<Arc<str>, Unrouted>,
}

impl Rows {
    fn take(&mut self, row: LogRow, routes: &Routes) {
        match row.kind {
            Kind::Header => self.header = Some(row.topic),
            Kind::LookedUp => {
                // Which topics were ours at an earlier seq is decided row by row.
                let mut row = row.into_late();
                row.message = row.message.filter(|m| routes.ours(m.seq, &m.topic));
                self.looked_up.push(row);
            }
            Kind::Stretch => self.stretch(row),
        }
    }

    fn stretch(&mut self, row: LogRow) {
        let seq = row.seq;
        if seq > self.last + 1 {
            self.missing.push((self.last + 1, seq - 1));
        }
        self.disordered |= seq <= self.last;
        self.last = self.last.max(seq);
        let topic = row.topic.clone();
        match row.into_pending(false) {
            Some(message) => self.messages.push(message),
            None if seq > self.counted => count(&mut self.foreign, &topic, seq),
            None => {}
        }
    }

    fn found(self, looks_up: bool) -> Result<Found, StoreError> {
        let header = Header::read(self.header)?;
        if self.disordered {
            return Err(damaged(DOING, "rows came out of order"));
        }
        let whole = !looks_up || header.cuts.first().is_some_and(Option::is_none);
        Ok(Found {
            snapshot: header.snapshot,
            insert_lsn: header.insert_lsn,
            flush_lsn: header.flush_lsn,
            looked_up: whole.then_some(self.looked_up),
            messages: self.messages,
            missing: self.missing,
            last: self.last,
            foreign: self.foreign,
            cut: header.cuts.last().is_some_and(Option::is_some),
        })
    }
}

fn count(topics: &mut BTreeMap<Arc<str>, Unrouted>, topic: &Arc<str>, seq: Seq) {
    let Some(known) = topics.get_mut(topic) else {
        let first = Unrouted {
            topic: topic.to_string(),
            count: 1,
            first: seq,
            last: seq,
        };
        topics.insert(topic.clone(), first);
        return;
    };
    known.count += 1;
    known.first = known.first.min(seq);
    known.last = known.last.max(seq);
}

/// Facts about a statement's snapshot.
#[derive(Debug)]
struct Header {
    snapshot: Snapshot,
    /// Taken after the snapshot: every commit it shows lies before.
    insert_lsn: i64,
    flush_lsn: i64,
    row_security: bool,
    session_holds: bool,
    /// Where each part of the statement was cut, the stretch last.
    cuts: Vec<Option<Seq>>,
}

impl Header {
    fn read(words: Option<Arc<str>>) -> Result<Self, StoreError> {
        let header = Self::parse(&words.unwrap_or_default())
            .ok_or_else(|| damaged(DOING, "the header is malformed"))?;
        header.check()?;
        Ok(header)
    }

    fn parse(words: &str) -> Option<Self> {
        let mut words = words.split(' ');
        Some(Self {
            snapshot: words.next()?.parse().ok()?,
            insert_lsn: words.next()?.parse().ok()?,
            flush_lsn: words.next()?.parse().ok()?,
            row_security: words.next()? == "1",
            session_holds: words.next()? == "1",
            cuts: words
                .map(|word| match word {
                    "-" => Some(None),
                    seq => seq.parse().ok().map(Some),
                })
                .collect::<Option<_>>()?,
        })
    }

    fn check(&self) -> Result<(), StoreError> {
        if self.row_security {
            return Err(StoreError::Refused {
                problem: "row-level security hides messages from this login, so they would be lost"
                    .to_owned(),
                cure:
                    "run `alter role … bypassrls`, or remove the policies from the outbox's tables"
                        .to_owned(),
            });
        }
        if !self.session_holds {
            return Err(StoreError::Outage(
                "the server crashed or was promoted after this session opened, or another \
                 session replaced this one"
                    .into(),
            ));
        }
        Ok(())
    }
}

/// Of the topics that are not ours, those that are nobody's. Routes may have been added since they
/// were read, so nobody's topics are looked up again before they count.
async fn only_unrouted(
    session: &mut PostgresSession,
    mut foreign: BTreeMap<Arc<str>, Unrouted>,
    from: Seq,
    through: Seq,
) -> Result<Vec<Unrouted>, StoreError> {
    let nobodys = |routes: &Routes, topic: &str, found: &Unrouted| {
        !routes.anyones(found.first.min(from), found.last.min(through), topic)
    };
    foreign.retain(|topic, found| nobodys(&session.routes, topic, found));
    let others_count = session
        .others_count
        .is_some_and(|at| at.elapsed() < COUNTER_PERIOD);
    if foreign.is_empty() || others_count {
        return Ok(Vec::new());
    }
    let statements = session.store.statements().clone();
    let fresh = Routes::read(
        &mut session.connection,
        &statements,
        &session.lease.destination,
    )
    .await?;
    foreign.retain(|topic, found| nobodys(&fresh, topic, found));
    if foreign.is_empty() || !counts_unrouted(session).await? {
        return Ok(Vec::new());
    }
    Ok(foreign.into_values().collect())
}

/// Every session sees what no route covers, and one counts it. Which one is decided when there is something to
/// count: a destination that nobody serves any more would count nothing for ever.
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

/// Visible is not yet durable when writers commit asynchronously: what a crash takes back must not
/// have been published.
async fn wait_until_flushed(session: &mut PostgresSession, lsn: i64) -> Result<(), StoreError> {
    let doing = "wait until messages are durable";
    let (reads, force) = match session.wal.has_positions {
        true => (FLUSH_READS_MAX, FORCE_FLUSH),
        false => (0, FORCE_FLUSH_BY_LOCK),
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
    // Its own commit record lies behind `lsn`, and its commit returns when that is flushed.
    session
        .store
        .query(force)
        .execute(&mut *session.connection)
        .await
        .or_store(doing)?;
    Ok(())
}

/// Who could still commit a gap's seq. Read after the page, so that a transaction which is missing here
/// has ended, and the next page shows what it committed.
async fn read_locks(session: &mut PostgresSession) -> Result<(), StoreError> {
    let doing = "find the transactions that hold gaps open";
    let rows = session
        .store
        .query(HOLDERS)
        .fetch_all(&mut *session.connection)
        .await
        .or_store(doing)?;
    let xid = |row| -> Result<u32, StoreError> {
        let text: &str = Row::try_get(row, 0).or_store(doing)?;
        let malformed = |_| damaged(doing, format!("xid {text:?} is not a number"));
        text.parse().map_err(malformed)
    };
    let holders: Vec<u32> = rows.iter().map(xid).collect::<Result<_, _>>()?;
    session.reading.locks_read(holders.into_iter());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_names_its_snapshot_and_where_it_was_cut() {
        let header = Header::parse("812:815:813 4096 2048 0 1 - 17").expect("well-formed");
        assert_eq!(header.snapshot.to_string(), "812:815:813");
        assert_eq!((header.insert_lsn, header.flush_lsn), (4096, 2048));
        assert!(!header.row_security && header.session_holds);
        assert_eq!(header.cuts, [None, Some(17)]);
        assert!(header.check().is_ok());
        assert!(Header::parse("812:815: 4096").is_none());
    }

    #[test]
    fn a_page_from_before_a_crash_or_under_row_security_is_refused() {
        let crashed = Header::parse("812:812: 1 1 0 0 -").expect("well-formed");
        assert!(matches!(crashed.check(), Err(StoreError::Outage(_))));
        let hidden = Header::parse("812:812: 1 1 1 1 -").expect("well-formed");
        assert!(matches!(hidden.check(), Err(StoreError::Refused { .. })));
    }
}
