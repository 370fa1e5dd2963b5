//! The rate of a run, and which process spent the CPU time.

use std::time::Instant;

use anyhow::{Context, Result};

use crate::probe::{cpu_seconds, parent, with_children};
use crate::rig::Rig;

/// Watches this process, the broker and PostgreSQL.
pub struct Meter {
    broker: Option<u32>,
    postmaster: u32,
}

/// The clock and the CPU seconds at one moment.
pub struct Reading {
    at: Instant,
    cpu: [f64; 3],
}

/// What a run achieved and what it cost.
pub struct Usage {
    /// Messages per second.
    pub rate: f64,
    /// CPU microseconds per message of this process, the broker and PostgreSQL.
    pub cpu: [f64; 3],
}

impl Meter {
    pub async fn new(rig: &Rig, broker: Option<u32>) -> Result<Self> {
        let backend = rig.number("select pg_backend_pid()::bigint").await?;
        let postmaster = parent(backend.try_into()?).context("PostgreSQL must be local")?;
        Ok(Self { broker, postmaster })
    }

    pub fn read(&self) -> Reading {
        Reading {
            at: Instant::now(),
            cpu: [
                cpu_seconds(&[std::process::id()]),
                cpu_seconds(self.broker.as_slice()),
                cpu_seconds(&with_children(self.postmaster)),
            ],
        }
    }

    pub fn usage_since(&self, start: &Reading, messages: u64) -> Usage {
        let (end, messages) = (self.read(), messages as f64);
        Usage {
            rate: messages / (end.at - start.at).as_secs_f64(),
            cpu: std::array::from_fn(|n| (end.cpu[n] - start.cpu[n]) * 1e6 / messages),
        }
    }
}
