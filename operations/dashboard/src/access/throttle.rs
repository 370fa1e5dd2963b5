//! Limits password guessing.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::app::lock;
use crate::error::{Problem, ProblemKind};

/// Failures are counted for this long after the first one.
const WINDOW: Duration = Duration::from_secs(300);
/// The failures allowed for one name from one address, for one address, and for one name. The last
/// is the highest, so that one address cannot lock a user out.
const FAILURES_MAX: [u32; 3] = [5, 20, 100];
/// Counters that are kept. When they are all in use, logins wait until some expire.
const COUNTERS_MAX: usize = 100_000;

type Key = (Option<IpAddr>, Option<String>);

#[derive(Default)]
pub(super) struct Throttle(Mutex<HashMap<Key, (Instant, u32)>>);

impl Throttle {
    /// Counts an attempt as a failure before it is verified, so that concurrent ones count too.
    pub fn attempt(&self, client: IpAddr, name: &str) -> Result<(), Problem> {
        let (mut counters, keys) = (lock(&self.0), keys(client, name));
        if counters.len() >= COUNTERS_MAX {
            counters.retain(|_, (since, _)| since.elapsed() < WINDOW);
        }
        let left = |(key, max): (&Key, u32)| {
            let (since, _) = counters.get(key).filter(|(_, count)| *count >= max)?;
            WINDOW.checked_sub(since.elapsed())
        };
        let wait = keys.iter().zip(FAILURES_MAX).filter_map(left).max();
        if let Some(wait) = wait.or((counters.len() >= COUNTERS_MAX).then_some(WINDOW)) {
            let minutes = wait.as_secs().div_ceil(60).max(1);
            let text = format!("Too many logins have failed. Try again in {minutes} min.");
            return Err(ProblemKind::TooManyRequests.because(text));
        }
        for key in keys {
            let (since, count) = counters.entry(key).or_insert((Instant::now(), 0));
            if since.elapsed() >= WINDOW {
                (*since, *count) = (Instant::now(), 0);
            }
            *count += 1;
        }
        Ok(())
    }

    /// Removes a successful attempt from the failure counts.
    pub fn succeeded(&self, client: IpAddr, name: &str) {
        let mut counters = lock(&self.0);
        for key in keys(client, name) {
            if let Some((_, count)) = counters.get_mut(&key) {
                *count = count.saturating_sub(1);
            }
        }
    }
}

fn keys(client: IpAddr, name: &str) -> [Key; 3] {
    // One IPv6 client usually has a whole /64.
    let client = match client {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 => v4,
    };
    let name: String = name.chars().take(super::users::NAME_BYTES_MAX).collect();
    let client = Some(client);
    [
        (client, Some(name.clone())),
        (client, None),
        (None, Some(name)),
    ]
}
