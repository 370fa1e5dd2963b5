//! A user with a password and no permissions.

use std::io;

use rand::RngExt;

use super::Tools;
use crate::siege::broker::{GROUP, POWERLESS, TOPIC};
use crate::siege::requests;

/// Requests of one log-in.
const REQUESTS: usize = 200;
/// Connections that ask for much at the same time.
const SWOLLEN: usize = 20;

/// Valid requests of every kind about what belongs to honest users: one that was granted would be seen in their ledger.
pub async fn everything(tools: &mut Tools) -> io::Result<()> {
    let mut wire = tools.logged_in_as(POWERLESS[0]).await?;
    for _ in 0..REQUESTS {
        let name = [TOPIC, GROUP][tools.seed.random_range(0..2)];
        wire.write(&requests::any(&mut tools.seed, name)).await?;
        wire.skip().await?;
    }
    Ok(())
}

/// Requests that name as much as fits into them. All are sent before any response is read.
pub async fn swollen(tools: &mut Tools) -> io::Result<()> {
    let mut wires = Vec::new();
    for _ in 0..SWOLLEN {
        let mut wire = tools.logged_in_as(POWERLESS[2]).await?;
        wire.write(&requests::swollen(&mut tools.seed, GROUP))
            .await?;
        wires.push(wire);
    }
    for mut wire in wires {
        // The broker may have closed connections that did not read.
        let _ = wire.skip().await;
    }
    Ok(())
}
