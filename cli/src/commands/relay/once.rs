//! `outbox relay --once`: delivers what is committed and due, and ends.

use std::time::Duration;

use outbox_core::Counting;
use outbox_relay::RelayOptions;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::many::Sources;
use super::summary::{StoreSummary, Summary};
use super::{one, options, webhooks};
use crate::commands::hints;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::{signals, stores};

/// The longest wait for the store's status after a run. A tenth of the deadline is kept for it.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest wait for the last wake-up notifications. A consumer fetches by itself after that.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// What ends a run early.
struct Limits {
    ends_at: Option<Instant>,
    shutdown: CancellationToken,
}

impl Limits {
    fn left(&self) -> Option<Duration> {
        let now = Instant::now();
        self.ends_at.map(|at| at.saturating_duration_since(now))
    }

    /// Runs a step that comes before delivery.
    async fn setup<T>(&self, step: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
        let step = timeout(self.left().unwrap_or(Duration::MAX), step);
        let ended = self.shutdown.run_until_cancelled(step).await;
        ended.ok_or_else(signals::interrupted)?.map_err(|_| {
            let text = "start the relay: the deadline passed while it was connecting. Hint: check \
                        the database and the brokers, or raise --deadline";
            Problem::new(Exit::Unreachable, text)
        })?
    }
}

/// Runs the command. `deadline` counts from the start of the process.
pub async fn run(
    deadline: Option<Duration>,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let limits = Limits {
        ends_at: deadline
            .and_then(|limit| Instant::from_std(*crate::invocation::STARTED).checked_add(limit)),
        shutdown: signals::shutdown(output)?,
    };
    let settings = &limits.setup(stores::select(settings)).await?;
    let options = options(settings, &webhooks(&settings.alerts)?);
    if settings.ui.listen.is_some() {
        tracing::warn!(
            "ui.listen has no effect in a single run: it serves no dashboard. Hint: run `outbox ui`"
        );
    }
    crate::traces::start(&options.instance);
    let summary = match settings.has_many_stores() {
        true => many_stores(settings, options, &limits).await,
        false => one_store(settings, options, &limits).await,
    };
    // An `inbox:` destination may have a database of its own.
    let close = timeout(CLOSE_TIMEOUT, crate::store::close_postgres());
    let flush = async { tokio::join!(crate::traces::flush(), close) };
    (timeout(limits.left().unwrap_or(Duration::MAX), flush).await).ok();
    let summary = summary.map_err(|problem| hints::in_problem(problem, settings))?;
    output.emit(&summary, Summary::human)?;
    if let Some(hint) = summary.hint() {
        output.note(hint);
    }
    match limits.shutdown.is_cancelled() {
        true => Err(signals::interrupted()),
        false => Ok(summary.exit()),
    }
}

async fn one_store(
    settings: &Settings,
    options: RelayOptions,
    limits: &Limits,
) -> Result<Summary, Problem> {
    let store = limits.setup(one::connect(settings)).await?;
    let (_, fixed) = watch::channel(settings.clone());
    let relay = limits.setup(one::relay(&fixed, &store, options)).await?;
    let deadline = (limits.left()).map(|left| left - STATUS_TIMEOUT.min(left / 10));
    let drained = relay.run_once(deadline, limits.shutdown.clone()).await?;
    let mut summary = StoreSummary::new(settings.store_name.clone(), Ok(drained));
    let left = || (limits.left()).map_or(STATUS_TIMEOUT, |left| left.min(STATUS_TIMEOUT));
    match timeout(left(), store.admin.reading(Counting::Bounded)).await {
        Ok(Ok(reading)) => summary.add_reading(&reading, settings),
        Ok(Err(error)) => summary.fail(error.into()),
        // Messages may be retrying.
        Err(_) => summary.backlog = true,
    }
    timeout(left(), store.store.close()).await.ok();
    Ok(Summary::new(vec![summary], Vec::new(), None))
}

async fn many_stores(
    settings: &Settings,
    options: RelayOptions,
    limits: &Limits,
) -> Result<Summary, Problem> {
    // A query that hangs leaves half of the time for the other stores.
    let listing = stores::list_within(settings, limits.left().map(|left| left / 2));
    let started = async {
        tokio::try_join!(Sources::relay(settings, options), async {
            Ok(listing.await)
        })
    };
    let ((relay, mut sources), listing) = limits.setup(started).await?;
    sources.serve(&listing);
    let results = relay.run_once(limits.left(), limits.shutdown.clone()).await;
    let summarize = |(name, result)| {
        let kept = sources.current.get(&name).map(|source| source.kept());
        let mut summary = StoreSummary::new(Some(name), result);
        summary.kept = kept.unwrap_or_default();
        summary
    };
    let stores = results?.into_iter().map(summarize).collect();
    Ok(Summary::new(stores, listing.problems, listing.exit))
}
