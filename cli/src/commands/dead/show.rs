//! `outbox dead list`, `groups` and `show`.

use chrono::SecondsFormat;
use outbox_core::{DeliveryState, ExceptionFilter, ExceptionRow};
use outbox_operations::dead::{self, Grouped, Listed, Shown};
use serde::Serialize;
use uuid::Uuid;

use super::{filter, retrying};
use crate::args::{DeadGroups, DeadList};
use crate::commands::lifecycle::{self, notes};
use crate::commands::{Opened, groups, hints};
use crate::exit::{Exit, Problem};
use crate::output::{line, table};

/// Retrying messages that a list of dead ones shows unasked.
const RETRYING_SHOWN: usize = 20;

const NONE_HERE: &str = "no message matches at a destination";

pub(super) async fn list(args: &DeadList, opened: Opened<'_>) -> Result<Exit, Problem> {
    let (settings, admin, output) = (opened.settings, opened.admin, opened.output);
    let dead = Some(DeliveryState::Dead);
    let mut filter = ExceptionFilter {
        destination: args.destination.clone(),
        state: args.state.map_or(dead, |state| state.delivery()),
        after: args.after.clone(),
        limit: args.limit as usize,
    };
    let mut listed = dead::list(admin, &filter).await?;
    let (is_empty, mut note) = (listed.exceptions.is_empty(), None);
    let adds_retrying = args.state.is_none() && args.after.is_none();
    let omits_retrying = filter.state.is_some_and(|s| s != DeliveryState::Retrying);
    if !output.json && (adds_retrying || (is_empty && omits_retrying)) {
        let count = retrying::count(admin, args.destination.as_deref()).await?;
        note = retrying::summary(&count).map(|summary| {
            let hint = "Hint: `outbox dead list --state retrying` lists them, and `outbox dead \
                        groups` shows their causes";
            format!("{summary}. {}", hints::usable(hint, settings))
        });
    }
    if adds_retrying && note.is_some() {
        filter.state = Some(DeliveryState::Retrying);
        filter.limit = filter.limit.min(RETRYING_SHOWN);
        let retrying = dead::list(admin, &filter).await?;
        listed.exceptions.extend(retrying.exceptions);
    }
    let others = notes::at_consumers(opened.into(), args.destination.as_deref()).await;
    output.emit(&listed, |listed| {
        let text = match &note {
            Some(note) => format!("{}\n{note}", human_list(listed).trim_end()),
            None => human_list(listed),
        };
        notes::with_others(text, &others, NONE_HERE)
    })?;
    if is_empty && note.is_none() && others.is_empty() {
        let hint = "Hint: `outbox dead letters` lists what consumers have dead-lettered";
        output.note(&hints::usable(hint, settings));
    }
    Ok(Exit::Ok)
}

#[derive(Serialize)]
struct Causes {
    #[serde(flatten)]
    selected: Grouped,
    /// Unless a state was asked for. They are apart, so that no script takes them for dead.
    #[serde(skip_serializing_if = "Option::is_none")]
    retrying: Option<Grouped>,
}

pub(super) async fn groups(args: &DeadGroups, opened: Opened<'_>) -> Result<Exit, Problem> {
    let (settings, admin, output) = (opened.settings, opened.admin, opened.output);
    let destination = args.destination.as_deref();
    let mut filter = filter(&args.filter, args.state)?;
    let mut causes = Causes {
        selected: dead::groups(admin, destination, &filter).await?,
        retrying: None,
    };
    if args.state.is_none() && !filter.is_retrying() {
        filter.retrying = true;
        causes.retrying = Some(dead::groups(admin, destination, &filter).await?);
    }
    let all = Vec::from_iter(std::iter::once(&causes.selected).chain(&causes.retrying));
    let is_empty = all.iter().all(|grouped| grouped.messages() == 0);
    let mut hint = String::new();
    if causes.selected.groups.iter().any(is_dead) {
        hint.push_str(
            "Hint: resend one group with `outbox dead resend -d DESTINATION --group GROUP`\n",
        );
    }
    if !all.iter().flat_map(|one| &one.groups).all(is_dead) {
        hint.push_str(
            "Hint: retry one group now with `outbox dead retry -d DESTINATION --group GROUP`. \
             `dead edit` and `dead discard` take --group too\n",
        );
    }
    let mut text = groups::human(&all, hints::usable(&hint, settings).trim_end());
    if !output.json && is_empty {
        let count = retrying::count(admin, destination).await?;
        if let Some(summary) = retrying::summary(&count) {
            let hint = hints::usable("Hint: `outbox dead groups` shows their causes", settings);
            text = format!("no message matches, but {summary}. {hint}");
        }
    }
    let others = notes::at_consumers(opened.into(), destination).await;
    output.emit(&causes, |_| notes::with_others(text, &others, NONE_HERE))?;
    if others.is_empty() && is_empty {
        let hint = "Hint: `outbox dead letters --groups` shows what consumers have dead-lettered";
        output.note(&hints::usable(hint, settings));
    }
    Ok(Exit::Ok)
}

fn is_dead(group: &dead::Group) -> bool {
    group.state == Some(DeliveryState::Dead)
}

pub(super) async fn message(id: Uuid, opened: Opened<'_>) -> Result<Exit, Problem> {
    let (shown, output) = (dead::show(opened.admin, id).await?, opened.output);
    let consumers = match output.json {
        true => String::new(),
        false => Box::pin(lifecycle::show::at_consumers(id, opened.into())).await,
    };
    output.emit(&shown, |shown| {
        envelope(shown) + &states(shown) + &content(shown) + &consumers
    })?;
    Ok(Exit::Ok)
}

/// Returns what follows the state of a message that has this record.
fn why(record: &ExceptionRow) -> String {
    let error = line(record.last_error.as_deref().unwrap_or_default());
    let next = record.next_attempt.map_or_else(String::new, |at| {
        let at = at.to_rfc3339_opts(SecondsFormat::Secs, true);
        format!(", next at {at}")
    });
    match (record.state, record.attempts) {
        (DeliveryState::Retrying, 0) if record.is_untried() => {
            format!("{next}: not rejected; it waits for its target")
        }
        (DeliveryState::Retrying, 0) => format!(" (held: no attempts used){next}: {error}"),
        (_, attempts) => format!(" after {attempts} attempts{next}: {error}"),
    }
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

pub fn envelope(shown: &Shown) -> String {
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
    text
}

fn states(shown: &Shown) -> String {
    let mut text = String::new();
    for (destination, status) in &shown.message.statuses {
        let failure = shown
            .failures
            .iter()
            .find(|f| f.destination == *destination);
        let why = failure.map_or_else(String::new, why);
        text.push_str(&format!("at {destination:<11}{status}{why}\n"));
    }
    text
}

pub fn content(shown: &Shown) -> String {
    let mut text = format!("payload       {}\n", shown.payload);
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
