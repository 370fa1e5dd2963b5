//! What happens to the programs, the databases and discovery, by seed. Each of the three has its
//! own sequence of faults, so they overlap. Every fault ends with its repair.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use outbox_tests::seed::Seed;
use rand::RngExt;
use rand::seq::IndexedRandom;
use sqlx::AssertSqlSafe;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::connections::Connections;
use super::tenants::{CONTROL, Tenant, Tenants};
use crate::faults::{self, Crash, one_of};
use crate::judge::Finding;
use crate::rig::Rig;

/// The longest fault of a program, and the longest time between two faults. It exceeds a lease.
const AWAY_MAX: Duration = Duration::from_secs(4);

/// The longest fault of a database or of discovery. It spans several visits or discovery rounds.
const BROKEN_MAX: Duration = Duration::from_secs(8);

/// Tables that a relay needs to visit a store or to deliver from it.
const TABLES: [&str; 5] = ["message", "destination", "lease", "delivery", "relay"];

const NEWER_SCHEMA: [&str; 2] = [
    "insert into outbox._migrations (version, description, success, checksum, execution_time)
     values (9999, 'from a later release', true, '', 0)",
    "delete from outbox._migrations where version = 9999",
];
const DISCOVERY_FAILS: [&str; 2] = [
    "revoke select on discovery from public",
    "grant select on discovery to public",
];
const DISCOVERY_IS_EMPTY: [&str; 2] = [
    "update discovery set is_listing = false",
    "update discovery set is_listing = true",
];

/// The faults of a run.
pub struct Faults<'a> {
    pub rig: &'a Rig,
    pub tenants: &'a Tenants,
    pub connections: &'a Connections,
    /// How long the run is. No fault lasts for more than a third of it.
    pub length: Duration,
    pub stop: &'a CancellationToken,
}

impl Faults<'_> {
    /// Inflicts faults until it is stopped. Returns which programs misbehaved.
    pub async fn run(&self, mut seed: Seed) -> Result<Vec<Finding>> {
        let (findings, ..) = tokio::try_join!(
            self.disturb_programs(seed.fork()),
            self.add_and_drop(seed.fork()),
            self.break_databases(seed.fork()),
            self.break_databases(seed.fork()),
            self.break_discovery(seed.fork()),
        )?;
        Ok(findings)
    }

    async fn disturb_programs(&self, mut seed: Seed) -> Result<Vec<Finding>> {
        let (rig, seed, mut findings) = (self.rig, &mut seed, Vec::new());
        while self.calm(seed).await {
            findings.extend(rig.supervise().await?);
            // A relay's counters end with it.
            rig.count_duplicates().await;
            let away = self.up_to(AWAY_MAX, seed);
            let n = seed.random_range(0..rig.relays.len());
            match seed.random_range(0..100) {
                0..25 => self.kill_relays(&[n], away).await?,
                25..30 => {
                    let all = Vec::from_iter(0..rig.relays.len());
                    self.kill_relays(&all, away).await?;
                }
                30..55 => faults::pause(&rig.relays[n], away).await?,
                55..75 => {
                    findings.extend(faults::restart(&rig.relays[n], away).await?);
                    self.connections.note_restart(n);
                }
                75..85 => faults::kill(&[one_of(&rig.brokers, seed)], away / 2).await?,
                85..90 => faults::pause(one_of(&rig.brokers, seed), away).await?,
                _ => {
                    let _down = self.tenants.server_is_up.write().await;
                    rig.server.crash(away / 4).await?;
                }
            }
        }
        Ok(findings)
    }

    async fn kill_relays(&self, numbers: &[usize], away: Duration) -> Result<()> {
        let relays = Vec::from_iter(numbers.iter().map(|&n| &self.rig.relays[n]));
        faults::kill(&relays, away).await?;
        for &n in numbers {
            self.connections.note_restart(n);
        }
        Ok(())
    }

    async fn add_and_drop(&self, mut seed: Seed) -> Result<()> {
        let (tenants, seed, mut added) = (self.tenants, &mut seed, 0);
        while self.calm(seed).await {
            let (kind, away) = (seed.random_range(0..6), self.up_to(BROKEN_MAX, seed));
            added += 1;
            let name = format!("tenant_new_{added}");
            if kind == 0 {
                info!("add {name}");
                tenants.add(&name).await?;
            } else if kind == 1 {
                info!(?away, "add {name}, and migrate it later");
                tenants.add_unmigrated(&name).await?;
                sleep(away).await;
                tenants.migrate(self.rig, &name).await?;
            } else if let Some(tenant) = self.victim(seed) {
                let _fault = tenant.fault.lock().await;
                info!("drop {}", tenant.name);
                tenants.remove(&tenant).await?;
                match kind {
                    2 | 3 => continue,
                    // Discovery notices the drop. Without the pause it mostly does not.
                    4 => sleep(away).await,
                    _ => {}
                }
                info!("create {} again", tenant.name);
                tenants.add(&tenant.name).await?;
            }
        }
        Ok(())
    }

    /// Spares every second database, so that the delay in healthy stores can be measured.
    async fn break_databases(&self, mut seed: Seed) -> Result<()> {
        let seed = &mut seed;
        while self.calm(seed).await {
            let Some(tenant) = self.victim(seed).filter(|tenant| tenant.number % 2 == 1) else {
                continue;
            };
            let Ok(_fault) = tenant.fault.try_lock() else {
                continue;
            };
            let (name, away) = (&tenant.name, self.up_to(BROKEN_MAX, seed));
            self.tenants.books.lock().note_broken(tenant.number);
            match seed.random_range(0..3) {
                0 => {
                    info!(?away, "disallow connections to {name}");
                    let allow = format!("alter database {name} allow_connections");
                    let disallow = format!(
                        "begin; {allow} false; commit;
                         select pg_terminate_backend(pid) from pg_stat_activity
                          where datname = '{name}'"
                    );
                    let fault = [&*disallow, &format!("{allow} true")];
                    self.for_a_while(CONTROL, fault, away).await?;
                }
                1 => {
                    info!(?away, "give {name} a newer schema");
                    self.for_a_while(name, NEWER_SCHEMA, away).await?;
                }
                _ => {
                    let table = TABLES.choose(seed).unwrap_or(&TABLES[0]);
                    info!(?away, "lock the table {table} of {name}");
                    if let Err(error) = self.lock(name, table, away).await {
                        info!("the lock in {name} failed: {error:#}");
                    }
                }
            }
        }
        Ok(())
    }

    /// Fails if the server is down, or a service holds a transaction open.
    async fn lock(&self, database: &str, table: &str, away: Duration) -> Result<()> {
        let mut connection = self.rig.server.connect(database).await?;
        let lock = format!("set lock_timeout = '1s'; begin; lock table outbox.{table}");
        let lock = sqlx::raw_sql(AssertSqlSafe(lock));
        lock.execute(&mut connection).await?;
        sleep(away).await;
        Ok(())
    }

    async fn break_discovery(&self, mut seed: Seed) -> Result<()> {
        let seed = &mut seed;
        while self.calm(seed).await {
            let away = self.up_to(BROKEN_MAX, seed);
            let (what, fault) = match seed.random_range(0..6) {
                0 => ("fails", DISCOVERY_FAILS),
                1 => ("is empty", DISCOVERY_IS_EMPTY),
                _ => continue,
            };
            info!(?away, "discovery {what}");
            self.for_a_while(CONTROL, fault, away).await?;
        }
        Ok(())
    }

    async fn for_a_while(&self, database: &str, sql: [&str; 2], away: Duration) -> Result<()> {
        let [fault, repair] = sql;
        self.tenants.run(database, fault).await?;
        sleep(away).await;
        self.tenants.run(database, repair).await
    }

    /// Returns a PostgreSQL tenant, which is a busy one half of the time.
    fn victim(&self, seed: &mut Seed) -> Option<Arc<Tenant>> {
        let tenant = match seed.random() {
            true => self.tenants.any_busy(seed),
            false => self.tenants.any(seed),
        };
        tenant.filter(|tenant| !tenant.is_sqlite())
    }

    fn up_to(&self, longest: Duration, seed: &mut Seed) -> Duration {
        longest.min(self.length / 3).mul_f64(seed.random())
    }

    /// Waits between two faults. Returns `false` once the run is stopped.
    async fn calm(&self, seed: &mut Seed) -> bool {
        let calm = sleep(self.up_to(AWAY_MAX, seed));
        self.stop.run_until_cancelled(calm).await.is_some()
    }
}
