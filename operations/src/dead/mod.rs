//! `outbox dead`: messages that did not go through.

pub(super) mod cause;
mod edit;
pub(super) mod groups;
mod patch;
mod trial;
pub(super) mod wanted;

use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, Edited, ExceptionCursor, ExceptionFilter, ExceptionRow, Headers, MessageDetail,
    RequestAction, Selection,
};
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use super::{Requested, ask, unknown};
use crate::args::{DeadList, DeadMessages, DeadSelection};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, line, table, thousands};

/// Runs one of the sub-commands.
pub async fn run(
    dead: &DeadMessages,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let (args, action) = match dead {
        DeadMessages::List(args) => return list(args, admin, output).await,
        DeadMessages::Show { id } => return show(*id, admin, output).await,
        DeadMessages::Groups(args) => return groups::run(args, admin, output).await,
        DeadMessages::Edit(args) => return edit::run(args, admin, output).await,
        DeadMessages::Resend(args) if args.trial => {
            return trial::run(args, admin, settings, output).await;
        }
        DeadMessages::Resend(args) => (&args.selection, RequestAction::Resend),
        DeadMessages::Discard(args) => (args, RequestAction::Discard),
        DeadMessages::Unblock(args) => (args, RequestAction::Unblock),
    };
    let destination = &args.destination;
    let selection = selection(args, action, admin).await?;
    let unknown = unknown(admin, destination, &selection).await?;
    let asks = args.ids.is_empty() && action == RequestAction::Discard && !args.consent.yes;
    if asks || args.consent.dry_run {
        let count = admin.count(destination, &selection).await?;
        let mut requested = Requested::new(destination, action, count)?;
        if args.consent.dry_run {
            requested.dry_run = true;
            requested.unknown = unknown;
            return requested.tell(output);
        }
        let count = thousands(count);
        let doing = format!("discard {count} messages at {destination:?}");
        let question = format!("Give up {count} messages at {destination:?} for good?");
        ask::confirm(&doing, &question, output)?;
    }
    let messages = admin.request(destination, action, &selection).await?;
    let mut requested = Requested::new(destination, action, messages)?;
    requested.unknown = unknown;
    requested.tell(output)
}

async fn selection(
    args: &DeadSelection,
    action: RequestAction,
    admin: &dyn Admin,
) -> Result<Selection, Problem> {
    let now = Utc::now();
    // Nobody gives up what dies while he is asked about the others.
    let is_fixed = !args.filter.is_empty() || action == RequestAction::Discard;
    Ok(match (args.ids.is_empty(), is_fixed) {
        (false, _) if action == RequestAction::Resend => Selection::Ids(args.ids.clone()),
        // To be sent again is all that can happen to what was sent.
        (false, _) => Selection::Open(args.ids.clone()),
        (true, true) => Selection::Still(wanted::picked(args, admin, |row| row.seq).await?),
        (true, false) => Selection::Dead {
            since: args.since.map(|t| t.resolve(now)),
            until: args.until.map(|t| t.resolve(now)),
            expired: args.expired,
        },
    })
}

#[derive(Debug, Serialize)]
struct Listed {
    exceptions: Vec<ExceptionRow>,
    /// Give it to --after for the next page; null at the end.
    next: Option<ExceptionCursor>,
}

async fn list(args: &DeadList, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    let limit = args.limit as usize;
    let (mut exceptions, mut next) = (Vec::new(), args.after.clone());
    // A store answers a page of its own size.
    while exceptions.len() < limit {
        let filter = ExceptionFilter {
            destination: args.destination.clone(),
            state: args.state.delivery(),
            after: next,
            limit: limit - exceptions.len(),
        };
        let page = admin.exceptions(&filter).await?;
        exceptions.extend(page.rows);
        next = page.next;
        if next.is_none() {
            break;
        }
    }
    output.emit(&Listed { exceptions, next }, human_list)?;
    Ok(Exit::Ok)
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

#[derive(Debug, Serialize)]
struct Shown {
    #[serde(flatten)]
    message: MessageDetail,
    /// JSON as it is, other text as a string, bytes as `{"hex": "…"}`.
    payload: Value,
    /// Where it has not gone through, how often it was tried, and why.
    failures: Vec<ExceptionRow>,
    /// What destinations are sent in its place.
    edits: Vec<ShownEdit>,
}

#[derive(Debug, Serialize)]
struct ShownEdit {
    destination: String,
    at: DateTime<Utc>,
    by: Option<String>,
    /// As that of the message.
    payload: Value,
    headers: Headers,
}

impl From<Edited> for ShownEdit {
    fn from(edited: Edited) -> Self {
        Self {
            destination: edited.destination,
            at: edited.at,
            by: edited.by,
            payload: payload(&edited.payload),
            headers: edited.headers,
        }
    }
}

async fn show(id: Uuid, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    let mut message = admin.message(id).await?.ok_or_else(|| {
        let text = format!("find message {id}: it does not exist, or is past its retention");
        Problem::new(Exit::NotFound, text)
    })?;
    let payload = payload(&message.payload);
    let edits = std::mem::take(&mut message.edits);
    let edits = edits.into_iter().map(ShownEdit::from).collect();
    let shown = Shown {
        failures: failures(&message, admin).await?,
        message,
        payload,
        edits,
    };
    output.emit(&shown, human_message)?;
    Ok(Exit::Ok)
}

/// What destinations hold against a message.
async fn failures(
    message: &MessageDetail,
    admin: &dyn Admin,
) -> Result<Vec<ExceptionRow>, Problem> {
    let mut failures = Vec::new();
    for (destination, _) in &message.statuses {
        let before = ExceptionCursor {
            seq: message.seq - 1,
            destination: None,
        };
        let filter = ExceptionFilter {
            destination: Some(destination.clone()),
            state: None,
            after: Some(before),
            limit: 1,
        };
        let rows = admin.exceptions(&filter).await?.rows.into_iter();
        failures.extend(rows.filter(|row| row.seq == message.seq));
    }
    Ok(failures)
}

pub(super) fn payload(bytes: &[u8]) -> Value {
    if let Ok(json) = serde_json::from_slice(bytes) {
        return json;
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => Value::String(text.to_owned()),
        Err(_) => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            serde_json::json!({ "hex": hex })
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_shown_as_what_it_is() {
        assert_eq!(payload(b"{\"a\":1}"), serde_json::json!({"a": 1}));
        assert_eq!(payload(b"plain"), Value::String("plain".to_owned()));
        assert_eq!(payload(b"\xff\x00"), serde_json::json!({"hex": "ff00"}));
    }
}
