//! The jobs in memory, by lane. Any free worker takes the next lane.

mod lines;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::job::{Job, LaneId, Reason};
use super::window::{Load, Window};
use lines::{Kind, Lines};

/// A job from the queue is given back unless it starts this soon after its fetch.
const START_WITHIN: Duration = Duration::from_secs(1);

/// A lane is held until its last job has ended, and is with one worker at a time.
pub(crate) struct Scheduler {
    state: Mutex<Lanes>,
    /// Wakes a worker.
    ready: Notify,
    /// Wakes the poller when its room may have changed.
    pub(crate) turned: Notify,
}

/// Each held lane is in a line, asleep, or with a worker.
struct Lanes {
    held: HashMap<LaneId, Lane>,
    lines: Lines,
    asleep: BTreeSet<(Instant, LaneId)>,
    /// The lanes from the queue, each with the time at which it is given back.
    leased: HashMap<LaneId, Instant>,
    /// Their jobs, running or not.
    size: Size,
    window: Window,
    free_workers: usize,
    /// A lane from the queue advanced and ended since [`Scheduler::held`].
    has_finished: bool,
}

#[derive(Default)]
struct Lane {
    /// The jobs that no worker has.
    jobs: VecDeque<Job>,
    /// The enqueue time of the first job that a worker has.
    running: Option<DateTime<Utc>>,
}

#[derive(Clone, Copy, Default)]
struct Size {
    jobs: usize,
    bytes: usize,
}

/// The lanes that a worker has. It must pass them to [`Scheduler::end_turn`].
pub(crate) struct Turn {
    lanes: Vec<LaneId>,
    kind: Kind,
    size: Size,
    began: Instant,
}

/// What the next fetch from the queue should ask for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    pub(crate) rows: usize,
    pub(crate) lane_rows: usize,
    /// A lane has ended, and its next messages could start at once.
    pub(crate) is_urgent: bool,
}

impl Scheduler {
    /// `batch` is the most jobs of one turn.
    pub(crate) fn new(workers: usize, batch: usize) -> Self {
        Self {
            state: Mutex::new(Lanes {
                held: HashMap::new(),
                lines: Lines::default(),
                asleep: BTreeSet::new(),
                leased: HashMap::new(),
                size: Size::default(),
                window: Window::new(workers, batch),
                free_workers: workers,
                has_finished: false,
            }),
            ready: Notify::new(),
            turned: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, Lanes> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends jobs to their lanes. It skips a lane from the queue that was held before the call.
    pub(crate) fn add(&self, mut jobs: Vec<Job>) {
        let (mut state, due) = (self.state(), Instant::now() + START_WITHIN);
        jobs.retain(|job| !state.leased.contains_key(&job.lane));
        for job in jobs {
            if job.lane.deferred {
                state.leased.insert(job.lane, due);
                state.size.add(Size::of([&job]));
            }
            if !state.held.contains_key(&job.lane) {
                state.lines.line(Kind::of(&job)).push_back(job.lane);
            }
            state.held.entry(job.lane).or_default().jobs.push_back(job);
        }
        self.wake_worker(&state);
    }

    /// Takes the next job, and up to `most` jobs in all for which `joins(first, job)` holds.
    pub(crate) fn take(
        &self,
        most: usize,
        joins: impl Fn(&Job, &Job) -> bool,
    ) -> Option<(Turn, Vec<Job>)> {
        let (mut state, began) = (self.state(), Instant::now());
        while let Some(&(_, id)) = state.asleep.first().filter(|(time, _)| *time <= began) {
            state.asleep.pop_first();
            state.line_up(id, began);
        }
        let (kind, budget) = state.lines.next()?;
        let (lanes, jobs) = state.batch(kind, most.min(budget), joins);
        state.lines.start(kind, jobs.len());
        state.free_workers -= 1;
        self.wake_worker(&state);
        if kind.deferred && state.lines.line(kind).is_empty() {
            self.turned.notify_one();
        }
        let size = Size::of(&jobs);
        Some((
            Turn {
                lanes,
                kind,
                size,
                began,
            },
            jobs,
        ))
    }

    /// Each worker that wakes passes this on, so one idle worker knows when the next sleep ends.
    fn wake_worker(&self, state: &Lanes) {
        if state.lines.next().is_some() || !state.asleep.is_empty() {
            self.ready.notify_one();
        }
    }

    /// Waits until [`Scheduler::take`] may succeed.
    pub(crate) async fn wait(&self) {
        let next = self.state().asleep.first().map(|(time, _)| *time);
        tokio::select! {
            () = self.ready.notified() => {}
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
    }

    /// Returns the `rest` of a turn's jobs to the front of their lanes. The turn has `advanced` if
    /// a job was applied or dead-lettered. Its worker must call [`Scheduler::take`] next.
    pub(crate) fn end_turn(&self, turn: Turn, rest: Vec<Job>, advanced: bool) {
        let (mut state, now) = (self.state(), Instant::now());
        state.lines.end(turn.kind, turn.size.jobs);
        state.free_workers += 1;
        if turn.kind.deferred {
            state.size.remove(turn.size);
            state.size.add(Size::of(&rest));
            // A turn that ended no job says nothing about the handler's pace.
            if rest.len() < turn.size.jobs {
                state.window.sample(now - turn.began);
            }
            self.turned.notify_one();
        }
        for job in rest.into_iter().rev() {
            state.lane(job.lane).jobs.push_front(job);
        }
        for id in turn.lanes {
            let lane = state.lane(id);
            lane.running = None;
            let has_ended = lane.jobs.is_empty();
            state.has_finished |= has_ended && advanced && id.deferred;
            state.line_up(id, now);
        }
    }

    /// Drops the jobs of a turn's lane from the queue that its worker has not taken.
    pub(crate) fn drop_followers(&self, id: LaneId) {
        self.state().truncate(id, 0);
    }

    /// Takes the next `most` jobs of a turn's lane from the broker, to move them to the queue.
    pub(crate) fn defer_followers(&self, id: LaneId, most: usize) -> Vec<Job> {
        let mut state = self.state();
        let jobs = &mut state.lane(id).jobs;
        let plain = jobs.iter().take(most);
        let count = plain
            .take_while(|job| job.suspected_commit.is_none())
            .count();
        let mut followers: Vec<_> = jobs.drain(..count).collect();
        for job in &mut followers {
            job.deferral.get_or_insert(Reason::Turn);
        }
        followers
    }

    /// Drops the queue's jobs that have not started in time, or `all` that no worker has, so that
    /// the next fetch releases their lanes.
    pub(crate) fn give_back(&self, all: bool) {
        let (mut state, now) = (self.state(), Instant::now());
        let late = state.leased.iter().filter(|(_, due)| all || **due <= now);
        let late: Vec<_> = late.map(|(id, _)| *id).collect();
        // Without this job, a broker's slow messages would get every turn.
        let next = state.lines.line(Kind::QUEUED).front().copied();
        let (next, lanes) = (next.filter(|_| state.has_broker_jobs()), state.held.len());
        for id in late {
            let lane = state.lane(id);
            let begun = lane.jobs.iter().rposition(Job::has_begun);
            let kept = match all {
                true => 0,
                false => begun.map_or((next == Some(id)).into(), |last| last + 1),
            };
            let (is_running, first) = (lane.running.is_some(), lane.jobs.front().map(Kind::of));
            state.truncate(id, kept);
            if kept == 0 && !is_running {
                state.line_up(id, now);
                if first == Some(Kind::QUEUED) {
                    state.window.reset();
                }
            }
        }
        let Lanes {
            held,
            lines,
            asleep,
            ..
        } = &mut *state;
        if held.len() < lanes {
            lines.retain(|id| held.contains_key(id));
            asleep.retain(|(_, id)| held.contains_key(id));
        }
    }

    /// Returns the first time after `after` at which [`Scheduler::give_back`] may find something.
    pub(crate) fn next_give_back(&self, after: Instant) -> Option<Instant> {
        let state = self.state();
        let leased = state.leased.iter();
        let waiting = leased.filter(|(id, due)| **due > after && !state.held[id].jobs.is_empty());
        waiting.map(|(_, due)| *due).min()
    }

    /// Returns the argument `held` of a fetch.
    pub(crate) fn held(&self) -> String {
        let mut state = self.state();
        state.has_finished = false;
        state.leased.keys().map(LaneId::to_string).collect()
    }

    pub(crate) fn room(&self) -> Room {
        let mut state = self.state();
        let load = Load {
            jobs: state.size.jobs,
            bytes: state.size.bytes,
            idle: state.free_workers.saturating_sub(state.lines.ready()),
            misses_turns: state.has_broker_jobs() && state.lines.line(Kind::QUEUED).is_empty(),
        };
        Room {
            rows: match state.lines.is_exclusive() {
                true => 0,
                false => state.window.room(load),
            },
            lane_rows: state.window.lane_rows(),
            is_urgent: state.has_finished && (load.idle > 0 || load.misses_turns),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state().held.is_empty()
    }

    /// Returns whether the worker of the lane `id` will probably find another job.
    pub(crate) fn has_more(&self, id: LaneId) -> bool {
        let mut state = self.state();
        state.lines.ready() > state.free_workers || !state.lane(id).jobs.is_empty()
    }

    /// Returns the enqueue time of the oldest job from the broker.
    pub(crate) fn waits_since(&self) -> Option<DateTime<Utc>> {
        let first = |lane: &Lane| Some(lane.jobs.front()?.record.timestamp);
        let state = self.state();
        let lanes = state.held.iter().filter(|(id, _)| !id.deferred);
        lanes
            .filter_map(|(_, lane)| lane.running.or(first(lane)))
            .min()
    }
}

impl Lanes {
    fn lane(&mut self, id: LaneId) -> &mut Lane {
        self.held.get_mut(&id).expect("the lane is held")
    }

    fn has_broker_jobs(&self) -> bool {
        self.held.len() > self.leased.len()
    }

    /// Puts a lane where its first job belongs, or ends it.
    fn line_up(&mut self, id: LaneId, now: Instant) {
        let Some(first) = self.held[&id].jobs.front() else {
            self.held.remove(&id);
            self.leased.remove(&id);
            return;
        };
        match first.not_before.filter(|time| *time > now) {
            Some(time) => drop(self.asleep.insert((time, id))),
            None => self.lines.line(Kind::of(first)).push_back(id),
        }
    }

    fn batch(
        &mut self,
        kind: Kind,
        mut most: usize,
        joins: impl Fn(&Job, &Job) -> bool,
    ) -> (Vec<LaneId>, Vec<Job>) {
        let (mut lanes, mut taken, mut passed) = (Vec::new(), Vec::<Job>::new(), Vec::new());
        let line = self.lines.line(kind);
        while taken.len() < most
            && taken.first().is_none_or(|first| joins(first, first))
            && let Some(id) = line.pop_front()
        {
            let lane = self.held.get_mut(&id).expect("the lane is held");
            while let Some(job) = lane.jobs.front()
                && taken.len() < most.min(job.limit)
                && Kind::of(job) == kind
                && (lane.running.is_none() || job.not_before.is_none())
                && taken.first().is_none_or(|first| joins(first, job))
            {
                most = most.min(job.limit);
                lane.running.get_or_insert(job.record.timestamp);
                taken.extend(lane.jobs.pop_front());
            }
            match lane.running {
                Some(_) => lanes.push(id),
                None => passed.push(id),
            }
        }
        passed.into_iter().rev().for_each(|id| line.push_front(id));
        (lanes, taken)
    }

    fn truncate(&mut self, id: LaneId, kept: usize) {
        let dropped = self.lane(id).jobs.split_off(kept);
        self.size.remove(Size::of(&dropped));
    }
}

impl Size {
    fn of<'a>(jobs: impl IntoIterator<Item = &'a Job>) -> Self {
        jobs.into_iter().fold(Self::default(), |size, job| Self {
            jobs: size.jobs + 1,
            bytes: size.bytes + job.bytes(),
        })
    }

    fn add(&mut self, other: Self) {
        self.jobs += other.jobs;
        self.bytes += other.bytes;
    }

    fn remove(&mut self, other: Self) {
        self.jobs -= other.jobs;
        self.bytes -= other.bytes;
    }
}

#[cfg(test)]
#[path = "../../../tests/unit/scheduler.rs"]
mod tests;
