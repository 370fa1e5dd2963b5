//! `outbox doctor`: looks for everything that is known to hurt.

use outbox_core::{Admin, Severity};
use outbox_operations::Error;
use outbox_operations::doctor::{Examined, examine};

use super::configured::configuration;
use super::default_destination;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;

/// Runs the command: [`Exit::Failed`] when it found an error.
pub async fn run(admin: &dyn Admin, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let examined = findings(admin, settings).await?;
    output.emit(&examined, human)?;
    Ok(match examined.severity {
        Severity::Error => Exit::Failed,
        Severity::Ok | Severity::Warning => Exit::Ok,
    })
}

/// Returns the findings about the store and about these settings, worst first.
pub async fn findings(admin: &dyn Admin, settings: &Settings) -> Result<Examined, Error> {
    let mut examined = examine(admin, &configuration(settings), settings).await?;
    if let Some(finding) = default_destination::finding(settings, admin).await {
        examined.severity = examined.severity.max(finding.severity);
        let worse = examined
            .findings
            .partition_point(|f| f.severity >= finding.severity);
        examined.findings.insert(worse, finding);
    }
    Ok(examined)
}

fn human(examined: &Examined) -> String {
    let lines = examined.findings.iter().map(|finding| {
        let word = match finding.severity {
            Severity::Ok => "ok     ",
            Severity::Warning => "warning",
            Severity::Error => "ERROR  ",
        };
        let cure = match finding.cure.as_str() {
            "" => String::new(),
            cure => format!("\n         hint: {cure}"),
        };
        format!("{word}  {}: {}{cure}\n", finding.check, finding.text)
    });
    match examined.findings.is_empty() {
        true => "ok: nothing to report".to_owned(),
        false => lines.collect(),
    }
}
