//! Whether a capture works, from what the catalog shows.

use serde::Serialize;

use super::ids::{GLOBAL_IDS, IdScope};
use crate::health::{Finding, Severity};
use crate::store_rules::{finding, unknown_finding};

const CHECK: &str = "capture";
const REPEAT: &str = "repeat the `outbox capture` command";

/// Starts the finding that lists the tables with [`IdScope::Global`].
const GLOBAL_TABLES: &str = "captured tables whose ID scope is global: ";

/// What a store's catalog shows about a table that is or was captured. Start from the default.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Observed {
    /// The table, as a qualified SQL name.
    pub table: String,
    /// Its columns' expressions, such as `new."id"`. `None` if the table does not exist.
    pub columns: Option<Vec<String>>,
    /// The source of its trigger. `None` if it has none.
    pub source: Option<String>,
    /// The table that now has the trigger that was installed for this one.
    pub moved_to: Option<String>,
    /// The role that would not see the trigger or the columns after losing a privilege.
    pub seen_by: Option<String>,
    /// The trigger is disabled on the table or on a partition.
    pub is_disabled: bool,
    /// The table has children whose inserts the trigger misses.
    pub has_children: bool,
    /// The role that the trigger runs as, if it may not enqueue, and the statement that allows it.
    pub denied: Option<(String, String)>,
    /// Why the trigger cannot be checked.
    pub unknown: Option<String>,
    /// The trigger fails the insert of a row that it cannot map.
    pub is_outdated: bool,
    /// The scope of the IDs that the trigger derives in this database, if it derives any.
    pub id_scope: Option<IdScope>,
}

/// A table that is or was captured.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Captured {
    /// The table, as a qualified SQL name.
    pub table: String,
    /// Whether its inserts are copied.
    pub state: State,
    /// What is wrong. `None` if it is active.
    pub problem: Option<String>,
    /// What to do about it.
    pub hint: Option<String>,
    /// The scope of the IDs that its trigger derives in this database, if it derives any.
    pub id_scope: Option<IdScope>,
}

/// Whether a table's inserts are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum State {
    /// They are.
    Active,
    /// They are, by the trigger of an earlier release.
    Outdated,
    /// They are, but the table has another name now.
    Renamed,
    /// The table, its trigger or its function no longer exists.
    Gone,
    /// The trigger misses some or all inserts.
    Disabled,
    /// The trigger lacks a privilege.
    Denied,
    /// A mapped column no longer exists.
    Broken,
    /// The trigger could not be checked.
    Unknown,
}

impl State {
    /// Returns its name, as in JSON.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Returns whether inserts are known to be copied.
    pub fn works(self) -> bool {
        matches!(self, Self::Active | Self::Outdated | Self::Renamed)
    }
}

impl Observed {
    /// Returns the capture's state.
    pub fn judge(&self) -> Captured {
        let (state, problem, hint) = match self.problem() {
            Some((state, problem, hint)) => (state, Some(problem), Some(hint)),
            None => (State::Active, None, None),
        };
        Captured {
            table: self.table.clone(),
            state,
            problem,
            hint,
            id_scope: self.id_scope,
        }
    }

    fn problem(&self) -> Option<(State, String, String)> {
        if let (None, Some(_), Some(role)) = (&self.columns, &self.source, &self.seen_by) {
            let problem = format!(
                "its trigger runs as {role}, which may not read the table, so new rows become dead \
                 messages"
            );
            let hint = "grant that account SELECT on the table".to_owned();
            return Some((State::Denied, problem, hint));
        }
        let (Some(columns), Some(source)) = (&self.columns, &self.source) else {
            return Some(self.absence());
        };
        Some(if self.is_disabled {
            let problem = "its trigger is disabled, so inserts enqueue nothing";
            let hint = format!("{REPEAT}, and enqueue the rows that were missed");
            (State::Disabled, problem.to_owned(), hint)
        } else if self.has_children {
            let problem = "inserts into its child tables enqueue nothing";
            let hint = "capture each child table, and remove this capture";
            (State::Disabled, problem.to_owned(), hint.to_owned())
        } else if let Some((role, grant)) = &self.denied {
            let problem =
                format!("its trigger runs as {role}, which may not enqueue: inserts fail");
            (State::Denied, problem, format!("run `{grant}`"))
        } else if let Some(column) = missing_column(source, columns) {
            let effect = match self.is_outdated {
                true => "inserts fail",
                false => "new rows become dead messages",
            };
            let problem = format!("the mapped column {column} no longer exists, so {effect}");
            (State::Broken, problem, format!("{REPEAT} with the new map"))
        } else if let Some(cause) = &self.unknown {
            (State::Unknown, cause.clone(), REPEAT.to_owned())
        } else if self.is_outdated {
            let problem = "its trigger is from an earlier release, and fails the insert of a row \
                           that it cannot map";
            (State::Outdated, problem.to_owned(), REPEAT.to_owned())
        } else {
            return None;
        })
    }

    fn absence(&self) -> (State, String, String) {
        let cause = match (&self.columns, &self.moved_to, &self.seen_by) {
            (None, Some(other), _) => {
                let problem = format!("the table is now {other}, and is still captured");
                return (State::Renamed, problem, format!("{REPEAT} with that name"));
            }
            (None, None, _) => "the table no longer exists".to_owned(),
            (Some(_), Some(other), _) => {
                format!(
                    "inserts enqueue nothing: the table was replaced, and {other} has its trigger"
                )
            }
            (Some(_), None, Some(role)) => format!(
                "either its trigger is gone and inserts enqueue nothing, or {role} has lost the \
                 TRIGGER privilege and they fail"
            ),
            (Some(_), None, None) => "its trigger is gone, so inserts enqueue nothing".to_owned(),
        };
        let hint = format!(
            "{REPEAT}, with --backfill for the rows that were missed. If the capture is no longer \
             needed, run `outbox capture '{}' --remove`",
            self.table.replace('\'', r"'\''")
        );
        (State::Gone, cause, hint)
    }
}

/// Returns the quoted name of a column that `source` reads from `new`, and that the table lacks.
fn missing_column<'a>(source: &'a str, columns: &[String]) -> Option<&'a str> {
    source.match_indices("new.").find_map(|(at, prefix)| {
        let (reference, name) = (&source[at..], &source[at + prefix.len()..]);
        let quote = name.chars().next().filter(|c| ['"', '`'].contains(c))?;
        let is_known = |column: &String| reference.starts_with(column.as_str());
        let end = name[1..].find(quote)?;
        (!columns.iter().any(is_known)).then(|| &name[..end + 2])
    })
}

/// Returns a finding for each capture that needs attention, or else one for all of them. A further
/// one lists the tables whose IDs are global: see [`among_other_stores`].
pub fn findings(captures: &[Captured]) -> Vec<Finding> {
    let one = |capture: &Captured| {
        let text = format!(
            "capture of {}: {}",
            capture.table,
            capture.problem.as_ref()?
        );
        let hint = capture.hint.clone()?;
        Some(match capture.state {
            State::Unknown => unknown_finding(CHECK, &text, &hint),
            State::Outdated => finding(CHECK, &format!("{text}. To upgrade it, {hint}"), None),
            State::Renamed => finding(CHECK, &text, Some((Severity::Warning, hint))),
            _ => finding(CHECK, &text, Some((Severity::Error, hint))),
        })
    };
    let mut findings: Vec<_> = captures.iter().filter_map(one).collect();
    if findings.is_empty() {
        let text = match captures.len() {
            0 => "no table is captured".to_owned(),
            count => format!("captured tables, all active: {count}"),
        };
        findings.push(finding(CHECK, &text, None));
    }
    let is_global = |capture: &&Captured| capture.id_scope == Some(IdScope::Global);
    let tables: Vec<_> = captures
        .iter()
        .filter(is_global)
        .map(|c| &*c.table)
        .collect();
    if !tables.is_empty() {
        let text = format!("{GLOBAL_TABLES}{}", tables.join(", "));
        findings.push(finding(CHECK, &text, None));
    }
    findings
}

/// Returns the warning that replaces one of [`findings`] in a store that is one of several. A store
/// does not know that by itself.
pub fn among_other_stores(found: &Finding) -> Option<Finding> {
    let tables = found.text.strip_prefix(GLOBAL_TABLES)?;
    let text = format!("capture of {tables}: {GLOBAL_IDS}");
    let hint = format!("{REPEAT} with --id-scope store, in each store and in their template");
    Some(finding(CHECK, &text, Some((Severity::Warning, hint))))
}
