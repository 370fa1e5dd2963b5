//! `outbox audit`: who decided what.

use chrono::{SecondsFormat, Utc};
use outbox_core::{Admin, AuditFilter};
use outbox_operations::audit::{self, Decided};

use crate::args::Audit;
use crate::exit::{Exit, Problem};
use crate::output::{Output, table, thousands};

/// Runs the command.
pub async fn run(args: &Audit, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    let filter = AuditFilter {
        since: args.since.map(|since| since.resolve(Utc::now())),
        before: args.before,
        limit: args.limit,
    };
    output.emit(&audit::list(admin, &filter).await?, human)?;
    Ok(Exit::Ok)
}

fn human(decided: &Decided) -> String {
    if decided.decisions.is_empty() {
        return "none".to_owned();
    }
    let mut table = table(["WHEN", "WHO", "FROM", "ACTION", "MESSAGES", "OF"]);
    let none = || "-".to_owned();
    for decision in &decided.decisions {
        table.add_row([
            decision.at.to_rfc3339_opts(SecondsFormat::Secs, true),
            match (decided.users.get(&decision.id), &decision.login) {
                (Some(user), Some(login)) => format!("{user} via {login}"),
                (user, login) => user.or(login.as_ref()).cloned().unwrap_or_else(none),
            },
            decision.address.clone().unwrap_or_else(none),
            decision.action.clone(),
            thousands(decision.messages),
            decision.subject.clone(),
        ]);
    }
    let next = decided.next.map(|id| format!("\nolder: --before {id}\n"));
    format!("{table}\n{}", next.unwrap_or_default())
}
