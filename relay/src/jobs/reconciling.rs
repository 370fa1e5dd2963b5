//! Runs scheduled reconciliations in the relay that leads the destination, and alerts on missing
//! messages.

mod overdue;

use std::sync::Arc;
use std::time::Duration;

use chrono::SecondsFormat;
use outbox_core::{AlertKind, Clock, ReconciledRun};
use tokio_util::sync::CancellationToken;

use crate::alerts::Alerts;
use crate::leadership::scope::Scope;
use crate::logger;
use crate::monitoring::gauges::Gauges;
use crate::monitoring::health::Health;
use crate::monitoring::telemetry;
use crate::options::Reconciling;
pub(crate) use overdue::Overdue;

/// How often the clock is read. It may be changed, or the machine may have been suspended.
const CLOCK_INTERVAL: Duration = Duration::from_secs(20);

/// The causes of its alerts. A run that fails does not hide what an earlier one found.
const FOUND: &str = "reconciliation";
const FAILED: &str = "reconciliation_failed";

/// Runs the comparisons of one schedule.
pub(crate) struct Auditor {
    of: Reconciling,
    clock: Arc<dyn Clock>,
    health: Health,
    findings: Findings,
}

impl Auditor {
    pub(crate) fn new(of: Reconciling, clock: Arc<dyn Clock>, scope: &Scope) -> Self {
        Self {
            findings: Findings::new(&of.destination, scope),
            of,
            clock,
            health: scope.health.clone(),
        }
    }

    /// Compares at each time of the schedule until `stop`. A time that passes during a comparison
    /// is skipped.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut next = self.of.schedule.next_after(self.clock.now());
        while let Some(due) = next {
            let round = async {
                while let Ok(left) = (due - self.clock.now()).to_std()
                    && !left.is_zero()
                {
                    tokio::time::sleep(left.min(CLOCK_INTERVAL)).await;
                    self.show();
                }
                // Each relay compares and reports only the destinations that it leads.
                if self.health.leads(&self.of.destination) {
                    self.findings.report(self.of.reconciler.run().await);
                    self.show();
                }
            };
            // Dropping a comparison leaves nothing behind.
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = round => {}
            }
            next = self.of.schedule.next_after(self.clock.now());
        }
    }

    /// Only the leader exports the result, so that the gauges of several relays do not conflict.
    fn show(&self) {
        self.findings.show(self.health.leads(&self.of.destination));
    }
}

/// Reports the results of one schedule. It holds no connection.
struct Findings {
    destination: String,
    alerts: Alerts,
    gauges: Gauges,
    /// What was found last.
    found: Option<ReconciledRun>,
}

impl Findings {
    fn new(destination: &str, scope: &Scope) -> Self {
        Self {
            destination: destination.to_owned(),
            alerts: scope.alerts.clone(),
            gauges: scope.gauges.clone(),
            found: None,
        }
    }

    /// Logs a result, and fires or resolves its alerts.
    fn report(&mut self, result: Result<ReconciledRun, String>) {
        let name = &self.destination;
        let (kind, of) = (AlertKind::Losses, Some(name.as_str()));
        let run = match result {
            Ok(run) => run,
            Err(error) => {
                tracing::warn!(
                    target: logger::RECONCILING,
                    destination = %name,
                    error,
                    "reconciliation failed"
                );
                return self.alerts.about(FAILED).fire(kind, of, || {
                    format!("cannot check for missing messages: failed to {error}")
                });
            }
        };
        let before = self.found.replace(run.clone()).unwrap_or_default();
        tracing::info!(
            target: logger::RECONCILING,
            destination = %name,
            committed = run.found.committed,
            missing = run.found.missing,
            undecided = run.undecided,
            unexpected = run.found.unexpected,
            dead = run.found.dead,
            "reconciliation completed"
        );
        let alerts = self.alerts.about(FOUND);
        let mut counts = problems(&run).into_iter().zip(problems(&before));
        if run.is_well() {
            let text = || "reconciliation no longer finds missing messages".to_owned();
            alerts.resolve(kind, of, text);
        } else if counts.any(|(now, before)| now > before) {
            alerts.fire_changed(kind, of, describe(name, &run));
        } else {
            alerts.fire(kind, of, || describe(name, &run));
        }
        let text = || "reconciliation runs again".to_owned();
        self.alerts.about(FAILED).resolve(kind, of, text);
    }

    /// Sets the gauges to the last result if it `is_ours`, and else to 0.
    fn show(&self, is_ours: bool) {
        let Some(run) = &self.found else { return };
        let nothing = ReconciledRun::default();
        let ReconciledRun {
            found, undecided, ..
        } = match is_ours {
            true => run,
            false => &nothing,
        };
        let gauge = |metric, value: u64| {
            let gauge = self.gauges.of_destination(metric, &self.destination);
            gauge.set(value as f64);
        };
        gauge(telemetry::MISSING, found.missing);
        gauge(telemetry::UNDECIDED_ABSENT, *undecided);
        gauge(telemetry::STRANGE, found.unexpected);
        gauge(telemetry::RECONCILED, found.at.timestamp().unsigned_abs());
    }
}

fn problems(run: &ReconciledRun) -> [u64; 4] {
    [
        run.found.missing,
        run.undecided,
        run.found.dead,
        run.found.unexpected,
    ]
}

fn describe(name: &str, run: &ReconciledRun) -> String {
    let [missing, undecided, dead, unexpected] = problems(run);
    let at = run.found.at.to_rfc3339_opts(SecondsFormat::Secs, true);
    let more = match undecided {
        0 => "",
        _ => ", with --undecided also the undecided ones",
    };
    format!(
        "of {} committed messages, {missing} are missing, {undecided} are undecided and {dead} are \
         dead at {at}; {unexpected} others arrived but were never committed. Hint: run `outbox \
         reconcile --scheduled -d {name}` to list them, and add --resend to resend the missing \
         ones{more}",
        run.found.committed
    )
}
