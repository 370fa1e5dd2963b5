//! `outbox relay` as a process, for one database or for all tenants.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use outbox_tests::servers::{Server, kafka};

use super::tenants::Tenants;
use crate::probe::{cpu_seconds, memory_mib};
use crate::rig::outbox;

/// The topic that goes to the webhook.
pub const LIVE: &str = "bench.live";
/// The topic that goes to the bundled log, and the name of that destination.
pub const BULK: &str = "bulk";

/// The longest wait for anything.
pub const TIMEOUT: Duration = Duration::from_secs(300);

const SCRAPE_INTERVAL: Duration = Duration::from_millis(500);

/// A relay's directory and, while it runs, its process. It is killed when this is dropped.
pub struct Relay {
    server: Server,
    client: reqwest::Client,
    webhook: String,
    stores: usize,
}

impl Relay {
    pub fn new(webhook: &str) -> Result<Self> {
        outbox_relay::ensure_crypto_provider();
        // The relay closes idle connections, which would race with the next request.
        let client = reqwest::Client::builder()
            .no_proxy()
            .pool_max_idle_per_host(0);
        Ok(Self {
            // Readiness is read over HTTP, so the greeting is unused.
            server: Server::empty("relay", kafka::GREETING)?,
            client: client.build()?,
            webhook: webhook.to_owned(),
            stores: 0,
        })
    }

    /// Starts with a single `[store]`, and waits until it is ready.
    pub async fn serve_one(&mut self, url: &str) -> Result<()> {
        self.launch(&format!("[store]\nurl = \"{url}\"\n"))?;
        self.wait("it is ready", "readyz", |_| true).await
    }

    /// Starts with a discovery, and waits until it has visited every tenant.
    pub async fn serve_all(
        &mut self,
        tenants: &Tenants,
        round_trip: Option<Duration>,
    ) -> Result<()> {
        let store_url = tenants.url("{store}", round_trip)?;
        self.serve_at(&store_url, tenants.count()).await
    }

    /// The same for `stores` tenants at `store_url`.
    pub async fn serve_at(&mut self, store_url: &str, stores: usize) -> Result<()> {
        self.stores = stores;
        self.launch(&format!(
            "[[discovery]]\nurl = \"{}\"\nstore_url = \"{store_url}\"\n\
             query = \"select datname from pg_database where datname like 'tenant%'\"\n",
            store_url.replace("{store}", "postgres")
        ))?;
        self.wait_until_dormant().await
    }

    fn launch(&mut self, stores: &str) -> Result<()> {
        let (listen, webhook) = (self.server.address(), &self.webhook);
        let config = format!(
            "{stores}[relay]\nlisten = \"{listen}\"\n\
             [[destination]]\nname = \"live\"\ntopics = [\"{LIVE}\"]\nbroker = \"{webhook}\"\n\
             start = \"beginning\"\n\
             [[destination]]\nname = \"{BULK}\"\ntopics = [\"{BULK}\"]\nbroker = \"log:./log\"\n\
             start = \"beginning\"\n"
        );
        std::fs::write(self.server.folder().join("outbox.toml"), config)?;
        let mut command = Command::new(outbox()?);
        command.arg("relay");
        self.server.launch(command)
    }

    /// Waits until every store has been visited, and all are dormant at once.
    pub async fn wait_until_dormant(&self) -> Result<()> {
        let stores = self.stores as f64;
        self.wait("every store is dormant", "metrics", |metrics| {
            sum(metrics, "outbox_relay_stores{state=\"dormant\"}") >= stores
                && sum(metrics, "outbox_relay_visits_total") >= stores
        })
        .await
    }

    async fn wait(&self, what: &str, path: &str, holds: impl Fn(&str) -> bool) -> Result<()> {
        let began = Instant::now();
        while !self.get(path).await.is_ok_and(|body| holds(&body)) {
            self.pid()?;
            ensure!(
                began.elapsed() < TIMEOUT,
                "not within {TIMEOUT:?}: {what}\n{}",
                self.server.log_tail()
            );
            tokio::time::sleep(SCRAPE_INTERVAL).await;
        }
        Ok(())
    }

    async fn get(&self, path: &str) -> Result<String> {
        let url = format!("http://{}/{path}", self.server.address());
        let response = self.client.get(url).send().await?;
        Ok(response.error_for_status()?.text().await?)
    }

    /// Returns the numbers of visits and of wakes so far.
    pub async fn visits_and_wakes(&self) -> Result<[f64; 2]> {
        let metrics = self.get("metrics").await?;
        let names = ["outbox_relay_visits_total", "outbox_relay_wakes_total"];
        Ok(names.map(|name| sum(&metrics, name)))
    }

    pub async fn ring(&self, store: &str) -> Result<()> {
        let url = format!("http://{}/ring?store={store}", self.server.address());
        self.client.post(url).send().await?.error_for_status()?;
        Ok(())
    }

    /// Stops it gracefully.
    pub fn stop(&mut self) -> Result<()> {
        let stopped = tokio::task::block_in_place(|| self.server.stop())?;
        ensure!(stopped, "the relay failed:\n{}", self.server.log_tail());
        Ok(())
    }

    pub fn cpu_seconds(&self) -> Result<f64> {
        Ok(cpu_seconds(&[self.pid()?]))
    }

    /// Returns a line of its `/proc/…/status`.
    pub fn memory_mib(&self, line: &str) -> Result<f64> {
        memory_mib(self.pid()?, line).with_context(|| self.exited())
    }

    fn pid(&self) -> Result<u32> {
        let is_running = |pid: &u32| memory_mib(*pid, "VmRSS").is_some();
        let pid = self.server.pid().filter(is_running);
        pid.with_context(|| self.exited())
    }

    fn exited(&self) -> String {
        format!("the relay has exited:\n{}", self.server.log_tail())
    }
}

/// Adds up the series that start with `prefix`.
fn sum(metrics: &str, prefix: &str) -> f64 {
    let series = metrics.lines().filter(|line| line.starts_with(prefix));
    let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.sum()
}
