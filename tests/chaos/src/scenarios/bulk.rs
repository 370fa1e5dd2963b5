//! Large transactions, alone and together.

use std::time::Duration;

use anyhow::Result;

use crate::trial::Trial;
use crate::writing::{Batch, Writer};

/// 300 calls of 10 messages, 20 ms apart: 6 s in all.
pub async fn slow_transaction(trial: &mut Trial) -> Result<()> {
    let mut writer = trial.rig.writer().await?;
    writer.begin().await?;
    let batch = Batch::of("slow", 10);
    writer
        .enqueue_slowly(&batch, 300, Duration::from_millis(20))
        .await?;
    writer.run("commit").await?;
    Ok(())
}

const FLIGHT: usize = 24;

/// Each transaction enqueues its messages in three calls, between those of the others. Afterwards
/// each writer sends a few more, which must arrive later.
pub async fn flight(trial: &mut Trial) -> Result<()> {
    let mut writers = Vec::new();
    for _ in 0..FLIGHT {
        let mut writer = trial.rig.writer().await?;
        writer.begin().await?;
        writers.push(writer);
    }
    let keys = |n| Batch::of(format!("flight-{n}"), 1_000).spread(5);
    for _ in 0..3 {
        for (n, writer) in writers.iter_mut().enumerate() {
            writer.enqueue(&keys(n)).await?;
        }
    }
    // Commit in reverse order.
    for writer in writers.iter_mut().rev() {
        writer.run("commit").await?;
    }
    for (n, writer) in writers.iter_mut().enumerate() {
        let count = 10;
        writer.send(&Batch { count, ..keys(n) }).await?;
    }
    Ok(())
}

/// Every second call is rolled back, and the whole of every third transaction.
pub async fn savepoints(trial: &mut Trial) -> Result<()> {
    let mut writer = trial.rig.writer().await?;
    for n in 0..20 {
        writer.begin().await?;
        for _ in 0..10 {
            keep_one_of_two(&mut writer).await?;
        }
        let end = if n % 3 == 2 { "rollback" } else { "commit" };
        writer.run(end).await?;
    }
    Ok(())
}

async fn keep_one_of_two(writer: &mut Writer) -> Result<()> {
    writer.enqueue(&Batch::of("kept", 3)).await?;
    writer.run("savepoint maybe").await?;
    writer.enqueue(&Batch::of("kept", 20)).await?;
    writer.run("rollback to savepoint maybe").await?;
    Ok(())
}
