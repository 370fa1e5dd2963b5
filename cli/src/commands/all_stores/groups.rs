//! Shows a problem once, however many stores have it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use outbox_operations::verdict::{Check, State};

use crate::output::thousands;

/// Stores that are named under a problem.
const NAMES_SHOWN: usize = 10;

/// Problems, by their cause.
#[derive(Default)]
pub struct Groups<'a>(BTreeMap<(State, String), Group<'a>>);

struct Group<'a> {
    /// The problem as the first store has it.
    example: &'a Check,
    stores: Vec<&'a str>,
}

impl<'a> Groups<'a> {
    /// Adds a problem. `outage` is the server whose outage caused it.
    pub fn add(&mut self, store: &'a str, check: &'a Check, outage: Option<&str>) {
        let cause = outage.map_or_else(|| cause(store, check), str::to_owned);
        let group = self.0.entry((check.state, cause)).or_insert(Group {
            example: check,
            stores: Vec::new(),
        });
        if group.stores.last() != Some(&store) {
            group.stores.push(store);
        }
    }

    /// Returns the text of each group: the worst first, and then the largest.
    pub fn texts(self, lines: fn(&Check) -> String, indent: &str) -> Vec<String> {
        let mut groups: Vec<_> = self.0.into_values().collect();
        groups.sort_by_key(|group| Reverse((group.example.state, group.stores.len())));
        let text = |of: &Group<'_>| format!("{}{indent}{}\n", lines(of.example), names(&of.stores));
        groups.iter().map(text).collect()
    }
}

/// Returns "store: a" or "2 stores: a, b".
pub fn names(stores: &[&str]) -> String {
    let shown = stores[..stores.len().min(NAMES_SHOWN)].join(", ");
    match stores.len() {
        1 => format!("store: {shown}"),
        all @ ..=NAMES_SHOWN => format!("{all} stores: {shown}"),
        all => format!(
            "{} stores: {shown} and {} more (--json lists all)",
            thousands(all as u64),
            thousands((all - NAMES_SHOWN) as u64)
        ),
    }
}

/// Returns the text of `check` without what differs from store to store: the store's name, numbers,
/// and the units and plurals that follow from them.
fn cause(store: &str, check: &Check) -> String {
    let text = &check.finding.text;
    // A short name may be a part of any word. A long one may be a part of a file's name.
    let is_name = |word: &str| word == store || (store.len() > 3 && word.contains(store));
    let words = text.split(|c: char| !c.is_alphanumeric() && !"_-.".contains(c));
    let words = words.filter(|word| {
        let is_number = word.contains(|c: char| c.is_ascii_digit()) || *word == "about";
        word.len() > 3 && !is_number && !word.split(['.', '_']).chain([*word]).any(is_name)
    });
    let words: Vec<_> = words.map(|word| word.trim_end_matches('s')).collect();
    let subject = (&check.finding.check, &check.destination, &check.consumer);
    format!("{subject:?} {}", words.join(" "))
}

#[cfg(test)]
mod tests {
    use outbox_core::Severity::{self, Error, Warning};
    use outbox_core::store_rules::finding;

    use super::*;
    use crate::commands::verdict::lines;

    fn check(severity: Severity, text: &str) -> Check {
        finding("waiting", text, Some((severity, String::new()))).into()
    }

    #[test]
    fn problems_that_differ_only_in_numbers_and_names_form_one_group() {
        let checks = [
            ("a", check(Warning, "1 message is waiting for 70 s")),
            (
                "b",
                check(Warning, "about 1,200 messages are waiting for 5 min"),
            ),
            ("c", check(Warning, "2 messages are parked for 70 s")),
            ("acme", check(Error, "/data/acme.db does not exist")),
            ("globex", check(Error, "/data/globex.db does not exist")),
        ];
        let mut groups = Groups::default();
        for (store, check) in &checks {
            groups.add(store, check, None);
        }
        let texts = groups.texts(lines, "  ");
        let stores = texts.iter().filter_map(|text| text.lines().last());
        assert_eq!(
            stores.map(str::trim).collect::<Vec<_>>(),
            ["2 stores: acme, globex", "2 stores: a, b", "store: c"]
        );
    }

    #[test]
    fn a_thousand_stores_with_one_problem_take_two_lines() {
        let names: Vec<_> = (0..1_000).map(|n| format!("tenant_{n}")).collect();
        let (check, mut groups) = (check(Error, "refused"), Groups::default());
        for name in &names {
            groups.add(name, &check, Some("db:5432"));
        }
        let text = groups.texts(lines, "  ").concat();
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(text.contains("tenant_9 and 990 more"), "{text}");
    }
}
