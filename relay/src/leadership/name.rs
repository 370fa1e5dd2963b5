//! Gives each process a name of its own in the store, whatever its configuration calls it.
//!
//! Leases and heartbeats go by name. Two processes with one name would each take the other's lease
//! for its own, and repeat each other's messages.

use std::time::Duration;

use outbox_core::{StoreError, limits};
use tokio::time::sleep;

use super::review;
use super::store_relay::StoreRelay;

/// The bounds of the silence after which a process loses its name. A relay that restarts after a
/// kill waits this long.
const SILENCE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));

const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Takes this relay's name, and publishes its configuration. Returns `false` if another process
/// sends heartbeats under that name.
pub(crate) async fn take(relay: &StoreRelay) -> Result<bool, StoreError> {
    let admin = relay.store.admin_port();
    let fleet = admin.as_deref().and_then(|admin| admin.fleet());
    let Some((fleet, config)) = fleet.zip(relay.membership.config()) else {
        return Ok(true);
    };
    let limit = (relay.options.beat_interval() * 2).clamp(SILENCE.0, SILENCE.1);
    let mut longest = Duration::ZERO;
    while let Some(silence) = fleet.join(&relay.options.instance, &config, limit).await? {
        if silence < longest {
            return Ok(false);
        }
        longest = silence;
        sleep(RETRY_AFTER).await;
    }
    if is_lost(relay) {
        // The last roster shows the name's former holder.
        review::refresh(relay).await?;
    }
    Ok(true)
}

/// Returns whether another process has taken this relay's name, because this one was silent.
pub(crate) fn is_lost(relay: &StoreRelay) -> bool {
    let Some((own, roster)) = relay.membership.config().zip(relay.membership.roster()) else {
        return false;
    };
    let holder = roster.relay(&relay.options.instance);
    let holder = holder.filter(|holder| holder.beat_at.is_some());
    holder.is_some_and(|holder| {
        holder
            .config
            .as_ref()
            .is_some_and(|c| c.process != own.process)
    })
}

/// Returns `name` with a random suffix.
pub(crate) fn with_suffix(name: &str) -> String {
    let suffix = format!("-{:06x}", rand::random::<u32>() >> 8);
    let end = name.floor_char_boundary(limits::NAME_BYTES_MAX - suffix.len());
    format!("{}{suffix}", &name[..end])
}
