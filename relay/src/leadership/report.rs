//! The status that this relay writes to the store beside its heartbeat. `outbox status` shows it
//! from any machine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{FiringAlert, LeadReport, RelayReport, Store};
use tokio::time::Instant;

use crate::alerts::Alerts;
use crate::logger;
use crate::monitoring::health::Health;
use crate::options::RelayOptions;
use crate::runtime::timeout::bounded_by;

/// Writes the report when it has changed: an idle relay costs nothing.
pub(crate) struct Reporter {
    store: Arc<dyn Store>,
    options: Arc<RelayOptions>,
    health: Health,
    alerts: Alerts,
    written: Option<(RelayReport, Vec<FiringAlert>)>,
    /// This relay's last heartbeat. A lower one means that the store has lost its row.
    beat: Option<i64>,
    /// How many messages each destination had sent at the last sample.
    sent: BTreeMap<String, u64>,
    sampled_at: Instant,
}

impl Reporter {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        options: Arc<RelayOptions>,
        health: Health,
        alerts: Alerts,
    ) -> Self {
        Self {
            store,
            options,
            health,
            alerts,
            written: None,
            beat: None,
            sent: BTreeMap::new(),
            sampled_at: Instant::now(),
        }
    }

    /// Runs after each heartbeat. A failed report is retried after the next one, and must not delay
    /// heartbeats.
    pub(crate) async fn on_heartbeat(&mut self, beat: Option<i64>) {
        if beat <= std::mem::replace(&mut self.beat, beat) {
            self.written = None;
        }
        let report = (self.sample(), self.alerts.firing());
        if self.written.as_ref() == Some(&report) {
            return;
        }
        let written = (self.store).report_with_alerts(&self.options.instance, &report.0, &report.1);
        let written = bounded_by(self.options.beat_interval(), "report", written).await;
        if let Err(error) = &written {
            tracing::debug!(
                target: logger::REPORT,
                %error,
                "failed to write the relay's status report"
            );
        }
        self.written = written.is_ok().then_some(report);
    }

    fn sample(&mut self) -> RelayReport {
        let seconds = self
            .sampled_at
            .elapsed()
            .max(Duration::from_millis(1))
            .as_secs_f64();
        self.sampled_at = Instant::now();
        let led = self.health.led();
        let destinations = led.iter().map(|(name, (state, sent))| {
            // A lead that is new has counted from 0.
            let before = self.sent.get(name).copied().filter(|before| before <= sent);
            let rate = (sent - before.unwrap_or(0)) as f64 / seconds;
            let report = LeadReport {
                state: state.clone(),
                // One decimal is enough, and an unchanged report is not written again.
                sent_per_second: (rate * 10.0).round() / 10.0,
            };
            (name.clone(), report)
        });
        let report = RelayReport {
            lease_ttl_seconds: self.options.lease_ttl.as_secs_f64(),
            destinations: destinations.collect(),
            consumers: self.health.watched(),
        };
        self.sent = led
            .into_iter()
            .map(|(name, (_, sent))| (name, sent))
            .collect();
        report
    }
}
