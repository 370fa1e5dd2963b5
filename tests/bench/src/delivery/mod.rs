//! The delivery engine of an `outbox` binary: its drain against another build's, and how well it
//! isolates healthy messages from failing ones.
//!
//! `cargo xtask bench delivery [ROW]… [--binary FILE] [--baseline FILE] [--runs N]`
//!
//! `--binary` is the build to measure. The rows of `drains.rs` also run the build `--baseline`, and
//! report the ratio. The rows of `webhooks.rs` compare with a healthy receiver instead.

mod drains;
mod webhooks;

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use crate::Run;
use crate::rig::outbox;
pub use drains::drain;

/// What to measure.
struct Options {
    run: Run,
    /// Empty for all rows.
    rows: Vec<String>,
    binary: PathBuf,
    baseline: Option<PathBuf>,
    runs: usize,
}

impl Options {
    fn parse(run: Run, arguments: &[String]) -> Result<Self> {
        let drains = drains::ROWS.iter().map(|row| row.name);
        let known: Vec<_> = drains.chain(webhooks::ROWS.map(|(name, _)| name)).collect();
        let (mut rows, mut binary, mut baseline) = (Vec::new(), None, None);
        let mut runs = if run.quick { 1 } else { 3 };
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let mut value = || {
                arguments
                    .next()
                    .context(format!("{argument} needs a value"))
            };
            let file = |path| std::fs::canonicalize(path).context(format!("cannot find {path}"));
            match argument.as_str() {
                "--binary" => binary = Some(file(value()?)?),
                "--baseline" => baseline = Some(file(value()?)?),
                "--runs" => runs = value()?.parse().context("--runs")?,
                row if known.contains(&row) => rows.push(row.to_owned()),
                _ => bail!(
                    "invalid argument {argument:?}. Hint: pass --binary FILE, --baseline FILE, \
                     --runs N or one of the rows {}",
                    known.join(", ")
                ),
            }
        }
        ensure!(runs > 0, "--runs must be at least 1");
        let binary = binary.map_or_else(outbox, Ok)?;
        Ok(Self {
            run,
            rows,
            binary,
            baseline,
            runs,
        })
    }

    fn has(&self, row: &str) -> bool {
        self.rows.is_empty() || self.rows.iter().any(|name| name == row)
    }
}

/// Runs the rows that `arguments` name, or all.
pub async fn run(run: Run, arguments: &[String]) -> Result<Value> {
    let options = Options::parse(run, arguments)?;
    let mut result = json!({ "bench": "delivery", "runs": options.runs });
    drains::run(&options, &mut result).await?;
    webhooks::run(&options, &mut result).await?;
    Ok(result)
}
