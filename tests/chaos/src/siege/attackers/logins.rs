//! Failed logins, and names that are too long.

use std::io;

use futures_util::future::join_all;
use rand::RngExt;

use super::Tools;
use crate::siege::broker::{CONSUMER, PRODUCER};
use crate::siege::requests;

/// Guesses at a time.
const GUESSES: usize = 200;
/// Longest text of the protocol.
const TEXT_MAX: usize = i16::MAX as usize;

/// Uses the names of honest users, who must still be able to log in.
pub async fn guesses(tools: &mut Tools) -> io::Result<()> {
    let guesses = (0..GUESSES).map(|n| (n, tools.seed.random::<u64>()));
    let guesses: Vec<_> = guesses.collect();
    let tools = &*tools;
    let guesses = guesses.into_iter().map(async |(n, guess)| {
        let made_up = format!("user-{guess}");
        let user = [PRODUCER, CONSUMER, &made_up][n % 3];
        let mut wire = tools.stranger().await?;
        wire.log_in(user, &guess.to_string()).await
    });
    join_all(guesses).await;
    Ok(())
}

pub async fn long_names(tools: &mut Tools) -> io::Result<()> {
    let length = tools.seed.random_range(200..TEXT_MAX);
    let name = "x".repeat(length);
    // The broker rejects the login, or closes the connection.
    let _ = tools.stranger().await?.log_in(&name, &name).await;
    let name = format!("{}{}", tools.user, &name[tools.user.len()..]);
    let mut wire = tools.logged_in().await?;
    for _ in 0..50 {
        wire.write(&requests::any(&mut tools.seed, &name)).await?;
        wire.skip().await?;
    }
    Ok(())
}
