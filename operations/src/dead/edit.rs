//! `outbox dead edit`: mends what is wrong in dead messages, and sends them again. The messages themselves stay as they are.

use std::path::Path;
use std::process::Command;

use indicatif::ProgressBar;
use outbox_core::{Admin, Edit, Headers, MessageDetail};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::patch::{Step, patch};
use super::wanted::picked;
use super::{ask, payload};
use crate::args::DeadEdit;
use crate::exit::{Exit, Problem};
use crate::output::{Output, Unit, thousands};

/// Messages that are edited in one transaction …
const BATCH_MESSAGES: usize = 200;
/// … and about so many bytes of payload.
const BATCH_BYTES: usize = 8 * 1024 * 1024;

/// A message as one sees and changes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    /// As `outbox dead show` shows it.
    payload: Value,
    headers: Headers,
}

#[derive(Debug, Serialize)]
struct Said {
    destination: String,
    action: &'static str,
    /// How many were edited, and are sent again.
    messages: u64,
    /// How many were so before, and still wait for the relay: they are left as they are.
    waiting: u64,
    /// What the first of them became.
    #[serde(skip_serializing_if = "Option::is_none")]
    example: Option<Document>,
    /// Nothing was edited.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
}

/// Runs the command.
pub(super) async fn run(
    args: &DeadEdit,
    admin: &dyn Admin,
    output: Output,
) -> Result<Exit, Problem> {
    let selection = &args.selection;
    let steps = args.patch.as_deref().map(steps).transpose()?;
    let all = match selection.ids.is_empty() {
        true => picked(selection, admin, |row| row.id).await?,
        false => selection.ids.clone(),
    };
    let destination = &selection.destination;
    if steps.is_none() && (all.len() > 1 || output.json || selection.consent.dry_run) {
        let text = format!(
            "edit {} messages at {destination:?}: say what to change with --patch",
            thousands(all.len() as u64)
        );
        return Err(Problem::new(Exit::Config, text));
    }
    let mut said = Said {
        destination: destination.clone(),
        action: "edit",
        messages: 0,
        waiting: 0,
        example: None,
        dry_run: selection.consent.dry_run,
    };
    let all = match &steps {
        Some(steps) => patchable(all, steps, admin, output, &mut said).await?,
        None => all,
    };
    said.messages = all.len() as u64;
    if !said.dry_run && !all.is_empty() {
        if selection.ids.is_empty() && !selection.consent.yes {
            let count = thousands(said.messages);
            let doing = format!("edit {count} messages at {destination:?}");
            let question =
                format!("Edit {count} messages at {destination:?}, and send them again?");
            ask::confirm(&doing, &question, output)?;
        }
        let bar = output.progress(said.messages, "edited", Unit::Count);
        said.messages = edit(&all, destination, steps.as_deref(), admin, &bar).await?;
        bar.finish_and_clear();
    }
    if said.messages + said.waiting == 0 {
        let text = format!("edit messages at {destination:?}: no dead message matches");
        return Err(Problem::new(Exit::NotFound, text));
    }
    tell(&said, output)
}

/// Those of `all` that are to be patched. What cannot be is found before anything is changed; and who repeats a command that was
/// broken off does not patch twice what it had come to.
async fn patchable(
    all: Vec<Uuid>,
    steps: &[Step],
    admin: &dyn Admin,
    output: Output,
    said: &mut Said,
) -> Result<Vec<Uuid>, Problem> {
    let bar = output.progress(all.len() as u64, "looked at", Unit::Count);
    let mut patchable = Vec::new();
    for id in all {
        let message = message(admin, id).await?;
        let mut edits = message.edits.iter();
        if edits.any(|edited| edited.destination == said.destination && edited.waits) {
            said.waiting += 1;
        } else {
            let edited = change(&message, &said.destination, Some(steps))?;
            said.example.get_or_insert(edited);
            patchable.push(id);
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(patchable)
}

/// Edits those that are still dead, part by part; answers how many they were.
async fn edit(
    all: &[Uuid],
    destination: &str,
    steps: Option<&[Step]>,
    admin: &dyn Admin,
    bar: &ProgressBar,
) -> Result<u64, Problem> {
    let (mut edited, mut batch, mut bytes) = (0, Vec::new(), 0);
    for id in all {
        let message = message(admin, *id).await?;
        let document = change(&message, destination, steps)?;
        let edit = Edit {
            seq: message.seq,
            payload: bytes_of(&document.payload, &message).into(),
            headers: document.headers,
        };
        bytes += edit.payload.len();
        batch.push(edit);
        if batch.len() == BATCH_MESSAGES || bytes > BATCH_BYTES {
            edited += admin.edit(destination, &std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
        bar.inc(1);
    }
    Ok(edited + admin.edit(destination, &batch).await?)
}

/// What becomes of a message: by a patch, or in an editor.
fn change(
    message: &MessageDetail,
    destination: &str,
    steps: Option<&[Step]>,
) -> Result<Document, Problem> {
    let before = Document::of(message, destination)?;
    match steps {
        Some(steps) => patched(message.id, &before, steps),
        None => written(message.id, before),
    }
}

fn tell(said: &Said, output: Output) -> Result<Exit, Problem> {
    output.emit(said, |said| {
        let messages = thousands(said.messages);
        let example = said
            .example
            .as_ref()
            .and_then(|e| serde_json::to_string_pretty(e).ok());
        let waiting = match said.waiting {
            0 => String::new(),
            waiting => format!(
                "; {} were edited before, and wait for the relay",
                thousands(waiting)
            ),
        };
        match (said.dry_run, example) {
            (true, Some(example)) => {
                format!(
                    "{messages} messages would be edited{waiting}; the first becomes\n{example}"
                )
            }
            _ => format!(
                "{messages} messages are edited, and sent to {} again{waiting}",
                said.destination
            ),
        }
    })?;
    Ok(Exit::Ok)
}

/// A patch as it is, or from `@FILE`.
fn steps(text: &str) -> Result<Vec<Step>, Problem> {
    let wrong = |problem: String| Problem::new(Exit::Config, format!("read the patch: {problem}"));
    let text = match text.strip_prefix('@') {
        Some(path) => std::fs::read_to_string(path).map_err(|e| wrong(format!("{path}: {e}")))?,
        None => text.to_owned(),
    };
    serde_json::from_str(&text).map_err(|error| {
        wrong(format!(
            "{error}. It is a list of steps, as [{{\"op\":\"replace\",\"path\":\"/payload/amount\",\"value\":5}}]"
        ))
    })
}

async fn message(admin: &dyn Admin, id: Uuid) -> Result<MessageDetail, Problem> {
    let message = admin.message(id).await?;
    message.ok_or_else(|| cannot(id, "it does not exist, or is past its retention"))
}

fn cannot(id: Uuid, problem: &str) -> Problem {
    Problem::new(Exit::Input, format!("edit message {id}: {problem}"))
}

impl Document {
    /// As the destination would be sent it now.
    fn of(message: &MessageDetail, destination: &str) -> Result<Self, Problem> {
        let mut edits = message.edits.iter();
        let edited = edits.find(|edited| edited.destination == destination);
        let (bytes, headers) = match edited {
            Some(edited) => (&edited.payload, &edited.headers),
            None => (&message.payload, &message.headers),
        };
        if let Some(number) = inexact(bytes) {
            let text = format!(
                "its payload has the number {number}, which an edit would round. Cure: enqueue a message that is right, and \
                 discard this one"
            );
            return Err(cannot(message.id, &text));
        }
        Ok(Self {
            payload: payload(bytes),
            headers: headers.clone(),
        })
    }
}

fn patched(id: Uuid, before: &Document, steps: &[Step]) -> Result<Document, Problem> {
    let read = |error: serde_json::Error| cannot(id, &error.to_string());
    let mut document = serde_json::to_value(before).map_err(read)?;
    patch(&mut document, steps).map_err(|problem| cannot(id, &problem))?;
    serde_json::from_value(document).map_err(read)
}

/// What a person makes of it.
fn written(id: Uuid, before: Document) -> Result<Document, Problem> {
    let failed = |error: std::io::Error| cannot(id, &error.to_string());
    let text = serde_json::to_string_pretty(&before).unwrap_or_default();
    let folder = tempfile::tempdir().map_err(failed)?;
    let file = folder.path().join("message.json");
    std::fs::write(&file, text).map_err(failed)?;
    open_editor(&file).map_err(|problem| cannot(id, &problem))?;
    let text = std::fs::read_to_string(&file).map_err(failed)?;
    let after = serde_json::from_str(&text).map_err(|e| cannot(id, &e.to_string()))?;
    match before == after {
        true => Err(cannot(id, "nothing was changed")),
        false => Ok(after),
    }
}

/// The editor may have arguments of its own, as `code --wait`.
fn open_editor(file: &Path) -> Result<(), String> {
    let named = ["VISUAL", "EDITOR"]
        .iter()
        .find_map(|name| std::env::var(name).ok());
    let editor = named.unwrap_or_else(|| "vi".to_owned());
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(file);
    match shell.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{editor} ended with {status}")),
        Err(error) => Err(format!("{editor}: {error}")),
    }
}

/// As the message had it: text that was no JSON stays text, and bytes are bytes again.
fn bytes_of(edited: &Value, message: &MessageDetail) -> Vec<u8> {
    let was_json = serde_json::from_slice::<Value>(&message.payload).is_ok();
    match edited {
        Value::String(text) if !was_json => text.clone().into_bytes(),
        Value::Object(object) if !was_json => match object.get("hex").and_then(Value::as_str) {
            Some(hex) => from_hex(hex).unwrap_or_else(|| edited.to_string().into_bytes()),
            None => edited.to_string().into_bytes(),
        },
        edited => edited.to_string().into_bytes(),
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes().chunks(2);
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    (text.len().is_multiple_of(2)).then(|| digits.map(byte).collect())?
}

/// A number of a JSON text that is not the same once it was read.
fn inexact(json: &[u8]) -> Option<String> {
    serde_json::from_slice::<Value>(json).ok()?;
    let text = std::str::from_utf8(json).ok()?;
    let (mut number, mut is_text, mut is_escaped) = (String::new(), false, false);
    for c in text.chars().chain([' ']) {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_text = !is_text,
            '0'..='9' | '-' | '+' | '.' | 'e' | 'E' if !is_text => {
                number.push(c);
                continue;
            }
            _ => {}
        }
        let digits = number.chars().filter(char::is_ascii_digit).count();
        let is_whole = number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok();
        if digits > 15 && !is_whole {
            return Some(number);
        }
        number.clear();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_would_be_rounded_is_found() {
        for (json, found) in [
            (
                r#"{"id":12345678901234567890123,"a":1}"#,
                Some("12345678901234567890123"),
            ),
            (r#"[0.12345678901234567]"#, Some("0.12345678901234567")),
            (
                r#"{"id":18446744073709551615,"text":"12345678901234567890123 \" 1"}"#,
                None,
            ),
            ("plain 12345678901234567890123", None),
        ] {
            assert_eq!(inexact(json.as_bytes()).as_deref(), found, "{json}");
        }
    }

    #[test]
    fn bytes_are_what_their_digits_say() {
        assert_eq!(from_hex("ff00"), Some(vec![255, 0]));
        assert_eq!(from_hex("f"), None);
        assert_eq!(from_hex("zz"), None);
    }
}
