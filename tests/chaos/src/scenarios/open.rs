//! Transactions that stay open, or prepared, while others continue.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;

use crate::trial::Trial;
use crate::writing::{Batch, Writer};

const TURNS: usize = 60;
const TAKING_TURNS: usize = 40;

/// Another writer keeps committing, so that there is always something to read after the open seqs.
pub async fn seqs(trial: &mut Trial) -> Result<()> {
    let mut bystander = trial.rig.writer().await?;
    let mut writers = Vec::new();
    for _ in 0..TAKING_TURNS {
        let mut writer = trial.rig.writer().await?;
        writer.begin().await?;
        writers.push(writer);
    }
    for _ in 0..TURNS {
        let turn = writers.iter_mut().enumerate();
        let turn = turn.map(async |(n, writer)| {
            let batch = Batch::of(format!("turn-{n}"), 1);
            writer.enqueue(&batch).await
        });
        try_join_all(turn).await?;
        bystander.send(&Batch::of("bystander", 1)).await?;
    }
    let when = "while 40 transactions held 2,400 seqs open";
    trial.expect_delivery(when).await?;
    for (n, writer) in writers.iter_mut().enumerate() {
        let end = if n % 4 == 3 { "rollback" } else { "commit" };
        writer.run(end).await?;
        bystander.send(&Batch::of("bystander", 1)).await?;
    }
    Ok(())
}

/// The abandoned transaction enqueues before, between and after the others' rollbacks.
pub async fn forgotten(trial: &mut Trial) -> Result<()> {
    let mut forgotten = trial.rig.writer().await?;
    let mut others = trial.rig.writer().await?;
    forgotten.begin().await?;
    for _ in 0..3 {
        forgotten.enqueue(&Batch::of("forgotten", 5)).await?;
        roll_back_between_commits(&mut others, 30, 100).await?;
    }
    forgotten.enqueue(&Batch::of("forgotten", 5)).await?;
    others.send(&Batch::of("others", 10)).await?;
    let when = "while a forgotten transaction was open";
    trial.expect_delivery(when).await?;
    forgotten.run("commit").await?;
    Ok(())
}

async fn roll_back_between_commits(writer: &mut Writer, times: u32, seqs: i32) -> Result<()> {
    for _ in 0..times {
        writer.discard(&Batch::of("others", seqs)).await?;
        writer.send(&Batch::of("others", 1)).await?;
    }
    Ok(())
}

/// How long prepared transactions are left: longer than any time after which a relay might take a
/// seq for rolled back.
const LEFT_FOR: Duration = Duration::from_secs(30);

/// Each has a key of its own, and enqueues in many calls between those of the others and seqs that are rolled
/// back. Every third one is rolled back in the end.
pub async fn prepared(trial: &mut Trial) -> Result<()> {
    let mut others = trial.rig.writer().await?;
    let mut writers = Vec::new();
    for _ in 0..6 {
        let mut writer = trial.rig.writer().await?;
        writer.begin().await?;
        writers.push(writer);
    }
    for _ in 0..20 {
        for (n, writer) in writers.iter_mut().enumerate() {
            let batch = Batch::of(format!("prepared-{n}"), 50);
            writer.enqueue(&batch).await?;
            roll_back_between_commits(&mut others, 1, 20).await?;
        }
    }
    let mut names = Vec::new();
    for mut writer in writers {
        names.push(writer.prepare().await?);
    }
    // The passing of time is what this tests.
    let steps = LEFT_FOR.as_secs() as u32;
    for _ in 0..steps {
        roll_back_between_commits(&mut others, 1, 100).await?;
        tokio::time::sleep(LEFT_FOR / steps).await;
    }
    let when = "while prepared transactions were left";
    trial.expect_delivery(when).await?;
    for (n, name) in names.iter().enumerate() {
        let end = if n % 3 == 2 { "rollback" } else { "commit" };
        others.run(format!("{end} prepared '{name}'")).await?;
    }
    Ok(())
}

/// The other database has no outbox: its transactions can hold no message, only ids.
pub async fn foreign(trial: &mut Trial) -> Result<()> {
    let elsewhere = trial.rig.server.create_database().await?;
    let mut foreign = Writer::connect(&trial.rig.server.url(&elsewhere)).await?;
    let mut writer = trial.rig.writer().await?;
    foreign.begin().await?;
    foreign.run("select pg_current_xact_id()").await?;
    roll_back_between_commits(&mut writer, 60, 100).await?;
    writer.send(&Batch::of("others", 1_000)).await?;
    let when = "while a transaction of another database was open";
    trial.expect_delivery(when).await?;
    foreign.run("commit").await?;
    Ok(())
}
