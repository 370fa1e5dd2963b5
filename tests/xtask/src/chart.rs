//! `cargo xtask bench chart`: draws `docs/benchmarks.svg` from the tables of `docs/benchmarks.md`.
//!
//! It reads each table with the columns `measure | ours | baseline | ratio | better`. A row gets a
//! bar if its ratio is a number. `better` is `higher` or `lower`.

use anyhow::{Context, Result, bail, ensure};

use crate::cargo::root;

const COLUMNS: [&str; 5] = ["measure", "ours", "baseline", "ratio", "better"];

/// The layout, in pixels.
const WIDTH: u32 = 920;
const ROW_HEIGHT: u32 = 24;
const BARS_START: f64 = 430.0;
const BARS_WIDTH: f64 = 410.0;

/// The chart has its own background, so it stays readable if the page's theme is not the system's.
const STYLE: &str = "\
text { font-family: system-ui, sans-serif; font-size: 13px; fill: #1f2328 }
.title, .ratio { font-weight: 600 }
.faint { fill: #656d76 }
.paper { fill: #fff }
.better { fill: #4c9be8 }
.worse { fill: #ee9336 }
.baseline { stroke: #848d97; stroke-dasharray: 3 3 }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 }
  .faint { fill: #9198a1 }
  .paper { fill: #0d1117 }
}";

#[derive(Debug, PartialEq)]
struct Bar {
    measure: String,
    ratio: f64,
    higher_is_better: bool,
}

/// Writes the chart.
pub fn run() -> Result<bool> {
    let page = root().join("docs/benchmarks.md");
    let failed = || format!("failed to read {}", page.display());
    let text = std::fs::read_to_string(&page).with_context(failed)?;
    let bars = bars(&text).with_context(failed)?;
    std::fs::write(page.with_extension("svg"), draw(&bars))?;
    Ok(true)
}

fn bars(page: &str) -> Result<Vec<Bar>> {
    let (mut bars, mut is_in_table) = (Vec::new(), false);
    for line in page.lines() {
        let cells = line.trim().trim_matches('|').split('|');
        let cells: Vec<&str> = cells.map(|cell| cell.trim_matches([' ', '*'])).collect();
        is_in_table = cells == COLUMNS || (is_in_table && line.starts_with('|'));
        if is_in_table {
            bars.extend(bar(&cells).with_context(|| format!("invalid row {line:?}"))?);
        }
    }
    ensure!(!bars.is_empty(), "no table has the columns {COLUMNS:?}");
    Ok(bars)
}

fn bar(cells: &[&str]) -> Result<Option<Bar>> {
    let [measure, _, _, ratio, better] = cells else {
        bail!("expected {} cells", COLUMNS.len());
    };
    let Ok(ratio) = ratio.trim_matches([' ', '×']).parse::<f64>() else {
        return Ok(None);
    };
    ensure!(
        matches!(*better, "higher" | "lower"),
        "`better` must be `higher` or `lower`"
    );
    Ok(Some(Bar {
        measure: measure.replace('`', ""),
        ratio,
        higher_is_better: *better == "higher",
    }))
}

fn draw(bars: &[Bar]) -> String {
    let (mut body, mut y) = (String::new(), ROW_HEIGHT);
    for (title, higher) in [("Higher is better", true), ("Lower is better", false)] {
        let chosen = bars.iter().filter(|bar| bar.higher_is_better == higher);
        let chosen: Vec<&Bar> = chosen.collect();
        if !chosen.is_empty() {
            body += &panel(title, &chosen, y);
            y += (chosen.len() as u32 + 2) * ROW_HEIGHT;
        }
    }
    let height = y + ROW_HEIGHT;
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" role="img">
<title>Benchmark results as ratios to their baselines</title>
<style>
{STYLE}
</style>
<rect class="paper" width="{WIDTH}" height="{height}" rx="6"/>
{body}<g transform="translate({BARS_START} {y})">
<rect class="better" y="-10" width="12" height="12"/><text x="18">as good or better</text>
<rect class="worse" x="150" y="-10" width="12" height="12"/><text x="168">worse</text>
</g>
</svg>
"#
    )
}

/// Draws bars on one linear scale, under a title at the height `top`.
fn panel(title: &str, bars: &[&Bar], top: u32) -> String {
    let values = bars.iter().map(|bar| bar.ratio);
    let scale = BARS_WIDTH / values.fold(1.0, f64::max);
    let (label_x, ratio_x) = (BARS_START - 10.0, BARS_START + BARS_WIDTH + 55.0);
    let baseline_x = BARS_START + scale;
    let mut svg = format!(
        r#"<text class="title" x="{label_x}" y="{top}" text-anchor="end">{title}</text>
<text class="faint" x="{baseline_x:.1}" y="{top}" text-anchor="middle">baseline</text>
<text class="faint" x="{ratio_x}" y="{top}" text-anchor="end">ratio</text>
"#
    );
    for (row, bar) in (1..).zip(bars) {
        let (ratio, width) = (bar.ratio, bar.ratio * scale);
        let measure = bar.measure.replace('&', "&amp;").replace('<', "&lt;");
        let is_worse = ratio != 1.0 && (ratio > 1.0) != bar.higher_is_better;
        let class = if is_worse { "worse" } else { "better" };
        let y = top + row * ROW_HEIGHT;
        svg += &format!(
            r#"<g transform="translate(0 {y})">
<text x="{label_x}" text-anchor="end">{measure}</text>
<rect class="{class}" x="{BARS_START}" y="-11" width="{width:.1}" height="14"/>
<path class="baseline" d="M{baseline_x:.1} -16v{ROW_HEIGHT}"/>
<text class="ratio" x="{ratio_x}" text-anchor="end">{ratio}</text>
</g>
"#
        );
    }
    svg
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "| measure | ours | baseline | ratio | better |\n|---|---|---|---|---|\n";

    #[test]
    fn only_rows_with_a_ratio_get_a_bar() {
        let page = format!(
            "{HEADER}| `drain` | 12/s | 2/s | **6.0 ×** | higher |\n\
             | idle | 0.5 % | | | lower |\n\n\
             | another | table |\n"
        );
        let expected = Bar {
            measure: "drain".to_owned(),
            ratio: 6.0,
            higher_is_better: true,
        };
        assert_eq!(bars(&page).unwrap(), [expected]);
    }

    #[test]
    fn a_loss_has_its_own_colour() {
        let page = |better| format!("{HEADER}| CPU | 2 | 10 | 0.2 | {better} |\n");
        let is_worse = |better| {
            let bars = bars(&page(better)).unwrap();
            panel("", &[&bars[0]], 0).contains("worse")
        };
        assert_eq!((is_worse("higher"), is_worse("lower")), (true, false));
        assert!(bars(&page("yes")).is_err());
    }
}
