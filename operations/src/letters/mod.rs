//! `outbox dead letters` and `outbox dead letter`: records that a consumer gave up.
//!
//! They are in the inbox, which is in the consumer's own database: `--store` names that.

mod redrive;
mod wanted;

use std::ops::ControlFlow;
use std::sync::Arc;

use outbox_core::{DeadLetter, DeadLetterContent, InboxAdmin};
use serde::Serialize;
use serde_json::{Value, json};

use super::ask;
use super::dead::groups::{Counter, Failure, Place, human as human_groups};
use super::dead::payload;
use crate::args::{LetterSelection, Letters, LettersList};
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::output::{Output, line, table, thousands};
use crate::store::backend;
use wanted::{Wanted, selected};

#[derive(Debug, Serialize)]
struct Listed {
    letters: Vec<DeadLetter>,
    /// Give it to --after for the next page; null at the end.
    next: Option<i64>,
}

#[derive(Debug, Serialize)]
struct Shown {
    #[serde(flatten)]
    letter: DeadLetter,
    /// JSON as it is, other text as a string, bytes as `{"hex": "…"}`; null when there is none.
    key: Option<Value>,
    content_type: Option<String>,
    headers: Value,
    /// As `key`.
    payload: Value,
}

/// Runs one of the sub-commands.
pub async fn run(letters: &Letters, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    match letters {
        Letters::List(args) if args.groups => groups(args, settings, output).await,
        Letters::List(args) => list(args, settings, output).await,
        Letters::Show { id } => show(*id, settings, output).await,
        Letters::Redrive(args) => redrive::run(args, settings, output).await,
        Letters::Forget(args) => forget(args, settings, output).await,
    }
}

/// What would be done.
#[derive(Debug, Serialize)]
struct Planned {
    letters: usize,
    dry_run: bool,
}

impl Planned {
    fn tell(letters: usize, what: &str, output: Output) -> Result<Exit, Problem> {
        let planned = Self {
            letters,
            dry_run: true,
        };
        let count = thousands(letters as u64);
        output.emit(&planned, |_| {
            format!("{count} dead letters would be {what}")
        })?;
        Ok(Exit::Ok)
    }
}

#[derive(Debug, Serialize)]
struct Forgotten<'a> {
    forgotten: &'a [i64],
}

async fn forget(
    args: &LetterSelection,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let inbox = open(&settings.store).await?;
    let ids = selected(args, false, &*inbox).await?;
    if args.consent.dry_run {
        return Planned::tell(ids.len(), "forgotten", output);
    }
    if args.ids.is_empty() && !args.consent.yes {
        let count = thousands(ids.len() as u64);
        let doing = format!("forget {count} dead letters");
        let question = format!("Forget {count} dead letters, with what they say, for good?");
        ask::confirm(&doing, &question, output)?;
    }
    for id in &ids {
        inbox.remove_dead_letter(*id).await?;
    }
    output.emit(&Forgotten { forgotten: &ids }, |f| {
        let count = thousands(f.forgotten.len() as u64);
        format!("{count} dead letters are forgotten")
    })?;
    Ok(Exit::Ok)
}

async fn list(args: &LettersList, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let inbox = open(&settings.store).await?;
    let (limit, mut letters) = (args.limit as usize, Vec::new());
    let take = |letter| {
        letters.push(letter);
        match letters.len() < limit {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    };
    let wanted = Wanted::new(&args.filter, args.all)?;
    wanted.each(&*inbox, args.after, take).await?;
    let full = letters.len() == limit;
    let next = letters.last().filter(|_| full).map(|letter| letter.id);
    output.emit(&Listed { letters, next }, human_list)?;
    Ok(Exit::Ok)
}

async fn groups(args: &LettersList, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let inbox = open(&settings.store).await?;
    let mut counter = Counter::default();
    let take = |letter: DeadLetter| {
        counter.count(Failure {
            place: Place::Consumer(letter.consumer),
            topic: letter.topic,
            error: letter.error,
            at: Some(letter.dead_at),
            id: json!(letter.id),
        });
        ControlFlow::Continue(())
    };
    let wanted = Wanted::new(&args.filter, args.all)?;
    wanted.each(&*inbox, 0, take).await?;
    let act = "`outbox dead redrive --group GROUP --broker URL` puts those of one back";
    output.emit(&counter.grouped(), |grouped| human_groups(grouped, act))?;
    Ok(Exit::Ok)
}

async fn show(id: i64, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let content = content(&*open(&settings.store).await?, id).await?;
    output.emit(&Shown::from(content), human_letter)?;
    Ok(Exit::Ok)
}

/// One letter with what it says.
async fn content(inbox: &dyn InboxAdmin, id: i64) -> Result<DeadLetterContent, Problem> {
    inbox.dead_letter_content(id).await?.ok_or_else(|| {
        let text =
            format!("find dead letter {id}: `outbox dead letters --all` shows what there is");
        Problem::new(Exit::NotFound, text)
    })
}

async fn open(settings: &StoreSettings) -> Result<Arc<dyn InboxAdmin>, Problem> {
    backend(settings)?.inbox().await
}

impl From<DeadLetterContent> for Shown {
    fn from(content: DeadLetterContent) -> Self {
        Self {
            letter: content.letter,
            key: content.key.as_deref().map(payload),
            content_type: content.content_type,
            headers: serde_json::from_str(&content.headers).unwrap_or_default(),
            payload: payload(&content.payload),
        }
    }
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
