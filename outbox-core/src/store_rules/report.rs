//! A relay's report as a store keeps it.

use serde::{Deserialize, Serialize};

use crate::health::{FiringAlert, RelayReport};

/// A [`RelayReport`] with the relay's alerts. Its JSON can also be read as the report alone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StoredReport {
    /// The report.
    #[serde(flatten)]
    pub report: RelayReport,
    /// The alerts that were firing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<FiringAlert>,
    /// Whether the relay bounds its memory with payloads above 1 MiB. Releases before 1.0 omit it.
    pub large_payloads: bool,
}

impl StoredReport {
    /// Returns `report` with `alerts`.
    pub fn new(report: &RelayReport, alerts: &[FiringAlert]) -> Self {
        Self {
            report: report.clone(),
            alerts: alerts.to_vec(),
            large_payloads: true,
        }
    }

    /// Returns the alerts, or none if the relay has been silent for so long that it counts as dead.
    pub fn firing(self, silent_seconds: f64) -> Vec<FiringAlert> {
        let relay = crate::health::RelayStatus::new(String::new(), silent_seconds, &self.report);
        if relay.alive { self.alerts } else { Vec::new() }
    }
}
