//! Settle: writes the outcomes of messages in one statement, fenced by the lease's epoch.

use std::collections::BTreeMap;

use outbox_core::store_rules::{cursor_went_back, error_text};
use outbox_core::{Exception, Seq, Settlement, StoreError, Unrouted};
use outbox_migrations::quote_literal;
use sqlx::Row;

use super::session::PostgresSession;
use super::{held, one_trip};
use crate::connect::charset::Charset;
use crate::error::{OrStoreError, corrupt};
use crate::paging::gaps::EarlyFence;
use crate::paging::ranges::write_ranges;
use crate::paging::reading::Stored;
use crate::schema::erased::erased_among;
use crate::schema::recovery::went_back;
use crate::sharing::Tick;
use crate::sql::{OPEN_LEASE, SETTLE, with_literals};

/// Writes `settlement`, and the gaps and unrouted counts that go with it.
pub(crate) async fn settle(
    session: &mut PostgresSession,
    settlement: &Settlement,
) -> Result<(), StoreError> {
    let position = session.reading.position();
    if settlement.through > position {
        let beyond = format!(
            "it would move the cursor to {}, but the last page ended at {position}",
            settlement.through
        );
        return Err(refused(session, beyond).await?);
    }
    let cursor = settlement.through.max(session.cursor);
    let unrouted = unrouted_up_to(&session.unrouted, cursor);
    let moved = cursor > session.cursor || session.reading.owes_a_settlement();
    if !moved && unrouted.is_empty() && settlement.late.is_empty() && !has_records(settlement) {
        return Ok(());
    }
    let restored = held::restore(session, settlement).await?;
    let settlement = restored.as_ref().unwrap_or(settlement);
    let (schema, candidates) = (session.store.schema(), settlement.possibly_erased());
    let erased = erased_among(&mut session.connection, schema, &candidates).await?;
    let discarding = settlement.discarding_erased(&erased);
    let settlement = discarding.as_ref().unwrap_or(settlement);
    session.due_floor.written(&settlement.upsert);
    let reading = session.reading.settle(cursor, &settlement.late);
    let began = Tick::now();
    let Some(xid) = write(session, settlement, &reading, &unrouted).await? else {
        let changed = "the destination's topics changed while the session was open, so the session \
             must be reopened";
        return Err(refused(session, changed).await?);
    };
    written(session, settlement, began, xid);
    Ok(())
}

/// Behind a pooler, writes a settlement that changes only the progress. Returns `false` if
/// [`settle`] must write it.
pub(crate) async fn in_one_trip(
    session: &mut PostgresSession,
    settlement: &Settlement,
) -> Result<bool, StoreError> {
    let (position, cursor) = (
        session.reading.position(),
        settlement.through.max(session.cursor),
    );
    let moved = cursor > session.cursor
        || session.reading.owes_a_settlement()
        || !settlement.late.is_empty();
    let is_plain =
        !has_records(settlement) && session.unrouted.is_empty() && !session.held.has_markers();
    if !(one_trip::applies(session) && moved && is_plain && cursor <= position) {
        return Ok(false);
    }
    let reading = session.reading.settle(cursor, &settlement.late);
    let statement = with_literals(SETTLE, session.store.schema(), &literals(session, &reading));
    let sql = format!("{statement} where {}", one_trip::condition(session));
    let began = Tick::now();
    let row = one_trip::run(session, &sql).await?.pop();
    let xid = row.and_then(|row| row.try_get::<&str, _>(0).ok()?.parse().ok());
    if let Some(xid) = xid {
        written(session, settlement, began, xid);
    }
    Ok(xid.is_some())
}

/// Returns the arguments of `settle.sql`, with every array empty.
fn literals(session: &PostgresSession, reading: &Stored) -> Vec<String> {
    let (late_scan, anchor) = (reading.late_scan.as_ref(), session.resets.anchor());
    let (_, gaps_age) = session.reading.gaps(session.now());
    let mut values = vec![
        Some(session.lease.destination.clone()),
        Some(session.lease.epoch.to_string()),
        Some(session.route_version.to_string()),
        Some(session.opened.incarnation.clone()),
        Some(reading.cursor.to_string()),
        Some(
            session
                .high_water
                .max(session.reading.position())
                .to_string(),
        ),
        reading.snapshot.as_ref().map(ToString::to_string),
        Some(write_ranges(&reading.gaps)),
        Some(gaps_age.as_secs_f64().to_string()),
    ];
    values.extend((10..=27).map(|_| Some("{}".to_owned())));
    values.extend([
        Some(session.lease.owner.clone()),
        late_scan.map(|late_scan| late_scan.snapshot.to_string()),
        late_scan.map(|late_scan| late_scan.through.to_string()),
        anchor.map(|(seq, _)| seq.to_string()),
        anchor.map(|(_, created_at)| created_at.to_rfc3339()),
        Some(session.cursor.to_string()),
    ]);
    let literal = |value: Option<String>| value.map_or("null".to_owned(), |v| quote_literal(&v));
    values.into_iter().map(literal).collect()
}

/// Records that the transaction `xid`, which `began` then, has written `settlement`.
fn written(session: &mut PostgresSession, settlement: &Settlement, began: Tick, xid: u64) {
    let cursor = settlement.through.max(session.cursor);
    session.reading.settled(xid);
    // Behind a pooler the xid is allocated here too: `BEGIN` and the checks before write nothing.
    let through = session.sequence.last;
    let fence = EarlyFence { through, xid };
    session.member.xid_allocated(began, fence);
    session.resets.settled();
    session.held.settled(settlement);
    session.unrouted.retain(|(through, _)| *through > cursor);
    session.high_water = session.high_water.max(session.reading.position());
    session.cursor = cursor;
}

fn has_records(settlement: &Settlement) -> bool {
    !(settlement.upsert.is_empty()
        && settlement.remove.is_empty()
        && settlement.markers.is_empty()
        && settlement.requests.is_empty())
}

/// Runs the statement. Returns `None` if its guard failed, in which case nothing was written.
async fn write(
    session: &mut PostgresSession,
    settlement: &Settlement,
    reading: &Stored,
    unrouted: &[Unrouted],
) -> Result<Option<u64>, StoreError> {
    let upserts = Upserts::new(&settlement.upsert);
    let texts: Vec<&str> = upserts.errors.iter().flatten().copied().collect();
    let charset = Charset::probe(&mut session.connection, &texts).await;
    let charset = charset.or_store("settle")?;
    let storable = |error: &Option<&str>| error.map(|text| charset.error(text));
    let errors: Vec<_> = upserts.errors.iter().map(storable).collect();
    let (anchor, anchor_created_at) = session.resets.anchor().unzip();
    let removed = settlement
        .remove
        .iter()
        .copied()
        .filter(|seq| upserts.seqs.binary_search(seq).is_err());
    let removed: Vec<Seq> = removed.collect();
    // The last marker of a key wins, because one statement cannot write a row twice.
    let markers: BTreeMap<_, _> = settlement
        .markers
        .iter()
        .map(|(key, from)| (key, *from))
        .collect();
    let (_, gaps_age) = session.reading.gaps(session.now());
    let row = session
        .store
        .query(SETTLE)
        .bind(&session.lease.destination)
        .bind(session.lease.epoch)
        .bind(session.route_version)
        .bind(&session.opened.incarnation)
        .bind(reading.cursor)
        .bind(session.high_water.max(session.reading.position()))
        .bind(reading.snapshot.as_ref().map(ToString::to_string))
        .bind(write_ranges(&reading.gaps))
        .bind(gaps_age.as_secs_f64())
        .bind(removed)
        .bind(&upserts.seqs)
        .bind(&upserts.topics)
        .bind(&upserts.keys)
        .bind(&upserts.states)
        .bind(&upserts.attempts)
        .bind(&upserts.next_attempts)
        .bind(errors)
        .bind(&upserts.redeliveries)
        .bind(&upserts.block)
        .bind(markers.keys().map(|key| &*key.topic).collect::<Vec<_>>())
        .bind(markers.keys().map(|key| &*key.key).collect::<Vec<_>>())
        .bind(markers.values().copied().collect::<Vec<_>>())
        .bind(&settlement.requests)
        .bind(
            unrouted
                .iter()
                .map(|u| u.topic.as_str())
                .collect::<Vec<_>>(),
        )
        .bind(
            unrouted
                .iter()
                .map(|u| u.count.cast_signed())
                .collect::<Vec<_>>(),
        )
        .bind(unrouted.iter().map(|u| u.first).collect::<Vec<_>>())
        .bind(unrouted.iter().map(|u| u.last).collect::<Vec<_>>())
        .bind(&session.lease.owner)
        .bind(
            reading
                .late_scan
                .as_ref()
                .map(|late_scan| late_scan.snapshot.to_string()),
        )
        .bind(
            reading
                .late_scan
                .as_ref()
                .map(|late_scan| late_scan.through),
        )
        .bind(anchor)
        .bind(anchor_created_at)
        .bind(session.cursor)
        .fetch_one(&mut *session.connection)
        .await
        .or_store("settle")?;
    let xid: Option<&str> = row.try_get(0).or_store("settle")?;
    match xid {
        None => Ok(None),
        Some("reused") => Err(went_back()),
        Some("behind") => Err(cursor_went_back()),
        Some(xid) => xid
            .parse()
            .map(Some)
            .map_err(|_| corrupt("settle", format!("xid {xid:?} is not a number"))),
    }
}

/// Returns why a settle was rejected: the lease is lost, or else `otherwise`.
async fn refused(
    session: &mut PostgresSession,
    otherwise: impl Into<String>,
) -> Result<StoreError, StoreError> {
    let row = session
        .store
        .query(OPEN_LEASE)
        .bind(&session.lease.destination)
        .fetch_optional(&mut *session.connection)
        .await
        .or_store("read the lease")?;
    let leads = row.is_some_and(|row| {
        row.get::<Option<i64>, _>("epoch") == Some(session.lease.epoch)
            && row.get::<Option<&str>, _>("owner") == Some(&session.lease.owner)
    });
    if leads {
        return Ok(corrupt("settle", otherwise));
    }
    Ok(StoreError::LeaseLost {
        destination: session.lease.destination.clone(),
        epoch: session.lease.epoch,
    })
}

/// Counts of pages up to the cursor, one entry for each topic.
fn unrouted_up_to(pages: &[(Seq, Vec<Unrouted>)], cursor: Seq) -> Vec<Unrouted> {
    let mut topics: BTreeMap<&str, Unrouted> = BTreeMap::new();
    let settled = pages.iter().filter(|(through, _)| *through <= cursor);
    for found in settled.flat_map(|(_, found)| found) {
        topics
            .entry(&found.topic)
            .and_modify(|sum| {
                sum.count += found.count;
                sum.first = sum.first.min(found.first);
                sum.last = sum.last.max(found.last);
            })
            .or_insert_with(|| found.clone());
    }
    topics.into_values().collect()
}

/// Delivery records as columns for UNNEST, sorted by seq. The last record of a seq wins.
#[derive(Default)]
struct Upserts<'a> {
    seqs: Vec<Seq>,
    topics: Vec<&'a str>,
    keys: Vec<Option<&'a str>>,
    states: Vec<&'static str>,
    attempts: Vec<i32>,
    next_attempts: Vec<Option<chrono::DateTime<chrono::Utc>>>,
    errors: Vec<Option<&'a str>>,
    redeliveries: Vec<i32>,
    block: Vec<bool>,
}

impl<'a> Upserts<'a> {
    fn new(exceptions: &'a [Exception]) -> Self {
        let last_of_each: BTreeMap<Seq, &Exception> = exceptions
            .iter()
            .map(|exception| (exception.seq, exception))
            .collect();
        let mut columns = Self::default();
        for exception in last_of_each.into_values() {
            columns.push(exception);
        }
        columns
    }

    fn push(&mut self, exception: &'a Exception) {
        self.seqs.push(exception.seq);
        self.topics.push(&exception.topic);
        self.keys.push(exception.key.as_deref());
        self.states.push(exception.state.as_str());
        self.attempts
            .push(exception.attempts.min(i32::MAX as u32).cast_signed());
        self.next_attempts.push(exception.next_attempt);
        self.errors
            .push(exception.last_error.as_deref().map(error_text));
        self.redeliveries
            .push(exception.redelivery.min(i32::MAX as u32).cast_signed());
        self.block.push(exception.blocks_key);
    }
}

#[cfg(test)]
mod tests {
    use outbox_core::DeliveryState;

    use super::*;

    #[test]
    fn unrouted_counts_wait_for_the_cursor_and_add_up_by_topic() {
        let found = |count, first, last| Unrouted {
            topic: "t".to_owned(),
            count,
            first,
            last,
        };
        let pages = [
            (10, vec![found(2, 3, 9)]),
            (20, vec![found(1, 12, 12)]),
            (30, vec![found(5, 21, 30)]),
        ];
        assert_eq!(unrouted_up_to(&pages, 20), [found(3, 3, 12)]);
        assert_eq!(unrouted_up_to(&pages, 9), []);
    }

    #[test]
    fn of_two_rows_for_one_seq_the_last_counts() {
        let exception = |state, attempts| Exception {
            seq: 7,
            topic: "t".into(),
            key: None,
            state,
            attempts,
            next_attempt: None,
            last_error: None,
            redelivery: 0,
            blocks_key: false,
        };
        let rows = [
            exception(DeliveryState::Retrying, 1),
            exception(DeliveryState::Dead, 2),
        ];
        let columns = Upserts::new(&rows);
        assert_eq!(
            (columns.seqs.as_slice(), columns.states.as_slice()),
            (&[7][..], &["dead"][..])
        );
    }
}
