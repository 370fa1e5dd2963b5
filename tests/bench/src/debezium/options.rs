//! The rows and flags of this benchmark.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::Side;
use super::network::Layout;
use crate::Run;
use crate::rig::outbox;

const ROWS: [&str; 5] = ["write", "drain", "exactly-once", "latency", "rare"];

const USAGE: &str = "[ROW]… [--loopback] [--nodes N] [--topics N] [--partitions N] [--ours] \
                     [--pooled] [--loop] [--baseline FILE] [--linger MS] [--count N] [--copies N] \
                     [--binary FILE] [--runs N] [--messages N] [--rate N] [--set NAME=VALUE]…";

/// What to measure.
#[derive(Clone)]
pub struct Options {
    /// The flags that all benchmarks have.
    pub run: Run,
    /// The rows to run.
    pub rows: Vec<String>,
    /// `--loopback` has no delay and 6 partitions. `--nodes`, `--topics` and `--partitions` follow it.
    pub layout: Layout,
    /// The relay and Debezium, or with `--ours` only the relay. `--pooled` and `--baseline` add one.
    pub sides: Vec<Side>,
    /// `--binary FILE`: another build of `outbox`.
    pub binary: PathBuf,
    /// `--baseline FILE`: the build to compare with.
    baseline: Option<PathBuf>,
    /// `--loop`: the bare loop drains too.
    pub has_loop: bool,
    /// `--linger MS`: Debezium's `linger.ms` in a drain.
    pub linger: String,
    /// `--runs N`: measured runs of each side.
    pub runs: u64,
    /// `--count N`: messages of each side in the `rare` row.
    pub count: usize,
    /// `--copies N`: instances of each side that share those messages.
    pub copies: usize,
    /// `--rate N`: the only rate of the `latency` row.
    pub rate: Option<u32>,
    /// `--set NAME=VALUE`: connector properties that override Debezium's tuning.
    pub overrides: Vec<(String, String)>,
}

impl Options {
    /// Parses the arguments after the benchmark's name.
    pub fn parse(run: Run, arguments: &[String]) -> Result<Self> {
        let mut options = Self {
            run,
            rows: Vec::new(),
            layout: Layout::DELAYED,
            sides: vec![Side::Outbox, Side::Debezium],
            binary: outbox()?,
            baseline: None,
            has_loop: false,
            linger: "50".to_owned(),
            runs: 3,
            count: 20,
            copies: 2,
            rate: None,
            overrides: Vec::new(),
        };
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().context("missing value");
            let applied = options.apply(argument, &mut value);
            applied.with_context(|| format!("invalid argument {argument:?}"))?;
        }
        ensure!(options.runs > 0, "--runs must be at least 1");
        let is_single = (options.layout.nodes, options.layout.topics) == (1, 1);
        ensure!(
            is_single || !options.has_loop,
            "--loop needs one node and one topic"
        );
        if options.rows.is_empty() {
            options.rows = ROWS.map(str::to_owned).into();
        }
        Ok(options)
    }

    fn apply<'a>(
        &mut self,
        argument: &str,
        mut value: impl FnMut() -> Result<&'a String>,
    ) -> Result<()> {
        match argument {
            "--loopback" => self.layout = Layout::LOOPBACK,
            "--nodes" => self.layout.nodes = value()?.parse::<NonZeroUsize>()?.get(),
            "--topics" => self.layout.topics = value()?.parse::<NonZeroUsize>()?.get(),
            "--partitions" => self.layout.partitions = value()?.parse()?,
            "--ours" => self.sides.retain(|side| *side != Side::Debezium),
            "--pooled" => self.sides.push(Side::Pooled),
            "--loop" => self.has_loop = true,
            "--linger" => self.linger = value()?.parse::<u32>()?.to_string(),
            "--baseline" => {
                self.baseline = Some(std::fs::canonicalize(value()?)?);
                self.sides.push(Side::Baseline);
            }
            "--binary" => self.binary = std::fs::canonicalize(value()?)?,
            "--runs" => self.runs = value()?.parse()?,
            "--count" => self.count = value()?.parse::<NonZeroUsize>()?.get(),
            "--copies" => self.copies = value()?.parse::<NonZeroUsize>()?.get(),
            "--rate" => self.rate = Some(value()?.parse()?),
            "--set" => {
                let (name, value) = value()?.split_once('=').context("expected NAME=VALUE")?;
                self.overrides.push((name.to_owned(), value.to_owned()));
            }
            row if ROWS.contains(&row) => self.rows.push(row.to_owned()),
            _ => bail!("expected {USAGE}. The rows are {}", ROWS.join(", ")),
        }
        Ok(())
    }

    /// Returns the `outbox` binary of `side`.
    pub(super) fn binary_of(&self, side: Side) -> &Path {
        let baseline = self.baseline.as_ref().filter(|_| side == Side::Baseline);
        baseline.unwrap_or(&self.binary)
    }

    /// Returns whether `row` is to run.
    pub fn has(&self, row: &str) -> bool {
        self.rows.iter().any(|name| name == row)
    }

    /// Returns `full` seconds, or a tenth of them with `--quick`.
    pub fn seconds(&self, full: u64) -> Duration {
        Duration::from_millis(self.run.size(full * 1_000))
    }
}
