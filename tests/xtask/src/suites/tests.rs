use std::collections::BTreeSet;

use super::counts::Counts;
use super::*;
use crate::cargo::{Built, SHARED_FEATURES, cargo};
use crate::git::git;
use crate::runner::output;

const EXAMPLE: &str = r#"
ci = { always = ["lints"], minutes = 10, brokers_minutes = 3 }
suite = [
    { name = "core", tests = ["p:t gaps::"] },
    { name = "lints", minutes = 99 },
    { name = "a", minutes = 5, tests = ["p:t *::mysql"] },
    { name = "b", minutes = 5, tests = ["p:t", "q:lib"], run = ["x"] },
    { name = "c", minutes = 5, paths = ["c/"], repeats = true, tests = ["p:t gaps::"] },
    { name = "d", minutes = 3, paths = ["d/"], brokers = true },
    { name = "e", minutes = 3, brokers = true },
]
"#;

fn example() -> Suites {
    toml::from_str(EXAMPLE).unwrap()
}

fn files(pathspec: &str) -> Vec<String> {
    let listed = output(git().args(["ls-files", "-co", "--exclude-standard", pathspec]));
    listed.unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn test_belongs_to_the_last_pattern_or_else_to_the_whole_executable() {
    let suites = example();
    let listed = ["gaps::late", "gaps::mysql", "new::gaps::late"].map(str::to_owned);
    let of = |name| {
        let suite = &suites.find(name).unwrap()[0];
        suites.select(suite, &suite.tests[0], &listed)
    };
    assert_eq!(of("core"), ["gaps::late"]);
    assert_eq!(of("a"), ["gaps::mysql"]);
    assert_eq!(of("b"), ["new::gaps::late"]);
    assert_eq!(of("c"), ["gaps::late", "gaps::mysql"]);
}

#[test]
fn executable_selects_its_part_of_each_suite() {
    let parts = example().find("t").unwrap();
    assert!(parts.iter().map(|part| &part.name).eq(["core", "a", "b"]));
    assert!(parts[2].tests.len() == 1 && parts[2].run.is_empty());
    assert!(example().find("unknown").is_err());
}

#[test]
fn ci_fills_its_allowance_with_changed_suites_and_then_in_turn() {
    let suites = example();
    let chosen = |file: &str, turn| {
        let chosen = suites.for_ci(&[file.to_owned()], turn);
        Vec::from_iter(chosen.iter().map(|suite| suite.name.as_str())).join(" ")
    };
    assert_eq!(chosen("other", 0), "lints a b");
    assert_eq!(chosen("other", 6), "lints b c");
    assert_eq!(chosen("c/file", 0), "lints c a");
    assert_eq!(
        chosen("d/file", 0),
        "lints a b",
        "the brokers' build counts"
    );
    assert_eq!(chosen("d/file", 4), "lints d e", "and it counts once");
}

#[test]
fn every_suite_gets_its_turn_although_every_file_changes() {
    let (suites, changed) = (Suites::read().unwrap(), files("."));
    let turns = (0..suites.all.len()).flat_map(|turn| suites.for_ci(&changed, turn));
    let chosen: BTreeSet<_> = turns.map(|suite| &suite.name).collect();
    let left = suites.all.iter().map(|suite| &suite.name);
    assert_eq!(
        Vec::from_iter(left.filter(|name| !chosen.contains(name))),
        [CORE]
    );
}

#[test]
fn count_above_its_limit_fails() {
    let counts = Counts::of(&Built::default(), "server a\nserver b\ntest x\ntest x\n");
    assert_eq!((counts.servers, counts.server_tests), (2, 1));
    assert!(counts.check(counts).is_ok());
    assert!(
        counts
            .check(Counts {
                servers: 1,
                ..counts
            })
            .is_err()
    );
}

#[test]
fn every_executable_has_one_suite_for_its_new_tests() {
    let suites = Suites::read().unwrap();
    let targets = build::targets()
        .unwrap()
        .into_iter()
        .filter(|t| t.has_tests);
    let rust = targets.map(|target| format!("{}:{}", target.package, target.name));
    let scripts = files("*/run").into_iter();
    let projects = scripts.map(|script| script.trim_end_matches("/run").to_owned());
    let pytest = projects.filter(|project| root().join(project).join("pyproject.toml").exists());
    for executable in rust.chain(pytest) {
        let entries = suites.owners().flat_map(|suite| &suite.tests);
        let whole = entries.filter(|one| one.executable == executable && one.has_rest);
        assert_eq!(
            whole.count(),
            1,
            "{FILE} must name {executable} once without patterns"
        );
    }
}

#[test]
fn suites_name_only_what_exists() {
    let (targets, files) = (build::targets().unwrap(), files("."));
    for suite in Suites::read().unwrap().all {
        build::resolve(&suite, &targets).unwrap();
        crate::setup::find(&suite.needs).unwrap();
        for path in &suite.paths {
            assert!(
                files.iter().any(|file| matches(path, file)),
                "no file matches {path}"
            );
        }
    }
}

/// A suite without `brokers` does not compile such a module, and would skip it silently.
#[test]
fn modules_that_need_the_brokers_belong_to_a_suite_that_builds_them() {
    let suites = Suites::read().unwrap();
    let grep = [
        "grep",
        "-hA1",
        r#"cfg(feature = ".*brokers")"#,
        "tests/*.rs",
        ":!tests/xtask",
    ];
    let found = output(git().args(grep)).unwrap();
    let items = found
        .lines()
        .filter(|line| !line.contains("cfg(") && *line != "--" && !line.starts_with("use "));
    for item in items {
        let module = item
            .strip_prefix("mod ")
            .expect("only modules have that attribute");
        let entries = suites
            .owners()
            .filter(|suite| suite.brokers)
            .flat_map(|suite| &suite.tests);
        let mut patterns = entries.flat_map(|tests| &tests.patterns);
        assert!(
            patterns.any(|one| one.ends_with(&module.replace(';', "::"))),
            "{item}"
        );
    }
}

#[test]
fn dependencies_have_the_same_features_in_every_suite() {
    let tree = |selection: &[&str]| -> BTreeSet<String> {
        let mut tree = cargo(["tree", "--locked", "--prefix=none", "--format={p} [{f}]"]);
        let tree = output(outbox_test_servers::isolation::allow_downloads(
            tree.args(selection),
        ));
        let tree = tree.unwrap().replace(" (*)", "");
        let foreign = tree.lines().filter(|line| !line.contains(" (/"));
        foreign.map(str::to_owned).collect()
    };
    let shared = tree(&[&SHARED_FEATURES[..], &["--edges=no-dev"]].concat());
    // The tests of `commitsend` add database drivers, and need a build of their own.
    let whole = tree(&["--workspace", "--exclude=commitsend"]);
    let changed: Vec<_> = shared.difference(&whole).collect();
    assert!(
        changed.is_empty(),
        "{changed:?} lack features in tests/features/Cargo.toml"
    );
}
