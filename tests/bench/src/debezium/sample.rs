//! What the processes and the machine have used so far.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Result, bail};

use super::figures::Figures;

/// The measured part of a backlog. Start-up comes before it. After it, the last messages were
/// already read from the database.
const STEADY: RangeInclusive<f64> = 0.2..=0.9;

/// Counters at one instant. CPU times are in seconds.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub at: Instant,
    /// Records in the topic.
    pub records: u64,
    /// The relay, or Kafka Connect.
    pub relay: f64,
    pub database: f64,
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

/// Returns the figures of a drain of `count` records. `database` names the CPU time of its server.
pub fn steady_state(samples: &[Sample], count: u64, database: &str) -> Result<Figures> {
    let is_steady = |sample: &&Sample| STEADY.contains(&(sample.records as f64 / count as f64));
    let mut steady = samples.iter().filter(is_steady);
    let (Some(first), Some(last)) = (steady.next(), steady.next_back()) else {
        bail!("{count} messages are too few to measure. Hint: raise --messages");
    };
    let messages = (last.records - first.records) as f64;
    let micros = |cpu: fn(&Sample) -> f64| (cpu(last) - cpu(first)) * 1e6 / messages;
    let idle = (last.idle_ticks - first.idle_ticks) as f64 / (last.ticks - first.ticks) as f64;
    let rate = messages / (last.at - first.at).as_secs_f64();
    let figures = [
        ("messages_per_s", rate.round()),
        ("relay_cpu_us", micros(|sample| sample.relay)),
        (database, micros(|sample| sample.database)),
        ("kafka_cpu_us", micros(|sample| sample.kafka)),
        ("machine_idle_percent", idle * 100.0),
        (
            "jit_percent",
            last.percent_since(first, |sample| sample.jit),
        ),
    ];
    Ok(figures.map(|(name, value)| (name.to_owned(), value)).into())
}
