//! Commands, arguments, flags and their values.
//!
//! `--help` lists the visible ones. Hidden ones are found by trying the names that the source
//! declares as hidden or as aliases.

use std::collections::BTreeSet;
use std::path::Path;

use super::{Facts, files, quoted};
use crate::harness::Place;
use crate::releases::rig::words;

pub fn record(place: &Place, source: &Path, facts: &mut Facts) {
    let sources = files(&source.join("cli/src"), ".rs");
    let hidden = sources.iter().flat_map(|text| hidden_names(text)).collect();
    walk(place, "outbox", &hidden, facts);
}

/// What one help page lists.
#[derive(Debug, Default, PartialEq, Eq)]
struct Help {
    commands: Vec<String>,
    arguments: usize,
    /// As `--name` or `--name VALUE`.
    flags: Vec<String>,
    /// Flag (empty for an argument) and one of its possible values.
    values: Vec<(String, String)>,
}

impl Help {
    fn parse(text: &str) -> Self {
        let mut help = Self::default();
        let (mut in_commands, mut flag) = (false, String::new());
        for line in text.lines() {
            let entry = line.trim_start();
            let indent = line.len() - entry.len();
            let head = entry.split("  ").next().unwrap_or_default();
            match indent {
                // Commands are listed under "Commands:" or under the name of their group.
                0 => in_commands = line.ends_with(':') && line != "Examples:",
                2 if in_commands && head.starts_with(char::is_lowercase) => {
                    help.commands.push(head.to_owned());
                }
                // A group that only names its commands.
                2 if in_commands && head.starts_with(char::is_uppercase) => {
                    let names = entry[head.len()..].trim_start().split(", ");
                    help.commands.extend(names.map(str::to_owned));
                }
                2 if head.starts_with(['<', '[']) => help.arguments += 1,
                2 | 6 if head.starts_with('-') => {
                    let names = head.split([',', ' ']).filter(|word| word.starts_with('-'));
                    for name in names {
                        flag = name.trim_end_matches('.').to_owned();
                        let values = " VALUE".repeat(head.matches('<').count());
                        help.flags.push(format!("{flag}{values}"));
                    }
                }
                _ => {}
            }
            let values = match (
                entry.split_once("[possible values: "),
                entry.strip_prefix("- "),
            ) {
                (Some((_, list)), _) => list.split(']').next(),
                (_, Some(item)) if indent > 6 => item.split(':').next(),
                _ => None,
            };
            let values = values.into_iter().flat_map(|list| list.split(", "));
            help.values
                .extend(values.map(|value| (flag.clone(), value.to_owned())));
        }
        help.commands.retain(|name| name != "help");
        help
    }
}

fn walk(place: &Place, command: &str, hidden: &BTreeSet<String>, facts: &mut Facts) {
    let ask = |more: &str| place.run(&words(&format!("{command} {more} --help"))[1..]);
    let mut help = Help::parse(&ask("").ended_with(0).stdout);
    let with_values: BTreeSet<_> = help.values.iter().map(|(flag, _)| flag.clone()).collect();
    for name in hidden {
        let dashes = if name.len() == 1 { "-" } else { "--" };
        let tried = ask(&format!("{dashes}{name}"));
        if tried.code == Some(0) {
            // `--help` wins over a missing value, but not over an unexpected one.
            let takes_value = !ask(&format!("{dashes}{name}=1"))
                .stderr
                .contains("unexpected");
            let value = if takes_value { " VALUE" } else { "" };
            help.flags.push(format!("{dashes}{name}{value}"));
        } else if tried.stderr.contains("a value is required") {
            help.flags.push(format!("{dashes}{name} VALUE"));
        }
        let is_new = !help.commands.is_empty() && !help.commands.contains(name);
        if is_new && ask(name).code == Some(0) {
            help.commands.push(name.clone());
        }
        for flag in &with_values {
            if ask(&format!("{flag} {name}")).code == Some(0) {
                help.values.push((flag.clone(), name.clone()));
            }
        }
    }
    facts.insert(format!("command {command}"));
    facts.extend((1..=help.arguments).map(|n| format!("argument {command} #{n}")));
    facts.extend(help.flags.iter().map(|f| format!("flag {command} {f}")));
    for (flag, value) in &help.values {
        facts.insert(words(&format!("value {command} {flag} {value}")).join(" "));
    }
    for name in &help.commands {
        walk(place, &format!("{command} {name}"), hidden, facts);
    }
}

/// Returns the names in clap attributes that declare an alias or hide something.
fn hidden_names(source: &str) -> Vec<String> {
    let mut names = Vec::new();
    for start in ["#[arg(", "#[command(", "#[value("] {
        for rest in source.split(start).skip(1) {
            let (attribute, after) = rest.split_once(")]").unwrap_or_default();
            let is_hidden = attribute.contains("hide = true");
            if is_hidden || attribute.contains("alias") {
                let literals = quoted(attribute, '"').chain(quoted(attribute, '\''));
                names.extend(literals.filter(|name| is_name(name)).map(str::to_owned));
            }
            if is_hidden {
                let item = after.lines().map(str::trim);
                let mut item = item.filter(|line| line.starts_with(char::is_alphabetic));
                names.extend(item.next().map(kebab_case));
            }
        }
    }
    names
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_alphanumeric() || c == '-' || c == '_')
}

/// Returns the name that clap derives for the field or variant on this line.
fn kebab_case(line: &str) -> String {
    let mut name = String::new();
    for c in line.trim_start_matches("pub ").chars() {
        match c {
            '_' => name.push('-'),
            c if c.is_uppercase() && !name.is_empty() => name.extend(['-', c.to_ascii_lowercase()]),
            c if c.is_alphanumeric() => name.push(c.to_ascii_lowercase()),
            _ => break,
        }
    }
    name
}

#[test]
fn aliases_and_hidden_names_are_found_in_the_source() {
    let source = r#"
        #[arg(long, aliases = ["patience", "wait"], short_alias = 'p')]
        pub timeout: Span,
        #[arg(long, default_value = "5m")]
        pub late: Span,
        #[arg(long, hide = true)]
        pub despite_backlog: bool,
        #[command(hide = true)]
        ResetOffsets(Reset),
    "#;
    let expected = ["patience", "wait", "p", "despite-backlog", "reset-offsets"];
    assert_eq!(hidden_names(source), expected);
}

#[test]
fn grouped_help_lists_every_released_command() {
    let help = Help::parse(&Place::new().run(&["--help"]).ended_with(0).stdout);
    let released = "adopt audit broker completions config dead demo destination doctor group \
                    health log migrate publisher reconcile relay resend send status topic unrouted";
    for name in released.split(' ') {
        assert!(help.commands.iter().any(|c| c == name), "{name}: {help:?}");
    }
    assert!(help.commands.iter().all(|c| is_name(c)), "{help:?}");
    assert!(help.flags.contains(&"--store VALUE".to_owned()), "{help:?}");
}

/// Flags that the help lists stand in for hidden ones: trying them must give the same facts.
#[test]
fn trying_a_name_finds_what_the_help_lists() {
    let facts = |command: &str, names: &[&str]| {
        let (names, mut facts) = (
            names.iter().map(ToString::to_string).collect(),
            Facts::new(),
        );
        walk(&Place::new(), command, &names, &mut facts);
        facts
    };
    let tried = facts(
        "outbox dead list",
        &["limit", "json", "d", "parked", "nonsense"],
    );
    assert_eq!(tried, facts("outbox dead list", &[]));
    assert!(tried.contains("flag outbox dead list --limit VALUE"));
    assert!(tried.contains("value outbox dead list --state parked"));
    assert!(super::current().contains("command outbox replay"));
}
