//! Expires the committed offsets of unused groups.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::time::{Duration, Instant};

use super::Coordinator;
use super::limits::{EXPIRY_INTERVAL_MAX, EXPIRY_INTERVAL_MIN};
use crate::shared::Shared;

/// When groups were last seen with members. The log knows when they committed; members are in
/// memory only.
struct Uses {
    since: Instant,
    seen: HashMap<Arc<str>, Instant>,
}

/// Periodically deletes expired groups until the broker stops.
pub(crate) async fn expire(shared: Arc<Shared>) {
    let expiry = Duration::from_millis(shared.options.groups.offsets_expiry_ms);
    let interval = (expiry / 4).clamp(EXPIRY_INTERVAL_MIN, EXPIRY_INTERVAL_MAX);
    let mut uses = Uses::new();
    loop {
        // Dropping the timer loses nothing.
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            () = shared.stop.cancelled() => return,
        }
        uses.note(&shared.log.groups(), &shared.groups);
        let before_ms = wall_ms().saturating_sub_unsigned(shared.options.groups.offsets_expiry_ms);
        let in_use = |group: &str| uses.are_recent(group, expiry);
        match shared.log.expire_groups(before_ms, in_use).await {
            Ok(gone) if gone.is_empty() => {}
            Ok(gone) => tracing::info!(groups = gone.len(), "deleted expired groups"),
            Err(error) => {
                tracing::warn!(%error, "failed to delete expired groups; will retry");
            }
        }
    }
}

impl Uses {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            seen: HashMap::new(),
        }
    }

    /// Records which of the sorted `groups` are in use. The coordinator keeps an empty group for a
    /// while, so members that join and leave between two scans are seen too.
    fn note(&mut self, groups: &[Arc<str>], coordinator: &Coordinator) {
        let now = Instant::now();
        let used = groups.iter();
        let used = used.filter(|group| coordinator.state(group).is_some());
        self.seen.extend(used.map(|group| (group.clone(), now)));
        self.seen
            .retain(|group, _| groups.binary_search(group).is_ok());
    }

    /// Whether a group had members within `expiry`. Membership before the broker started is
    /// unknown, so every group counts as used at startup.
    fn are_recent(&self, group: &str, expiry: Duration) -> bool {
        self.seen.get(group).unwrap_or(&self.since).elapsed() < expiry
    }
}

fn wall_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |since| since.as_millis() as i64)
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::group::GroupOptions;
    use crate::group::consumer::Heartbeat;
    use crate::group::consumer::heartbeat::{JOINS, LEAVES};

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    const EXPIRY: Duration = Duration::from_secs(7 * 24 * 60 * 60);

    #[tokio::test(start_paused = true)]
    async fn a_group_that_is_used_briefly_every_day_is_in_use() {
        let (coordinator, cron) = (Coordinator::new(GroupOptions::default()), "cron".into());
        let mut uses = Uses::new();
        for _ in 0..30 {
            advance(DAY).await;
            for epoch in [JOINS, LEAVES] {
                let beat = Heartbeat {
                    member: "job".into(),
                    epoch,
                    ..Heartbeat::default()
                };
                let reported = coordinator.beat(&cron, beat, &|_| None);
                reported.expect("it is a member");
            }
            uses.note(std::slice::from_ref(&cron), &coordinator);
        }
        advance(EXPIRY - DAY).await;
        assert!(uses.are_recent(&cron, EXPIRY));
        advance(DAY).await;
        assert!(!uses.are_recent(&cron, EXPIRY));
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_restart_groups_have_as_long_to_come_back_as_ever() {
        let uses = Uses::new();
        advance(EXPIRY - DAY).await;
        assert!(uses.are_recent("any", EXPIRY));
        advance(DAY).await;
        assert!(!uses.are_recent("any", EXPIRY));
    }
}
