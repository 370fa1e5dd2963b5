//! What services do in many stores, by seed. A fault can fail any transaction, and the ledger
//! table decides whether it committed, so errors are ignored here.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use outbox_tests::seed::Seed;
use rand::RngExt;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::tenants::{Tenant, Tenants};
use super::writer::Writer;
use crate::rig::Rig;
use crate::writing::{Batch, small};

/// Services that write to the busy tenants at the same time.
const WRITERS: usize = 6;

/// Transactions that are held open at the same time.
const HOLDERS: usize = 3;

/// The longest time that a transaction is held or a message is scheduled ahead. It exceeds the
/// 10 s after which a relay lets an idle store go dormant.
const LONG: Duration = Duration::from_secs(15);

/// The services of a run.
pub struct Services<'a> {
    pub rig: &'a Rig,
    pub tenants: &'a Tenants,
    /// How long they write.
    pub length: Duration,
    pub stop: &'a CancellationToken,
}

impl Services<'_> {
    /// Writes until it is stopped.
    pub async fn run(&self, mut seed: Seed) {
        let writers = join_all((0..WRITERS).map(|_| self.write(seed.fork())));
        let holders = join_all((0..HOLDERS).map(|_| self.hold(seed.fork())));
        let rare = self.write_rarely(seed.fork());
        tokio::join!(writers, holders, rare, self.move_load(seed));
    }

    /// Mostly a few tenants are busy. Sometimes all are, which exceeds the relays' slots.
    async fn move_load(&self, mut seed: Seed) {
        loop {
            let count = match seed.random_ratio(1, 5) {
                true => self.tenants.all().len(),
                false => seed.random_range(1..=5),
            };
            self.tenants.move_load(count, &mut seed);
            if !self.pause(self.long() / 2, &mut seed).await {
                return;
            }
        }
    }

    async fn write(&self, mut seed: Seed) {
        while self.pause(Duration::from_millis(100), &mut seed).await {
            if let Some(tenant) = self.tenants.any_busy(&mut seed) {
                tenant.unless_dropped(self.burst(&tenant, &mut seed)).await;
            }
        }
    }

    async fn burst(&self, tenant: &Tenant, seed: &mut Seed) -> Result<()> {
        let mut writer = Writer::connect(tenant, &self.tenants.books).await?;
        for _ in 0..seed.random_range(1..12) {
            let batch = match seed.random_ratio(1, 100) {
                true => Batch::of("bulk", seed.random_range(100..1_000)).spread(7),
                false => small(seed),
            };
            let call = writer.enqueue(&batch, None).await?;
            self.pause(Duration::from_millis(10), seed).await;
            writer.end(call, seed.random_ratio(6, 7)).await?;
        }
        Ok(())
    }

    /// Holds transactions in busy tenants, which are often idle again when the commit comes.
    /// SQLite is left out, because it has one writer at a time.
    async fn hold(&self, mut seed: Seed) {
        while self.pause(Duration::from_millis(500), &mut seed).await {
            let tenant = self.tenants.any_busy(&mut seed);
            let Some(tenant) = tenant.filter(|tenant| !tenant.is_sqlite()) else {
                continue;
            };
            let held = async {
                let mut writer = Writer::connect(&tenant, &self.tenants.books).await?;
                let call = writer.enqueue(&small(&mut seed), None).await?;
                self.pause(self.long(), &mut seed).await;
                writer.end(call, seed.random_ratio(2, 3)).await
            };
            tenant.unless_dropped(held).await;
        }
    }

    /// Single transactions in any tenant: some are scheduled, and a wake-up notification at any
    /// relay follows some.
    async fn write_rarely(&self, mut seed: Seed) {
        while self.pause(Duration::from_millis(600), &mut seed).await {
            let Some(tenant) = self.tenants.any(&mut seed) else {
                continue;
            };
            let delay = self.long().mul_f64(seed.random());
            let delay = seed.random_ratio(1, 3).then_some(delay);
            let batch = small(&mut seed);
            let sent = send(self.tenants, &tenant, &batch, delay);
            tenant.unless_dropped(sent).await;
            if seed.random_ratio(1, 2) {
                let relay = seed.random_range(0..self.rig.relays.len());
                self.rig.ring(relay, &tenant.name).await;
            }
        }
    }

    fn long(&self) -> Duration {
        LONG.min(self.length / 2)
    }

    /// Waits for up to `longest`. Returns `false` once the services are stopped.
    async fn pause(&self, longest: Duration, seed: &mut Seed) -> bool {
        let pause = sleep(longest.mul_f64(seed.random()));
        self.stop.run_until_cancelled(pause).await.is_some()
    }
}

/// Commits one batch on a connection of its own.
pub async fn send(
    tenants: &Tenants,
    tenant: &Tenant,
    batch: &Batch,
    delay: Option<Duration>,
) -> Result<()> {
    let mut writer = Writer::connect(tenant, &tenants.books).await?;
    let call = writer.enqueue(batch, delay).await?;
    writer.end(call, true).await
}
