//! `outbox dead letters`, `letter`, `redrive` and `forget`: records that a consumer gave up.
//!
//! They are in the inbox, which is in the consumer's own database: `--store` names that.

use chrono::Utc;
use outbox_core::InboxAdmin;
use outbox_operations::letters::redrive::{self, Redriven};
use outbox_operations::letters::{self, Filter, Letters, Listed, Planned, Shown};
use serde_json::Value;

use super::{ask, groups, hints};
use crate::args::{self, LetterFilter, LetterSelection, LettersList};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, line, table, thousands};
use crate::store::backend;
use crate::time::between;

/// Runs one of the sub-commands.
pub async fn run(
    command: &args::Letters,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let inbox = &*backend(&settings.store)?.inbox().await?;
    match command {
        args::Letters::List(args) => list(args, inbox, settings, output).await?,
        args::Letters::Show { id } => {
            output.emit(&letters::show(inbox, *id).await?, human_letter)?
        }
        args::Letters::Redrive(args) => return redrive(args, inbox, output).await,
        args::Letters::Forget(args) => forget(args, inbox, output).await?,
    }
    Ok(Exit::Ok)
}

async fn list(
    args: &LettersList,
    inbox: &dyn InboxAdmin,
    settings: &Settings,
    output: Output,
) -> Result<(), Problem> {
    let mut filter = filter(&args.filter);
    filter.applied_since = args.all;
    if args.groups {
        let grouped = letters::groups(inbox, &filter).await?;
        let act = "Hint: republish one group with `outbox dead redrive --group GROUP --broker URL`";
        let act = &hints::usable(act, settings);
        return output.emit(&grouped, |grouped| groups::human(&[grouped], act));
    }
    let listed = letters::list(inbox, &filter, args.after, args.limit as usize).await?;
    output.emit(&listed, human_list)
}

async fn redrive(
    args: &args::Redrive,
    inbox: &dyn InboxAdmin,
    output: Output,
) -> Result<Exit, Problem> {
    let plan = redrive::plan(inbox, &selected(&args.selection)).await?;
    if args.selection.consent.dry_run {
        tell(&plan.preview(), "redriven", output)?;
        return Ok(Exit::Ok);
    }
    let broker = outbox_broker_adapters::connect(&args.broker).await;
    let broker = broker.map_err(|error| {
        Problem::new(
            (&error).into(),
            format!("open the broker given by --broker: {error}"),
        )
    })?;
    let done = plan.execute(inbox, &*broker, &output.bars()).await?;
    output.emit(&done, human_redriven)?;
    Ok(match done.left.is_empty() {
        true => Exit::Ok,
        false => Exit::Failed,
    })
}

async fn forget(
    args: &LetterSelection,
    inbox: &dyn InboxAdmin,
    output: Output,
) -> Result<(), Problem> {
    let plan = letters::plan_forget(inbox, &selected(args)).await?;
    if args.consent.dry_run {
        return tell(&plan.preview(), "deleted", output);
    }
    let count = thousands(plan.preview().letters as u64);
    if args.ids.is_empty() && !args.consent.yes {
        let doing = format!("delete {count} dead letters");
        let question = format!("Permanently delete {count} dead letters and their payloads?");
        ask::confirm(&doing, &question, output)?;
    }
    let forgotten = plan.execute(inbox).await?;
    output.emit(&forgotten, |_| format!("deleted {count} dead letters"))
}

/// A filter leaves out what was applied since: the inbox would only drop it.
fn selected(args: &LetterSelection) -> Letters {
    match args.ids.is_empty() {
        true => Letters::Matching(filter(&args.filter)),
        false => Letters::Ids(args.ids.clone()),
    }
}

fn filter(args: &LetterFilter) -> Filter {
    let mut filter = Filter::default();
    filter.consumer = args.consumer.clone();
    filter.group = args.group.clone();
    filter.topic = args.topic.clone();
    filter.error = args.error.clone();
    filter.failed_between = between(&args.failed_between, Utc::now());
    filter
}

fn tell(planned: &Planned, what: &str, output: Output) -> Result<(), Problem> {
    let count = thousands(planned.letters as u64);
    output.emit(planned, |_| format!("{count} dead letters would be {what}"))
}

fn human_list(listed: &Listed) -> String {
    if listed.letters.is_empty() {
        return "none".to_owned();
    }
    let mut table = table([
        "ID",
        "CONSUMER",
        "MESSAGE",
        "TOPIC",
        "PARTITION",
        "OFFSET",
        "ATTEMPTS",
        "DEAD SINCE",
        "ERROR",
    ]);
    for letter in &listed.letters {
        table.add_row([
            letter.id.to_string(),
            letter.consumer.clone(),
            letter
                .message_id
                .map_or_else(|| "-".to_owned(), |id| id.to_string()),
            letter.topic.clone(),
            letter.partition.to_string(),
            letter.offset.to_string(),
            letter.attempts.to_string(),
            letter.dead_at.to_rfc3339(),
            letter.error.clone(),
        ]);
    }
    let next = listed
        .next
        .map_or_else(String::new, |id| format!("\nmore: --after {id}\n"));
    format!("{table}\n{next}")
}

fn human_letter(shown: &Shown) -> String {
    let letter = &shown.letter;
    let message = letter
        .message_id
        .map_or_else(|| "(none)".to_owned(), |id| id.to_string());
    let key = shown
        .key
        .as_ref()
        .map_or_else(|| "(none)".to_owned(), Value::to_string);
    let mut text = format!(
        "consumer      {}\nmessage       {message}\nrecord        {}-{} offset {}\n\
         dead since    {}\nattempts      {}\nerror         {}\nkey           {key}\n\
         content type  {}\n",
        line(&letter.consumer),
        line(&letter.topic),
        letter.partition,
        letter.offset,
        letter.dead_at.to_rfc3339(),
        letter.attempts,
        line(&letter.error),
        shown
            .content_type
            .as_deref()
            .map_or("(none)".to_owned(), line),
    );
    for (name, value) in shown.headers.as_object().into_iter().flatten() {
        text.push_str(&format!("header        {}: {value}\n", line(name)));
    }
    text.push_str(&format!("payload       {}\n", shown.payload));
    text
}

fn human_redriven(redriven: &Redriven) -> String {
    let mut table = table(["ID", "MESSAGE", "TOPIC", "PARTITION", "OFFSET"]);
    let or_none = |number: Option<i64>| number.map_or_else(String::new, |n| n.to_string());
    for put in &redriven.redriven {
        table.add_row([
            put.id.to_string(),
            put.message_id.to_string(),
            put.topic.clone(),
            or_none(put.partition.map(i64::from)),
            or_none(put.offset),
        ]);
    }
    let mut text = match redriven.redriven.is_empty() {
        true => String::new(),
        false => format!("{table}\n"),
    };
    for left in &redriven.left {
        text.push_str(&format!("{}\n", left.reason));
    }
    let (done, left) = (redriven.redriven.len() as u64, redriven.left.len() as u64);
    text.push_str(&format!("republished {} dead letters", thousands(done)));
    if left > 0 {
        text.push_str(&format!("; kept {} that cannot be", thousands(left)));
    }
    text
}
