//! `outbox dead edit`: edits dead or retrying messages with a patch or in an editor, and resends
//! them.

use std::path::Path;
use std::process::Command;

use outbox_core::Admin;
use outbox_operations::Error;
use outbox_operations::dead::edit::{self, Document, Draft, EditReport, Patch};
use outbox_operations::dead::repair;
use outbox_operations::repair::{Action, Options};
use serde::Serialize;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{confirm, matching, messages};
use crate::args::{DeadEdit, DeadSelection};
use crate::exit::{Exit, Problem};
use crate::input::read_text;
use crate::output::{Output, thousands};

pub(super) const ASKS: (&str, &str) = ("edit", "Edit and resend");

/// Runs a trial, or opens the editor.
pub(super) async fn run(
    args: &DeadEdit,
    admin: &dyn Admin,
    output: Output,
) -> Result<Exit, Problem> {
    match args.patch.as_deref().map(patch).transpose()? {
        Some(patch) => trial(args, patch, admin, output).await,
        None => print_result(&by_hand(&args.selection, admin, output).await?, output),
    }
}

/// The result of `--trial`.
#[derive(Serialize)]
struct Tried<'a> {
    destination: &'a str,
    action: &'static str,
    /// Edited: delivered or queued.
    messages: u64,
    delivered: u64,
}

async fn trial(
    args: &DeadEdit,
    patch: Patch,
    admin: &dyn Admin,
    output: Output,
) -> Result<Exit, Problem> {
    let (destination, filter) = (&args.selection.destination, matching(&args.selection)?);
    let edit = Action::Edit(patch);
    let plan = repair::plan(admin, destination, &filter, edit, &output.bars()).await?;
    confirm(ASKS, plan.preview().messages, &args.selection, output)?;
    let (mut options, never) = (Options::default(), CancellationToken::new());
    (options.try_first, options.timeout) = (true, args.patience.0);
    let result = plan
        .execute(admin, &options, &never, &output.bars())
        .await?;
    if let Some((id, last_error)) = result.failure {
        let mut problem = Problem::from(Error::FailedAgain {
            destination: destination.clone(),
            id: id.unwrap_or_default(),
            last_error,
        });
        let (done, left) = (thousands(result.done), thousands(result.untouched));
        problem.text += &format!(
            ". The trial stopped with {done} messages delivered and {left} not sent. Hint: this \
             message keeps its edit, and the next patch applies to that"
        );
        return Err(problem);
    }
    let tried = Tried {
        destination,
        action: "edit",
        messages: result.done + result.queued,
        delivered: result.done,
    };
    output.emit(&tried, |tried| {
        let (messages, delivered) = (thousands(tried.messages), thousands(tried.delivered));
        let queued = thousands(result.queued);
        format!(
            "edited {messages} messages at {destination}: {delivered} delivered, {queued} queued"
        )
    })?;
    Ok(Exit::Ok)
}

async fn by_hand(
    selection: &DeadSelection,
    admin: &dyn Admin,
    output: Output,
) -> Result<EditReport, Problem> {
    let destination = selection.destination.clone();
    let all = edit::select(admin, &destination, &messages(selection, &selection.ids)?).await?;
    if all.len() > 1 || output.json || selection.consent.dry_run {
        let text = format!(
            "edit {} messages at {destination:?}: the editor opens only one message, and not \
             with --json or --dry-run. Hint: pass --patch",
            thousands(all.len() as u64)
        );
        return Err(Problem::new(Exit::Config, text));
    }
    let [id] = all[..] else {
        return Err(Error::NothingToEdit { destination }.into());
    };
    confirm(ASKS, 1, selection, output)?;
    let draft = Draft::open(admin, &destination, id).await?;
    let edited = written(id, draft.document())?;
    Ok(draft.save(admin, edited).await?)
}

/// Parses a literal patch, or reads it from `@FILE`.
pub(super) fn patch(text: &str) -> Result<Patch, Problem> {
    let Some(path) = text.strip_prefix('@') else {
        return Ok(text.parse()?);
    };
    let unreadable = |e| Problem::new(Exit::Config, format!("read the patch: {e}"));
    Ok(read_text(Path::new(path)).map_err(unreadable)?.parse()?)
}

/// Has the user edit the message in an editor.
fn written(id: Uuid, before: &Document) -> Result<Document, Problem> {
    let failed = |error: std::io::Error| cannot(id, &error.to_string());
    let text = serde_json::to_string_pretty(before).unwrap_or_default();
    let folder = tempfile::tempdir().map_err(failed)?;
    let file = folder.path().join("message.json");
    std::fs::write(&file, text).map_err(failed)?;
    open_editor(&file).map_err(|problem| cannot(id, &problem))?;
    let text = read_text(&file).map_err(|problem| cannot(id, &problem))?;
    serde_json::from_str(&text).map_err(|e| cannot(id, &e.to_string()))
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

fn cannot(id: Uuid, problem: &str) -> Problem {
    let problem = problem.to_owned();
    Error::Uneditable { id, problem }.into()
}

pub(super) fn print_result(edited: &EditReport, output: Output) -> Result<Exit, Problem> {
    output.emit(edited, |edited| {
        let messages = thousands(edited.messages);
        let example = edited
            .example
            .as_ref()
            .and_then(|e| serde_json::to_string_pretty(e).ok());
        let waiting = match edited.waiting {
            0 => String::new(),
            waiting => format!(
                "; skipped {} that were already edited and are waiting for the relay",
                thousands(waiting)
            ),
        };
        match (edited.dry_run, example) {
            (true, Some(example)) => {
                format!(
                    "{messages} messages would be edited{waiting}; the first becomes\n{example}"
                )
            }
            _ => format!(
                "edited {messages} messages and queued them for resend to {}{waiting}",
                edited.destination
            ),
        }
    })?;
    Ok(Exit::Ok)
}
