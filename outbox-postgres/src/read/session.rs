//! A leader's session for one destination. Each call borrows a connection.
//!
//! The session loads all its state when it opens, and none outlives it. After a crash or a
//! promotion seqs are reused, and stale state would skip them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::store_rules::HeldKeys;
use outbox_core::{
    Due, KeyRef, Lease, Opened, Page, PageLimit, Parked, Pending, Request, Seq, Session,
    Settlement, StoreError, Unrouted, limits,
};
use sqlx::{AssertSqlSafe, Executor, Row};
use uuid::Uuid;

use super::due_floor::DueFloor;
use super::opening::{LeaseState, read_keys};
use super::page::rows::Interner;
use super::recovery::recover_for_session;
use super::sequence::{self, Sequence};
use super::standby_wait::{self, StandbyWait};
use super::{held, one_trip, page, settle, waiting};
use crate::connect::pool::{Lane, Loan, Watch};
use crate::connect::standbys::Standbys;
use crate::connect::wal::Wal;
use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::paging::gaps::EarlyFence;
use crate::paging::reading::Reading;
use crate::schema::identity::Identity;
use crate::schema::preconditions;
use crate::schema::recovery::SequenceWatch;
use crate::schema::routes::{AllRoutes, Routes};
use crate::sharing::{Member, Origin, Tick};
use crate::sql::OPEN_SESSION;

/// What a leader knows about its destination.
pub(crate) struct PostgresSession {
    pub(crate) store: PostgresStore,
    /// Empty between two calls.
    pub(crate) connection: Loan,
    /// The newest connection that has seen this session's row. See [`Loan::serial`].
    verified: Option<u64>,
    /// The start of the last check that found that row.
    pub(crate) verified_at: (Tick, Instant),
    pub(crate) lease: Lease,
    /// Settles are rejected once the routes have another version.
    pub(crate) route_version: i64,
    pub(crate) opened: Opened,
    /// Identifies the row in `session`, which a crash or a promotion deletes.
    pub(crate) token: Uuid,
    pub(crate) routes: Arc<Routes>,
    pub(crate) member: Member,
    /// Unrouted messages had been counted up to this seq when the session opened, perhaps by a
    /// destination that was ahead.
    pub(crate) counted: Seq,
    /// When another destination was last found to count them.
    pub(crate) others_count: Option<Instant>,
    pub(crate) reading: Reading,
    /// As stored.
    pub(crate) cursor: Seq,
    pub(crate) high_water: Seq,
    pub(crate) sequence: Sequence,
    /// The limit of the last page, which a poll that reads ahead keeps too.
    pub(crate) limit: PageLimit,
    /// How many long pages in a row had only small payloads.
    pub(crate) small_pages: u8,
    pub(crate) resets: SequenceWatch,
    pub(crate) held: HeldKeys,
    /// Unrouted messages of pages that are not settled yet, with the end of the page.
    pub(crate) unrouted: Vec<(Seq, Vec<Unrouted>)>,
    pub(crate) interner: Interner,
    pub(crate) due_floor: DueFloor,
    pub(crate) wal: Wal,
    pub(crate) standby_wait: StandbyWait,
    started: Instant,
    /// Age of the oldest gap when the session opened.
    gaps_age: Duration,
}

impl PostgresSession {
    /// Opens a session.
    pub(crate) async fn open(store: &PostgresStore, lease: &Lease) -> Result<Self, StoreError> {
        let asked = Tick::now();
        let mut loan = store.pool().borrow(Lane::Session).await?;
        let watch = loan.watch();
        let session = watch.call(Self::load(store, lease, &mut loan, asked)).await;
        loan.finish(session).await
    }

    async fn load(
        store: &PostgresStore,
        lease: &Lease,
        connection: &mut Loan,
        asked: Tick,
    ) -> Result<Self, StoreError> {
        let (statements, address) = (store.statements(), store.address());
        let name = &lease.destination;
        let incarnation = Identity::enter(connection, statements, address, name).await?;
        preconditions::check(connection, statements, store.schema()).await?;
        let wal = Wal::probe(connection).await?;
        if store.standbys().is_some() {
            Standbys::check(connection, statements).await?;
        }
        let resets = recover_for_session(store, connection, &incarnation, asked).await?;
        let state = LeaseState::read(store, connection, lease).await?;
        state.check(lease)?;
        if state.lacks_route {
            return Err(StoreError::Refused {
                problem: format!("a route of destination {name:?} was deleted"),
                cure: "run `outbox adopt`, which restores it. No messages are lost".to_owned(),
            });
        }
        let token = Uuid::now_v7();
        let row = store
            .query(OPEN_SESSION)
            .bind(&lease.destination)
            .bind(token)
            .bind(lease.epoch)
            .fetch_one(&mut **connection)
            .await
            .or_store("open the session")?;
        let routes = Arc::new(Routes::read(connection, statements, name).await?);
        let keys = read_keys(store, connection, lease).await?;
        let held = held::load(connection, statements, name, &keys).await?;
        let held = held.opened_at(state.cursor);
        let origin = Origin {
            incarnation: incarnation.clone(),
            server_started: row.try_get(0).or_store("open the session")?,
            sequence_file: resets.file(),
        };
        let member = store.sharing().join(origin, routes.clone(), state.cursor);
        if !member.routes_were_read_since(asked) {
            let began = Tick::now();
            member.routes_read(began, AllRoutes::read(connection, statements).await?);
        }
        let mut reading = Reading::load(state.reading);
        // Behind a pooler this is all one transaction, whose xid may be older than `last_seq`.
        if !store.pooled() {
            let xid: i64 = row.try_get(1).or_store("open the session")?;
            reading.fence_early(EarlyFence {
                through: state.last_seq,
                xid: xid.cast_unsigned(),
            });
        }
        Ok(Self {
            store: store.clone(),
            connection: Loan::default(),
            verified: connection.serial(),
            verified_at: (asked, Instant::now()),
            lease: lease.clone(),
            route_version: state.route_version,
            token,
            routes,
            member,
            counted: state.counted,
            others_count: None,
            reading,
            cursor: state.cursor,
            high_water: state.high_water,
            // A reset below this would void the early fence, so it must end the session.
            sequence: Sequence::new(state.last_seq),
            limit: PageLimit::default(),
            small_pages: 0,
            resets,
            held,
            unrouted: Vec::new(),
            interner: Interner::default(),
            due_floor: DueFloor::default(),
            wal,
            standby_wait: StandbyWait::default(),
            started: Instant::now(),
            gaps_age: state.gaps_age,
            opened: Opened {
                destination: state.destination,
                incarnation,
                publisher: state.publisher,
                cursor: state.cursor,
                last_seq: state.last_seq,
                waiting: state.waiting,
                keys,
                control_version: state.control_version,
            },
        })
    }

    /// Returns the clock for the ages of gaps. It starts at the discovery of the oldest gap that
    /// the session loaded.
    pub(crate) fn now(&self) -> Duration {
        self.gaps_age + self.started.elapsed()
    }

    /// Borrows a connection for one call, which ends with [`Loan::finish`].
    pub(crate) async fn enter(&mut self) -> Result<Watch, StoreError> {
        self.connection = Loan::default();
        self.connection = self.store.pool().borrow_for_session().await?;
        let (watch, serial) = (self.connection.watch(), self.connection.serial());
        // A restart ends every connection, so one that is older than a verified one needs no check.
        if serial.is_none() || serial > self.verified {
            if let Err(error) = watch.clone().call(self.verify()).await {
                return self.connection.finish(Err(error)).await;
            }
            self.verified = serial;
        }
        Ok(watch)
    }

    /// Returns a watch for the connection of this call, and borrows one if the call has none yet.
    pub(crate) async fn connected(&mut self) -> Result<Watch, StoreError> {
        match self.connection.is_lent() {
            true => Ok(self.connection.watch()),
            false => self.enter().await,
        }
    }

    /// Like [`Self::connected`], for a statement that checks the session itself.
    pub(crate) async fn connected_for_page(&mut self) -> Result<Watch, StoreError> {
        if one_trip::applies(self) {
            self.connection = self.store.pool().borrow_for_session().await?;
        }
        self.connected().await
    }

    /// Gives the connection back before the call ends.
    pub(crate) async fn disconnect(&mut self) -> Result<(), StoreError> {
        self.connection.finish(Ok(())).await
    }

    /// Fails if the server has restarted since this session opened, and the cache may hold rows
    /// from after that. This is the rule of [`Self::enter`], for the connections that filled the
    /// cache. It also holds for sessions: each statement checks its session's row, so one that
    /// opened before this session's last check reads nothing from after a restart.
    pub(crate) async fn verify_for_cache(&mut self) -> Result<(), StoreError> {
        let serial = self.member.serial();
        if serial.is_some() && serial <= self.verified
            || self.member.newest_supplier() < self.verified_at.0
        {
            return Ok(());
        }
        self.disconnect().await?;
        // Without a verified connection, `enter` checks the session's row.
        self.verified = None;
        self.enter().await?;
        self.verified = self.verified.max(serial);
        Ok(())
    }

    /// Fails if the server was restarted, restored or replaced: this session's state is void then.
    async fn verify(&mut self) -> Result<(), StoreError> {
        let began = (Tick::now(), Instant::now());
        let holds = AssertSqlSafe(one_trip::session_holds(self));
        let row = self.connection.fetch_one(holds).await;
        if row.or_store("check the session")?.get(0) {
            self.verified_at = began;
            return Ok(());
        }
        // The next leader replaces the row too.
        let state = LeaseState::read(&self.store, &mut self.connection, &self.lease).await?;
        state.check(&self.lease)?;
        Err(StoreError::Outage(
            "the server changed after this session opened, or another session replaced this one"
                .into(),
        ))
    }

    /// Reads the next page, which is durable on the primary when this returns.
    pub(crate) async fn read_page(&mut self, limit: PageLimit) -> Result<Page, StoreError> {
        self.connection = Loan::default();
        let page = page::read(self, limit).await;
        let page = self.connection.finish(page).await?;
        self.resets.read(&page.messages);
        Ok(page)
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Session for PostgresSession {
    fn opened(&self) -> &Opened {
        &self.opened
    }

    async fn poll(&mut self) -> Result<bool, StoreError> {
        held::check(self).await?;
        if self.standby_wait.holds_page() {
            return Ok(true);
        }
        self.connection = Loan::default();
        let polled = sequence::poll(self).await;
        self.connection.finish(polled).await
    }

    async fn page(&mut self, limit: PageLimit) -> Result<Page, StoreError> {
        held::check(self).await?;
        match self.store.standbys().cloned() {
            Some(standbys) => standby_wait::page(self, &standbys, limit).await,
            None => self.read_page(limit).await,
        }
    }

    async fn due(&mut self, now: DateTime<Utc>, limit: PageLimit) -> Result<Due, StoreError> {
        let watch = self.enter().await?;
        let due = watch.call(waiting::due(self, now, limit)).await;
        self.connection.finish(due).await
    }

    async fn parked(&mut self, key: &KeyRef, limit: PageLimit) -> Result<Parked, StoreError> {
        let watch = self.enter().await?;
        let parked = watch.call(waiting::parked(self, key, limit)).await;
        self.connection.finish(parked).await
    }

    async fn parked_rows(
        &mut self,
        keys: &[KeyRef],
        limit: PageLimit,
    ) -> Result<Vec<Pending>, StoreError> {
        let watch = self.enter().await?;
        let rows = waiting::parked_rows(self, keys, limit);
        let rows = watch.call(rows).await;
        self.connection.finish(rows).await
    }

    async fn requests(&mut self) -> Result<Vec<Request>, StoreError> {
        let watch = self.enter().await?;
        let requests = watch.call(waiting::requests(self)).await;
        self.connection.finish(requests).await
    }

    fn has_gaps(&self) -> bool {
        self.reading.has_gaps()
    }

    fn owes_a_settlement(&self) -> bool {
        self.reading.owes_a_settlement()
    }

    async fn settle(&mut self, settlement: &Settlement) -> Result<(), StoreError> {
        if settle::in_one_trip(self, settlement).await? {
            self.standby_wait.settled(settlement.through);
            return Ok(());
        }
        let watch = self.enter().await?.uploading(upload_bytes(settlement));
        let settled = watch.call(settle::settle(self, settlement)).await;
        self.standby_wait.settled(settlement.through);
        self.connection.finish(settled).await
    }
}

/// Returns an upper estimate of the bytes that a settle sends.
fn upload_bytes(settlement: &Settlement) -> usize {
    let rows = settlement.upsert.len() + settlement.markers.len();
    let seqs = settlement.late.len() + settlement.remove.len() + settlement.requests.len();
    rows * 2 * limits::ERROR_TEXT_BYTES_MAX + seqs * 12
}
