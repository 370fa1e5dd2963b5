//! Measures the store and the consumers in the background, for the overview and its charts.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use chrono::TimeDelta;
use futures_util::future::join_all;
use outbox_core::{ConsumerOverview, ConsumerStatus, Counting, Reading};
use outbox_operations::history::{Recorder, Sample};
use outbox_operations::locks::unless_blocked;
use outbox_operations::status::Overview;
use outbox_operations::verdict::{Observed, observe_inbox, observe_reading};

use crate::app::{App, lock};
use crate::cache::{Cached, Pace};
use crate::error::{Problem, ProblemKind, within};
use crate::verdict;

const PACE: Pace = Pace {
    watched: 2,
    idle: 10,
    max: 15,
};

/// How long an inbox may take to respond.
const INBOX_TIMEOUT: Duration = Duration::from_secs(5);

/// How long every measurement is kept in memory. The store has one a minute for longer.
pub(crate) const LIVE: TimeDelta = TimeDelta::minutes(5);

#[derive(Default)]
pub(crate) struct Monitor {
    pub snapshot: Cached<Snapshot>,
    live: Mutex<VecDeque<Sample>>,
    /// With whether the last attempt to store the history failed.
    recorder: tokio::sync::Mutex<(Recorder, bool)>,
}

pub(crate) struct Snapshot {
    pub overview: Overview,
    /// Without hidden errors. Its inboxes are in the order of `Services::inboxes`.
    pub observed: Observed,
}

impl Snapshot {
    /// Returns the consumer `name` in each inbox that lists it, with that inbox's index.
    pub fn consumer(&self, name: &str) -> impl Iterator<Item = (usize, &ConsumerOverview)> + Clone {
        let inboxes = self.observed.inboxes.iter().enumerate();
        inboxes.filter_map(move |(index, inbox)| {
            Some((
                index,
                inbox.overview.iter().find(|one| one.consumer == name)?,
            ))
        })
    }
}

impl Monitor {
    /// Returns the measurements of the last minutes, oldest first.
    pub fn live(&self) -> Vec<Sample> {
        lock(&self.live).iter().cloned().collect()
    }
}

pub(crate) async fn run(app: &App) -> Infallible {
    let measure = || within(15, "store", measure(app));
    app.monitor.snapshot.run(PACE, measure).await
}

async fn measure(app: &App) -> Result<Snapshot, Problem> {
    let reading = unless_blocked(&*app.admin, app.admin.reading(Counting::Bounded)).await??;
    let names = app.services.inboxes();
    let inboxes = (0..names.len()).map(|index| {
        let open = async move { app.services.inbox(index).await.map_err(|e| e.to_string()) };
        observe_inbox(&names[index], open, INBOX_TIMEOUT)
    });
    let inboxes = join_all(inboxes).await;
    let mut observed = observe_reading(&*app.admin, Ok(reading), inboxes).await;
    verdict::hide(&app.hiding, &app.letter_hiding, &mut observed);
    let status = observed.status.clone();
    let mut status = status.map_err(|error| ProblemKind::Unavailable.because(error))?;
    for consumer in &mut status.consumers {
        complete(consumer, &observed);
    }
    let reading = Reading::new(status, observed.tallies());

    let (recorder, has_failed) = &mut *app.monitor.recorder.lock().await;
    let mut sample = recorder.sample(&*app.admin, &reading).await?;
    sample.add_dead_letters(&observed.inboxes);
    let overview = Overview::of(reading, sample.enqueued);
    {
        let mut live = lock(&app.monitor.live);
        live.retain(|old| old.at > sample.at - LIVE);
        live.push_back(sample.clone());
    }
    if app.options.history
        && let Err(error) = recorder.keep(&*app.admin, sample).await
        && !std::mem::replace(has_failed, true)
    {
        // A read-only login is a valid setup: relays record the history too.
        let error = app.services.redact(&error.to_string());
        tracing::debug!(error, "this process cannot record the history");
    }
    Ok(Snapshot { overview, observed })
}

/// Most packages report a rate only for each process. The backlog is read a moment before the
/// states, and must not be less than their sum.
fn complete(status: &mut ConsumerStatus, observed: &Observed) {
    let all = observed.inboxes.iter().flat_map(|inbox| &inbox.overview);
    for own in all.filter(|one| one.consumer == status.consumer) {
        let queued = own.waiting + own.retrying + own.postponed + own.blocked;
        // Without a broker, an empty queue is an empty backlog, and not an unknown one.
        let mut sources = own.processes.iter().map(|one| one.source.as_deref());
        let is_whole = !own.processes.is_empty() && sources.all(|source| source == Some("inbox"));
        status.waiting = status
            .waiting
            .max((is_whole || queued > 0).then_some(queued));
        status.applied_per_second = status.applied_per_second.or(own.applied_per_second());
    }
}
