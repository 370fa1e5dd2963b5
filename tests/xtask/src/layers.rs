//! The imports of each large crate follow the table of layers in its `lib.rs` or `main.rs`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const CRATE_ROOTS: &[&str] = &[
    "outbox-core/src/lib.rs",
    "relay/src/lib.rs",
    "outbox-postgres/src/lib.rs",
    "outbox-mysql/src/lib.rs",
    "outbox-sqlite/src/lib.rs",
    "consumer/src/lib.rs",
    "broker-adapters/kafka/src/lib.rs",
    "cli/src/lib.rs",
];

/// Returns the row of each top-level module, counted from the top.
fn rows(crate_root: &str) -> BTreeMap<&str, usize> {
    let lines = crate_root
        .lines()
        .skip_while(|line| *line != "//! # Layers");
    let cells = lines.filter_map(|line| line.strip_prefix("//! | `")?.split("` |").next());
    cells
        .enumerate()
        .flat_map(|(row, cell)| cell.split("`, `").map(move |module| (module, row)))
        .collect()
}

fn files(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    let entries = fs::read_dir(path).expect("a directory");
    entries
        .flat_map(|entry| files(&entry.expect("an entry").path()))
        .collect()
}

fn first_word(text: &str) -> &str {
    let mut words = text
        .trim()
        .split(|c: char| !c.is_alphanumeric() && c != '_');
    words.next().unwrap_or_default()
}

/// Returns the first segment of each path in `source` that starts with `prefix`.
fn imports(source: &str, prefix: &str) -> Vec<String> {
    let code: String = source
        .lines()
        .filter(|line| !line.trim().starts_with("//"))
        .collect();
    let mut paths = Vec::new();
    for rest in code.split(prefix).skip(1) {
        match rest
            .strip_prefix('{')
            .and_then(|rest| rest.split_once("};"))
        {
            Some((group, _)) => paths.extend(group.split_terminator(',')),
            None => paths.push(rest),
        }
    }
    paths
        .iter()
        .map(|path| first_word(path).to_owned())
        .collect()
}

#[test]
fn imports_are_found_in_groups_and_expressions_but_not_in_comments() {
    let source = "use crate::{a, b::C};\n/// [`crate::D`]\nfn f() { crate::e::f() }";
    assert_eq!(imports(source, "crate::"), ["a", "b", "e"]);
}

/// Returns the modules without a row, and the imports that do not go to a lower row.
fn violations(crate_root: &Path) -> Vec<String> {
    let directory = crate_root.parent().expect("in src");
    let table = fs::read_to_string(crate_root).expect("text");
    let (rows, mut found) = (rows(&table), Vec::new());
    for file in files(directory) {
        if file == crate_root || file.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let name = file.strip_prefix(directory).expect("in src");
        let module = first_word(name.to_str().expect("UTF-8"));
        if !rows.contains_key(module) {
            found.push(format!("add `{module}` to the table"));
        }
        let source = fs::read_to_string(&file).expect("text");
        let depth = name.iter().count() - usize::from(name.ends_with("mod.rs"));
        // In an inline module, such a path ends below the crate's root.
        let mut relative = imports(&source, &"super::".repeat(depth));
        relative.retain(|import| rows.contains_key(import.as_str()));
        for import in imports(&source, "crate::").into_iter().chain(relative) {
            // A re-export of the crate's root has no row, and so is above every module.
            if import != module && rows.get(&*import) <= rows.get(module) {
                found.push(format!("{} imports {import}", name.display()));
            }
        }
    }
    found
}

#[test]
fn every_module_imports_only_from_lower_layers() {
    for crate_root in CRATE_ROOTS {
        let found = violations(&crate::cargo::root().join(crate_root));
        assert!(found.is_empty(), "{crate_root}: {found:#?}");
    }
}
