//! `outbox audit`: the log of operator actions.

use chrono::{SecondsFormat, Utc};
use outbox_core::{Admin, AuditFilter};
use outbox_operations::audit::{self, Decided, Detail};

use outbox_operations::text::count;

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
        return "none: the audit log has no action that matches".to_owned();
    }
    let mut table = table(["WHEN", "WHO", "FROM", "ACTION", "MESSAGES", "OF", "DETAIL"]);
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
            decided.details.get(&decision.id).map_or_else(none, detail),
        ]);
    }
    let actions = count(decided.decisions.len() as u64, "action");
    match decided.next {
        Some(id) => format!("{table}\n\nThese are the newest {actions}.\nolder: --before {id}"),
        None => format!("{table}\n\nThe audit log has {actions} in this period."),
    }
}

fn detail(detail: &Detail) -> String {
    let more = |count| match count {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let (causes, steps) = (more(detail.other_causes), more(detail.other_steps));
    let patch = serde_json::json!(detail.patch);
    let parts = [
        (detail.topic.as_ref()).map(|topic| format!("topic: {topic}")),
        (detail.cause.as_ref()).map(|cause| format!("cause: {cause}{causes}")),
        (!detail.patch.is_empty()).then(|| format!("patch: {patch}{steps}")),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join("; ")
}
