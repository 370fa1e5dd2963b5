//! Shows and frees the keys of "enqueue once".

use outbox_core::{Admin, DedupAdmin, DedupHolder};
use serde::Serialize;

use crate::Error;

/// The state of a dedup key.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Held {
    /// The message that holds it. `None`: the next enqueue with this key stores its message.
    pub holder: Option<DedupHolder>,
}

/// The result of [`release`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Released {
    /// A message held the key.
    pub was_held: bool,
}

fn port(admin: &dyn Admin) -> Result<&dyn DedupAdmin, Error> {
    admin
        .dedup()
        .ok_or_else(|| crate::unsupported("dedup keys"))
}

/// Returns the message that holds `key` in `topic`.
pub async fn show(admin: &dyn Admin, topic: &str, key: &str) -> Result<Held, Error> {
    let holder = port(admin)?.holder(topic, key).await?;
    Ok(Held { holder })
}

/// Ends the window of `key` in `topic`. The message that held it is not affected.
pub async fn release(admin: &dyn Admin, topic: &str, key: &str) -> Result<Released, Error> {
    let was_held = port(admin)?.release_key(topic, key).await?;
    Ok(Released { was_held })
}
