//! Prints the verdicts as a table or as JSON.

use std::fmt::Write;

use serde_json::json;

use crate::trial::Verdict;

/// The verdicts as a table, and below it what is wrong.
pub fn table(verdicts: &[Verdict]) -> String {
    let mut text = format!(
        "{:<18}{:>12}{:>14}{:>12}{:>12}{:>9}  verdict\n",
        "scenario", "committed", "destinations", "delivered", "applied", "seconds"
    );
    for verdict in verdicts {
        let applied = verdict.applied.map_or("-".to_owned(), |n| n.to_string());
        let said = match verdict.findings.len() {
            0 => "every promise held".to_owned(),
            n => format!("{n} BROKEN"),
        };
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{:<18}{:>12}{:>14}{:>12}{applied:>12}{:>9}  {said}",
            verdict.name,
            verdict.committed,
            verdict.destinations,
            verdict.delivered,
            verdict.seconds
        );
    }
    for verdict in verdicts {
        if let Some(measured) = &verdict.stores {
            let _ = writeln!(text, "\n{measured}");
        }
        for finding in &verdict.findings {
            let at = finding
                .destination
                .map(|n| format!(", destination chaos-{n}"));
            let at = at.unwrap_or_default();
            let _ = writeln!(
                text,
                "\n{}{at}: {} {}",
                verdict.name, finding.count, finding.what
            );
            for message in &finding.first {
                let _ = writeln!(text, "    {message}");
            }
        }
    }
    text
}

/// The same as one JSON document.
pub fn document(seed: u64, verdicts: &[Verdict]) -> String {
    let broken = verdicts.iter().any(|verdict| !verdict.findings.is_empty());
    json!({"seed": seed, "kept": !broken, "trials": verdicts}).to_string()
}
