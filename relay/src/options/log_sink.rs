//! Alerts to the log.

use std::error::Error;

use async_trait::async_trait;
use outbox_core::{Alert, AlertOrigin, AlertSink, AlertState};

use crate::logger;

/// Writes each alert as one log line: an error when it begins, an info line when it ends.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogSink;

#[async_trait]
impl AlertSink for LogSink {
    fn name(&self) -> &str {
        "log"
    }

    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.send_from(&AlertOrigin::default(), alert).await
    }

    async fn send_from(
        &self,
        origin: &AlertOrigin,
        alert: &Alert,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let cause = origin.cause.as_deref();
        let destination = alert.destination.as_deref().unwrap_or_default();
        let (kind, count) = (alert.kind, alert.count);
        match alert.state {
            AlertState::Firing => {
                tracing::error!(
                    target: logger::ALERTS_LOG,
                    ?kind,
                    destination,
                    cause,
                    count,
                    "alert: {}", alert.text
                );
            }
            AlertState::Resolved => {
                tracing::info!(
                    target: logger::ALERTS_LOG,
                    ?kind,
                    destination,
                    cause,
                    count,
                    "resolved: {}", alert.text
                );
            }
        }
        Ok(())
    }
}
