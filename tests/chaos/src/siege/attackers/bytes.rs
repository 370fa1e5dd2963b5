//! Malformed and nearly valid requests.

use std::io;
use std::time::Duration;

use outbox_tests::seed::Seed;
use rand::{Rng, RngExt};
use tokio::time::timeout;

use super::Tools;
use crate::siege::requests;
use crate::siege::wire::framed;

/// Frames of one attack.
const FRAMES: usize = 100;
/// The longest wait for a response.
const ANSWERED: Duration = Duration::from_millis(20);
/// The length and the API key stay intact, because the broker does not parse a request of an
/// unknown type.
const HEAD: usize = 8;
/// Impossibly large counts, in the protocol's two encodings.
const ENORMOUS: [&[u8]; 4] = [
    &[0x7f, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0x7f, 0xff],
    &[0x80, 0x80, 0x80, 0x04],
];

pub async fn garbage(tools: &mut Tools) -> io::Result<()> {
    send_each(tools, |seed, _| {
        let mut bytes = vec![0; seed.random_range(1..4_096)];
        seed.fill_bytes(&mut bytes);
        match seed.random() {
            true => framed(&bytes),
            false => bytes,
        }
    })
    .await
}

pub async fn truncated(tools: &mut Tools) -> io::Result<()> {
    send_each(tools, |seed, request| {
        let cut = seed.random_range(HEAD..request.len());
        match seed.random() {
            // The broker reads the following bytes as the rest of this request.
            true => request[..cut].to_vec(),
            false => framed(&request[4..cut]),
        }
    })
    .await
}

pub async fn counts(tools: &mut Tools) -> io::Result<()> {
    send_each(tools, |seed, request| {
        let at = seed.random_range(HEAD..request.len());
        let count = ENORMOUS[seed.random_range(0..ENORMOUS.len())];
        let behind = request.len().min(at + count.len());
        framed(&[&request[4..at], count, &request[behind..]].concat())
    })
    .await
}

pub async fn mutations(tools: &mut Tools) -> io::Result<()> {
    send_each(tools, |seed, mut request| {
        for _ in 0..seed.random_range(1..8) {
            let at = seed.random_range(HEAD..request.len());
            request[at] = seed.random();
        }
        request
    })
    .await
}

/// Sends what `make` makes of valid requests, on one connection until the broker closes it.
async fn send_each(
    tools: &mut Tools,
    make: impl Fn(&mut Seed, Vec<u8>) -> Vec<u8>,
) -> io::Result<()> {
    let mut wire = match tools.seed.random_ratio(1, 10) {
        true => tools.stranger().await?,
        false => tools.logged_in().await?,
    };
    for _ in 0..FRAMES {
        let name = tools.user;
        let request = requests::any(&mut tools.seed, name);
        wire.write(&make(&mut tools.seed, request)).await?;
        if let Ok(answered) = timeout(ANSWERED, wire.skip()).await {
            answered?;
        }
    }
    Ok(())
}
