//! The messages of the inbox's queue that are in memory, by lane. Workers take turns at the lanes.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::job::Job;

/// A lane is held from its fetch until its last job has ended, and is with one worker at a time.
#[derive(Default)]
pub(crate) struct Scheduler {
    state: Mutex<Lanes>,
    /// Wakes a worker.
    ready: Notify,
    /// Wakes the poller after a turn.
    pub(crate) turned: Notify,
}

#[derive(Default)]
struct Lanes {
    /// The jobs that no worker has.
    held: HashMap<String, VecDeque<Job>>,
    /// The lanes that no worker has, in the order of their turns.
    ready: VecDeque<String>,
    load: Load,
}

/// What is in memory, running or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) lanes: usize,
    pub(crate) jobs: usize,
    pub(crate) bytes: usize,
    /// A job was applied or dead-lettered, and a lane ended, since [`Scheduler::held`].
    pub(crate) has_finished: bool,
}

impl Load {
    fn add(&mut self, job: &Job) {
        self.jobs += 1;
        self.bytes += job.bytes();
    }

    fn remove(&mut self, job: &Job) {
        self.jobs -= 1;
        self.bytes -= job.bytes();
    }
}

/// The lanes that a worker has. It must pass them to [`Scheduler::end_turn`].
#[derive(Default)]
pub(crate) struct Turn {
    lanes: Vec<String>,
    load: Load,
}

impl Scheduler {
    fn state(&self) -> MutexGuard<'_, Lanes> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn load(&self) -> Load {
        self.state().load
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.load().jobs == 0
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.state().ready.is_empty()
    }

    /// Returns the argument `held` of `inbox_fetch`.
    pub(crate) fn held(&self) -> String {
        let mut state = self.state();
        state.load.has_finished = false;
        state.held.keys().map(String::as_str).collect()
    }

    /// Adds the jobs of one lane, unless it is held.
    pub(crate) fn add(&self, jobs: VecDeque<Job>) {
        let mut state = self.state();
        let lane = jobs.front().map(|job| job.lane().to_owned());
        if let Some(lane) = lane.filter(|lane| !state.held.contains_key(lane)) {
            jobs.iter().for_each(|job| state.load.add(job));
            state.load.lanes += 1;
            state.held.insert(lane.clone(), jobs);
            state.ready.push_back(lane);
            self.ready.notify_one();
        }
    }

    /// Takes the next job, and up to `most` jobs in all for which `joins(first, job)` holds.
    pub(crate) fn take(
        &self,
        most: usize,
        joins: impl Fn(&Job, &Job) -> bool,
    ) -> Option<(Turn, VecDeque<Job>)> {
        let (mut turn, mut taken) = (Turn::default(), VecDeque::<Job>::new());
        let (mut state, now) = (self.state(), Instant::now());
        let Lanes { held, ready, .. } = &mut *state;
        let mut passed = Vec::new();
        while taken.len() < most
            && taken.front().is_none_or(|first| joins(first, first))
            && let Some(lane) = ready.pop_front()
        {
            let jobs = held.get_mut(&lane).expect("a ready lane is held");
            let before = taken.len();
            while taken.len() < most
                && jobs.front().is_some_and(|job| {
                    job.not_before.is_none_or(|time| time <= now)
                        && taken.front().is_none_or(|first| joins(first, job))
                })
            {
                taken.extend(jobs.pop_front());
            }
            match taken.len() > before {
                true => turn.lanes.push(lane),
                false => passed.push(lane),
            }
        }
        for lane in passed.into_iter().rev() {
            ready.push_front(lane);
        }
        if taken.is_empty() {
            return None;
        }
        if !ready.is_empty() {
            self.ready.notify_one();
        }
        taken.iter().for_each(|job| turn.load.add(job));
        Some((turn, taken))
    }

    /// Waits until [`Scheduler::take`] may succeed.
    pub(crate) async fn wait(&self) {
        let next = {
            let state = self.state();
            let heads = state
                .ready
                .iter()
                .filter_map(|lane| state.held[lane].front());
            heads.filter_map(|job| job.not_before).min()
        };
        tokio::select! {
            () = self.ready.notified() => {}
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
    }

    /// Drops the jobs of a lane that its worker has not taken. They stay in the database.
    pub(crate) fn drop_followers(&self, lane: &str) {
        let mut state = self.state();
        let jobs = state.held.get_mut(lane).map(std::mem::take);
        for job in jobs.unwrap_or_default() {
            state.load.remove(&job);
        }
    }

    /// Returns jobs of a turn to the front of their lanes.
    pub(crate) fn put_back(&self, jobs: VecDeque<Job>) {
        let mut state = self.state();
        for job in jobs.into_iter().rev() {
            state.load.add(&job);
            let lane = state.held.get_mut(job.lane());
            lane.expect("a lane is held during its turn")
                .push_front(job);
        }
    }

    pub(crate) fn end_turn(&self, turn: Turn, has_progressed: bool) {
        let mut state = self.state();
        state.load.jobs -= turn.load.jobs;
        state.load.bytes -= turn.load.bytes;
        for lane in turn.lanes {
            if state.held[&lane].is_empty() {
                state.held.remove(&lane);
                state.load.lanes -= 1;
                state.load.has_finished |= has_progressed;
            } else {
                state.ready.push_back(lane);
            }
        }
        self.turned.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use outbox_core::DeferredMessage;

    use super::*;
    use crate::jobs::envelope::Envelope;
    use crate::testing::record;

    /// The jobs of a lane. Their offsets tell them apart.
    fn lane(name: char, offsets: &[i64]) -> VecDeque<Job> {
        let job = |&offset| {
            let row = DeferredMessage {
                reference: name.to_string().repeat(96),
                attempts: 0,
                alone: false,
                partition: 0,
                offset,
                key: None,
                payload: vec![0; 10],
                envelope: Envelope::write(&record("orders", "", ""), None),
            };
            Job::deferred(row, &["*".parse().expect("a pattern")])
        };
        offsets.iter().map(job).collect()
    }

    fn offsets(jobs: &VecDeque<Job>) -> Vec<i64> {
        jobs.iter().map(|job| job.record.offset).collect()
    }

    #[test]
    fn lanes_take_turns_and_none_is_with_two_workers_or_in_memory_twice() {
        let scheduler = Scheduler::default();
        scheduler.add(lane('a', &[1, 2, 3]));
        scheduler.add(lane('b', &[4]));
        let (first, jobs) = scheduler.take(1, |_, _| true).expect("ready");
        assert_eq!(offsets(&jobs), [1]);
        scheduler.add(lane('a', &[1, 2, 3]));
        let (second, jobs) = scheduler.take(9, |_, _| true).expect("ready");
        assert_eq!(offsets(&jobs), [4]);
        assert!(scheduler.take(9, |_, _| true).is_none());
        assert_eq!((scheduler.held().len(), scheduler.load().jobs), (64, 4));
        scheduler.end_turn(second, true);
        assert!(scheduler.load().has_finished);
        assert_eq!(scheduler.held(), "a".repeat(32));
        scheduler.drop_followers(&"a".repeat(32));
        scheduler.end_turn(first, false);
        assert_eq!(scheduler.load(), Load::default());
    }

    #[test]
    fn batch_spans_lanes_and_passes_over_a_job_that_must_run_alone() {
        let scheduler = Scheduler::default();
        for (name, jobs) in [('a', [1, 2]), ('b', [13, 3]), ('c', [4, 5])] {
            scheduler.add(lane(name, &jobs));
        }
        let joins = |a: &Job, b: &Job| a.record.offset != 13 && b.record.offset != 13;
        for expected in [&[1, 2, 4][..], &[13], &[5, 3]] {
            let (turn, jobs) = scheduler.take(3, joins).expect("ready");
            assert_eq!(offsets(&jobs), expected);
            scheduler.end_turn(turn, true);
        }
        assert!(scheduler.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn job_that_waits_in_memory_holds_its_lane_and_no_worker() {
        let scheduler = Scheduler::default();
        scheduler.add(lane('a', &[1, 2]));
        let (turn, mut jobs) = scheduler.take(1, |_, _| true).expect("ready");
        let due = Instant::now() + Duration::from_secs(5);
        jobs[0].not_before = Some(due);
        scheduler.put_back(jobs);
        scheduler.end_turn(turn, false);
        scheduler.add(lane('b', &[3]));
        let (_turn, jobs) = scheduler.take(9, |_, _| true).expect("ready");
        assert_eq!(offsets(&jobs), [3]);
        let jobs = loop {
            match scheduler.take(9, |_, _| true) {
                Some((_, jobs)) => break jobs,
                None => scheduler.wait().await,
            }
        };
        assert_eq!((offsets(&jobs), Instant::now()), (vec![1, 2], due));
    }
}
