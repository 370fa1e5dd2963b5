//! Decides whether the current API is compatible with the recorded releases.

use std::collections::BTreeSet;

use super::facts::Api;
use crate::record;

/// Returns the text of `api.txt` with a further release.
///
/// A required trait member that has gained a default is recorded as `optional`, because the line
/// that calls it `required` stays.
pub fn append(record: &str, release: &str, snapshot: &str) -> String {
    let facts: BTreeSet<_> = snapshot.lines().collect();
    let gone = record.lines().filter(|fact| !facts.contains(fact));
    let members = gone.filter_map(|fact| fact.strip_prefix("required "));
    // A trait that has moved lists its members under the new path, and is not declared at the old.
    let members = members.filter(|member| {
        let (owner, _) = member.split_once('.').unwrap_or_default();
        facts
            .iter()
            .any(|fact| fact.contains(&format!(" {owner}.")))
    });
    let optional: String = members
        .flat_map(|member| ["optional ", member, "\n"])
        .collect();
    record::append(record, release, &format!("{snapshot}{optional}"))
}

/// Returns one sentence per incompatibility. `record` is the text of `api.txt`.
pub fn problems(api: &Api, record: &str) -> Vec<String> {
    let mut problems = Vec::new();
    let mut released_paths = BTreeSet::new();
    let mut released = BTreeSet::new();
    let mut required: Vec<_> = api
        .facts
        .iter()
        .filter_map(|fact| fact.strip_prefix("required "))
        .collect();
    for (release, facts) in record::sections(record) {
        for fact in facts {
            let current = with_current_names(api, fact);
            let (kind, rest) = current.split_once(' ').unwrap_or_default();
            let holds = match kind {
                "path" => {
                    released_paths.insert(rest.to_owned());
                    api.facts.contains(fact)
                }
                "same" => rest.split_once(' ').is_some_and(|(a, b)| a == b),
                // A required member may get a default.
                "required" => true,
                "optional" => !api.facts.contains(&format!("required {rest}")),
                "mod" | "macro" => api.facts.contains(fact),
                _ => api.facts.contains(&current),
            };
            if !holds {
                problems.push(format!("removed or changed since {release}: {fact}"));
            }
            released.insert(current);
        }
        // The first release with a trait decides which of its members may be required.
        required.retain(|member| {
            let (owner, _) = member.split_once('.').unwrap_or_default();
            let is_released = released.contains(&format!("path {owner}"));
            if is_released && !released.contains(&format!("required {member}")) {
                problems.push(format!(
                    "{member} needs a default, because {release} did not require it"
                ));
            }
            !is_released
        });
    }
    for name in api.not_extensible.difference(&released_paths) {
        problems.push(format!("{name} is new and must be #[non_exhaustive]"));
    }
    problems
}

/// Replaces each path in `fact` by the one that the current API uses for the same item. This lets
/// an item move to another module or crate if its old path re-exports it.
fn with_current_names(api: &Api, fact: &str) -> String {
    let is_in_path = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let pieces = fact.split_inclusive(|c| !is_in_path(c));
    pieces
        .flat_map(|piece| {
            let path = piece.trim_end_matches(|c| !is_in_path(c) || c == ':');
            let current = api.canonical.get(path).map_or(path, String::as_str);
            [current, &piece[path.len()..]]
        })
        .collect()
}
