//! Databases that share a past, or a broker: restored backups, clones, promotions, and two outboxes
//! side by side. Whatever the database holds in the end has to be delivered, after `outbox adopt`
//! where the manual requires it. A copy must never affect its original.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use outbox_tests::postgres::{Binaries, Server};
use tokio::process::Command;

use crate::rig::Rig;
use crate::trial::Trial;
use crate::writing::{Batch, SCHEMA, Writer};

const MESSAGES: i32 = 300;

/// Two services of one database have an outbox each, both with a destination of the usual name.
pub async fn two_outboxes(trial: &mut Trial) -> Result<()> {
    const OTHER: &str = "outbox_two";
    trial.rig.migrate(OTHER).await?;
    trial
        .rig
        .add_relays(&trial.rig.server.clone(), OTHER)
        .await?;
    let mut one = trial.rig.writer().await?;
    let mut two = trial.rig.writer().await?.in_schema(OTHER);
    for _ in 0..100 {
        one.send(&Batch::of("one", 10)).await?;
        two.send(&Batch::of("two", 10)).await?;
    }
    Ok(())
}

/// The server's files are restored from a backup, while relays and services keep running.
pub async fn restored(trial: &mut Trial) -> Result<()> {
    send(&trial.rig).await?;
    trial.expect_delivery("before the backup").await?;
    let server = trial.rig.server.clone();
    let data = data_folder(&server).await?;
    let backup = data.with_extension("backup");
    server.stop().await?;
    run("cp", &["-a".as_ref(), data.as_os_str(), backup.as_os_str()]).await?;
    server.restart().await?;
    send(&trial.rig).await?;
    trial.expect_delivery("after the backup").await?;
    server.stop().await?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&backup, &data)?;
    server.restart().await?;
    trial.switch_to(server).await?;
    go_on(trial, "after the backup was restored").await
}

/// `pg_restore --clean` into the database that was dumped.
pub async fn dumped(trial: &mut Trial) -> Result<()> {
    let programs = Binaries::with_programs(&["pg_dump", "pg_restore"])?;
    let programs = programs.context("pg_dump and pg_restore are needed")?;
    send(&trial.rig).await?;
    trial.expect_delivery("before the dump").await?;
    let dump = trial.rig.folder.join("dump");
    let url = trial.rig.server.url(&trial.rig.database);
    let file = dump.as_os_str();
    let pg_dump = programs.program("pg_dump");
    let arguments = [
        "-Fc".as_ref(),
        "-f".as_ref(),
        file,
        "-d".as_ref(),
        url.as_ref(),
    ];
    run(pg_dump, &arguments).await?;
    send(&trial.rig).await?;
    trial.expect_delivery("after the dump").await?;
    let pg_restore = programs.program("pg_restore");
    let arguments = ["--clean".as_ref(), "-d".as_ref(), url.as_ref(), file];
    // It cannot drop what partitions inherit before it drops them, so it reports errors and
    // continues.
    let ran = run(pg_restore, &arguments).await;
    if let Err(error) = ran
        && !format!("{error:#}").contains("errors ignored on restore")
    {
        return Err(error);
    }
    trial.switch_to(trial.rig.server.clone()).await?;
    go_on(trial, "after the dump was restored").await
}

/// A clone is started beside the original, with relays of its own that know the same broker. It hands out
/// the original's next seqs, and first.
pub async fn cloned(trial: &mut Trial) -> Result<()> {
    send(&trial.rig).await?;
    trial.expect_delivery("before the clone").await?;
    let clone = clone_of(&trial.rig.server).await?;
    let mut of_clone = trial.witness.of_copy(clone.clone(), &trial.rig).await?;
    trial.rig.add_relays(&clone, SCHEMA).await?;
    let url = clone.url_as("shop", &trial.rig.database);
    let theirs = Batch::of("clone", MESSAGES);
    Writer::connect(&url).await?.send(&theirs).await?;
    trial.witness.expect_silence().await?;
    send(&trial.rig).await?;
    trial.expect_delivery("beside a clone").await?;
    // The strict rules still apply: no message of the clone may be in the broker log.
    trial.findings.extend(trial.witness.judge(true).await?);
    adopt(&trial.rig, &clone).await?;
    trial.one_history = false;
    send(&trial.rig).await?;
    let found = of_clone.expect_delivery(&trial.rig, "by the clone, which was adopted");
    trial.findings.extend(found.await?);
    Ok(())
}

/// A base backup that is started as it is: the same system, the same timeline.
async fn clone_of(server: &Server) -> Result<Arc<Server>> {
    let clone = server.standby().await?;
    let data = data_folder(&clone).await?;
    clone.stop().await?;
    std::fs::remove_file(data.join("standby.signal"))?;
    clone.restart().await?;
    Ok(Arc::new(clone))
}

/// Two standbys are promoted one after the other: both start a timeline 2.
pub async fn promoted(trial: &mut Trial) -> Result<()> {
    send(&trial.rig).await?;
    trial.expect_delivery("before the first promotion").await?;
    let server = trial.rig.server.clone();
    let standbys = [server.standby().await?, server.standby().await?];
    for standby in standbys.map(Arc::new) {
        trial.rig.server.kill9().await?;
        standby.promote().await?;
        trial.switch_to(standby).await?;
        go_on(trial, "after a promotion").await?;
    }
    Ok(())
}

/// Services write both before and after an operator adopts the store.
async fn go_on(trial: &mut Trial, when: &str) -> Result<()> {
    send(&trial.rig).await?;
    adopt(&trial.rig, &trial.rig.server).await?;
    send(&trial.rig).await?;
    trial.expect_delivery(when).await
}

async fn send(rig: &Rig) -> Result<()> {
    let mut writer = rig.writer().await?;
    for _ in 0..3 {
        writer.send(&Batch::of("shop", MESSAGES / 3)).await?;
    }
    Ok(())
}

/// Runs `outbox adopt`. Older releases ask for no confirmation, and lack `--yes`.
async fn adopt(rig: &Rig, server: &Server) -> Result<()> {
    let url = server.url_as("courier", &rig.database);
    let arguments = ["adopt", "--store", &url, "--yes"];
    if rig.programs.outbox(&rig.folder, &arguments).await.is_err() {
        rig.programs.outbox(&rig.folder, &arguments[..3]).await?;
    }
    Ok(())
}

async fn data_folder(server: &Server) -> Result<PathBuf> {
    let query = "select current_setting('data_directory')";
    let mut connection = server.connect("postgres").await?;
    let folder: String = sqlx::query_scalar(query).fetch_one(&mut connection).await?;
    let here = std::path::Path::new(&folder).is_dir();
    ensure!(here, "the server's files are not on this machine: {folder}");
    Ok(folder.into())
}

async fn run(program: impl AsRef<std::ffi::OsStr>, arguments: &[&std::ffi::OsStr]) -> Result<()> {
    let mut command = Command::new(program);
    let ran = command.args(arguments).output().await?;
    let said = String::from_utf8_lossy(&ran.stderr);
    ensure!(ran.status.success(), "{command:?}: {said}");
    Ok(())
}
