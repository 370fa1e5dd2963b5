//! `outbox dead`: messages that did not go through.

mod edit;

use chrono::Utc;
use outbox_core::{Admin, ExceptionFilter, RequestAction};
use outbox_operations::dead::trial::{self, TrialOptions};
use outbox_operations::dead::{self, Filter, Listed, Messages, Shown};

use super::resend::tell;
use super::{ask, groups, hints};
use crate::args::{DeadFilter, DeadMessages, DeadResend, DeadSelection};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, line, table, thousands};
use crate::store::InboxAddress;
use crate::time::between;

/// Runs one of the sub-commands.
pub async fn run(
    command: &DeadMessages,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let request = |args, action| request(args, action, admin, output);
    match command {
        DeadMessages::List(args) => {
            let filter = ExceptionFilter {
                destination: args.destination.clone(),
                state: args.state.delivery(),
                after: args.after.clone(),
                limit: args.limit as usize,
            };
            let listed = dead::list(admin, &filter).await?;
            output.emit(&listed, human_list)?;
            if listed.exceptions.is_empty() && !output.json {
                let hint = "Hint: `outbox dead letters` lists what consumers have dead-lettered";
                eprintln!("{}", hints::usable(hint, settings));
            }
        }
        DeadMessages::Show { id } => output.emit(&dead::show(admin, *id).await?, human_message)?,
        DeadMessages::Groups(args) => {
            let destination = args.destination.as_deref();
            let grouped = dead::groups(admin, destination, &filter(&args.filter)).await?;
            let act =
                "Hint: resend one group with `outbox dead resend -d DESTINATION --group GROUP`";
            let act = &hints::usable(act, settings);
            output.emit(&grouped, |grouped| groups::human(grouped, act))?;
        }
        DeadMessages::Edit(args) => edit::run(args, admin, output).await?,
        DeadMessages::Resend(args) if args.trial => trial(args, admin, settings, output).await?,
        DeadMessages::Resend(args) => return request(&args.selection, RequestAction::Resend).await,
        DeadMessages::Discard(args) => return request(args, RequestAction::Discard).await,
        DeadMessages::Unblock(args) => return request(args, RequestAction::Unblock).await,
    }
    Ok(Exit::Ok)
}

async fn request(
    args: &DeadSelection,
    action: RequestAction,
    admin: &dyn Admin,
    output: Output,
) -> Result<Exit, Problem> {
    let destination = &args.destination;
    let plan = dead::plan(admin, destination, action, &messages(args)).await?;
    if args.consent.dry_run {
        return tell(&plan.preview(admin).await?, admin, output).await;
    }
    if args.ids.is_empty() && action == RequestAction::Discard && !args.consent.yes {
        let count = thousands(plan.preview(admin).await?.messages);
        let doing = format!("discard {count} messages at {destination:?}");
        let question = format!("Permanently discard {count} messages at {destination:?}?");
        ask::confirm(&doing, &question, output)?;
    }
    tell(&plan.execute(admin).await?, admin, output).await
}

async fn trial(
    args: &DeadResend,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<(), Problem> {
    let destination = &args.selection.destination;
    let plan = trial::plan(admin, destination, &matching(&args.selection)).await?;
    let mut options = TrialOptions::default();
    options.timeout = args.patience.0;
    options.rate = args.rate.unwrap_or(options.rate);
    if let Some((url, consumer)) = args.inbox.as_ref().zip(args.consumer.as_ref()) {
        let address = InboxAddress::new(url, args.inbox_schema.as_ref(), settings);
        options.applied_by = Some((address.open().await?, consumer.clone()));
    }
    let tried = plan.execute(admin, &options, &output.bars()).await?;
    output.emit(&tried, |tried| {
        let (messages, trial) = (thousands(tried.messages), tried.trial);
        format!("resent {messages} messages to {destination}, starting with {trial}")
    })
}

fn messages(args: &DeadSelection) -> Messages {
    match args.ids.is_empty() {
        true => Messages::Matching(matching(args)),
        false => Messages::Ids(args.ids.clone()),
    }
}

fn matching(args: &DeadSelection) -> Filter {
    let (now, mut filter) = (Utc::now(), filter(&args.filter));
    filter.since = args.since.map(|since| since.resolve(now));
    filter.until = args.until.map(|until| until.resolve(now));
    filter.expired = args.expired;
    filter
}

fn filter(args: &DeadFilter) -> Filter {
    let mut filter = Filter::default();
    filter.group = args.group.clone();
    filter.topic = args.topic.clone();
    filter.key = args.key.clone();
    filter.error = args.error.clone();
    filter.failed_between = between(&args.failed_between, Utc::now());
    filter
}

fn human_list(listed: &Listed) -> String {
    if listed.exceptions.is_empty() {
        return "none".to_owned();
    }
    let mut table = table([
        "DESTINATION",
        "SEQ",
        "ID",
        "STATE",
        "ATTEMPTS",
        "TOPIC",
        "KEY",
        "LAST ERROR",
    ]);
    for row in &listed.exceptions {
        table.add_row([
            row.destination.clone(),
            row.seq.to_string(),
            row.id.to_string(),
            row.state.to_string(),
            row.attempts.to_string(),
            row.topic.clone(),
            row.key.clone().unwrap_or_default(),
            row.last_error.clone().unwrap_or_default(),
        ]);
    }
    let next = listed
        .next
        .as_ref()
        .map_or_else(String::new, |row| format!("\nmore: --after {row}\n"));
    format!("{table}\n{next}")
}

fn human_message(shown: &Shown) -> String {
    let m = &shown.message;
    let mut text = format!(
        "id            {}\nseq           {}\ntopic         {}\nkey           {}\n\
         content type  {}\nenqueued      {}\n",
        m.id,
        m.seq,
        line(&m.topic),
        m.key.as_deref().map_or("(none)".to_owned(), line),
        line(&m.content_type),
        m.created_at.to_rfc3339(),
    );
    for (name, value) in &m.headers {
        text.push_str(&format!("header        {}: {}\n", line(name), line(value)));
    }
    for (destination, status) in &m.statuses {
        let failure = shown
            .failures
            .iter()
            .find(|f| f.destination == *destination);
        let why = failure.map_or_else(String::new, |f| {
            let error = line(f.last_error.as_deref().unwrap_or_default());
            format!(" after {} attempts: {error}", f.attempts)
        });
        text.push_str(&format!("at {destination:<11}{status}{why}\n"));
    }
    text.push_str(&format!("payload       {}\n", shown.payload));
    for edit in &shown.edits {
        let by = edit
            .by
            .as_deref()
            .map_or_else(String::new, |by| format!(" by {}", line(by)));
        let headers = serde_json::to_string(&edit.headers).unwrap_or_default();
        text.push_str(&format!(
            "\nedited for {} at {}{by}\nheaders       {headers}\npayload       {}\n",
            edit.destination,
            edit.at.to_rfc3339(),
            edit.payload
        ));
    }
    text
}
