//! What stands between the relays and PostgreSQL: a proxy for each relay, or one pooler.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use outbox_tests::postgres::switch::Switch;
use outbox_tests::postgres::{PgBouncer, Server};

use super::{Rig, listens, metrics};
use crate::limits::{POLL_INTERVAL, RELAYS, STARTS_WITHIN};
use crate::witness::count;
use crate::writing::SCHEMA;

/// The gauge that is 1 while a relay leads.
const LEADING: &str = "outbox_relay_leading";

/// Processes that must run until the trial is judged.
#[derive(Debug, Default)]
pub struct Route {
    proxies: Vec<Switch>,
    pooler: Option<PgBouncer>,
    /// A standby that relays wait for.
    pub standby: Option<Arc<Server>>,
}

impl Rig {
    /// Replaces the relays with ones that each have their own proxy, and `settings` under `[store]`.
    ///
    /// # Errors
    /// If a relay does not stop or start.
    pub async fn route_through_proxies(&mut self, settings: &str) -> Result<()> {
        let url = self.server.url_as("courier", &self.database);
        for _ in 0..RELAYS {
            self.route.proxies.push(Switch::to(&url));
        }
        let urls = self.route.proxies.iter().map(Switch::url).collect();
        self.replace_relays(urls, settings).await
    }

    /// Replaces the relays with ones that connect through `pooler`.
    ///
    /// # Errors
    /// If a relay does not stop or start.
    pub async fn route_through(&mut self, pooler: PgBouncer) -> Result<()> {
        let urls = vec![pooler.url(&self.database); RELAYS];
        self.route.pooler = Some(pooler);
        self.replace_relays(urls, "").await
    }

    /// Makes `server` the primary: the proxies forward new connections to it.
    pub fn turn_to(&mut self, server: Arc<Server>) {
        for proxy in &self.route.proxies {
            proxy.turn(&server.url_as("courier", &self.database));
        }
        self.server = server;
    }

    /// Returns the index of the relay that leads, once there is one.
    ///
    /// # Errors
    /// If none leads in time.
    pub async fn leader(&self) -> Result<usize> {
        let began = Instant::now();
        while began.elapsed() < STARTS_WITHIN {
            for (index, (port, _)) in self.metrics.iter().enumerate() {
                if metrics::counter(*port, LEADING).await? > 0 {
                    return Ok(index);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("no relay leads")
    }

    /// Starts a killed relay, and waits until it serves its metrics.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn restart_relay(&self, index: usize) -> Result<()> {
        self.relays[index].lock().await.start()?;
        listens(self.metrics[index].0).await
    }

    async fn replace_relays(&mut self, urls: Vec<String>, settings: &str) -> Result<()> {
        for relay in std::mem::take(&mut self.relays) {
            relay.into_inner().stop().await?;
        }
        self.metrics.clear();
        let mut connection = self.server.connect(&self.database).await?;
        let before = count(&mut connection, "select from outbox.relay").await?;
        for (index, url) in urls.iter().enumerate() {
            let directory = self.folder.join(format!("routed-{index}"));
            self.add_relay(&directory, url, SCHEMA, settings)?;
        }
        let (began, expected) = (Instant::now(), before + RELAYS as i64);
        while count(&mut connection, "select from outbox.relay").await? < expected {
            ensure!(
                began.elapsed() < STARTS_WITHIN,
                "a relay sends no heartbeat"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
