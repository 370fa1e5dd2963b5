//! The store's maintenance: creating partitions ahead, retention and rotation.

use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::fleet::Retention;
use outbox_core::{AlertKind, Class, Clock, Maintained, Maintenance, StoreError};
use tokio_util::sync::CancellationToken;

use crate::jobs::quiet::Quiet;
use crate::leadership::review;
use crate::leadership::scope::{Scope, routine};
use crate::leadership::store_relay::StoreRelay;
use crate::monitoring::telemetry;
use crate::monitoring::text::cut;
use crate::options::{MaintenanceOptions, RelayOptions};
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};

/// Runs one relay's rounds. Every relay runs them: a round is always safe, and finds nothing to do
/// after another relay's.
pub(crate) struct Maintainer {
    options: MaintenanceOptions,
    /// The retention of the last round.
    applied: Option<Retention>,
    scope: Scope,
    /// Rounds that have failed in a row.
    failures: u32,
    /// When retention may remove again. The first round does not wait for the schedule.
    removes_at: Option<DateTime<Utc>>,
}

/// The pause between rounds that are to finish the work at once.
const FINISH_PAUSE: Duration = Duration::from_millis(100);

/// The most such rounds. A lock that stays taken must not keep a run from ending.
const FINISH_ROUNDS_MAX: usize = 20;

impl Maintainer {
    /// Returns `None` if maintenance is turned off.
    pub(crate) fn new(options: &RelayOptions, scope: &Scope) -> Option<Self> {
        Some(Self {
            options: options.maintenance.clone()?,
            applied: None,
            scope: scope.clone(),
            failures: 0,
            removes_at: None,
        })
    }

    /// Runs rounds until `stop`. The one in progress is then dropped, which a store survives like a
    /// crash.
    pub(crate) async fn run(
        mut self,
        relay: StoreRelay,
        mut quiet: Quiet,
        stop: CancellationToken,
    ) {
        let rounds = async {
            loop {
                if quiet.is_over(&self.scope.health) {
                    self.round(&relay).await;
                }
                tokio::time::sleep(self.options.interval).await;
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    /// Repeats rounds while they leave work, for a store that gets no further round soon.
    pub(crate) async fn finish(&mut self, relay: &StoreRelay) {
        for _ in 0..FINISH_ROUNDS_MAX {
            if self.round(relay).await || self.failures > 0 {
                return;
            }
            tokio::time::sleep(FINISH_PAUSE).await;
        }
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failures > 0
    }

    pub(crate) fn interval(&self) -> Duration {
        self.options.interval
    }

    /// `None`: in every round.
    fn next_removal(&self, now: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let schedule = self.options.retention_at.as_ref()?;
        let never = DateTime::<Utc>::MAX_UTC;
        Some(schedule.next_after(now).unwrap_or(never))
    }

    /// Runs one round. Returns whether nothing is left that may be removed now.
    async fn round(&mut self, relay: &StoreRelay) -> bool {
        let clock = &*relay.options.clock;
        let now = clock.now();
        let removes = self.removes_at.is_none_or(|at| at <= now);
        let round = self.maintain(relay, removes);
        let round = bounded_by(limits::STORE_CALL_MAX, "maintain", round).await;
        let (result, whole) = match round {
            Ok(done) => {
                self.failures = 0;
                self.scope.alerts.resolve(AlertKind::Stopped, None, || {
                    "maintenance succeeds again".to_owned()
                });
                self.report(&done);
                ("ok", !done.more)
            }
            Err(error) => {
                tracing::warn!(
                    target: logger::MAINTENANCE,
                    %error,
                    "maintenance failed; retrying in the next round"
                );
                self.failed(&error, clock);
                ("failed", false)
            }
        };
        metrics::counter!(telemetry::MAINTENANCE, "result" => result).increment(1);
        // The next round continues unfinished work, without waiting for the schedule.
        if whole && removes {
            self.removes_at = self.next_removal(now);
        }
        whole
    }

    /// Applies the longest retention of all relays, because no later start brings history back.
    async fn maintain(
        &mut self,
        relay: &StoreRelay,
        removes: bool,
    ) -> Result<Maintained, StoreError> {
        let own = Retention {
            time: self.options.retention,
            max_bytes: relay.max_bytes,
        };
        let roster = review::refresh(relay).await?;
        let agreed = roster.map_or(Some(own), |roster| roster.retention_for(own));
        let retention = agreed.unwrap_or(own);
        if self.applied.replace(retention) != Some(retention) && retention != own {
            tracing::warn!(
                target: logger::MAINTENANCE,
                %own,
                applied = %retention,
                "other relays or destinations of this store keep messages longer, so their \
                 retention applies"
            );
        }
        let policy = Maintenance {
            retention: retention.time,
            removes: removes && agreed.is_some(),
        };
        match retention.max_bytes {
            Some(max_bytes) => relay.store.maintain_within(&policy, max_bytes).await,
            None => relay.store.maintain(&policy).await,
        }
    }

    /// Fires the alert. A dropped connection gets another round first, and a store that is down
    /// has an alert of its own.
    fn failed(&mut self, error: &StoreError, clock: &dyn Clock) {
        self.failures = self.failures.saturating_add(1);
        let store_is_up = self
            .scope
            .health
            .has_recent_heartbeat(clock.boot(), self.options.interval);
        if error.class() != Class::Outage || (self.failures > 1 && store_is_up) {
            let text = format!(
                "maintenance is failing: failed to {}. Delivery continues, but the store \
                     grows until maintenance succeeds. Hint: run `outbox doctor`",
                cut(&error.to_string())
            );
            (self.scope.alerts).fire_reworded(AlertKind::Stopped, None, text);
        }
    }

    fn report(&self, done: &Maintained) {
        if *done != Maintained::default() {
            routine!(
                logger::MAINTENANCE,
                self.scope.is_one_of_many && done.partitions_emptied == 0,
                attached = done.partitions_attached,
                emptied = done.partitions_emptied,
                dropped = done.partitions_dropped,
                kept = done.kept,
                put_off = done.put_off,
                "maintenance completed"
            );
        }
        self.scope
            .gauges
            .get(telemetry::DEFAULT_ROWS, None)
            .set(done.default_rows as f64);
        let kind = AlertKind::DefaultPartition;
        match done.default_rows {
            0 => self.scope.alerts.resolve(kind, None, || {
                "the default partition is empty again".to_owned()
            }),
            rows => self.scope.alerts.fire(kind, None, || {
                format!(
                    "{rows} row(s) are in the default partition because partitions were not \
                     attached in time. No messages are lost. Hint: run `outbox doctor`"
                )
            }),
        }
    }
}
