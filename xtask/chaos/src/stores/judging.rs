//! Fills the books from the broker logs and the ledger tables, and waits for what is missing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::join_all;
use outbox_tests::postgres::Server;
use tokio::time::sleep;

use super::books::Shared;
use super::services::send;
use super::tenants::Tenants;
use crate::judge::Finding;
use crate::limits::LOOK_EVERY;
use crate::log::LogReader;
use crate::rig::Rig;
use crate::witness::{TOPIC, Waiting};
use crate::writing::Batch;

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
                sleep(LOOK_EVERY).await;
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
pub async fn drain(rig: &Rig, tenants: &Tenants, patience: Duration) -> Result<Vec<Finding>> {
    let mut waiting = Waiting::new(rig, patience);
    if expect_delivery(tenants, &mut waiting).await? {
        for tenant in tenants.all() {
            send(tenants, &tenant, &Batch::of("last", 1), None).await?;
        }
        expect_delivery(tenants, &mut waiting).await?;
    }
    Ok(waiting.findings)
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
