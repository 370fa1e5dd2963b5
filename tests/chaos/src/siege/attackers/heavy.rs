//! Requests that need the most CPU, memory or time that the limits allow.

use std::io;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use outbox_broker::client::{Client, ClientLogin, ClientOptions, FetchWish};
use outbox_log_broker::batch::BatchHeader;
use rand::RngExt;
use tokio::time::sleep;

use super::Tools;
use crate::siege::broker::{GREEDY_PARTITIONS, KEYS, LOG, PASSWORD, WIDE, WIDE_PARTITIONS};
use crate::siege::requests;
use crate::siege::wire::Wire;

/// The decompressed size in MiB of a batch that is compressed 1,000 times. Only those up to 12 are
/// stored.
const BOMB_MIB: Range<usize> = 1..16;
/// Bytes of a batch in a request as large as it may be: two of them fit.
const BULK_BYTES: usize = 7 << 20;
/// Connections that wait.
const PATIENT: usize = 50;

pub async fn bombs(tools: &mut Tools) -> io::Result<()> {
    let topic = format!("{}{KEYS}", tools.user);
    let (key, mib) = (tools.new_name(), tools.seed.random_range(BOMB_MIB));
    let bomb = requests::bomb(&key, mib);
    let batches: Vec<_> = (0..GREEDY_PARTITIONS).map(|n| (n, bomb.clone())).collect();
    let request = requests::produce(None, &topic, &batches);
    let mut wire = tools.logged_in().await?;
    for _ in 0..10 {
        wire.write(&request).await?;
        wire.skip().await?;
    }
    Ok(())
}

/// Opens connections whose fetches wait for more bytes than these partitions can have.
async fn waiting(tools: &Tools, topic: &str, partitions: i32) -> io::Result<Vec<Wire>> {
    let wait = requests::fetch(topic, partitions, i32::MAX, i32::MAX);
    let mut wires = Vec::new();
    for _ in 0..PATIENT {
        let mut wire = tools.logged_in().await?;
        wire.write(&wait).await?;
        wires.push(wire);
    }
    Ok(wires)
}

pub async fn patient(tools: &mut Tools) -> io::Result<()> {
    let log = format!("{}{LOG}", tools.user);
    let mut wires = waiting(tools, &log, GREEDY_PARTITIONS).await?;
    join_all(wires.iter_mut().map(Wire::skip)).await;
    Ok(())
}

/// Each write wakes all waiting fetches.
pub async fn watching(tools: &mut Tools) -> io::Result<()> {
    let topic = format!("{}{WIDE}", tools.user);
    let _waiting = waiting(tools, &topic, WIDE_PARTITIONS).await?;
    let mut wire = tools.logged_in().await?;
    for _ in 0..100 {
        let partition = tools.seed.random_range(0..WIDE_PARTITIONS);
        let little = requests::produce(None, &topic, &[(partition, requests::batch(b"news"))]);
        wire.write(&little).await?;
        wire.skip().await?;
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

pub async fn wide(tools: &mut Tools) -> io::Result<()> {
    let topic = format!("{}{WIDE}", tools.user);
    let little = requests::batch(b"little");
    let batches: Vec<_> = (0..WIDE_PARTITIONS).map(|n| (n, little.clone())).collect();
    let request = requests::produce(None, &topic, &batches);
    let mut wire = tools.logged_in().await?;
    for _ in 0..10 {
        wire.write(&request).await?;
        wire.skip().await?;
    }
    Ok(())
}

pub async fn bulk(tools: &mut Tools) -> io::Result<()> {
    let topic = format!("{}{LOG}", tools.user);
    let mut value = vec![0; BULK_BYTES];
    rand::Rng::fill_bytes(&mut tools.seed, &mut value);
    let batch = requests::batch(&value);
    let request = requests::produce(None, &topic, &[(0, batch.clone()), (1, batch)]);
    let mut wire = tools.logged_in().await?;
    for _ in 0..10 {
        // Two are sent ahead, as clients do.
        wire.write(&request).await?;
        wire.write(&request).await?;
        wire.skip().await?;
        wire.skip().await?;
    }
    Ok(())
}

pub async fn rereading(tools: &mut Tools) -> io::Result<()> {
    let mut options = ClientOptions::new(tools.broker.to_string());
    options.login = Some(ClientLogin {
        user: tools.user.to_owned(),
        password: PASSWORD.to_owned(),
    });
    let client = Client::new(options);
    let topic = format!("{}{LOG}", tools.user);
    let topic_id = client.topic_id(&topic).await.map_err(io::Error::other)?;
    for partition in 0..GREEDY_PARTITIONS as u32 {
        let offsets = client.offsets(&topic, partition).await;
        let offsets = offsets.map_err(io::Error::other)?;
        let mut next = offsets.map_or(0, |offsets| offsets.first);
        loop {
            let wishes = [FetchWish {
                topic: topic.as_str().into(),
                topic_id: topic_id.unwrap_or_default(),
                partition,
                offset: next,
                bytes_max: i32::MAX as usize,
            }];
            let fetched = client.fetch(&wishes, i32::MAX as usize, Duration::ZERO);
            let fetched = fetched.await.map_err(io::Error::other)?;
            let Some(end) = fetched.first().and_then(|range| end_of(&range.batches)) else {
                break;
            };
            next = end;
        }
    }
    sleep(Duration::from_millis(tools.seed.random_range(1..50))).await;
    Ok(())
}

/// Returns the offset after the last complete batch.
fn end_of(mut batches: &[u8]) -> Option<i64> {
    let mut end = None;
    while let Ok(header) = BatchHeader::parse(batches) {
        end = Some(header.next_offset());
        batches = batches.get(header.bytes..).unwrap_or_default();
    }
    end
}
