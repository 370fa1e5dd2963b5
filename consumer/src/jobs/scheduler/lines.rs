//! The lanes that wait for a worker, in one line for each kind of first job. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use crate::jobs::job::{Job, LaneId};

/// Only jobs of one kind share a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kind {
    alone: bool,
    pub(super) deferred: bool,
    suspect_limit: u32,
}

impl Kind {
    /// An ordinary job from the queue.
    pub(super) const QUEUED: Self = Self {
        alone: false,
        deferred: true,
        suspect_limit: 0,
    };
    const ALONE: Self = Self {
        alone: true,
        ..Self::QUEUED
    };

    pub(super) fn of(job: &Job) -> Self {
        match job.runs_alone() {
            true => Self::ALONE,
            false => Self {
                alone: false,
                deferred: job.lane.deferred,
                suspect_limit: job.suspect_limit,
            },
        }
    }
}

#[derive(Default)]
pub(super) struct Lines {
    waiting: BTreeMap<Kind, VecDeque<LaneId>>,
    /// The number of jobs that workers have.
    running: BTreeMap<Kind, usize>,
    /// The line that had the last turn.
    last: Kind,
}

impl Lines {
    pub(super) fn line(&mut self, kind: Kind) -> &mut VecDeque<LaneId> {
        self.waiting.entry(kind).or_default()
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&LaneId) -> bool) {
        self.waiting
            .values_mut()
            .for_each(|line| line.retain(&keeps));
        self.waiting.retain(|_, line| !line.is_empty());
    }

    /// Returns the line whose turn it is, and how many of its jobs may start.
    pub(super) fn next(&self) -> Option<(Kind, usize)> {
        let later = self.waiting.range((Excluded(self.last), Unbounded));
        later
            .chain(self.waiting.range(..=self.last))
            .filter(|(_, line)| !line.is_empty())
            .map(|(kind, _)| (*kind, self.budget(*kind)))
            .find(|(_, budget)| *budget > 0)
    }

    /// Returns how many lanes could start now.
    pub(super) fn ready(&self) -> usize {
        let lines = self.waiting.iter();
        lines
            .map(|(kind, line)| line.len().min(self.budget(*kind)))
            .sum()
    }

    pub(super) fn start(&mut self, kind: Kind, jobs: usize) {
        *self.running.entry(kind).or_default() += jobs;
        self.last = kind;
    }

    pub(super) fn end(&mut self, kind: Kind, jobs: usize) {
        *self.running.entry(kind).or_default() -= jobs;
    }

    /// Returns whether a job runs alone, or waits for the others to end.
    pub(super) fn is_exclusive(&self) -> bool {
        let waits = self.waiting.get(&Kind::ALONE).and_then(VecDeque::front);
        waits.is_some() || self.running(Kind::ALONE) > 0
    }

    fn running(&self, kind: Kind) -> usize {
        self.running.get(&kind).copied().unwrap_or_default()
    }

    fn budget(&self, kind: Kind) -> usize {
        if self.is_exclusive() {
            return (kind.alone && self.running.values().all(|jobs| *jobs == 0)).into();
        }
        let running = |deferred| self.running(Kind { deferred, ..kind });
        match kind.suspect_limit as usize {
            0 => usize::MAX,
            limit => limit.saturating_sub(running(false) + running(true)),
        }
    }
}
