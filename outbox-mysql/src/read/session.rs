//! One leader's session. It borrows a connection for each call.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::store_rules::{HeldKeys, Interner, cursor_went_back};
use outbox_core::{
    Due, KeyRef, Lease, Opened, Page, PageLimit, Parked, Request, Seq, Session, Settlement,
    StoreError,
};
use sqlx::mysql::MySqlRow;
use uuid::Uuid;

use super::listing::{Listing, RowsHint};
use super::unrouted::UnroutedMessages;
use super::waiting::Parking;
use super::{lease, opening, requested, settle};
use crate::connect::pool::{Db, Lane};
use crate::connect::server::SERVER;
use crate::error::{LEASE_LOST, failed, has_state, other, outage, refused, went_back};
use crate::handle::MySqlStore;
use crate::limits::GAP_CHECK_INTERVAL;
use crate::schema::erased::erased_among;
use crate::schema::identity::{self, Origin};
use crate::schema::routes::Routes;
use crate::schema::runs::{self, IN_ORDER, SEQ};
use crate::schema::version::check_version;
use crate::sequencer::integrity::{self, ADOPT};
use crate::sequencer::recovery::{self, Caller};
use crate::sequencer::{Progress, Purpose};
use crate::sql::row::{MESSAGE, PAYLOAD, bytes, get, pending};
use crate::sql::{Sql, sql};

pub(crate) struct MySqlSession {
    store: MySqlStore,
    lease: Lease,
    opened: Opened,
    origin: Origin,
    /// The last seq that a page has passed.
    read_to: Seq,
    /// The last message that was read. If its seq has another id, the tables were replaced.
    anchor: Option<(Seq, Uuid)>,
    settled: Seq,
    /// The routes of all destinations, and of this one.
    routes: Arc<Routes>,
    own_routes: Routes,
    unrouted: UnroutedMessages,
    parking: Parking,
    held: HeldKeys,
    /// When a page last reported the gaps.
    paged_at: Instant,
    strings: Interner,
    hint: RowsHint,
}

impl MySqlSession {
    pub(crate) async fn open(store: MySqlStore, lease: &Lease) -> Result<Self, StoreError> {
        let name = &lease.destination;
        let mut db = store.db("open the session").await?;
        db.check_writable()?;
        check_version(&mut db).await?;
        lease::check(&mut db, lease).await?;
        let origin = identity::enter(&mut db, &store.pool().address_text(), name).await?;
        let opening = Some(name.as_str());
        recovery::ensure(&mut db, Caller::Other { opening }).await?;
        // A round from before now could name routes that lack this destination.
        let progress = store.sequencer().advance(Purpose::Deliver).await?;
        let (opened, held) = opening::load(&mut db, lease, &origin).await?;
        let routes = store
            .routes(&mut db, &progress.routes_version, name)
            .await?;
        Ok(Self {
            store,
            lease: lease.clone(),
            origin,
            read_to: opened.cursor,
            anchor: None,
            settled: opened.cursor,
            held,
            paged_at: Instant::now(),
            opened,
            own_routes: routes.of(name),
            routes,
            unrouted: UnroutedMessages::default(),
            parking: Parking::new(name),
            strings: Interner::default(),
            hint: RowsHint::default(),
        })
    }

    /// Returns how far this session may read. The sequencer runs only when nothing is left.
    async fn progress(&mut self) -> Result<Arc<Progress>, StoreError> {
        let mut progress = self.store.sequencer().latest();
        if progress.durable_seq <= self.read_to || progress.origin != self.origin {
            progress = self.store.sequencer().advance(Purpose::Deliver).await?;
        }
        check(
            &self.origin,
            &progress.origin,
            progress.last_seq >= self.read_to,
        )?;
        if self.held.is_due(Instant::now()) {
            let mut db = self.db("count the blocking records").await?;
            let all = opening::blockers(&self.lease.destination);
            let stored = db.one(sql!("select count(*) from {all}", all)).await?;
            self.held.check(stored, Instant::now())?;
        }
        Ok(progress)
    }

    /// Checks a page that had only `rows` rows. Retention leaves such holes, but so does a table
    /// that is being restored.
    async fn check_holes(&self, page: &Page, rows: Seq) -> Result<(), StoreError> {
        let mut db = self.db("read a page of messages").await?;
        db.begin_snapshot().await?;
        let survey = integrity::survey(&mut db).await?;
        if let Some(damage) = survey.damage.filter(|damage| damage.needs_adoption()) {
            return Err(refused(damage.problem(&survey.head), ADOPT));
        }
        let count = sql!(
            "select count(*) from {messages}",
            messages = runs::between(page.from, page.through)
        );
        match db.one::<Seq>(count).await? > rows {
            true => Err(went_back()),
            false => db.commit().await,
        }
    }

    /// Borrows a connection to the server on which the session opened.
    async fn db(&self, context: &'static str) -> Result<Db, StoreError> {
        let db = self.store.pool().get(Lane::General, context).await?;
        match db.server() == self.origin.server {
            true => Ok(db),
            false => Err(changed()),
        }
    }

    /// Adds the messages after `read_to` to `page`, up to `durable_seq`. Returns how many rows it
    /// passed.
    async fn read(
        &mut self,
        db: &mut Db,
        page: &mut Page,
        durable_seq: Seq,
        limit: PageLimit,
    ) -> Result<Seq, StoreError> {
        let mut listing = Listing::new(limit, &mut self.hint);
        let (anchor_seq, anchor_id) = self.anchor.unzip();
        let anchor_seq = anchor_seq.unwrap_or(0);
        let queries = sql!(
            "select {SERVER}, max(s.history), max(h.last_seq) >= {durable_seq} \
                    and coalesce((select m.id = {anchor_id} from {anchor}), true) \
               from outbox_head h join outbox_store s on s.one = h.one; \
             select {SEQ}, {MESSAGE}, m.headers, if({covered}, m.payload, null) \
               from {messages} {IN_ORDER} limit {rows}",
            SERVER,
            durable_seq,
            anchor_id,
            anchor = runs::between(anchor_seq, anchor_seq),
            SEQ,
            MESSAGE,
            covered = self.own_routes.condition(page.from),
            messages = runs::between(page.from, durable_seq),
            IN_ORDER,
            rows = listing.rows_to_read()
        );
        let (mut last, mut rows) = (self.read_to, 0);
        db.each(queries, |result, row| {
            if result == 0 {
                check_header(&self.origin, row)?;
                return Ok(listing.flow());
            }
            let message = pending(row, &mut self.strings)?;
            runs::check_order(&mut last, message.seq)?;
            let covered = bytes(row, PAYLOAD)?.is_some();
            if listing.takes(if covered { message.size() } else { 0 }) {
                (page.through, rows) = (message.seq, rows + 1);
                self.anchor = Some((message.seq, message.id));
                if covered {
                    page.messages.push(message);
                } else if !self.routes.cover(&message.topic, message.seq) {
                    self.unrouted.0.push_back((message.seq, message.topic));
                }
            }
            Ok(listing.flow())
        })
        .await?;
        page.more |= listing.is_full;
        if !listing.is_full {
            page.through = durable_seq;
        }
        Ok(rows)
    }
}

fn changed() -> StoreError {
    outage("the server or the store's history has changed since the session opened")
}

fn check(opened: &Origin, found: &Origin, same_messages: bool) -> Result<(), StoreError> {
    match (opened == found, same_messages) {
        (false, _) => Err(changed()),
        (true, false) => Err(went_back()),
        (true, true) => Ok(()),
    }
}

fn check_header(opened: &Origin, row: &MySqlRow) -> Result<(), StoreError> {
    let found = Origin {
        server: get(row, 0)?,
        history: get(row, 1)?,
    };
    check(opened, &found, get::<Option<bool>>(row, 2)? == Some(true))
}

#[async_trait]
#[outbox_macros::outline]
impl Session for MySqlSession {
    fn opened(&self) -> &Opened {
        &self.opened
    }

    async fn poll(&mut self) -> Result<bool, StoreError> {
        let progress = self.progress().await?;
        // Only a page can report the age of a gap.
        let reports = progress.open.count > 0 && self.paged_at.elapsed() >= GAP_CHECK_INTERVAL;
        Ok(progress.durable_seq > self.read_to || progress.more || reports)
    }

    fn has_gaps(&self) -> bool {
        self.store.sequencer().latest().open.count > 0
    }

    async fn page(&mut self, limit: PageLimit) -> Result<Page, StoreError> {
        const CONTEXT: &str = "read a page of messages";
        let progress = self.progress().await?;
        let mut page = Page {
            from: self.read_to + 1,
            through: self.read_to,
            more: progress.more,
            gaps_open: progress.open.count,
            gap_age_max: progress.open.age_max,
            ..Page::default()
        };
        self.paged_at = Instant::now();
        if progress.durable_seq <= self.read_to {
            return Ok(page);
        }
        let mut db = self.db(CONTEXT).await?;
        if self.routes.version != progress.routes_version {
            let (version, name) = (&progress.routes_version, &self.lease.destination);
            self.routes = self.store.routes(&mut db, version, name).await?;
            let before = std::mem::replace(&mut self.own_routes, self.routes.of(name));
            // Only a new session loads the delivery records that skipped messages have got, and
            // checks whether a destination without routes still exists.
            let has_lost_all = self.own_routes.is_empty() && !before.is_empty();
            if has_lost_all || self.own_routes.reach_back(&before, self.read_to) {
                return Err(other(CONTEXT, "the destination's routes have changed"));
            }
        }
        let rows = self
            .read(&mut db, &mut page, progress.durable_seq, limit)
            .await?;
        drop(db);
        if rows < page.through - self.read_to {
            self.check_holes(&page, rows).await?;
        }
        self.read_to = page.through;
        if self.unrouted.any_from(page.from) {
            let (mut db, name) = (self.db(CONTEXT).await?, &self.lease.destination);
            page.unrouted = self.unrouted.report(&mut db, name, page.from).await?;
        }
        Ok(page)
    }

    async fn due(&mut self, now: DateTime<Utc>, limit: PageLimit) -> Result<Due, StoreError> {
        let mut db = self.db("read due messages").await?;
        self.parking.due(&mut db, now, limit).await
    }

    async fn parked(&mut self, key: &KeyRef, limit: PageLimit) -> Result<Parked, StoreError> {
        let mut db = self.db("read parked messages").await?;
        let (mut parked, marker) = self.parking.records(&mut db, key, limit).await?;
        let marker = marker.or(self.held.marker(key));
        parked.more |= marker.is_some();
        match (parked, marker) {
            (parked, Some(from)) if parked.messages.is_empty() => {
                let (routes, seqs) = (&self.own_routes, from..=self.read_to);
                self.parking
                    .followers(&mut db, key, routes, seqs, limit)
                    .await
            }
            (parked, _) => Ok(parked),
        }
    }

    async fn requests(&mut self) -> Result<Vec<Request>, StoreError> {
        let mut db = self.db("read operator requests").await?;
        requested::requests(&mut db, &self.lease.destination, self.settled).await
    }

    /// The transaction is one packet unless it is large, so a frozen relay holds no lock.
    async fn settle(&mut self, settlement: &Settlement) -> Result<(), StoreError> {
        let (name, through) = (
            &self.lease.destination,
            settlement.through.max(self.settled),
        );
        let mut records = settle::statements(name, settlement);
        if through == self.settled && records.is_empty() && settlement.requests.is_empty() {
            return Ok(());
        }
        if through > self.read_to {
            lease::check(&mut self.db("settle").await?, &self.lease).await?;
            let last = self.read_to;
            let text = format!(
                "the cursor of {name:?} cannot move to {through}: the last page ended at {last}"
            );
            return Err(other("settle", text));
        }
        let (read_seq, read_id) = self.anchor.unzip();
        let mut statements = vec![sql!(
            "start transaction; {check_cursor}; call outbox_settle({name}, {owner}, {epoch}, \
             {history}, {read_seq}, {read_id}, {through}, {requests})",
            check_cursor = settle::check_cursor(name, self.settled),
            name,
            owner = self.lease.owner,
            epoch = self.lease.epoch,
            history = self.origin.history,
            read_seq = read_seq.unwrap_or(0),
            read_id,
            through,
            requests = Sql::numbers(&settlement.requests)
        )];
        let mut db = self.db("settle").await?;
        let erased = erased_among(&mut db, &settlement.possibly_erased()).await?;
        let discarding = settlement.discarding_erased(&erased);
        let settlement = discarding.as_ref().unwrap_or(settlement);
        let keeping = settle::keeping_errors(&mut db, name, settlement).await?;
        let settlement = keeping.as_ref().unwrap_or(settlement);
        if discarding.is_some() || keeping.is_some() {
            records = settle::statements(name, settlement);
        }
        if self.held.has_markers() {
            let count = sql!(
                "select count(*) from outbox_parked_key where destination = {name}",
                name
            );
            if let Some(restored) = self.held.restore(db.one(count).await?, settlement) {
                records = settle::statements(name, &restored);
            }
        }
        statements.extend(records);
        statements.extend(self.unrouted.count(name, through));
        statements.push(sql!("commit"));
        match db.try_run_all(statements).await {
            Err(error) if has_state(&error, LEASE_LOST) => return Err(lease::lost(&self.lease)),
            Err(error) if has_state(&error, settle::BEHIND) => return Err(cursor_went_back()),
            done => done.map_err(|error| failed("settle", error))?,
        }
        self.settled = through;
        self.held.settled(settlement);
        self.unrouted.settled(through);
        Ok(())
    }
}
