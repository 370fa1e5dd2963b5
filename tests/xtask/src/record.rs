//! The format of `api.txt` and `surface.txt`: a heading for each release, oldest first, followed by
//! the facts that no earlier release had.

use std::collections::BTreeSet;

/// Starts a heading. The release's name follows.
const HEADING: &str = "# release ";

/// Returns each release's name and new facts.
pub fn sections(record: &str) -> Vec<(&str, Vec<&str>)> {
    let mut sections = vec![("the first release", Vec::new())];
    for line in record.lines().filter(|line| !line.is_empty()) {
        match (line.strip_prefix(HEADING), sections.last_mut()) {
            (None, Some((_, facts))) => facts.push(line),
            (release, _) => sections.extend(release.map(|name| (name, Vec::new()))),
        }
    }
    sections.retain(|(_, facts)| !facts.is_empty());
    sections
}

/// Returns `record`, followed by a section with the lines of `snapshot` that it lacks.
pub fn append(record: &str, release: &str, snapshot: &str) -> String {
    let known: BTreeSet<_> = record.lines().collect();
    let new: BTreeSet<_> = snapshot.lines().filter(|f| !known.contains(f)).collect();
    let new: String = new.into_iter().flat_map(|fact| [fact, "\n"]).collect();
    format!("{record}{HEADING}{release}\n{new}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_appends_only_its_new_facts() {
        let first = append("", "v1", "b\na\n");
        let second = append(&first, "v2", "c\nb\n");
        assert_eq!(second, "# release v1\na\nb\n# release v2\nc\n");
        let expected = [("v1", vec!["a", "b"]), ("v2", vec!["c"])];
        assert_eq!(sections(&second), expected);
    }
}
