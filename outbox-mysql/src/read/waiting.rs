//! Messages that wait: those that are due, parked ones, and the followers of a marker.

use std::ops::RangeInclusive;

use chrono::{DateTime, Utc};
use outbox_core::store_rules::Interner;
use outbox_core::{Due, KeyRef, PageLimit, Parked, Seq, StoreError, Waiting};

use super::listing::{Listing, RowsHint};
use crate::connect::pool::Db;
use crate::limits::MARKER_SCAN_SEQS;
use crate::schema::routes::Routes;
use crate::schema::runs::{self, IN_ORDER, SEQ};
use crate::sql::row::{DELIVERY, MESSAGE, get, pending, with_record};
use crate::sql::sql;

/// Reads the waiting messages of one destination.
pub(crate) struct Parking {
    destination: String,
    strings: Interner,
    hint: RowsHint,
}

impl Parking {
    pub(crate) fn new(destination: &str) -> Self {
        Self {
            destination: destination.to_owned(),
            strings: Interner::default(),
            hint: RowsHint::default(),
        }
    }

    /// Returns the due messages, as an operator edited them if one did.
    pub(crate) async fn due(
        &mut self,
        db: &mut Db,
        now: DateTime<Utc>,
        limit: PageLimit,
    ) -> Result<Due, StoreError> {
        let (mut due, mut listing) = (Due::default(), Listing::new(limit, &mut self.hint));
        let queries = sql!(
            "select min(next_attempt) from outbox_delivery force index (due) \
              where destination = {name} and next_attempt > {now}; \
             select d.seq, {MESSAGE}, coalesce(e.headers, m.headers), \
                    coalesce(e.payload, m.payload), {DELIVERY} \
               from outbox_delivery d force index (due) {message} \
                    left join outbox_edited e force index (primary) \
                      on e.destination = d.destination and e.seq = d.seq \
              where d.destination = {name} and d.next_attempt <= {now} \
              order by d.next_attempt, d.seq limit {rows}",
            name = self.destination,
            now,
            MESSAGE,
            DELIVERY,
            message = runs::at("d.seq"),
            rows = listing.rows_to_read()
        );
        db.each(queries, |result, row| {
            if result == 0 {
                due.next = get(row, 0)?;
                return Ok(listing.flow());
            }
            let (message, record) = with_record(row, &mut self.strings)?;
            let was_full = listing.is_full;
            if listing.takes(message.size()) {
                due.messages.push(Waiting {
                    message,
                    state: record.state,
                    blocks_key: record.blocks_key,
                });
            } else if !was_full {
                due.next = record.next_attempt;
            }
            Ok(listing.flow())
        })
        .await?;
        Ok(due)
    }

    /// Returns the first parked records of `key`, and its marker.
    pub(crate) async fn records(
        &mut self,
        db: &mut Db,
        key: &KeyRef,
        limit: PageLimit,
    ) -> Result<(Parked, Option<Seq>), StoreError> {
        let (mut parked, mut marker) = (Parked::default(), None);
        let mut listing = Listing::new(limit, &mut self.hint);
        let queries = sql!(
            "select from_seq from outbox_parked_key \
              where destination = {name} and topic = {topic} and message_key = {key}; \
             select d.seq, {MESSAGE}, m.headers, m.payload, {DELIVERY} \
               from outbox_delivery d force index (of_key) {message} \
              where d.destination = {name} and d.topic = {topic} and d.message_key = {key} \
                and d.state = 'parked' \
              order by d.seq limit {rows}",
            name = self.destination,
            topic = key.topic,
            key = key.key,
            MESSAGE,
            DELIVERY,
            message = runs::at("d.seq"),
            rows = listing.rows_to_read()
        );
        db.each(queries, |result, row| {
            if result == 0 {
                marker = Some(get(row, 0)?);
            } else {
                let (message, _) = with_record(row, &mut self.strings)?;
                if listing.takes(message.size()) {
                    parked.messages.push(message);
                }
            }
            Ok(listing.flow())
        })
        .await?;
        parked.more = listing.is_full;
        Ok((parked, marker))
    }

    /// Returns the first messages of `key` among `seqs` that `routes` cover and that have no
    /// record.
    pub(crate) async fn followers(
        &mut self,
        db: &mut Db,
        key: &KeyRef,
        routes: &Routes,
        seqs: RangeInclusive<Seq>,
        limit: PageLimit,
    ) -> Result<Parked, StoreError> {
        let (from, to) = seqs.into_inner();
        let end = to.min(from.saturating_add(MARKER_SCAN_SEQS - 1));
        let mut parked = Parked {
            through: Some(end.max(from - 1)),
            more: end < to,
            ..Parked::default()
        };
        let mut listing = Listing::new(limit, &mut self.hint);
        let query = sql!(
            "select {SEQ}, {MESSAGE}, m.headers, m.payload from {messages} \
                and m.topic = {topic} and m.message_key = {key} and {covered} \
                and (select count(*) from outbox_delivery d \
                      where d.destination = {name} and d.seq = {SEQ}) = 0 \
             {IN_ORDER} limit {rows}",
            SEQ,
            MESSAGE,
            messages = runs::between(from, end),
            topic = key.topic,
            key = key.key,
            covered = routes.condition(from),
            name = self.destination,
            IN_ORDER,
            rows = listing.rows_to_read()
        );
        let mut last = 0;
        db.each(query, |_, row| {
            let (message, was_full) = (pending(row, &mut self.strings)?, listing.is_full);
            runs::check_order(&mut last, message.seq)?;
            if listing.takes(message.size()) {
                parked.messages.push(message);
            } else if !was_full {
                (parked.through, parked.more) = (Some(message.seq - 1), true);
            }
            Ok(listing.flow())
        })
        .await?;
        Ok(parked)
    }
}
