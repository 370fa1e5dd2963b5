//! A backlog in ten stores, against the same backlog in one store of the same relay.
//!
//! The destinations are paused while the stores are filled. A drain is timed by the settled cursors,
//! from a tenth of the messages to their end.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use sqlx::{Executor, PgConnection};

use super::relay::{BULK, Relay, TIMEOUT};
use super::tenants::{BUSY, Tenants};
use super::{Report, Scene, figures};

const MESSAGES: u64 = 600_000;
const RUNS: usize = 3;

/// The same for both sides, however many cursors are read.
const POLL_INTERVAL: Duration = Duration::from_millis(40);

const PAUSE: &str = "select outbox.pause_destination(name, true) from outbox.destination";
const RESUME: &str = "select outbox.pause_destination(name, false) from outbox.destination";
const FILL: &str = "insert into outbox.message (id, topic, key, payload) \
     select gen_random_uuid(), $1, 'key-' || n % 4000, $2 from generate_series(1, $3::int8) n";
const BEHIND: &str = "select s.last_value - p.cursor from outbox.message_seq s, outbox.progress p \
     where p.destination = $1";

pub async fn run(scene: &Scene, relay: &Relay, report: &mut Report) -> Result<()> {
    let mut sides = [("ten", BUSY), ("one", 1)];
    for _ in 0..RUNS {
        for (side, stores) in sides {
            let rate = drain(scene, relay, stores).await?;
            report.add("drain", side, figures([("per_s", rate)]));
        }
        sides.reverse();
    }
    Ok(())
}

/// Returns messages a second.
async fn drain(scene: &Scene, relay: &Relay, stores: usize) -> Result<f64> {
    let names: Vec<String> = (0..stores).map(Tenants::name).collect();
    let total = scene.run.size(MESSAGES).cast_signed();
    let filling = names
        .iter()
        .map(|name| fill(scene, name, total / stores as i64));
    let mut connections = try_join_all(filling).await?;
    scene.tenants.checkpoint().await?;
    try_join_all(connections.iter_mut().map(|each| each.execute(RESUME))).await?;
    try_join_all(names.iter().map(|name| relay.ring(name))).await?;
    let (began, mut start) = (Instant::now(), None);
    loop {
        let read = |each| {
            sqlx::query_scalar::<_, i64>(BEHIND)
                .bind(BULK)
                .fetch_one(each)
        };
        let left = try_join_all(connections.iter_mut().map(read)).await?;
        let left: i64 = left.iter().sum();
        match start {
            None if left <= total * 9 / 10 => {
                ensure!(left > 0, "the drain was too short to be timed");
                start = Some((Instant::now(), left));
            }
            Some((at, then)) if left == 0 => return Ok(then as f64 / at.elapsed().as_secs_f64()),
            _ => ensure!(began.elapsed() < TIMEOUT, "{left} messages were not sent"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn fill(scene: &Scene, name: &str, count: i64) -> Result<PgConnection> {
    let mut connection = scene.tenants.connect(name).await?;
    connection.execute(PAUSE).await?;
    attach_partition(&mut connection).await?;
    let fill = sqlx::query(FILL).bind(BULK).bind(vec![b'x'; 300]);
    // A leader sees the pause with its next heartbeat, and must not see the messages before.
    let is_free = async || {
        let held = sqlx::query_scalar::<_, i64>("select count(owner) from outbox.lease");
        Ok(held.fetch_one(&mut connection).await? == 0)
    };
    outbox_tests::condition::until("the leases are released", TIMEOUT, is_free).await?;
    fill.bind(count).execute(&mut connection).await?;
    connection.execute("vacuum outbox.message").await?;
    Ok(connection)
}

/// `maintain_attach` waits only 50 ms for its lock, which autovacuum can hold for longer.
async fn attach_partition(connection: &mut PgConnection) -> Result<()> {
    let is_attached = async || match connection.execute("select outbox.maintain_attach()").await {
        Err(sqlx::Error::Database(error)) if error.code().as_deref() == Some("55P03") => Ok(false),
        result => Ok(result.map(|_| true)?),
    };
    outbox_tests::condition::until("a partition is attached", TIMEOUT, is_attached).await
}
