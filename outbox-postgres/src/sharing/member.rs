//! A session's access to the results of its group.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};

use outbox_core::{Seq, TopicPattern};

use super::cache::{Cache, Fetched, Lacking, Reader};
use super::flights::{Flights, Subject, Waiter};
use super::{Origin, Tick, lock};
use crate::paging::gaps::EarlyFence;
use crate::paging::reading::{RangeQuery, RangeResult};
use crate::schema::routes::{AllRoutes, Routes};

/// A statement also reads for sessions that lag by up to this many seqs. Those further back would
/// find the rows evicted.
const LAG_SEQS_MAX: Seq = 100_000;

/// With more topic patterns a statement reads every payload, which costs less than matching them.
const PATTERNS_MAX: usize = 32;

/// The serial of a connection behind a pooler, where no backend is known to be the same.
const POOLED: u64 = u64::MAX;

/// The sessions of one [`Origin`].
#[derive(Debug)]
pub(super) struct Group {
    pub(super) origin: Origin,
    /// By the tick at which each has joined.
    members: Mutex<HashMap<Tick, Arc<Presence>>>,
    cache: RwLock<Cache>,
    latest: Mutex<Latest>,
    flights: Flights,
    /// The newest connection that has read for the cache.
    serial: AtomicU64,
}

/// What the other sessions know about a member.
#[derive(Debug)]
struct Presence {
    position: AtomicI64,
    routes: Arc<Routes>,
}

/// The last results of the small statements.
#[derive(Debug, Default)]
struct Latest {
    /// When the newest session that has read for the cache opened.
    supplier: Tick,
    sequence: Stamped<Seq>,
    holders: Stamped<Arc<[u32]>>,
    fence: Stamped<EarlyFence>,
    routes: Stamped<Arc<AllRoutes>>,
}

/// A result, with the ticks around its statement. The default is older than every session.
#[derive(Debug, Default)]
struct Stamped<T> {
    began: Tick,
    ended: Tick,
    value: T,
}

impl<T: Clone> Stamped<T> {
    fn set(&mut self, began: Tick, value: T) {
        if began > self.began {
            (self.began, self.ended, self.value) = (began, Tick::now(), value);
        }
    }

    fn since(&self, tick: Tick) -> Option<T> {
        (self.began > tick).then(|| self.value.clone())
    }
}

impl Group {
    pub(super) fn new(origin: Origin) -> Self {
        Self {
            origin,
            members: Mutex::default(),
            cache: RwLock::default(),
            latest: Mutex::default(),
            flights: Flights::default(),
            serial: AtomicU64::new(0),
        }
    }

    fn cache(&self) -> RwLockReadGuard<'_, Cache> {
        self.cache.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sessions that will need the rows of a statement.
#[derive(Debug)]
pub(crate) struct Audience {
    /// Including the one that reads.
    pub(crate) sessions: usize,
    /// The topics of all of them.
    pub(crate) patterns: Vec<TopicPattern>,
    /// The lowest position in the whole group.
    passed: Seq,
}

/// One session in its group. Dropping it leaves the group.
#[derive(Debug)]
pub(crate) struct Member {
    group: Arc<Group>,
    presence: Arc<Presence>,
    reader: Reader,
}

impl Member {
    pub(super) fn new(group: Arc<Group>, routes: Arc<Routes>, position: Seq) -> Self {
        let (position, reader) = (AtomicI64::new(position), Reader::new());
        let presence = Arc::new(Presence { position, routes });
        lock(&group.members).insert(reader.opened(), presence.clone());
        Self {
            group,
            presence,
            reader,
        }
    }

    pub(crate) fn is_alone(&self) -> bool {
        lock(&self.group.members).len() == 1
    }

    pub(crate) fn moved_to(&self, position: Seq) {
        self.presence.position.store(position, Ordering::Relaxed);
    }

    pub(crate) fn waiter(&self, subject: Subject) -> Waiter {
        self.group.flights.waiter(subject)
    }

    /// The session's last snapshot was taken before this tick.
    pub(crate) fn horizon(&self) -> Tick {
        self.reader.horizon()
    }

    /// Records that the session has taken a snapshot by itself.
    pub(crate) fn read_alone(&mut self) {
        self.reader.advance(Tick::now());
    }

    /// See [`Cache::has_news`].
    pub(crate) fn has_news(&self, position: Seq) -> bool {
        self.group.cache().has_news(&self.reader, position)
    }

    /// See [`Cache::serve`]. The session must be verified for [`Member::serial`] afterwards.
    pub(crate) fn serve(&mut self, wanted: &RangeQuery<'_>, counted: Seq) -> Option<RangeResult> {
        let routes = &self.presence.routes;
        let ours = |seq, topic: &str| routes.ours(seq, topic);
        self.group
            .cache()
            .serve(&mut self.reader, wanted, ours, counted)
    }

    /// See [`Cache::lacking`].
    pub(crate) fn lacking(&self, wanted: &RangeQuery<'_>) -> Lacking {
        let ours = |seq, topic: &str| self.presence.routes.ours(seq, topic);
        self.group.cache().lacking(&self.reader, wanted, ours)
    }

    /// Returns the sessions that need the rows from `lo` through `hi`.
    pub(crate) fn audience(&self, lo: Seq, hi: Seq) -> Audience {
        let members = lock(&self.group.members);
        let (mut sessions, mut passed, mut patterns) = (0, Seq::MAX, BTreeSet::new());
        for member in members.values() {
            let position = member.position.load(Ordering::Relaxed);
            passed = passed.min(position);
            if (lo - LAG_SEQS_MAX..=hi).contains(&position) {
                sessions += 1;
                if patterns.len() <= PATTERNS_MAX {
                    patterns.extend(member.routes.patterns_within(lo, hi));
                }
            }
        }
        let patterns = match patterns.len() > PATTERNS_MAX {
            true => "*".parse().into_iter().collect(),
            false => patterns.into_iter().cloned().collect(),
        };
        Audience {
            sessions,
            patterns,
            passed,
        }
    }

    /// Adds what was read for `audience`, on the connection with this `serial`.
    pub(crate) fn fetched(
        &self,
        asked: &Lacking,
        fetched: Fetched,
        audience: &Audience,
        serial: Option<u64>,
    ) {
        let group = &self.group;
        (group.serial).fetch_max(serial.unwrap_or(POOLED), Ordering::SeqCst);
        let mut latest = lock(&group.latest);
        latest.supplier = latest.supplier.max(self.reader.opened());
        drop(latest);
        let mut cache = group.cache.write().unwrap_or_else(PoisonError::into_inner);
        cache.insert(asked, fetched, audience.passed);
    }

    /// Returns the newest connection that has read for the cache, or `None` behind a pooler.
    pub(crate) fn serial(&self) -> Option<u64> {
        Some(self.group.serial.load(Ordering::SeqCst)).filter(|serial| *serial != POOLED)
    }

    /// Returns when the newest session that has read for the cache opened.
    pub(crate) fn newest_supplier(&self) -> Tick {
        lock(&self.group.latest).supplier
    }

    pub(crate) fn origin(&self) -> &Origin {
        &self.group.origin
    }

    /// Returns the sequence's last value, if a read of it has ended after `tick`.
    pub(crate) fn sequence(&self, tick: Tick) -> Option<Seq> {
        let sequence = &lock(&self.group.latest).sequence;
        let last = sequence.since(self.reader.opened());
        last.filter(|_| sequence.ended > tick)
    }

    pub(crate) fn sequence_read(&self, began: Tick, last: Seq) {
        lock(&self.group.latest).sequence.set(began, last);
    }

    /// Returns the lock holders, if they were read after the session's last snapshot. The next
    /// snapshot is then taken after that read, so that it shows what the other writers committed.
    pub(crate) fn take_holders(&mut self) -> Option<Arc<[u32]>> {
        let latest = lock(&self.group.latest);
        let holders = latest.holders.since(self.reader.horizon())?;
        self.reader.advance(latest.holders.ended);
        Some(holders)
    }

    pub(crate) fn holders_read(&self, began: Tick, holders: Arc<[u32]>) {
        lock(&self.group.latest).holders.set(began, holders);
    }

    /// Returns a fence whose xid was allocated after the session's last snapshot.
    pub(crate) fn fence(&self) -> Option<EarlyFence> {
        lock(&self.group.latest).fence.since(self.reader.horizon())
    }

    pub(crate) fn xid_allocated(&self, began: Tick, fence: EarlyFence) {
        lock(&self.group.latest).fence.set(began, fence);
    }

    /// Returns the routes of all destinations, as last read.
    pub(crate) fn all_routes(&self) -> Arc<AllRoutes> {
        lock(&self.group.latest).routes.value.clone()
    }

    pub(crate) fn routes_were_read_since(&self, tick: Tick) -> bool {
        lock(&self.group.latest).routes.began > tick
    }

    pub(crate) fn routes_read(&self, began: Tick, routes: AllRoutes) {
        lock(&self.group.latest).routes.set(began, Arc::new(routes));
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        lock(&self.group.members).remove(&self.reader.opened());
    }
}
