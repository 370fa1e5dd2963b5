//! Publishes one job at a time, in order, in a task of its own, so that reading goes on.
//!
//! Jobs are handed out before the ones in front of them are known to have gone through. The
//! publisher goes from one to the next without asking as long as everything is sent. The first
//! failure ends that: later jobs come back unsent, because what they may send depends on it.
//!
//! An outage never leaves this module as a failure: what was not sent is tried again, however long
//! it takes, and no attempt is burnt. What was sent is not sent again.

use std::collections::VecDeque;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use outbox_core::{Answer, Batch, Failure, Outcome, Pending, Seq, Stopped};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use super::Context;
use super::exceptions::Exceptions;
use super::outage::Interruption;
use super::stretch::Stretch;
use super::unreadable;
use crate::limits;
use crate::triage::Lane;

/// Messages to publish, and what they stand for.
pub(crate) struct Job {
    /// Jobs of an older generation than the publisher's come back unsent.
    generation: u64,
    /// `None` when there is nothing to send.
    batch: Option<Batch>,
    work: Work,
}

/// What a job stands for.
pub(crate) enum Work {
    Stretch(Stretch),
    Exceptions(Exceptions),
}

impl Work {
    fn oldest(&self) -> Option<DateTime<Utc>> {
        match self {
            Self::Stretch(stretch) => stretch.oldest,
            Self::Exceptions(_) => None,
        }
    }
}

/// What became of a job.
pub(crate) struct Report {
    pub work: Work,
    /// How many messages were sent.
    pub count: usize,
    /// Those, for exceptions. The messages of a stretch are dropped here, off the loop.
    pub sent: Vec<Pending>,
    /// Messages that the broker did not take.
    pub failed: Vec<(Pending, Failure)>,
    /// Messages that were not tried, in order.
    pub unsent: Vec<Pending>,
    pub verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Every message was sent.
    Clean,
    /// Some were not, or not tried: later jobs come back.
    Broken,
    /// The lease's deadline passed: nothing more may be published.
    LeaseOver,
    /// A newer epoch has published.
    Fenced,
    /// Another history of the store has published this seq.
    Forked(Seq),
}

/// The loop's end of the publisher. Dropping it drops what is in flight.
pub(crate) struct Publisher {
    jobs: mpsc::Sender<Job>,
    reports: mpsc::Receiver<Report>,
    generation: u64,
    /// When the oldest message of each job out was enqueued, in order.
    out: VecDeque<Option<DateTime<Utc>>>,
    halt: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl Publisher {
    /// `inherited`: up to this seq an earlier leader may have published.
    pub(crate) fn spawn(context: Arc<Context>, inherited: Seq, lane: Lane) -> Self {
        let (jobs, jobs_in) = mpsc::channel(limits::JOBS_OUT_MAX);
        let (reports_out, reports) = mpsc::channel(limits::JOBS_OUT_MAX);
        let halt = CancellationToken::new();
        let worker = Worker {
            rng: context.random(RANDOM_SALT),
            context,
            lane,
            halt: halt.clone(),
            generation: 0,
            unsure: inherited,
        };
        let task = tokio::spawn(worker.run(jobs_in, reports_out).in_current_span());
        Self {
            jobs,
            reports,
            generation: 0,
            out: VecDeque::new(),
            halt,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Jobs handed out and not yet answered.
    pub(crate) fn out(&self) -> usize {
        self.out.len()
    }

    /// When the oldest message on its way was enqueued.
    pub(crate) fn oldest(&self) -> Option<DateTime<Utc>> {
        self.out.iter().flatten().next().copied()
    }

    /// Hands a job out. The caller keeps to [`limits::JOBS_OUT_MAX`].
    pub(crate) fn send(&mut self, batch: Option<Batch>, work: Work) {
        debug_assert!(self.out.len() < limits::JOBS_OUT_MAX);
        self.out.push_back(work.oldest());
        let generation = self.generation;
        let job = Job {
            generation,
            batch,
            work,
        };
        // The channel holds as many as may be out, and the task lives as long as this handle; a
        // task that panicked shows as the end of `reports`.
        let _ = self.jobs.try_send(job);
    }

    /// The next report; `None` when the task died.
    ///
    /// Cancel-safe: a report is taken out of the channel only when this resolves.
    pub(crate) async fn next(&mut self) -> Option<Report> {
        let report = self.reports.recv().await?;
        self.took(&report);
        Some(report)
    }

    /// A report that is already there.
    pub(crate) fn try_next(&mut self) -> Option<Report> {
        let report = self.reports.try_recv().ok()?;
        self.took(&report);
        Some(report)
    }

    /// Begins nothing new: an outage is no longer waited out, queued jobs come back unsent, and
    /// the batch in flight is finished.
    pub(crate) fn halt(&self) {
        self.halt.cancel();
    }

    fn took(&mut self, report: &Report) {
        self.out.pop_front();
        if report.verdict != Verdict::Clean && !report.is_return() {
            self.generation += 1;
        }
    }
}

impl Report {
    fn new(work: Work, unsent: Vec<Pending>, verdict: Verdict) -> Self {
        Self {
            work,
            count: 0,
            sent: Vec::new(),
            failed: Vec::new(),
            unsent,
            verdict,
        }
    }

    /// Whether nothing of the job was tried because an earlier one broke.
    fn is_return(&self) -> bool {
        self.verdict == Verdict::Broken && !self.is_begun()
    }

    /// Whether some of its messages were sent or refused.
    pub(crate) fn is_begun(&self) -> bool {
        self.count > 0 || !self.failed.is_empty()
    }
}

/// Its random waits are not those of the loop, whose salt is the epoch.
const RANDOM_SALT: u64 = u64::MAX;

/// The task's side.
struct Worker {
    context: Arc<Context>,
    lane: Lane,
    halt: CancellationToken,
    generation: u64,
    /// Up to this seq messages may be stored without anybody having heard of it: since an earlier leader, or an
    /// outage. They may come as duplicates.
    unsure: Seq,
    rng: StdRng,
}

impl Worker {
    async fn run(mut self, mut jobs: mpsc::Receiver<Job>, reports: mpsc::Sender<Report>) {
        while let Some(job) = jobs.recv().await {
            let report = if job.generation < self.generation || self.halt.is_cancelled() {
                // `run` counts a returned job as no failure: the loop does the same.
                let unsent = job.batch.map(|batch| batch.messages);
                Report::new(job.work, unsent.unwrap_or_default(), Verdict::Broken)
            } else {
                self.job(job).await
            };
            if report.verdict != Verdict::Clean && !report.is_return() {
                self.generation += 1;
            }
            if reports.send(report).await.is_err() {
                return;
            }
        }
    }

    /// Publishes a job until all of it is sent, or some of it failed.
    async fn job(&mut self, job: Job) -> Report {
        let mut report = Report::new(job.work, Vec::new(), Verdict::Clean);
        let Some(mut batch) = job.batch else {
            return report;
        };
        let unreadable = unreadable::take_out(&mut batch.messages, batch.ordered);
        let started = Instant::now();
        while !batch.messages.is_empty() && report.verdict == Verdict::Clean {
            report.verdict = match self.publish(&batch).await {
                Ok((answer, began)) => self.take(&mut batch, answer, began, &mut report),
                Err(verdict) => verdict,
            };
            let has_more = report.verdict == Verdict::Clean && !batch.messages.is_empty();
            if has_more && self.gives_way(&report, started) {
                report.verdict = Verdict::Broken;
            }
        }
        report.unsent = batch.messages;
        unreadable::refuse(unreadable, &mut report);
        report
    }

    /// Returns whether the rest of a turn is left to a later one. Its rows stay in the store.
    fn gives_way(&self, report: &Report, started: Instant) -> bool {
        match self.lane {
            Lane::Pages => false,
            Lane::Turns => report.is_begun() && started.elapsed() >= limits::PUBLISH_PATIENCE,
            // Only one lane at a time may wait out an outage, or search for its cause.
            Lane::Overlapping => true,
        }
    }

    /// One call of the broker, after the backoff of an outage. Also returns when the call began.
    async fn publish(&self, batch: &Batch) -> Result<(Answer, Instant), Verdict> {
        let context = &self.context;
        if let Some(at) = context.progress.outage.retry_at() {
            // All arms are timers or tokens: dropping them loses nothing.
            tokio::select! {
                () = tokio::time::sleep_until(at) => {}
                () = self.halt.cancelled() => {}
                () = context.deadline.over() => {}
            }
        }
        if context.deadline.is_over() {
            return Err(Verdict::LeaseOver);
        }
        if self.halt.is_cancelled() {
            return Err(Verdict::Broken);
        }
        let size = batch.messages.len();
        let span = tracing::debug_span!("publish", destination = %context.name, messages = size);
        let began = Instant::now();
        let publish = context.broker.publish_in(batch, self.lane);
        // Dropping `publish` leaves it unknown what was accepted. That is safe: the session ends
        // without having settled the messages, and the next one reads them again.
        tokio::select! {
            biased;
            answer = publish.instrument(span) => Ok((answer, began)),
            () = context.deadline.over() => Err(Verdict::LeaseOver),
            () = context.abandon.cancelled() => Err(Verdict::Broken),
        }
    }

    /// Sorts the messages of an answer: those that were not tried stay in `batch`.
    fn take(
        &mut self,
        batch: &mut Batch,
        answer: Answer,
        began: Instant,
        report: &mut Report,
    ) -> Verdict {
        let keeps = matches!(report.work, Work::Exceptions(_));
        // One that was held may have been stored all the same.
        let sent = self.count(batch, &answer.outcomes, keeps);
        report.count += sent;
        if sent > 0 {
            self.context.published(batch, sent, began.elapsed());
        }
        if sent == batch.messages.len() && !keeps {
            batch.messages.clear();
        } else {
            let messages = std::mem::take(&mut batch.messages);
            for (message, outcome) in messages.into_iter().zip(answer.outcomes) {
                match outcome {
                    Outcome::Sent { .. } if keeps => report.sent.push(message),
                    Outcome::Sent { .. } => {}
                    Outcome::Failed(failure) => report.failed.push((message, failure)),
                    Outcome::Untried => batch.messages.push(message),
                }
            }
        }
        match answer.stopped {
            None => self.context.recovered(),
            Some(Stopped::Outage(text)) => {
                // Also for those that come back now, and go with a later job.
                let last = batch.messages.iter().map(|message| message.seq).max();
                self.unsure = self.unsure.max(last.unwrap_or_default());
                self.context.interrupted(&Interruption {
                    text: &text,
                    began,
                    sent_some: sent > 0,
                    set_aside: !report.failed.is_empty(),
                    jitter: self.rng.random_range(0.5..=1.0),
                });
            }
            Some(Stopped::Fenced { newer }) => {
                let epoch = batch.fence.epoch;
                tracing::warn!(epoch, newer, "fenced: a newer epoch has published");
                return Verdict::Fenced;
            }
            Some(Stopped::Forked { seq }) => return Verdict::Forked(seq),
        }
        match report.failed.is_empty() {
            true => Verdict::Clean,
            false => Verdict::Broken,
        }
    }

    /// Counts what was sent, and answers how many messages that was. `again`: each may have been sent before.
    fn count(&self, batch: &Batch, outcomes: &[Outcome], again: bool) -> usize {
        let (mut sent, mut duplicates) = (0, 0);
        let mut unexpected: Vec<&Pending> = Vec::new();
        for (message, outcome) in batch.messages.iter().zip(outcomes) {
            let Outcome::Sent { duplicate } = outcome else {
                continue;
            };
            sent += 1;
            if *duplicate {
                duplicates += 1;
                let tried = again || message.attempts > 0;
                if !tried && message.seq > self.unsure {
                    unexpected.push(message);
                }
            }
        }
        self.context.meters.sent.increment(sent as u64);
        self.context.meters.duplicates.increment(duplicates);
        if let Some(first) = unexpected.first() {
            self.context
                .unexpected_duplicates(first, unexpected.len() as u64);
        }
        sent
    }
}
