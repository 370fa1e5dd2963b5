//! Fills the books from the broker logs and the ledger tables, and waits for what is missing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::join_all;
use outbox_tests::postgres::Server;
use tokio::time::sleep;
use tracing::info;

use super::books::Shared;
use super::services::send;
use super::tenants::Tenants;
use crate::judge::Finding;
use crate::limits::POLL_INTERVAL;
use crate::log::LogReader;
use crate::rig::Rig;
use crate::witness::{TOPIC, Waiting};
use crate::writing::Batch;

const SKIPPED: &str = "outbox_relay_visits_skipped_total";

/// The readers of all destinations' broker logs.
pub struct Logs {
    readers: Vec<LogReader>,
    books: Shared,
}

impl Logs {
    pub fn new(rig: &Rig, books: Shared) -> Self {
        let readers = LogReader::each(&rig.broker_ports, TOPIC);
        Self { readers, books }
    }

    /// Reads new records until it is dropped, so that the books have the time of their arrival.
    pub async fn follow(&mut self) {
        let books = &self.books;
        let readers = self.readers.iter_mut().enumerate();
        join_all(readers.map(async |(destination, reader)| {
            loop {
                // The broker may be down. The reader keeps its position.
                let _ = read(reader, destination, books).await;
                sleep(POLL_INTERVAL).await;
            }
        }))
        .await;
    }

    /// Reads the logs to their ends.
    pub async fn read_rest(&mut self) -> Result<()> {
        for (destination, reader) in self.readers.iter_mut().enumerate() {
            read(reader, destination, &self.books).await?;
        }
        Ok(())
    }
}

async fn read(reader: &mut LogReader, destination: usize, books: &Shared) -> Result<()> {
    reader
        .read_new(|record| books.lock().deliver(destination, record, Instant::now()))
        .await
}

/// Waits for every committed message. Then it writes to each store once more, to prove that all
/// are served again. In the other order, that write would hide a store that no relay had woken.
///
/// With `skips`, the relays must first skip visits, so that they find those writes by the server's
/// statistics.
pub async fn drain(
    rig: &Rig,
    tenants: &Tenants,
    patience: Duration,
    skips: bool,
) -> Result<Vec<Finding>> {
    let mut waiting = Waiting::new(rig, patience);
    if expect_delivery(tenants, &mut waiting).await? {
        if skips {
            expect_skipping(rig, tenants, &mut waiting).await?;
        }
        tenants.books.lock().note_calm();
        for tenant in tenants.all() {
            send(tenants, &tenant, &Batch::of("last", 1), None).await?;
        }
        expect_delivery(tenants, &mut waiting).await?;
    }
    Ok(waiting.findings)
}

/// Waits until the relays have skipped a visit for every second store.
async fn expect_skipping(
    rig: &Rig,
    tenants: &Tenants,
    waiting: &mut Waiting<'_, Arc<Server>>,
) -> Result<()> {
    info!("wait for skipped visits");
    let (stores, mut before) = (tenants.all().len(), None);
    let skipped = async || {
        let total = rig.counter(SKIPPED).await?.cast_signed();
        Ok(total - *before.get_or_insert(total))
    };
    if !waiting.reaches(stores as i64 / 2, skipped).await? {
        let what = format!("the relays do not skip the visits to {stores} idle stores");
        waiting.findings.push(Finding::of(what));
    }
    Ok(())
}

async fn expect_delivery(
    tenants: &Tenants,
    waiting: &mut Waiting<'_, Arc<Server>>,
) -> Result<bool> {
    for tenant in tenants.all() {
        tenants.read_ledger(&tenant).await?;
    }
    let shortfall = async || Ok(-tenants.books.lock().missing(false));
    waiting.reaches(0, shortfall).await
}
