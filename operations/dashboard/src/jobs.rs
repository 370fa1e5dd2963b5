//! Repairs, reconciliations and erasures run as jobs, so that they continue when a page is closed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::Utc;
use outbox_operations::{Progress, Stage};
use outbox_reconcile::Missing;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::api::jobs::{Job, JobKind, JobProgress, JobStage, JobState, JobTarget};
use crate::app::{App, lock};
use crate::error::{Problem, ProblemKind};

/// Unfinished jobs. Each holds the seqs of its messages in memory.
const ACTIVE_MAX: usize = 16;
/// Finished jobs that are remembered.
const FINISHED_MAX: usize = 50;
/// An unconfirmed plan is cancelled after this long, because its count becomes outdated.
const CONFIRMATION_MAX: Duration = Duration::from_secs(600);

/// All jobs of one store, oldest first.
#[derive(Default)]
pub(crate) struct Jobs(Mutex<Vec<Arc<Handle>>>);

pub(crate) struct Handle {
    job: Mutex<Job>,
    confirmed: CancellationToken,
    pub stop: CancellationToken,
    /// What a reconciliation found missing, until it is resent.
    pub missing: Mutex<Option<Missing>>,
}

impl Jobs {
    pub fn all(&self) -> Vec<Arc<Handle>> {
        lock(&self.0).clone()
    }

    pub fn has_unfinished(&self) -> bool {
        let all = lock(&self.0);
        all.iter().any(|h| h.read(|job| job.finished_at.is_none()))
    }

    pub fn find(&self, id: &str) -> Result<Arc<Handle>, Problem> {
        let wanted = id.parse::<Uuid>().ok();
        let found = self
            .all()
            .into_iter()
            .find(|j| Some(j.read(|j| j.id)) == wanted);
        found.ok_or_else(|| {
            let text =
                format!("Job {id:?} does not exist. Jobs are forgotten when the server restarts.");
            ProblemKind::NotFound.because(text)
        })
    }

    /// Registers a job. It replaces the user's unconfirmed plans for the same target.
    pub fn add(
        &self,
        kind: JobKind,
        user: &str,
        target: JobTarget,
    ) -> Result<Arc<Handle>, Problem> {
        let mut all = lock(&self.0);
        let is_replaced =
            |j: &Job| j.state.is_unconfirmed() && j.user == user && j.target == target;
        for replaced in all.iter().filter(|handle| handle.read(is_replaced)) {
            replaced.stop.cancel();
        }
        let active = || all.iter().filter(|h| h.read(|j| j.finished_at.is_none()));
        let is_reconciling = active().any(|h| h.read(|j| j.kind == JobKind::Reconcile));
        if kind == JobKind::Reconcile && is_reconciling {
            let text = "Another reconciliation is running. Hint: wait for it, or cancel it.";
            return Err(ProblemKind::Conflict.because(text));
        }
        if active().count() >= ACTIVE_MAX {
            let text = format!("{ACTIVE_MAX} jobs are unfinished, the limit. Hint: cancel one.");
            return Err(ProblemKind::TooManyRequests.because(text));
        }
        let mut excess = (all.len() - active().count()).saturating_sub(FINISHED_MAX);
        all.retain(|handle| {
            let is_dropped = excess > 0 && handle.read(|job| job.finished_at.is_some());
            excess -= usize::from(is_dropped);
            !is_dropped
        });
        let handle = Arc::new(Handle {
            job: Mutex::new(Job::new(kind, user, target)),
            confirmed: CancellationToken::new(),
            stop: CancellationToken::new(),
            missing: Mutex::default(),
        });
        all.push(handle.clone());
        Ok(handle)
    }

    /// Lets a planned job run, unless another one is changing the same messages.
    pub fn confirm(&self, handle: &Handle) -> Result<(), Problem> {
        let all = lock(&self.0);
        let (state, target) = handle.read(|job| (job.state, job.target.clone()));
        if state != JobState::AwaitingConfirmation || handle.stop.is_cancelled() {
            let text = "This job is not awaiting confirmation. A plan expires after 10 minutes.";
            return Err(ProblemKind::Conflict.because(text));
        }
        let is_rival = |job: &Job| job.state == JobState::Running && job.target == target;
        if all.iter().any(|other| other.read(is_rival)) {
            let text = "Another job is already repairing these messages. Nothing was changed.";
            return Err(ProblemKind::Conflict.because(text));
        }
        handle.start();
        handle.confirmed.cancel();
        Ok(())
    }
}

impl Handle {
    pub fn read<T>(&self, read: impl FnOnce(&Job) -> T) -> T {
        read(&lock(&self.job))
    }

    pub fn update(&self, change: impl FnOnce(&mut Job)) {
        change(&mut lock(&self.job));
    }

    pub fn start(&self) {
        self.update(|job| {
            (job.state, job.started_at) = (JobState::Running, Some(Utc::now()));
            job.progress = None;
        });
    }

    /// Runs `work` in the background, records how it ends, and returns the job as it is now.
    pub fn spawn(
        self: Arc<Self>,
        app: Arc<App>,
        work: impl Future<Output = Result<(), Problem>> + Send + 'static,
    ) -> Job {
        let job = self.read(Job::clone);
        tokio::spawn(async move {
            let panicked = |_| Err(ProblemKind::Failed.because("The job ended unexpectedly."));
            let result = tokio::spawn(work).await.unwrap_or_else(panicked);
            if self.read(|job| job.started_at.is_some() && job.kind != JobKind::Reconcile) {
                app.changed();
            }
            self.update(|job| {
                job.state = match &result {
                    Err(_) => JobState::Failed,
                    Ok(()) if self.stop.is_cancelled() => JobState::Cancelled,
                    Ok(()) => JobState::Succeeded,
                };
                job.error = result.err().map(|problem| app.text(&problem));
                job.finished_at = Some(Utc::now());
            });
        });
        job
    }

    /// Publishes the plan's size, and returns whether the job may run.
    pub async fn confirmation(
        &self,
        jobs: &Jobs,
        messages: u64,
        given: bool,
    ) -> Result<bool, Problem> {
        self.update(|job| {
            (job.state, job.messages) = (JobState::AwaitingConfirmation, Some(messages));
            job.progress = None;
        });
        if given && !self.stop.is_cancelled() {
            jobs.confirm(self)?;
        }
        let confirmed = tokio::time::timeout(CONFIRMATION_MAX, self.confirmed.cancelled());
        if !matches!(self.stop.run_until_cancelled(confirmed).await, Some(Ok(()))) {
            self.stop.cancel();
        }
        Ok(!self.stop.is_cancelled())
    }

    pub fn report(&self, progress: Progress) {
        let stage = match progress.stage {
            Stage::Checking => JobStage::Checking,
            Stage::Trying => JobStage::Trying,
            Stage::Editing => JobStage::Editing,
            Stage::ReadingOutbox => JobStage::ReadingOutbox,
            Stage::ReadingLedger => JobStage::ReadingLedger,
            _ => JobStage::Processing,
        };
        let (done, total) = (progress.done, progress.total);
        self.update(|job| job.progress = Some(JobProgress { stage, done, total }));
    }
}
