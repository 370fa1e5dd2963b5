//! `outbox erase`: removes a subject's data from the store and from consumers' inboxes.

use std::fmt::Write;
use std::path::Path;

use outbox_core::{Erased, Subjects};
use outbox_operations::erase::{self, Report};

use super::{admin, ask};
use crate::args;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::input::ids::{IdColumns, Ids};
use crate::input::{Charset, keys};
use crate::output::{Output, table, thousands};
use crate::redact::redact_url;
use crate::store::InboxAddress;

/// Most keys or IDs in one file. They are passed to the store in one statement.
const FILE_SUBJECTS_MAX: usize = 100_000;

/// Runs the command.
pub async fn run(args: &args::Erase, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let mut plan = erase::plan(subjects(args)?)?;
    let args::Consent { yes, dry_run } = args.consent;
    if !yes && !dry_run {
        ask::somebody("erase", output)?;
    }
    let admin = admin(settings).await?;
    for url in &args.inbox {
        let address = InboxAddress::new(url, args.inbox_schema.as_ref(), settings);
        plan = plan.with_inbox(redact_url(url), address.open().await?);
    }
    if !yes && !dry_run {
        let preview = human(&plan.preview(&*admin).await?);
        let question = format!("{preview}\n\nErase this permanently?");
        ask::confirm("erase", &question, output)?;
    }
    let report = match dry_run {
        true => plan.preview(&*admin).await?,
        false => plan.execute(&*admin).await?,
    };
    output.emit(&report, human)?;
    Ok(Exit::Ok)
}

fn subjects(args: &args::Erase) -> Result<Subjects, Problem> {
    let usage = |text: &str| Problem::new(Exit::Usage, format!("erase: {text}"));
    let is_stdin = |path: &Option<std::path::PathBuf>| path.as_deref() == Some(Path::new("-"));
    if is_stdin(&args.keys_file) && is_stdin(&args.ids_file) {
        return Err(usage(
            "--keys and --ids cannot both read stdin. Hint: pass a file for one of them",
        ));
    }
    let mut subjects = Subjects::default();
    (subjects.keys, subjects.ids) = (args.key.clone(), args.ids.clone());
    subjects.topics = args.topic.iter().map(ToString::to_string).collect();
    for header in &args.header {
        let (name, value) = header.split_once('=').ok_or_else(|| {
            usage("a --header has no value. Hint: write it as NAME=VALUE, such as user-id=42")
        })?;
        let values = subjects.headers.entry(name.to_owned()).or_default();
        values.push(value.to_owned());
    }
    if let Some(path) = &args.keys_file {
        let (charset, column) = (
            args.encoding.unwrap_or(Charset::Unicode),
            args.key_column.as_deref(),
        );
        let keys = keys::read(path, charset, column, FILE_SUBJECTS_MAX);
        subjects.keys.extend(keys.map_err(|error| {
            let text = format!("read the keys in {}: {error}", path.display());
            Problem::new(Exit::Input, text)
        })?);
    }
    if let Some(path) = &args.ids_file {
        let invalid = |text| Problem::new(Exit::Input, format!("read the IDs in {text}"));
        let ids = read_ids(path, args.id_column.clone()).map_err(invalid)?;
        subjects.ids.extend(ids);
    }
    Ok(subjects)
}

fn read_ids(path: &Path, column: Option<String>) -> Result<Vec<uuid::Uuid>, String> {
    let columns = IdColumns {
        id: column,
        time: None,
    };
    let (mut file, mut ids) = (Ids::open(path, &columns)?, Vec::new());
    loop {
        let page = file.read()?;
        if page.is_empty() {
            return Ok(ids);
        }
        ids.extend(page.iter().map(|sighting| sighting.id));
        if ids.len() > FILE_SUBJECTS_MAX {
            let path = path.display();
            return Err(format!(
                "{path}: more than {FILE_SUBJECTS_MAX} IDs, the limit. Hint: split it"
            ));
        }
    }
}

fn human(report: &Report) -> String {
    let erased = &report.erased;
    let mut counts = table([
        if report.dry_run {
            "WOULD ERASE"
        } else {
            "ERASED"
        },
        "COUNT",
    ]);
    for (what, count) in [
        ("messages", erased.messages),
        ("of those, unsent (discarded)", erased.unsent),
        ("edited copies", erased.edits),
        ("timers", erased.timers),
        ("prepared messages", erased.prepared),
        ("dead letters and deferred messages", erased.dead_letters),
    ] {
        counts.add_row([what.to_owned(), thousands(count)]);
    }
    for inbox in &report.inboxes {
        let what = format!("the same in {}", inbox.inbox);
        counts.add_row([what, thousands(inbox.dead_letters)]);
    }
    let is_empty =
        *erased == Erased::default() && report.inboxes.iter().all(|i| i.dead_letters == 0);
    let none = match is_empty {
        true => "\n\nNothing matches. Keys and header values must be exact, including their case.",
        false => "",
    };
    let mut text = format!("{counts}{none}\n\nAn erasure does not reach:");
    for one in &report.unreachable {
        let _ = write!(text, "\n- {}: {}.", one.place.replace('_', " "), one.text);
    }
    text
}
