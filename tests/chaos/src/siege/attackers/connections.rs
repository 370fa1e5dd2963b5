//! Connections that hold a slot without doing useful work.

use std::io;
use std::time::Duration;

use outbox_broker::limits::REQUEST_BYTES_MAX;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::Tools;
use crate::siege::broker::{GREEDY_PARTITIONS, LOG};
use crate::siege::requests;

/// Connections of each kind at a time.
const DRIPPING: usize = 16;
const STRANGERS: usize = 1_000;
const USERS: usize = 500;
const DEAF: usize = 16;
const EMPTY: usize = 250;
/// Partitions in a request that is small enough to need no memory reservation while it arrives.
const EMPTY_PARTITIONS: usize = 8_000;
/// Requests of each client that never reads.
const UNREAD: usize = 100;
/// The client stops writing when the broker has read nothing for this long.
const STUCK: Duration = Duration::from_millis(500);

/// A second or so, or half a minute.
async fn a_while(tools: &mut Tools) {
    sleep(Duration::from_secs(tools.seed.random_range(1..30))).await;
}

pub async fn drip(tools: &mut Tools) -> io::Result<()> {
    let mut begun = (REQUEST_BYTES_MAX as u32).to_be_bytes().to_vec();
    // A Produce request of version 9.
    begun.extend([0, 0, 0, 9, 0, 0, 0, 1]);
    let mut wires = Vec::new();
    for _ in 0..DRIPPING {
        let mut wire = tools.logged_in().await?;
        wire.write(&begun).await?;
        wires.push(wire);
    }
    for _ in 0..tools.seed.random_range(1..20) {
        a_while(tools).await;
        for wire in &mut wires {
            wire.write(&[0]).await?;
        }
    }
    Ok(())
}

pub async fn silent_strangers(tools: &mut Tools) -> io::Result<()> {
    let mut wires = Vec::new();
    for _ in 0..STRANGERS {
        wires.push(tools.stranger().await?);
    }
    a_while(tools).await;
    Ok(())
}

pub async fn silent_users(tools: &mut Tools) -> io::Result<()> {
    let mut wires = Vec::new();
    for _ in 0..USERS {
        wires.push(tools.logged_in().await?);
    }
    a_while(tools).await;
    Ok(())
}

pub async fn deaf(tools: &mut Tools) -> io::Result<()> {
    let log = format!("{}{LOG}", tools.user);
    let questions = [
        requests::fetch(&log, GREEDY_PARTITIONS, 0, 1),
        requests::metadata(None),
        requests::describe_configs(&log),
    ];
    let mut wires = Vec::new();
    for _ in 0..DEAF {
        let mut wire = tools.logged_in().await?;
        let question = &questions[tools.seed.random_range(0..questions.len())];
        for _ in 0..UNREAD {
            if timeout(STUCK, wire.write(question)).await.is_err() {
                break;
            }
        }
        wires.push(wire);
    }
    a_while(tools).await;
    Ok(())
}

/// All begin at the same moment.
pub async fn empty(tools: &mut Tools) -> io::Result<()> {
    let request = requests::empty_produce(EMPTY_PARTITIONS);
    let mut wires = Vec::new();
    for _ in 0..EMPTY {
        wires.push(tools.logged_in().await?);
    }
    for wire in &mut wires {
        wire.write(&request).await?;
    }
    a_while(tools).await;
    Ok(())
}
