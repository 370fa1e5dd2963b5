//! Shows what an erasure has understood, what it removes, and what stays.

use std::fmt::Write;

use outbox_core::Subject;
use outbox_operations::erase::Report;
use outbox_operations::text::count;
use serde::Serialize;
use uuid::Uuid;

use super::inboxes::NO_URL;
use super::request::{Request, Source};
use crate::args;
use crate::exit::Exit;
use crate::input::quoted;
use crate::output::{table, thousands};

/// Subjects without a match that the text lists. The JSON has all.
const UNMATCHED_SHOWN: usize = 10;

const EXACT: &str = "keys and header values must be exact, including their case. A spreadsheet can \
     change numbers, such as 007 to 7";
const FORMATTED: &str = "a key looks like a number that a spreadsheet has formatted. Keys are text, \
     so 7.0 is not 7, and 1,000 and 1E+03 are not 1000. Export the column as text";
const COLUMN: &str = "if the list has a header or a JSON field, pass it as --key-column";

/// What `--json` prints.
#[derive(Serialize)]
pub struct Shown {
    #[serde(flatten)]
    report: Report,
    subjects: Vec<Source>,
    topics: Vec<String>,
    unmatched: Unmatched,
}

/// The subjects that matched nothing.
#[derive(Default, Serialize)]
struct Unmatched {
    keys: Vec<String>,
    /// As `NAME=VALUE`.
    headers: Vec<String>,
    ids: Vec<Uuid>,
}

impl Shown {
    pub fn new(request: &Request, report: Report) -> Self {
        let mut unmatched = Unmatched::default();
        for subject in request.unmatched(|subject| report.has_matched(subject)) {
            match subject {
                Subject::Key(key) => unmatched.keys.push(key),
                Subject::Header(name, value) => unmatched.headers.push(format!("{name}={value}")),
                Subject::Id(id) => unmatched.ids.push(id),
                _ => {}
            }
        }
        // The result may be kept as a record, so it does not repeat what the user has typed.
        let mut subjects = request.sources.clone();
        for source in &mut subjects {
            if source.file.is_none() && !report.dry_run {
                source.sample.clear();
            }
        }
        Self {
            report,
            subjects,
            topics: request.subjects.topics.clone(),
            unmatched,
        }
    }

    /// Fails if an inbox is known to be left out, or keeps rows that may be the subjects'.
    pub fn exit(&self, args: &args::Erase) -> Exit {
        let mut missed = self.report.not_erased.iter();
        let is_missed = missed.any(|inbox| inbox.reason != NO_URL || args.inbox.is_empty());
        let mut inboxes = self.report.inboxes.iter();
        match is_missed || inboxes.any(|inbox| inbox.unknown_store > 0) {
            true => Exit::Failed,
            false => Exit::Ok,
        }
    }

    pub fn text(&self) -> String {
        let mut text = self.understood() + "\n" + &self.counts();
        for inbox in &self.report.not_erased {
            let (name, reason) = (&inbox.destination, &inbox.reason);
            let _ = write!(
                text,
                "\n\nNOT REACHED: the inbox of destination {name:?}: {reason}\n\
                 Hint: pass it with --inbox and a login that may erase, unless you did"
            );
        }
        for (is_counted, title) in [(true, "This stays:"), (false, "An erasure does not reach:")] {
            let places = self.report.unreachable.iter();
            let places = places.filter(|one| one.count.is_some() == is_counted);
            for (index, one) in places.enumerate() {
                if index == 0 {
                    let _ = write!(text, "\n\n{title}");
                }
                let place = one.place.replace('_', " ");
                let _ = write!(text, "\n- {place}: {}.", one.describe());
            }
        }
        let messages = count(self.report.erased.messages, "message");
        let missed = match self.report.not_erased.len() as u64 {
            0 => String::new(),
            inboxes => format!(
                ", but not reach the inboxes of {}",
                count(inboxes, "destination")
            ),
        };
        text + &match self.report.dry_run {
            true => format!("\n\nThis would erase {messages}{missed}."),
            false => format!(
                "\n\nErased {messages}{}.",
                missed.replace("not reach", "did not reach")
            ),
        }
    }

    fn understood(&self) -> String {
        let mut text: String = self.subjects.iter().map(source).collect();
        if !self.topics.is_empty() {
            let _ = writeln!(text, "only in the topics {}", self.topics.join(", "));
        }
        let Unmatched { keys, headers, ids } = &self.unmatched;
        let count = keys.len() + headers.len() + ids.len();
        let all = keys.iter().chain(headers).cloned();
        let all = all.chain(ids.iter().map(Uuid::to_string));
        let shown: Vec<_> = all.take(UNMATCHED_SHOWN).map(|one| quoted(&one)).collect();
        if count > 0 {
            let more = match count > UNMATCHED_SHOWN {
                true => ", … (--json lists all)",
                false => "",
            };
            let (count, shown) = (thousands(count as u64), shown.join(", "));
            let _ = writeln!(text, "{count} matched nothing: {shown}{more}");
            text.extend(self.hints().map(|hint| format!("Hint: {hint}\n")));
        }
        text
    }

    /// Warns if a list has subjects without a match, because a script may not read the result. Keys
    /// are personal data, so the log output has none.
    pub fn warn_of_unmatched(&self) {
        let Unmatched { keys, ids, .. } = &self.unmatched;
        for source in self.subjects.iter().filter(|source| source.file.is_some()) {
            match source.kind {
                "keys" if !keys.is_empty() => {
                    let hints = self.hints().collect::<Vec<_>>().join("; ");
                    tracing::warn!("{} key(s) matched nothing. Hint: {hints}", keys.len());
                }
                "ids" if !ids.is_empty() => tracing::warn!("{} ID(s) matched nothing", ids.len()),
                _ => {}
            }
        }
    }

    /// Returns the likely causes of subjects without a match.
    fn hints(&self) -> impl Iterator<Item = &'static str> {
        let is_plain = |s: &Source| s.kind == "keys" && s.file.is_some() && s.column.is_none();
        let exact = match self.unmatched.keys.iter().any(|key| is_formatted(key)) {
            true => FORMATTED,
            false => EXACT,
        };
        std::iter::once(exact).chain(self.subjects.iter().any(is_plain).then_some(COLUMN))
    }

    fn counts(&self) -> String {
        let erased = &self.report.erased;
        let verb = match self.report.dry_run {
            true => "WOULD ERASE",
            false => "ERASED",
        };
        let mut counts = table([verb, "COUNT"]);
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
        for inbox in &self.report.inboxes {
            let what = format!("dead letters and deferred messages in {}", inbox.inbox);
            counts.add_row([what, thousands(inbox.dead_letters)]);
        }
        counts.to_string()
    }
}

/// Returns whether `key` is a number with decimals, grouped digits or an exponent.
fn is_formatted(key: &str) -> bool {
    let plain = key.replace(['.', ',', '\'', ' ', '\u{a0}', '\u{202f}'], "");
    let plain = plain.to_ascii_uppercase().replace("E+", "");
    plain.len() < key.len() && plain.parse::<i128>().is_ok()
}

/// Returns a line such as `2 keys from a.csv, column "customer" (line 1): "7", "8"`.
fn source(source: &Source) -> String {
    let kind = match (source.kind, source.count) {
        ("ids", 1) => "ID",
        ("ids", _) => "IDs",
        (kind, 1) => kind.trim_end_matches('s'),
        (kind, _) => kind,
    };
    let from = match source.file.as_deref() {
        None => "the command line",
        Some("-") => "standard input",
        Some(file) => file,
    };
    let mut text = format!("{} {kind} from {from}", thousands(source.count as u64));
    if let Some(column) = &source.column {
        let _ = write!(text, ", column {}", quoted(column));
    }
    if let Some(line) = source.header_line {
        let _ = write!(text, " (line {line})");
    }
    let mut sample: Vec<_> = source.sample.iter().map(|one| quoted(one)).collect();
    if !sample.is_empty() {
        if source.count > sample.len() {
            sample.insert(sample.len() - 1, "…".to_owned());
        }
        let _ = write!(text, ": {}", sample.join(", "));
    }
    if source.without_key > 0 {
        let _ = write!(text, "; {} without a key", thousands(source.without_key));
    }
    text + "\n"
}
