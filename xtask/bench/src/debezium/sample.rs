//! What the processes and the machine have used so far.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::Result;

/// Counters at one instant. CPU times are in seconds.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub at: Instant,
    /// Records in the topic.
    pub records: u64,
    /// The relay, or Kafka Connect.
    pub relay: f64,
    pub postgres: f64,
    pub kafka: f64,
    /// The part of Kafka's and Kafka Connect's time that their compilers used.
    pub jit: f64,
    /// Clock ticks of all cores, and those in which they had nothing to run.
    pub ticks: u64,
    pub idle_ticks: u64,
}

impl Sample {
    /// Returns the CPU time that `of` has gained since `earlier`, in percent of one core.
    pub fn percent_since(&self, earlier: &Self, of: fn(&Self) -> f64) -> f64 {
        (of(self) - of(earlier)) * 100.0 / (self.at - earlier.at).as_secs_f64()
    }
}

/// The JIT compiler threads of some JVMs. They are busy until a JVM is warm.
pub struct Compilers(Vec<PathBuf>);

impl Compilers {
    /// Finds them in the processes `jvms`.
    pub fn find(jvms: &[u32]) -> Result<Self> {
        let mut files = Vec::new();
        for pid in jvms {
            for thread in std::fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
                let name = std::fs::read_to_string(thread.path().join("comm"));
                if name.is_ok_and(|name| name.contains("CompilerThre")) {
                    files.push(thread.path().join("schedstat"));
                }
            }
        }
        Ok(Self(files))
    }

    /// Returns their CPU time so far.
    pub fn cpu_seconds(&self) -> f64 {
        let nanos = self.0.iter().filter_map(|file| {
            let stat = std::fs::read_to_string(file).ok()?;
            stat.split(' ').next()?.parse::<f64>().ok()
        });
        nanos.sum::<f64>() / 1e9
    }
}

/// Returns the clock ticks of all cores, and how many of them were idle or waiting for I/O.
pub fn machine_ticks() -> Result<(u64, u64)> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let fields = stat.split_whitespace().skip(1).take(8).map(str::parse);
    let ticks: Vec<u64> = fields.collect::<Result<_, _>>()?;
    Ok((ticks.iter().sum(), ticks.iter().skip(3).take(2).sum()))
}
