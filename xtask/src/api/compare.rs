//! Decides whether the current API is compatible with the snapshots.

use std::collections::BTreeSet;

use super::facts::Api;

/// Returns one sentence per incompatibility. `releases` holds each release's name and snapshot.
pub fn problems(api: &Api, releases: &[(String, String)]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut released_paths = BTreeSet::new();
    for (release, snapshot) in releases {
        let mut released = BTreeSet::new();
        for fact in snapshot.lines() {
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
                "mod" | "macro" => api.facts.contains(fact),
                _ => api.facts.contains(&current),
            };
            if !holds {
                problems.push(format!("removed or changed since {release}: {fact}"));
            }
            released.insert(current);
        }
        for fact in api.facts.difference(&released) {
            let Some(member) = fact.strip_prefix("required ") else {
                continue;
            };
            let (owner, _) = member.split_once('.').unwrap_or_default();
            if released.contains(&format!("path {owner}")) {
                problems.push(format!(
                    "{member} needs a default, because {release} did not require it"
                ));
            }
        }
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
