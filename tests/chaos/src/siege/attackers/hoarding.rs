//! Users with permissions on their own name prefix. They keep creating resources, even after the
//! broker rejects them.

use std::io;

use futures_util::future::join_all;
use rand::RngExt;

use super::Tools;
use crate::siege::broker::{GREEDY_PARTITIONS, LOG};
use crate::siege::requests;
use crate::siege::wire::Wire;

/// Resources that are created with one login.
const THINGS: usize = 100;

pub async fn topics(tools: &mut Tools) -> io::Result<()> {
    let mut wire = tools.logged_in().await?;
    for _ in 0..THINGS {
        let (name, partitions) = (tools.new_name(), tools.seed.random_range(1..200));
        wire.write(&requests::create_topic(&name, partitions))
            .await?;
        wire.skip().await?;
        let more = requests::create_partitions(&name, partitions + 100);
        wire.write(&more).await?;
        wire.skip().await?;
        // Most are kept, and some deleted: that is work as well.
        if tools.seed.random_ratio(1, 4) {
            wire.write(&requests::delete_topic(&name)).await?;
            wire.skip().await?;
        }
    }
    Ok(())
}

pub async fn groups(tools: &mut Tools) -> io::Result<()> {
    let mut wires = Vec::new();
    for _ in 0..THINGS {
        let (group, metadata) = (tools.new_name(), tools.seed.random_range(1..100_000));
        let mut wire = tools.logged_in().await?;
        wire.write(&requests::join_group(&group, metadata)).await?;
        wires.push(wire);
    }
    // Each group waits for further members before it responds.
    join_all(wires.iter_mut().map(Wire::skip)).await;
    Ok(())
}

/// Members of the newer group protocol, whose topic patterns the broker must match.
pub async fn patterns(tools: &mut Tools) -> io::Result<()> {
    let mut wire = tools.logged_in().await?;
    for _ in 0..THINGS {
        let (group, member) = (tools.new_name(), tools.new_name());
        let (a, b) = (
            tools.seed.random_range(1..200),
            tools.seed.random_range(1..200),
        );
        let pattern = format!("((\\pL{{{a}}}|.*x){{{b}}}|(a*)*)+$");
        wire.write(&requests::heartbeat(&group, &member, &pattern))
            .await?;
        wire.skip().await?;
    }
    Ok(())
}

pub async fn offsets(tools: &mut Tools) -> io::Result<()> {
    let mut wire = tools.logged_in().await?;
    let topic = format!("{}{LOG}", tools.user);
    for _ in 0..THINGS {
        let note = "x".repeat(tools.seed.random_range(0..4_096));
        let group = tools.new_name();
        let commit = requests::commit(&group, &topic, GREEDY_PARTITIONS, &note);
        wire.write(&commit).await?;
        wire.skip().await?;
    }
    Ok(())
}

/// Each has records, and is neither committed nor aborted.
pub async fn transactions(tools: &mut Tools) -> io::Result<()> {
    let mut wire = tools.logged_in().await?;
    let topic = format!("{}{LOG}", tools.user);
    for _ in 0..THINGS {
        let id = tools.new_name();
        let producer = wire.call(4, &requests::init_producer(&id)).await?;
        if producer.error_code != 0 {
            continue;
        }
        let (producer, epoch) = (producer.producer_id, producer.producer_epoch);
        let partition = tools.seed.random_range(0..GREEDY_PARTITIONS);
        let add = requests::add_partition(&id, (producer, epoch), &topic, partition);
        wire.write(&add).await?;
        wire.skip().await?;
        let batch = requests::transactional_batch((producer, epoch));
        wire.write(&requests::produce(Some(&id), &topic, &[(partition, batch)]))
            .await?;
        wire.skip().await?;
    }
    Ok(())
}
