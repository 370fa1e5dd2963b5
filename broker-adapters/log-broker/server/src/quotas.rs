//! What each user may take in a second, as Kafka has it: whoever takes more is told for how long to be silent, and is not
//! heard until then.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outbox_log_broker::{AppendError, Log};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep};

use crate::limits::{
    POWERLESS_PERCENTAGE, POWERLESS_STEP_TIME, QUOTA_BURST, QUOTA_LOOK, SILENCE_FOR_WORK_MAX,
    SILENCE_MAX,
};

/// Where the log keeps the quota of all who have none of their own. Behind a `/` follows the user of another one.
const KEY: &str = "quota";

/// What one user may take, by Kafka's names; `None`: no bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Quota {
    /// Bytes of records that he writes in a second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub producer_byte_rate: Option<f64>,
    /// Bytes of records that he reads in a second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_byte_rate: Option<f64>,
    /// Time that his requests take, in percent of one processor's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_percentage: Option<f64>,
    /// Partitions that he makes and deletes in a second, with and without their topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub controller_mutation_rate: Option<f64>,
}

/// The quotas of users; under `None` that of all who have none.
type Table = BTreeMap<Option<Arc<str>>, Quota>;

/// All quotas, and who is held to them.
pub(crate) struct Quotas {
    table: Mutex<Table>,
    /// Of the users who are here, or have still to pay for what they took.
    meters: Mutex<HashMap<Arc<str>, UserMeters>>,
    /// Held by whoever changes one.
    altering: tokio::sync::Mutex<()>,
}

/// Places in [`Meter::rates`].
const WRITTEN: usize = 0;
const READ: usize = 1;
const WORKED: usize = 2;

/// How long one is to be silent at most, for each of [`Meter::rates`].
const SILENCES_MAX: [Duration; 3] = [SILENCE_MAX, SILENCE_MAX, SILENCE_FOR_WORK_MAX];

/// The meters of one user. He may have rights from one address and none from another: what he takes there costs him nothing here.
#[derive(Clone)]
pub(crate) struct UserMeters {
    pub with_rights: Arc<Meter>,
    /// Has [`POWERLESS_PERCENTAGE`] at most.
    pub powerless: Arc<Meter>,
}

/// What one user takes, on all his connections that have a right, or on all others.
#[derive(Default)]
pub(crate) struct Meter {
    /// Whether any of it is bounded: otherwise nothing is counted.
    is_bounded: AtomicBool,
    /// Where his requests wait for each other, if he has no rights.
    line: Arc<tokio::sync::Mutex<()>>,
    rates: Mutex<[Rate; 3]>,
    mutations: Mutex<Rate>,
    /// The part of his requests' time for which others wait.
    turns: Mutex<Rate>,
}

/// The first place in a user's line: none of his other requests is begun until this is dropped.
pub(crate) type First = OwnedMutexGuard<()>;

/// What is taken.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Taken {
    /// Bytes of records that were written.
    Written(usize),
    /// Bytes of records that were read.
    Read(usize),
    /// Time of a processor.
    Worked(Duration),
}

#[derive(Clone, Copy, Debug, Default)]
struct Rate {
    /// `None`: no bound.
    per_second: Option<f64>,
    /// When all that was taken would have been taken at this rate.
    paid_at: Option<Instant>,
}

impl Quotas {
    /// Those that the log keeps.
    pub fn load(log: &Log) -> Self {
        let notes = log.notes(KEY).into_iter();
        let table = notes.filter_map(|(key, text)| {
            let user = match &key[KEY.len()..] {
                "" => None,
                user => Some(user.strip_prefix('/')?.into()),
            };
            Some((user, serde_json::from_str(&text).ok()?))
        });
        Self {
            table: Mutex::new(table.collect()),
            meters: Mutex::default(),
            altering: tokio::sync::Mutex::default(),
        }
    }

    /// All of them.
    pub fn list(&self) -> Vec<(Option<Arc<str>>, Quota)> {
        lock(&self.table).clone().into_iter().collect()
    }

    /// Changes the quota of a user, or of all who have none, durably; it is in force at once. `change` is given the present
    /// one.
    ///
    /// # Errors
    /// When the log does not take it.
    pub async fn alter(
        &self,
        log: &Log,
        user: Option<Arc<str>>,
        change: impl FnOnce(&mut Quota),
    ) -> Result<(), AppendError> {
        // Whoever changes another part of it at the same time waits, so that no change is undone.
        let _one = self.altering.lock().await;
        let held = lock(&self.table).get(&user).copied();
        let mut quota = held.unwrap_or_default();
        change(&mut quota);
        let key = match &user {
            Some(user) => format!("{KEY}/{user}"),
            None => KEY.to_owned(),
        };
        let bounds = quota != Quota::default();
        // Of numbers and names: it cannot fail.
        let text = bounds.then(|| serde_json::to_string(&quota).unwrap_or_default().into());
        log.note(vec![(key.into(), text)]).await?;
        let mut table = lock(&self.table);
        match bounds {
            true => table.insert(user, quota),
            false => table.remove(&user),
        };
        for (user, meters) in &*lock(&self.meters) {
            meters.set(&in_force(&table, user));
        }
        Ok(())
    }

    /// The meters of a user: the same for all of his connections.
    pub fn meters(&self, user: &Arc<str>) -> UserMeters {
        let table = lock(&self.table);
        let mut all = lock(&self.meters);
        if let Some(meters) = all.get(user) {
            return meters.clone();
        }
        // Whoever is gone leaves nothing behind but his debts.
        let now = Instant::now();
        let is_needed = |meter: &Arc<Meter>| Arc::strong_count(meter) > 1 || !meter.is_settled(now);
        all.retain(|_, meters| is_needed(&meters.with_rights) || is_needed(&meters.powerless));
        let meters = UserMeters {
            with_rights: Arc::default(),
            powerless: Arc::default(),
        };
        meters.set(&in_force(&table, user));
        all.insert(user.clone(), meters.clone());
        meters
    }
}

/// A user's own quota, and that of all others where he has none.
fn in_force(table: &Table, user: &Arc<str>) -> Quota {
    let of = |user: Option<Arc<str>>| table.get(&user).copied().unwrap_or_default();
    let (own, others) = (of(Some(user.clone())), of(None));
    Quota {
        producer_byte_rate: own.producer_byte_rate.or(others.producer_byte_rate),
        consumer_byte_rate: own.consumer_byte_rate.or(others.consumer_byte_rate),
        request_percentage: own.request_percentage.or(others.request_percentage),
        controller_mutation_rate: own
            .controller_mutation_rate
            .or(others.controller_mutation_rate),
    }
}

impl UserMeters {
    fn set(&self, quota: &Quota) {
        self.with_rights.set(quota);
        let percent = quota.request_percentage.unwrap_or(POWERLESS_PERCENTAGE);
        self.powerless.set(&Quota {
            request_percentage: Some(percent.min(POWERLESS_PERCENTAGE)),
            ..*quota
        });
    }
}

impl Meter {
    /// Holds a request of a user without rights back until all before it are done and paid for, or until he `has_rights`. Silence would
    /// not do: each of his connections gets a request through when it is over, and he may have thousands.
    ///
    /// Cancellation: he has left the line.
    pub async fn stand_in_line(&self, has_rights: impl Fn() -> bool) -> Option<First> {
        let first = self.line.clone().lock_owned().await;
        while !has_rights() {
            let debt = self.debt();
            if debt.is_zero() {
                self.take(Taken::Worked(POWERLESS_STEP_TIME));
                return Some(first);
            }
            sleep(debt.min(QUOTA_LOOK)).await;
        }
        None
    }

    fn set(&self, quota: &Quota) {
        let processor = quota.request_percentage.map(|percent| percent / 100.0);
        let bounds = [
            quota.producer_byte_rate,
            quota.consumer_byte_rate,
            processor,
        ];
        for (rate, bound) in lock(&self.rates).iter_mut().zip(bounds) {
            rate.set(bound);
        }
        let is_bounded = bounds.iter().any(Option::is_some);
        self.is_bounded.store(is_bounded, Ordering::Relaxed);
        lock(&self.mutations).set(quota.controller_mutation_rate);
        lock(&self.turns).set(processor);
    }

    /// For how long its user is to be silent for what he has taken so far, on whichever connection.
    pub fn debt(&self) -> Duration {
        let now = Instant::now();
        let debts = lock(&self.rates).map(|rate| rate.debt(now));
        let silences = debts.into_iter().zip(SILENCES_MAX);
        let silences = silences.map(|(debt, most)| debt.min(most));
        silences.max().unwrap_or_default()
    }

    /// Whether a new one would say the same.
    fn is_settled(&self, now: Instant) -> bool {
        let rates = *lock(&self.rates);
        let mut rates = rates
            .into_iter()
            .chain([*lock(&self.mutations), *lock(&self.turns)]);
        rates.all(|rate| rate.paid_at.is_none_or(|at| at + QUOTA_BURST <= now))
    }

    /// Something was taken. Answers for how long its user is to be silent.
    pub fn take(&self, taken: Taken) -> Duration {
        if !self.is_bounded.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        let (index, amount) = match taken {
            Taken::Written(bytes) => (WRITTEN, bytes as f64),
            Taken::Read(bytes) => (READ, bytes as f64),
            Taken::Worked(time) => (WORKED, time.as_secs_f64()),
        };
        let silence = lock(&self.rates)[index].take(amount, Instant::now());
        silence.min(SILENCES_MAX[index])
    }

    /// Whether its user has written more than a silence makes up for. Each of his connections gets a request through when
    /// its silence is over, and he may have thousands: so nothing more is taken from him meanwhile.
    pub fn has_written_too_much(&self) -> bool {
        self.is_overdrawn(WRITTEN)
    }

    /// The same of reading: he gets no records meanwhile.
    pub fn has_read_too_much(&self) -> bool {
        self.is_overdrawn(READ)
    }

    fn is_overdrawn(&self, index: usize) -> bool {
        self.is_bounded.load(Ordering::Relaxed)
            && lock(&self.rates)[index].debt(Instant::now()) > SILENCES_MAX[index]
    }

    /// Its user had a turn to keep a thread busy for so long.
    pub fn had_turn(&self, time: Duration) {
        lock(&self.turns).take(time.as_secs_f64(), Instant::now());
    }

    /// How long his next turn has to wait for those that he had. Silence would not do: each of his connections gets a request
    /// through when it is over, and he may have thousands.
    pub fn until_next_turn(&self) -> Duration {
        let debt = lock(&self.turns).debt(Instant::now());
        debt.min(SILENCE_FOR_WORK_MAX)
    }

    /// Its user is to make or delete so many partitions. Answers for how long that has to wait for what he has made and
    /// deleted before.
    ///
    /// # Errors
    /// The time, if it is longer than `patience`. Then nothing was taken.
    pub fn mutate(&self, partitions: u32, patience: Duration) -> Result<Duration, Duration> {
        let (mut rate, now) = (lock(&self.mutations), Instant::now());
        let debt = rate.debt(now);
        if debt > patience {
            return Err(debt);
        }
        rate.take(f64::from(partitions), now);
        Ok(debt)
    }
}

impl Rate {
    /// Debts go with the bound under which they were made: one that was too small by mistake is over when it is corrected.
    fn set(&mut self, per_second: Option<f64>) {
        if self.per_second != per_second {
            *self = Self {
                per_second,
                paid_at: None,
            };
        }
    }

    /// How long it takes until everything that was taken is paid.
    fn debt(&self, now: Instant) -> Duration {
        let paid_at = self.paid_at.filter(|_| self.per_second.is_some());
        paid_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }

    fn take(&mut self, amount: f64, now: Instant) -> Duration {
        let Some(per_second) = self.per_second else {
            return Duration::ZERO;
        };
        // What was not taken lately may be taken at once.
        let earliest = now.checked_sub(QUOTA_BURST).unwrap_or(now);
        let paid_at = self.paid_at.map_or(earliest, |at| at.max(earliest));
        // However small the rate is, a mistake ends some day.
        let cost = (amount / per_second).min(SILENCE_MAX.as_secs_f64() * 60.0);
        let paid_at = paid_at + Duration::from_secs_f64(cost);
        self.paid_at = Some(paid_at);
        paid_at.saturating_duration_since(now)
    }
}

/// Does some work, and answers how long it kept a processor.
pub(crate) async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let mut work = pin!(work);
    let mut spent = Duration::ZERO;
    let done = std::future::poll_fn(|cx| {
        let began = std::time::Instant::now();
        let polled = work.as_mut().poll(cx);
        spent += began.elapsed();
        polled
    });
    (done.await, spent)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_goes_away_and_comes_back_still_owes() {
        let quota = Quota {
            controller_mutation_rate: Some(1.0),
            ..Quota::default()
        };
        let quotas = Quotas {
            table: Mutex::new(BTreeMap::from([(None, quota)])),
            meters: Mutex::default(),
            altering: tokio::sync::Mutex::default(),
        };
        let [shop, mail, chat] = ["shop", "mail", "chat"].map(Arc::<str>::from);
        let taken = quotas.meters(&shop).with_rights.mutate(50, Duration::ZERO);
        assert_eq!(taken, Ok(Duration::ZERO));
        drop(quotas.meters(&mail));
        drop(quotas.meters(&chat));
        let refused = quotas.meters(&shop).with_rights.mutate(1, Duration::ZERO);
        assert!(refused.is_err(), "{refused:?}");
        assert!(!lock(&quotas.meters).contains_key(&mail), "he owed nothing");
    }

    #[test]
    fn whoever_works_too_much_is_heard_often_enough_to_stay_in_his_groups() {
        let meter = Meter::default();
        meter.set(&Quota {
            producer_byte_rate: Some(1.0),
            request_percentage: Some(0.01),
            ..Quota::default()
        });
        for _ in 0..3 {
            let silence = meter.take(Taken::Worked(Duration::from_secs(10)));
            assert_eq!(silence, SILENCE_FOR_WORK_MAX);
        }
        assert_eq!(meter.debt(), SILENCE_FOR_WORK_MAX, "on a new connection");
        assert_eq!(meter.take(Taken::Written(1_000)), SILENCE_MAX);
    }

    #[test]
    fn whoever_takes_more_than_his_rate_is_silent_until_it_is_paid() {
        let mut rate = Rate {
            per_second: Some(100.0),
            paid_at: None,
        };
        let second = Duration::from_secs(1);
        // Later than the burst is long, on a machine that has just started too.
        let began = Instant::now() + 10 * second;
        assert_eq!(rate.take(100.0, began), Duration::ZERO, "what was saved");
        assert_eq!(rate.take(50.0, began), second / 2);
        assert_eq!(rate.take(50.0, began + second), Duration::ZERO);
        assert_eq!(rate.take(1e9, began + second), 60 * SILENCE_MAX);
        rate.per_second = None;
        assert_eq!(rate.take(1e9, began), Duration::ZERO);
    }
}
