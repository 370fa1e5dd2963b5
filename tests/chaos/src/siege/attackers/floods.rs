//! Floods of cheap requests from clients without permissions.

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;

use futures_util::future::join_all;
use outbox_broker::limits::SKIMMED_BYTES_MAX;
use proto_kafka::messages::ApiVersionsRequest;
use rand::RngExt;

use super::Tools;
use crate::siege::broker::{GROUP, PASSWORD, POWERLESS, TOPIC};
use crate::siege::requests;
use crate::siege::wire::{Wire, frame};

/// Connections that come and go at a time.
const RETURNING: usize = 8;
/// Connections that have sent a request, and are left open.
const HAILING: usize = 250;
/// Addresses that passwords are guessed from, or connections made.
const ADDRESSES: u8 = 250;
/// Connections whose requests are denied.
const REFUSED: usize = 100;
/// Requests that each of them sends before it reads.
const AHEAD: usize = 10;
/// Names in a request that is just small enough not to wait for its turn.
const NAMES: usize = 2_000;

/// Repeats `once` in `at_once` concurrent loops.
async fn flood<F: Future>(at_once: usize, once: impl Fn(usize) -> F) -> io::Result<()> {
    let once = &once;
    let again = |number| async move {
        loop {
            once(number).await;
            // It may have failed without waiting for anything.
            tokio::task::yield_now().await;
        }
    };
    join_all((0..at_once).map(again)).await;
    Ok(())
}

/// Sends requests until it is disconnected, and reconnects at once.
pub async fn asking(tools: &mut Tools) -> io::Result<()> {
    let questions = frame(3, &ApiVersionsRequest::default()).repeat(100);
    let (tools, questions) = (&*tools, &questions);
    flood(RETURNING, |_| async move {
        let mut wire = tools.stranger().await?;
        wire.write(questions).await?;
        while wire.skip().await.is_ok() {}
        io::Result::Ok(())
    })
    .await
}

/// Logs in, and hangs up.
pub async fn returning(tools: &mut Tools) -> io::Result<()> {
    let tools = &*tools;
    flood(RETURNING, |_| tools.logged_in_as(POWERLESS[1])).await
}

/// Uses a new user name each time, so that no per-user delay applies.
pub async fn scattered(tools: &mut Tools) -> io::Result<()> {
    let broker = tools.broker;
    flood(usize::from(ADDRESSES), |number| async move {
        let from = Ipv4Addr::new(127, 0, 2, 1 + number as u8);
        let name = format!("user-{}", rand::random::<u64>());
        let mut wire = Wire::connect(broker, from).await?;
        wire.log_in(&name, PASSWORD).await
    })
    .await
}

/// Sends a request, and disconnects only when `HAILING` newer connections are open.
pub async fn hailing(tools: &mut Tools) -> io::Result<()> {
    let question = frame(3, &ApiVersionsRequest::default());
    let mut open = VecDeque::new();
    loop {
        let from = Ipv4Addr::new(127, 0, 3, tools.seed.random_range(1..=ADDRESSES));
        let mut wire = Wire::connect(tools.broker, from).await?;
        // The broker may have closed the connection already.
        let _ = wire.write(&question).await;
        wire.end_by_reset()?;
        open.push_back(wire);
        if open.len() > HAILING {
            open.pop_front();
        }
    }
}

pub async fn refused(tools: &mut Tools) -> io::Result<()> {
    let request = match tools.seed.random_range(0..3) {
        0 => requests::produce(None, TOPIC, &[(0, requests::batch(b"little"))]),
        1 => requests::empty_produce(NAMES),
        _ => requests::delete_groups(GROUP, NAMES / 2),
    };
    let (tools, ahead) = (&*tools, &request.repeat(AHEAD));
    flood(REFUSED, |_| async move {
        let mut wire = tools.logged_in_as(POWERLESS[1]).await?;
        for _ in 0..100 {
            wire.write(ahead).await?;
            for _ in 0..AHEAD {
                wire.skip().await?;
            }
        }
        io::Result::Ok(())
    })
    .await
}

/// Oversized requests, which the broker must read to their end before it rejects them.
pub async fn oversized(tools: &mut Tools) -> io::Result<()> {
    let records = vec![0; SKIMMED_BYTES_MAX / 4];
    let request = requests::produce(None, TOPIC, &[(0, records.into())]);
    let mut wire = tools.logged_in_as(POWERLESS[2]).await?;
    loop {
        wire.write(&request).await?;
        wire.skip().await?;
    }
}
