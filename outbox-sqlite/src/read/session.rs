//! One leader's session: pages, due and parked messages, and requests.

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use futures_util::TryStreamExt;
use outbox_core::store_rules::{HeldKeys, Interner};
use outbox_core::{
    Due, KeyRef, Lease, Opened, Page, PageLimit, Parked, Request, Seq, Session, Settlement,
    StoreError, Waiting,
};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, SqliteConnection};

use super::lease::lost;
use super::opening::load;
use super::recovery::{Anchor, recover};
use super::requested::requests;
use super::unrouted::UnroutedMessages;
use super::waiting::{FollowerRange, apply_edits, followers, marker, parked_rows};
use super::{held, settle};
use crate::connect::{file_id, options};
use crate::error::failed;
use crate::handle::{self, SqliteStore};
use crate::schema::preconditions;
use crate::schema::routes::Routes;
use crate::schema::row::{
    DELIVERY, Listing, delivery_columns, from_micros, get, message_columns, pending, small_payload,
    to_micros, with_record,
};
use crate::schema::version::check_version;

/// A session on a connection of its own.
pub(crate) struct SqliteSession {
    store: SqliteStore,
    connection: SqliteConnection,
    /// The identity of the file that `connection` has open.
    file: String,
    held: HeldKeys,
    lease: Lease,
    opened: Opened,
    /// Last seq that a page has passed.
    read_to: Seq,
    anchor: Anchor,
    /// The cursor as this session settled it last.
    settled: Seq,
    routes: Routes,
    unrouted: UnroutedMessages,
    strings: Interner,
}

impl SqliteSession {
    /// Verifies the lease and the file, and loads the destination's state.
    pub(crate) async fn open(store: SqliteStore, lease: &Lease) -> Result<Self, StoreError> {
        let file = file_id::of_file(store.path())?;
        let connected = options(store.path()).connect().await;
        let mut connection = connected.map_err(|e| failed("open the file", e))?;
        check_version(&mut connection).await?;
        recover(&store, &mut connection, Some(&lease.destination)).await?;
        let mut tx = connection
            .begin()
            .await
            .map_err(|e| failed("begin a read transaction", e))?;
        let opened = load(&store, &mut tx, lease).await?;
        let routes = Routes::read(&mut tx, opened.cursor).await?;
        let held = held::load(&mut tx, &lease.destination, &opened.keys).await?;
        let anchor = Anchor::at(&mut tx, opened.cursor).await?;
        tx.rollback()
            .await
            .map_err(|e| failed("end a read transaction", e))?;
        Ok(Self {
            store,
            connection,
            file,
            held: held.opened_at(opened.cursor),
            lease: lease.clone(),
            read_to: opened.cursor,
            anchor,
            settled: opened.cursor,
            unrouted: UnroutedMessages::after(opened.cursor),
            opened,
            routes,
            strings: Interner::default(),
        })
    }

    fn check_file(&self) -> Result<(), StoreError> {
        let text = "the store's file was replaced; the relay opens the new one";
        let replaced = file_id::replaced(self.store.path(), &self.file);
        replaced.map_or(Ok(()), |_| Err(StoreError::Outage(text.into())))
    }

    /// Fails if the file was replaced, or a record was deleted that blocks a key.
    async fn check(&mut self) -> Result<(), StoreError> {
        self.check_file()?;
        held::check(
            &mut self.connection,
            &self.lease.destination,
            &mut self.held,
        )
        .await
    }
}

/// The column after a page's message: whether the destination's routes cover it.
const COVERED: usize = 10;

/// Selects the messages after a seq. It omits the payloads of other destinations' messages.
fn page_sql(covered: &str) -> AssertSqlSafe<String> {
    AssertSqlSafe(format!(
        "SELECT {}, CASE WHEN {covered} THEN {} ELSE x'' END, {covered} \
         FROM outbox_message m WHERE m.seq > ?1 ORDER BY m.seq LIMIT ?2",
        message_columns!(),
        small_payload!()
    ))
}

/// Delivery records with a next attempt, earliest first, whether due or not.
const DUE: &str = concat!(
    "SELECT ",
    message_columns!(),
    ", ",
    small_payload!(),
    ", ",
    delivery_columns!(),
    " FROM outbox_delivery d JOIN outbox_message m ON m.seq = d.seq \
     WHERE d.destination = ?1 AND d.next_attempt IS NOT NULL \
     AND d.state IN ('retrying', 'scheduled') ORDER BY d.next_attempt, d.seq LIMIT ?2"
);

#[async_trait]
#[outbox_macros::outline]
impl Session for SqliteSession {
    fn opened(&self) -> &Opened {
        &self.opened
    }

    async fn poll(&mut self) -> Result<bool, StoreError> {
        self.check().await?;
        Ok(self.anchor.check(&mut self.connection).await? > self.read_to)
    }

    /// Reads routes and messages in one snapshot, so that it never misses a change of patterns.
    async fn page(&mut self, limit: PageLimit) -> Result<Page, StoreError> {
        const CONTEXT: &str = "read a page of messages";
        self.check().await?;
        let (destination, from) = (&self.lease.destination, self.read_to + 1);
        let mut tx = self
            .connection
            .begin()
            .await
            .map_err(|e| failed(CONTEXT, e))?;
        self.anchor.check(&mut tx).await?;
        // Without its routes, a destination would pass its messages.
        if !preconditions::is_declared(&mut tx, destination).await? {
            return Err(lost(&self.lease));
        }
        preconditions::check_rows(&mut tx, destination).await?;
        self.routes = Routes::read(&mut tx, self.read_to).await?;
        self.unrouted
            .begin_page(&mut tx, self.routes.counts_unrouted(destination))
            .await?;
        let mut page = Page {
            from,
            through: self.read_to,
            ..Page::default()
        };
        let mut filling = Listing::new(limit);
        let mut rows = sqlx::query(page_sql(&self.routes.condition(destination)))
            .bind(self.read_to)
            .bind(filling.rows_to_read())
            .fetch(&mut *tx);
        while let Some(row) = rows.try_next().await.map_err(|e| failed(CONTEXT, e))? {
            let message = pending(&row, &mut self.strings)?;
            let covered: bool = get(&row, COVERED)?;
            if !filling.takes(&row, covered.then_some(&message)) {
                page.more = true;
                break;
            }
            page.through = message.seq;
            if covered {
                page.messages.push(message);
            } else if !self.routes.cover(&message.topic, message.seq) {
                self.unrouted.record(message.seq, message.topic);
            }
        }
        drop(rows);
        filling.complete(&mut tx, page.messages.iter_mut()).await?;
        let anchor = Anchor::at(&mut tx, page.through).await?;
        tx.rollback().await.map_err(|e| failed(CONTEXT, e))?;
        self.store.witness().advance(page.through)?;
        self.anchor = anchor;
        self.read_to = page.through;
        page.unrouted = self.unrouted.end_page();
        Ok(page)
    }

    async fn due(&mut self, now: DateTime<Utc>, limit: PageLimit) -> Result<Due, StoreError> {
        let (mut due, now) = (Due::default(), to_micros(now));
        let mut filling = Listing::new(limit);
        let mut rows = sqlx::query(DUE)
            .bind(self.lease.destination.clone())
            .bind(filling.rows_to_read())
            .fetch(&mut self.connection);
        while let Some(row) = rows
            .try_next()
            .await
            .map_err(|e| failed("read due messages", e))?
        {
            let at: i64 = get(&row, DELIVERY + 5)?;
            let (message, found) = with_record(&row, &mut self.strings)?;
            if at > now || !filling.takes(&row, Some(&message)) {
                due.next = Some(from_micros(at)?);
                break;
            }
            let (state, blocks_key) = (found.state, found.blocks_key);
            due.messages.push(Waiting {
                message,
                state,
                blocks_key,
            });
        }
        drop(rows);
        let messages: Vec<_> = due
            .messages
            .iter_mut()
            .map(|due| &mut due.message)
            .collect();
        filling
            .complete(&mut self.connection, messages.into_iter())
            .await?;
        let destination = &self.lease.destination;
        apply_edits(&mut self.connection, destination, &mut due.messages).await?;
        Ok(due)
    }

    async fn parked(&mut self, key: &KeyRef, limit: PageLimit) -> Result<Parked, StoreError> {
        let begun = self.connection.begin().await;
        let mut tx = begun.map_err(|e| failed("read parked messages", e))?;
        let (destination, strings) = (&self.lease.destination, &mut self.strings);
        let mut parked = parked_rows(&mut tx, destination, key, limit, strings).await?;
        let marker = marker(&mut tx, destination, key).await?;
        if !parked.messages.is_empty() {
            parked.more |= marker.is_some();
        } else if let Some(from) = marker {
            // The marker may be older than the last page's routes, so this reads closed ones too.
            let routes = Routes::read(&mut tx, 0).await?;
            let covered = routes.condition(destination);
            let range = FollowerRange {
                destination,
                key,
                covered: &covered,
                from,
                to: self.read_to,
            };
            parked = followers(&mut tx, range, limit, strings).await?;
        }
        tx.rollback()
            .await
            .map_err(|e| failed("read parked messages", e))?;
        Ok(parked)
    }

    async fn requests(&mut self) -> Result<Vec<Request>, StoreError> {
        let begun = self.connection.begin().await;
        let mut tx = begun.map_err(|e| failed("read operator requests", e))?;
        let requests = requests(&mut tx, &self.lease.destination, self.settled).await?;
        tx.rollback()
            .await
            .map_err(|e| failed("read operator requests", e))?;
        Ok(requests)
    }

    async fn settle(&mut self, settlement: &Settlement) -> Result<(), StoreError> {
        if settlement.through <= self.settled && settle::is_empty(settlement) {
            return Ok(());
        }
        let mut tx = self.store.write().await?;
        self.check_file()?;
        let destination = &self.lease.destination;
        settle::check_cursor(&mut tx, destination, self.settled).await?;
        let restored = held::restore(&mut tx, destination, &self.held, settlement).await?;
        let settlement = restored.as_ref().unwrap_or(settlement);
        let through = settlement.through.max(self.settled);
        settle::write(&mut tx, &self.lease, settlement, self.read_to).await?;
        self.anchor.check(&mut tx).await?;
        self.unrouted.settle(&mut tx, through).await?;
        handle::commit(tx).await?;
        self.settled = through;
        self.held.settled(settlement);
        self.unrouted.settled(through);
        Ok(())
    }
}
