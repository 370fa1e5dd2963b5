//! Rates and backlogs over time. The store keeps one sample a minute for 72 hours.
//!
//! While nothing changes, one sample an hour stands for all minutes. A row in every minute would
//! make an idle database write several pages to its log after each checkpoint.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{Admin, Counting, Figure, Inspect, Reading, Scan, Seq, Status};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::Error;
use crate::verdict::ObservedInbox;

/// The version of the stored JSON. Samples of another version are skipped.
const VERSION: u32 = 1;
/// The pause between two measurements of [`record`].
const INTERVAL: Duration = Duration::from_secs(20);
/// [`record`] pauses at least this many times as long as a measurement took.
const PAUSE_FACTOR: u32 = 100;
/// New messages are counted up to this number. Beyond it, their seqs stand for them.
const COUNTED_MAX: u32 = 2_000;
/// The destinations, and the consumers, that a sample holds. This bounds its size.
const NAMES_MAX: usize = 500;
/// How long a steady sample stands for the minutes after it.
const STEADY_MAX: TimeDelta = TimeDelta::hours(1);
const MINUTE: TimeDelta = TimeDelta::minutes(1);

/// The store at one time, or over one period.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Sample {
    /// When it was taken, or when its period starts.
    #[serde(skip)]
    pub at: DateTime<Utc>,
    version: u32,
    /// It equals the sample before it, and the equal ones after it are not stored.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    steady: bool,
    /// New messages per second, of all topics.
    pub enqueued: f64,
    /// The destinations, by name.
    pub destinations: BTreeMap<String, Figures>,
    /// The consumers, by name.
    pub consumers: BTreeMap<String, Figures>,
}

/// One destination or consumer in a [`Sample`]. Over a period, the rate is the mean and the others
/// are maxima.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Figures {
    /// Messages sent or applied per second.
    pub rate: f64,
    /// Messages that wait for the destination or the consumer.
    pub backlog: u64,
    /// Dead messages.
    pub dead: u64,
    /// Age of the oldest waiting message, in seconds.
    pub age: f64,
    /// `backlog` is an estimate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backlog_estimated: bool,
    /// `dead` is an estimate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dead_estimated: bool,
    /// The consumer has not reported its rate, so `rate` means nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rate_unknown: bool,
    /// The consumer has not reported its backlog, so `backlog` means nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backlog_unknown: bool,
    /// The consumer's inbox was not read, so `dead` means nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dead_unknown: bool,
}

impl Sample {
    fn of(reading: &Reading, at: DateTime<Utc>, enqueued: f64) -> Self {
        let destinations = reading.destinations().map(|(d, tally)| {
            let figures = Figures {
                rate: d.lead.as_ref().map_or(0.0, |lead| lead.sent_per_second),
                backlog: tally.waiting,
                dead: tally.dead,
                age: tenths(tally.oldest_waiting_seconds.unwrap_or(0.0)),
                backlog_estimated: !tally.waiting_exact,
                dead_estimated: !tally.get(Figure::Dead).is_exact,
                ..Figures::default()
            };
            (d.name.clone(), figures)
        });
        let consumers = reading.consumers.iter().map(|c| {
            let rate = c.applied_per_second.filter(|_| c.silent_seconds.is_none());
            let figures = Figures {
                rate: tenths(rate.unwrap_or(0.0)),
                backlog: c.waiting.unwrap_or(0),
                age: c.behind_seconds.unwrap_or(0) as f64,
                rate_unknown: rate.is_none(),
                backlog_unknown: c.waiting.is_none(),
                dead_unknown: true,
                ..Figures::default()
            };
            (c.consumer.clone(), figures)
        });
        Self {
            at,
            version: VERSION,
            steady: false,
            enqueued: tenths(enqueued),
            destinations: destinations.take(NAMES_MAX).collect(),
            consumers: consumers.take(NAMES_MAX).collect(),
        }
    }

    /// Adds the dead messages of the consumers in `inboxes`, which a store's status lacks.
    #[doc(hidden)]
    pub fn add_dead_letters(&mut self, inboxes: &[ObservedInbox]) {
        for (name, figures) in &mut self.consumers {
            for inbox in inboxes.iter().filter(|inbox| inbox.error.is_none()) {
                let own = inbox.failures.iter().find(|one| one.consumer == *name);
                figures.dead += own.map_or(0, |own| own.dead_letters);
                let mut bounded = inbox.overview.iter().filter(|one| one.estimated);
                figures.dead_estimated |= bounded.any(|one| one.consumer == *name && one.dead > 0);
                figures.dead_unknown &= !inbox.standings.iter().any(|one| one.consumer == *name);
            }
        }
    }

    fn has_figures_of(&self, other: &Self) -> bool {
        self.enqueued == other.enqueued
            && self.destinations == other.destinations
            && self.consumers == other.consumers
    }

    /// Combines the samples of the period that starts `at`.
    fn merge(at: DateTime<Utc>, samples: &[Self]) -> Self {
        let count = samples.len().max(1) as f64;
        let merged = |of: fn(&Self) -> &BTreeMap<String, Figures>| {
            let mut all = BTreeMap::<String, Figures>::new();
            for (name, one) in samples.iter().flat_map(of) {
                let sum = all
                    .entry(name.clone())
                    .or_insert(Figures { rate: 0.0, ..*one });
                sum.backlog_estimated |= one.backlog_estimated;
                sum.dead_estimated |= one.dead_estimated;
                sum.rate_unknown &= one.rate_unknown;
                sum.backlog_unknown &= one.backlog_unknown;
                sum.dead_unknown &= one.dead_unknown;
                sum.rate += one.rate;
                sum.backlog = sum.backlog.max(one.backlog);
                sum.dead = sum.dead.max(one.dead);
                sum.age = sum.age.max(one.age);
            }
            all.values_mut()
                .for_each(|sum| sum.rate = tenths(sum.rate / count));
            all
        };
        Self {
            at,
            version: VERSION,
            steady: false,
            enqueued: tenths(samples.iter().map(|s| s.enqueued).sum::<f64>() / count),
            destinations: merged(|sample| &sample.destinations),
            consumers: merged(|sample| &sample.consumers),
        }
    }
}

/// Consumers report their own rates, and JSON cannot hold NaN.
fn tenths(value: f64) -> f64 {
    let rounded = (value * 10.0).round() / 10.0;
    if rounded.is_finite() { rounded } else { 0.0 }
}

/// Turns statuses into samples, and stores those of each minute as one.
#[derive(Debug, Default)]
pub struct Recorder {
    /// The time and the last seq of the previous status.
    previous: Option<(Instant, Seq)>,
    unstored: Vec<Sample>,
    /// The last minute that was stored.
    stored: Option<Sample>,
}

impl Recorder {
    /// Returns the sample for `status`, which was just read.
    #[doc(hidden)]
    pub async fn measure(&mut self, admin: &dyn Admin, status: &Status) -> Result<Sample, Error> {
        self.sample(admin, &status.clone().into()).await
    }

    /// Returns the sample for `reading`, which was just read.
    pub async fn sample(&mut self, admin: &dyn Admin, reading: &Reading) -> Result<Sample, Error> {
        let (store, now) = (crate::inspect(admin)?, Utc::now());
        let (from, period) = match self.previous.replace((Instant::now(), reading.last_seq)) {
            Some((at, seq)) => (seq + 1, at.elapsed()),
            None => {
                let seqs = store.seqs_between(Some(now - INTERVAL), None).await?;
                (*seqs.start(), INTERVAL)
            }
        };
        let enqueued = enqueued(store, from, reading.last_seq).await?;
        let seconds = period.as_secs_f64().max(1.0);
        Ok(Sample::of(reading, now, enqueued as f64 / seconds))
    }

    /// Adds `sample` to its minute, and stores the previous minute if that is complete.
    pub async fn keep(&mut self, admin: &dyn Admin, sample: Sample) -> Result<(), Error> {
        let start = self.unstored.first().map(|first| first.at);
        let ended = start.filter(|start| start.timestamp() / 60 != sample.at.timestamp() / 60);
        let minute = ended.map(|start| Sample::merge(start, &std::mem::take(&mut self.unstored)));
        self.unstored.push(sample);
        let Some(mut minute) = minute else {
            return Ok(());
        };
        let same = self.stored.as_ref().filter(|s| s.has_figures_of(&minute));
        if same.is_some_and(|same| same.steady && minute.at - same.at < STEADY_MAX - MINUTE) {
            return Ok(());
        }
        minute.steady = same.is_some();
        let json = serde_json::json!(minute);
        crate::inspect(admin)?.add_sample(minute.at, &json).await?;
        self.stored = Some(minute);
        Ok(())
    }
}

/// Returns the number of messages between two seqs. They are counted, because rollbacks and
/// retention skip seqs.
pub(crate) async fn enqueued(store: &dyn Inspect, from: Seq, through: Seq) -> Result<u64, Error> {
    if from > through {
        return Ok(0);
    }
    let mut scan = Scan::default();
    (scan.from, scan.through, scan.rows) = (from, through, COUNTED_MAX);
    Ok(match store.scan(&scan).await?.examined {
        examined if examined < u64::from(COUNTED_MAX) => examined,
        _ => through.abs_diff(from) + 1,
    })
}

/// Records the history until the future is dropped. Several processes may do so at once. A failed
/// measurement goes to `failed` and leaves a hole.
pub async fn record(admin: &dyn Admin, failed: impl Fn(Error)) -> Infallible {
    let (mut recorder, mut pause) = (Recorder::default(), INTERVAL);
    loop {
        tokio::time::sleep(pause).await;
        let began = Instant::now();
        let recorded = async {
            let reading = admin.reading(Counting::Bounded).await?;
            let sample = recorder.sample(admin, &reading).await?;
            recorder.keep(admin, sample).await
        };
        recorded.await.unwrap_or_else(&failed);
        pause = (began.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, INTERVAL * 6);
    }
}

/// Returns the stored history from `since` on, as one sample for each `step` that has any.
pub async fn read(
    admin: &dyn Admin,
    since: DateTime<Utc>,
    step: TimeDelta,
) -> Result<Vec<Sample>, Error> {
    let earlier = since.checked_sub_signed(STEADY_MAX).unwrap_or(since);
    let stored = crate::inspect(admin)?.samples(earlier).await?.into_iter();
    let samples = stored.filter_map(|(at, json)| {
        let sample: Sample = serde_json::from_value(json).ok()?;
        (sample.version == VERSION).then_some(Sample { at, ..sample })
    });
    let mut samples = with_steady_minutes(&samples.collect::<Vec<_>>(), Utc::now() - MINUTE);
    samples.retain(|sample| sample.at >= since);
    let period = |sample: &Sample| sample.at.timestamp() / step.num_seconds().max(1);
    let periods = samples.chunk_by(|one, next| period(one) == period(next));
    Ok(periods.map(|all| Sample::merge(all[0].at, all)).collect())
}

/// Adds the minutes before `end` that steady samples stand for.
fn with_steady_minutes(stored: &[Sample], end: DateTime<Utc>) -> Vec<Sample> {
    let mut all = Vec::new();
    // Another recorder may store equal samples in between, which do not end a steady period.
    let mut steady: Option<&Sample> = None;
    for (index, sample) in stored.iter().enumerate() {
        all.push(sample.clone());
        steady = match sample.steady {
            true => Some(sample),
            false => steady.filter(|steady| steady.has_figures_of(sample)),
        };
        let next = stored.get(index + 1).map_or(end, |next| next.at);
        let until = steady.map_or(sample.at, |steady| next.min(steady.at + STEADY_MAX));
        let minutes = (1..).map(|n| sample.at + MINUTE * n);
        all.extend(minutes.take_while(|at| *at < until).map(|at| Sample {
            at,
            ..sample.clone()
        }));
    }
    all
}
