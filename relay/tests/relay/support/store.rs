//! A store in memory that keeps the contract to the letter, with faults on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, Backlog, Beat, Board, Clock, DeliveryState, Destination, Exception, FiredTimers,
    HeldTimer, KeyRef, Lease, LeaseRow, Maintained, Maintenance, Message, Pending, RelayReport,
    Request, RequestAction, Requested, Seq, Session, Store, StoreError, TopicPattern,
};
use tokio::sync::{Notify, watch};

use super::long_poll::LongPoll;
use super::session::MemorySession;

/// What a seq has become.
#[derive(Clone, Debug)]
pub enum Slot {
    /// Its transaction is open.
    Open(Message),
    Committed(Pending),
    RolledBack,
}

/// Which seqs of which topics a destination gets.
#[derive(Clone, Debug, PartialEq)]
pub struct Routes(pub Vec<(TopicPattern, RangeInclusive<Seq>)>);

impl Routes {
    pub fn cover(&self, message: &Pending) -> bool {
        let mut all = self.0.iter();
        all.any(|(pattern, seqs)| seqs.contains(&message.seq) && pattern.matches(&message.topic))
    }
}

/// One destination's rows.
#[derive(Debug)]
pub struct Rows {
    pub config: Destination,
    pub routes: Routes,
    pub owner: Option<String>,
    pub epoch: i64,
    pub control_version: i64,
    pub cursor: Seq,
    pub gaps: BTreeSet<Seq>,
    pub rows: BTreeMap<Seq, Exception>,
    pub markers: BTreeMap<KeyRef, Seq>,
    pub requests: Vec<(i64, RequestAction, Vec<Seq>)>,
    /// Of every request.
    pub resend_rate: Option<u32>,
}

/// Takes the name of a call, and returns the seqs that commit just before it.
pub type Meanwhile = Box<dyn FnMut(&str) -> Vec<Seq> + Send>;

#[derive(Default)]
pub struct Tables {
    pub log: Vec<Slot>,
    /// Which history of seqs this is.
    pub history: u32,
    /// When each seq was taken.
    began: Vec<DateTime<Utc>>,
    pub destinations: BTreeMap<String, Rows>,
    pub beats: BTreeMap<String, i64>,
    pub beat_times: BTreeMap<String, DateTime<Utc>>,
    /// When each relay last visited, and how long that is valid.
    pub visits: BTreeMap<String, (DateTime<Utc>, Duration)>,
    next_request: i64,
    /// The calls of all relays.
    pub calls: u64,
    pub long_poll: LongPoll,
    pub long_polls: u64,
    pub long_polls_ended: u64,
    pub newest_commit: Seq,
    /// Unlike a `watch`, it wakes its waiters in a fixed order, so that a seed repeats its run.
    pub committed: Arc<Notify>,
    pub settles: u64,
    pub most_rows: usize,
    /// The arguments of each round of maintenance.
    pub rounds: Vec<Maintenance>,
    /// The next N rounds leave work undone.
    pub undone: u32,
    /// Rows that maintenance finds in the default partition.
    pub default_rows: u64,
    /// What others do between two calls of a session.
    pub meanwhile: Option<Meanwhile>,
    /// The next N calls of a session fail.
    pub broken: u32,
    /// The next N polls never return, as on a connection to a silent server.
    pub silent_polls: u32,
    /// How long a page takes.
    pub page_time: Duration,
    /// How long a settle takes.
    pub settle_time: Duration,
    /// How long a claim takes.
    pub claim_time: Duration,
    /// Every round of maintenance fails.
    pub maintenance_fails: bool,
    /// Every call fails.
    pub down: bool,
    /// No page that reaches this seq can be read.
    pub damaged: Option<Seq>,
    /// `open` fails permanently.
    pub foreign: bool,
    pub refused_settles: u64,
    /// It has a clock of its own, as a server has.
    pub has_own_clock: bool,
    /// Relays that leave stay on the board.
    pub keeps_leavers: bool,
    /// Every status report of the relays.
    pub reports: Vec<RelayReport>,
    /// The heartbeats of these relays hang.
    pub silent: BTreeSet<String>,
    timers: Vec<(DateTime<Utc>, Message)>,
    /// An open transaction has locked all timers.
    pub are_timers_held: bool,
    pub timer_calls: u64,
    /// While the timers are held: how long a wait for one takes. `None`: it never ends.
    pub timer_queue: Option<Duration>,
    /// Each listing shows another holder.
    pub do_writers_leave_traces: bool,
    /// How long relays have waited for held timers.
    pub timer_waits: Duration,
}

#[derive(Clone)]
pub struct MemoryStore {
    tables: Arc<Mutex<Tables>>,
    pub clock: Arc<dyn Clock>,
    /// Settles wait while it is true.
    pub settles_hang: Arc<watch::Sender<bool>>,
    pub admin: Option<Arc<dyn Admin>>,
}

impl MemoryStore {
    /// Simulates a restore from a backup: seqs after `last` are used again.
    pub fn set_back(&self, destination: &str, last: Seq) {
        let mut tables = self.tables();
        tables.log.truncate(last as usize);
        tables.began.truncate(last as usize);
        let rows = tables.destinations.get_mut(destination).expect("declared");
        rows.cursor = rows.cursor.min(last);
    }

    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            tables: Arc::default(),
            clock,
            settles_hang: Arc::new(watch::Sender::new(false)),
            admin: None,
        }
    }

    pub fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables
            .lock()
            .expect("no test panics while it holds the tables")
    }

    pub fn declare(&self, config: Destination) {
        let routes = config.patterns.iter().map(|p| (p.clone(), 1..=Seq::MAX));
        let rows = Rows {
            routes: Routes(routes.collect()),
            owner: None,
            epoch: 0,
            control_version: 1,
            cursor: 0,
            gaps: BTreeSet::new(),
            rows: BTreeMap::new(),
            markers: BTreeMap::new(),
            requests: Vec::new(),
            resend_rate: None,
            config: config.clone(),
        };
        self.tables().destinations.insert(config.name, rows);
    }

    /// Takes a seq without committing.
    pub fn begin(&self, message: Message) -> Seq {
        let now = self.clock.now();
        let mut tables = self.tables();
        tables.log.push(Slot::Open(message));
        tables.began.push(now);
        tables.log.len() as Seq
    }

    pub fn commit(&self, seq: Seq) {
        let now = self.clock.now();
        self.tables().commit(seq, now);
    }

    pub fn roll_back(&self, seq: Seq) {
        self.tables().log[seq as usize - 1] = Slot::RolledBack;
    }

    pub fn enqueue(&self, message: Message) -> Seq {
        let seq = self.begin(message);
        self.commit(seq);
        seq
    }

    pub fn set_timer(&self, delay: Duration, message: Message) {
        let due = self.clock.now() + delay;
        self.tables().timers.push((due, message));
    }

    /// Makes the row invalid, as a faulty manual insert would.
    pub fn spoil(&self, seq: Seq) {
        match &mut self.tables().log[seq as usize - 1] {
            Slot::Committed(message) => message.unreadable = Some("its headers are odd".into()),
            other => panic!("seq {seq} is {other:?}"),
        }
    }

    pub fn request(&self, destination: &str, action: RequestAction, seqs: &[Seq]) {
        let mut tables = self.tables();
        tables.next_request += 1;
        let id = tables.next_request;
        let rows = tables.destinations.get_mut(destination).expect("declared");
        rows.requests.push((id, action, seqs.to_vec()));
        rows.control_version += 1;
    }

    pub fn pause(&self, destination: &str, paused: bool) {
        let mut tables = self.tables();
        let rows = tables.destinations.get_mut(destination).expect("declared");
        rows.config.paused = paused;
        rows.control_version += 1;
    }

    pub fn owners(&self) -> BTreeMap<String, Option<String>> {
        let tables = self.tables();
        let owners = tables.destinations.iter();
        owners
            .map(|(name, rows)| (name.clone(), rows.owner.clone()))
            .collect()
    }

    pub fn state_of(&self, destination: &str, seq: Seq) -> Option<DeliveryState> {
        let tables = self.tables();
        tables.destinations[destination]
            .rows
            .get(&seq)
            .map(|r| r.state)
    }

    pub fn row(&self, destination: &str, seq: Seq) -> Option<Exception> {
        self.tables().destinations[destination]
            .rows
            .get(&seq)
            .cloned()
    }

    /// Whether nothing is left to do: everything is settled, no row waits, no gap is open.
    pub fn is_done(&self, destination: &str) -> bool {
        let tables = self.tables();
        let rows = &tables.destinations[destination];
        let last = tables.log.len() as Seq;
        rows.cursor >= last
            && rows.gaps.is_empty()
            && rows.markers.is_empty()
            && rows.requests.is_empty()
            && rows.rows.values().all(|r| {
                use DeliveryState::{Dead, Discarded, Expired};
                matches!(r.state, Dead | Expired | Discarded)
            })
    }
}

fn pending(seq: Seq, message: Message, now: DateTime<Utc>) -> Pending {
    Pending {
        seq,
        id: message.id,
        topic: message.topic.into(),
        key: message.key.map(Into::into),
        payload: message.payload,
        content_type: message.content_type.into(),
        headers: (!message.headers.is_empty()).then(|| Arc::new(message.headers)),
        created_at: now,
        deliver_after: message.deliver_after,
        expires_at: message.expires_at,
        late: false,
        attempts: 0,
        redelivery: 0,
        unreadable: None,
    }
}

impl Tables {
    pub fn timer_in(&self, now: DateTime<Utc>) -> Option<Duration> {
        let earliest = self.timers.iter().map(|timer| timer.0).min();
        earliest.map(|due| outbox_core::age(now, due))
    }

    pub fn committed(&self, seq: Seq) -> Option<&Pending> {
        match self.log.get(seq as usize - 1)? {
            Slot::Committed(message) => Some(message),
            _ => None,
        }
    }

    /// How long ago `seq` was taken.
    pub fn age(&self, seq: Seq, now: DateTime<Utc>) -> Duration {
        outbox_core::age(self.began[seq as usize - 1], now)
    }

    /// Returns whether no destination covers `message`, and `counter` is the one that reports it.
    pub fn counts_unrouted(&self, message: &Pending, counter: &str) -> bool {
        let covered = |rows: &Rows| rows.routes.cover(message);
        let first = self.destinations.keys().next().map(String::as_str);
        first == Some(counter) && !self.destinations.values().any(covered)
    }

    fn commit(&mut self, seq: Seq, now: DateTime<Utc>) {
        let slot = &mut self.log[seq as usize - 1];
        if let Slot::Open(message) = slot {
            *slot = Slot::Committed(pending(seq, message.clone(), now));
            self.newest_commit = seq.max(self.newest_commit);
            self.committed.notify_waiters();
        }
    }

    /// Counts a call, and injects its faults.
    pub fn call(&mut self, name: &str) -> Result<(), StoreError> {
        self.calls += 1;
        let commits = self.meanwhile.as_mut().map(|commits| commits(name));
        for seq in commits.into_iter().flatten() {
            self.commit(seq, self.began[seq as usize - 1]);
        }
        if self.down {
            return Err(StoreError::Outage("the store is down".into()));
        }
        if self.broken > 0 {
            self.broken -= 1;
            return Err(StoreError::Outage("the connection broke".into()));
        }
        Ok(())
    }

    pub fn requests_of(&self, destination: &str) -> Vec<Request> {
        let rows = &self.destinations[destination];
        let requests = rows
            .requests
            .iter()
            .take(2)
            .map(|(id, action, seqs)| Request {
                id: *id,
                action: *action,
                messages: seqs
                    .iter()
                    .filter_map(|seq| {
                        let message = self.committed(*seq)?;
                        Some(Requested {
                            seq: *seq,
                            topic: message.topic.clone(),
                            key: message.key.clone(),
                            exception: rows.rows.get(seq).cloned(),
                        })
                    })
                    .collect(),
                rate: rows.resend_rate,
            });
        let mut requests: Vec<_> = requests.collect();
        for request in &mut requests {
            let seqs = request.messages.iter().map(|message| message.seq);
            let has_due_time = |seq: &Seq| {
                self.committed(*seq)
                    .is_some_and(|m| m.deliver_after.is_some())
            };
            let with_due_time = seqs.filter(has_due_time).collect();
            request.mark_sent(&with_due_time, rows.cursor);
        }
        requests
    }
}

#[async_trait]
impl Store for MemoryStore {
    fn admin_port(&self) -> Option<Arc<dyn Admin>> {
        self.admin.clone()
    }

    async fn check(&self) -> Result<(), StoreError> {
        match self.tables().down {
            true => Err(StoreError::Outage("the store is down".into())),
            false => Ok(()),
        }
    }

    async fn long_poll(&self, after: Seq, step: Duration) -> Result<Option<bool>, StoreError> {
        let long_poll = self.tables().long_poll;
        long_poll.run(self, after, step).await
    }

    async fn fire_timers(&self) -> Result<FiredTimers, StoreError> {
        self.check().await?;
        let now = self.clock.now();
        let (due, next_in) = {
            let mut tables = self.tables();
            tables.timer_calls += 1;
            let batch = if tables.are_timers_held { 0 } else { 10 };
            let due = tables.timers.extract_if(.., |timer| timer.0 <= now);
            (due.take(batch).collect::<Vec<_>>(), tables.timer_in(now))
        };
        let count = due
            .into_iter()
            .map(|timer| self.enqueue(timer.1))
            .fold(0, |n, _| n + 1);
        Ok(FiredTimers::new(count, count, next_in))
    }

    /// A timer's name is its key.
    async fn held_timers(&self) -> Result<Vec<HeldTimer>, StoreError> {
        self.check().await?;
        let (now, tables) = (self.clock.now(), self.tables());
        let trace = tables.do_writers_leave_traces.then(|| now.to_string());
        let due = tables.timers.iter().filter(|timer| timer.0 <= now);
        let names = due.map(|timer| timer.1.key.clone().unwrap_or_default());
        let held = |name: String| HeldTimer::new(name.into(), Vec::from_iter(trace.clone()));
        Ok(names.map(held).collect())
    }

    async fn fire_held_timer(
        &self,
        name: &[u8],
        wait: Duration,
    ) -> Result<Option<u64>, StoreError> {
        self.check().await?;
        let queue = self.tables().timer_queue.filter(|queue| *queue < wait);
        self.tables().timer_waits += queue.unwrap_or(wait);
        tokio::time::sleep(queue.unwrap_or(wait)).await;
        if queue.is_none() {
            return Ok(None);
        }
        let is_named = |m: &Message| m.key.as_deref().map(str::as_bytes) == Some(name);
        let timer = self
            .tables()
            .timers
            .extract_if(.., |t| is_named(&t.1))
            .next();
        Ok(Some(
            timer.map(|timer| self.enqueue(timer.1)).map_or(0, |_| 1),
        ))
    }

    async fn beat(&self, instance: &str) -> Result<Board, StoreError> {
        if self.tables().silent.contains(instance) {
            std::future::pending::<()>().await;
        }
        let mut tables = self.tables();
        if tables.down {
            return Err(StoreError::Outage("the store is down".into()));
        }
        tables.calls += 1;
        *tables.beats.entry(instance.to_owned()).or_default() += 1;
        (tables.beat_times).insert(instance.to_owned(), self.clock.now());
        let instances = tables.beats.iter().map(|(instance, beat)| Beat {
            instance: instance.clone(),
            beat: *beat,
        });
        let leases = tables.destinations.iter().map(|(name, rows)| LeaseRow {
            destination: name.clone(),
            owner: rows.owner.clone(),
            epoch: rows.epoch,
            paused: rows.config.paused,
            control_version: rows.control_version,
        });
        Ok(Board {
            instances: instances.collect(),
            leases: leases.collect(),
            now: tables.has_own_clock.then(|| self.clock.now()),
        })
    }

    async fn report(&self, _instance: &str, report: &RelayReport) -> Result<(), StoreError> {
        self.tables().reports.push(report.clone());
        Ok(())
    }

    async fn backlogs(&self) -> Result<Vec<Backlog>, StoreError> {
        let tables = self.tables();
        let dead = |rows: &Rows| {
            let dead = rows
                .rows
                .values()
                .filter(|r| r.state == DeliveryState::Dead);
            dead.count() as u64
        };
        let backlogs = tables.destinations.iter().map(|(name, rows)| {
            let unread = rows.cursor + 1..=tables.log.len() as Seq;
            let pending = unread.filter(|seq| tables.committed(*seq).is_some());
            let age = |seq| tables.age(seq, self.clock.now()).as_secs_f64();
            Backlog {
                destination: name.clone(),
                dead: dead(rows),
                oldest_seconds: pending.clone().next().map(age),
                pending: pending.count() as u64,
                ..Backlog::default()
            }
        });
        Ok(backlogs.collect())
    }

    async fn claim(&self, seen: &LeaseRow, instance: &str) -> Result<Option<Lease>, StoreError> {
        let time = self.tables().claim_time;
        if !time.is_zero() {
            tokio::time::sleep(time).await;
        }
        let mut tables = self.tables();
        let rows = tables
            .destinations
            .get_mut(&seen.destination)
            .expect("declared");
        if rows.owner != seen.owner || rows.epoch != seen.epoch {
            return Ok(None);
        }
        rows.owner = Some(instance.to_owned());
        rows.epoch += 1;
        Ok(Some(Lease {
            destination: seen.destination.clone(),
            owner: instance.to_owned(),
            epoch: rows.epoch,
        }))
    }

    async fn release(&self, lease: &Lease) -> Result<(), StoreError> {
        let mut tables = self.tables();
        let rows = tables
            .destinations
            .get_mut(&lease.destination)
            .expect("declared");
        if rows.epoch == lease.epoch && rows.owner.as_ref() == Some(&lease.owner) {
            rows.owner = None;
        }
        Ok(())
    }

    async fn leave(&self, instance: &str) -> Result<(), StoreError> {
        let mut tables = self.tables();
        if !tables.keeps_leavers {
            tables.beats.remove(instance);
            tables.beat_times.remove(instance);
        }
        Ok(())
    }

    async fn open(&self, lease: &Lease) -> Result<Box<dyn Session>, StoreError> {
        let mut tables = self.tables();
        tables.call("open")?;
        if tables.foreign {
            return Err(StoreError::Foreign {
                destination: lease.destination.clone(),
                problem: "it is a copy".into(),
            });
        }
        let session = MemorySession::open(self.clone(), lease, &tables)?;
        Ok(Box::new(session))
    }

    async fn maintain(&self, policy: &Maintenance) -> Result<Maintained, StoreError> {
        assert!(policy.retention > Duration::ZERO);
        let mut tables = self.tables();
        tables.calls += 1;
        tables.rounds.push(policy.clone());
        if tables.maintenance_fails {
            return Err(StoreError::Other {
                context: "prune".to_owned(),
                source: "no replica identity".into(),
            });
        }
        let more = tables.undone > 0;
        tables.undone = tables.undone.saturating_sub(1);
        Ok(Maintained {
            more,
            default_rows: tables.default_rows,
            ..Maintained::default()
        })
    }
}
