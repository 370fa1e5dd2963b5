//! `outbox unrouted`: messages that no destination covered.

use outbox_core::Admin;
use outbox_operations::unrouted::{self, Done, Listed};

use outbox_operations::text::count;

use crate::args::Unrouted;
use crate::exit::{Exit, Problem};
use crate::output::{Output, line, shell_word, table, thousands};

/// Runs one of the sub-commands.
pub async fn run(args: &Unrouted, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    match args {
        Unrouted::List => output.emit(&unrouted::list(admin).await?, human_list)?,
        Unrouted::Resend {
            topic, destination, ..
        } => {
            let done = unrouted::resend(admin, topic, destination.as_deref()).await?;
            output.emit(&done, human_resent)?;
        }
        Unrouted::Forget { topic, .. } => {
            let done = unrouted::forget(admin, topic).await?;
            let messages = thousands(done.messages);
            output.emit(&done, |_| {
                format!("{topic}: removed {messages} messages from the unrouted list")
            })?;
        }
    }
    Ok(Exit::Ok)
}

fn human_resent(done: &Done) -> String {
    let gone = match done.gone {
        0 => String::new(),
        gone => format!(
            "; {} are past their retention or were already sent",
            thousands(gone)
        ),
    };
    format!(
        "{}: queued {} messages for {}{gone}",
        done.topic,
        thousands(done.messages),
        done.destinations.join(", ")
    )
}

fn human_list(listed: &Listed) -> String {
    if listed.unrouted.is_empty() {
        return "none: every message had a destination".to_owned();
    }
    let mut table = table([
        "TOPIC",
        "MESSAGES",
        "FIRST SEQ",
        "LAST SEQ",
        "NOW COVERED BY",
    ]);
    for topic in &listed.unrouted {
        let covered_by = match topic.covered_by.is_empty() {
            true => "(none)".to_owned(),
            false => topic.covered_by.join(" "),
        };
        table.add_row([
            topic.found.topic.clone(),
            thousands(topic.found.count),
            topic.found.first.to_string(),
            topic.found.last.to_string(),
            covered_by,
        ]);
    }
    let messages = count(
        listed.unrouted.iter().map(|one| one.found.count).sum(),
        "message",
    );
    let next = match listed
        .unrouted
        .iter()
        .find(|one| !one.covered_by.is_empty())
    {
        Some(one) => format!(
            "`outbox unrouted resend {}`",
            line(&shell_word(&one.found.topic))
        ),
        None => {
            "add their topics to a destination, then run `outbox unrouted resend TOPIC`".to_owned()
        }
    };
    format!("{table}\n\nNo destination has received {messages}.\nNext: {next}")
}
