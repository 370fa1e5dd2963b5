//! Parses `outbox.toml`, and reports each error with its line and column.

use std::collections::HashSet;
use std::fmt;
use std::path::Path;

use toml::de::{DeTable, DeValue};
use toml::{Spanned, Table};

use super::Settings;
use super::value::describe_problem;
use crate::input::paste_hint;

/// An error in the file, with its position.
#[derive(Debug, PartialEq, Eq)]
pub struct FileError {
    /// `outbox.toml:3:7`
    pub place: String,
    /// What is wrong.
    pub text: String,
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.text)
    }
}

/// The text of a file with its name. It converts byte offsets to lines and columns.
#[derive(Clone, Copy, Debug)]
pub struct Document<'a> {
    /// Its path, for errors.
    pub path: &'a Path,
    /// Its text.
    pub text: &'a str,
}

impl Document<'_> {
    /// Validates the file, and returns its content as it is written.
    ///
    /// # Errors
    /// With line, column and the key whose value is wrong. The line itself is not quoted: it may
    /// hold a password.
    pub fn parse(&self) -> Result<Table, FileError> {
        self.read::<Settings>()?;
        match self.second_name() {
            Some(error) => Err(error),
            None => self.read(),
        }
    }

    fn read<T: serde::de::DeserializeOwned>(&self) -> Result<T, FileError> {
        toml::from_str(self.text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            let message = &match self.hint(at, error.message()) {
                Some(hint) => format!("{}. Hint: {hint}", error.message()),
                None => error.message().to_owned(),
            };
            let Some(key) = self.key_at(at) else {
                return self.error(at, message);
            };
            let name = key.rsplit('.').next().unwrap_or_default();
            match describe_problem(name, message) {
                text if text == *message => self.error(at, format!("{key}: {text}")),
                // It names the setting itself.
                text => self.error(at, text),
            }
        })
    }

    /// Returns the fix for a common mistake on the line of `offset`.
    fn hint(&self, offset: usize, message: &str) -> Option<String> {
        let before = &self.text[..self.text.floor_char_boundary(offset)];
        let line = self.text[before.rfind('\n').map_or(0, |end| end + 1)..]
            .lines()
            .next()?;
        let is_in_table = before
            .lines()
            .any(|line| line.trim_start().starts_with('['));
        if line.trim_start().starts_with("stores.") && is_in_table {
            return Some(
                "this line belongs to the table above it. Move it to the top of the file, or write \
                 NAME = … under [stores]"
                    .to_owned(),
            );
        }
        let header = line
            .trim()
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'));
        if message.contains("expected a sequence") {
            return Some(match header {
                Some((name, _)) if !name.starts_with('[') => {
                    format!("write [[{name}]], with double brackets")
                }
                _ => "write a list in brackets, such as [\"a\", \"b\"]".to_owned(),
            });
        }
        let is_syntax = DeTable::parse(self.text).is_err();
        paste_hint(line).filter(|_| is_syntax).map(str::to_owned)
    }

    /// Returns an error at the second of two destinations with the same name.
    fn second_name(&self) -> Option<FileError> {
        let document = DeTable::parse(self.text).ok()?;
        let destinations = document
            .get_ref()
            .get("destination")?
            .get_ref()
            .as_array()?;
        let mut names = HashSet::new();
        destinations.iter().find_map(|destination| {
            let name = destination.get_ref().as_table()?.get("name")?;
            let text = name.get_ref().as_str()?;
            let second = !names.insert(text.to_owned());
            let problem = || format!("duplicate destination name {text:?}");
            second.then(|| self.error(name.span().start, problem()))
        })
    }

    /// Returns the position of each destination's broker in the file, in order.
    pub fn brokers(&self) -> Vec<String> {
        let Ok(document) = DeTable::parse(self.text) else {
            return Vec::new();
        };
        let destinations = document.get_ref().get("destination");
        let destinations = destinations.and_then(|all| all.get_ref().as_array());
        let place = |destination: &Spanned<DeValue<'_>>| {
            let broker = destination.get_ref().as_table()?.get("broker")?;
            Some(self.error(broker.span().start, "").place)
        };
        destinations
            .into_iter()
            .flat_map(|all| all.iter())
            .map(|destination| place(destination).unwrap_or_default())
            .collect()
    }

    /// The key whose value the byte at `offset` is part of, as in `relay.page_rows`.
    fn key_at(&self, offset: usize) -> Option<String> {
        let document = DeTable::parse(self.text).ok()?;
        key_in(document.get_ref(), offset)
    }

    /// An error about the byte at `offset`.
    pub fn error(&self, offset: usize, text: impl Into<String>) -> FileError {
        let before = &self.text[..self.text.floor_char_boundary(offset)];
        let line = before.matches('\n').count() + 1;
        let column = before
            .rsplit('\n')
            .next()
            .unwrap_or_default()
            .chars()
            .count()
            + 1;
        FileError {
            place: format!("{}:{line}:{column}", self.path.display()),
            text: text.into(),
        }
    }
}

/// A table's span covers only its header, so this searches its entries.
fn key_in(table: &DeTable<'_>, offset: usize) -> Option<String> {
    table.iter().find_map(|(key, value)| {
        let key = key.get_ref();
        let below = match value.get_ref() {
            DeValue::Table(inner) => key_in(inner, offset),
            DeValue::Array(list) => list.iter().find_map(|item| match item.get_ref() {
                DeValue::Table(inner) => key_in(inner, offset),
                _ => None,
            }),
            _ => None,
        };
        let is_table = value.get_ref().is_table();
        match below {
            Some(below) => Some(format!("{key}.{below}")),
            None if !is_table && value.span().contains(&offset) => Some(key.to_string()),
            None => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(text: &str) -> String {
        let path = Path::new("outbox.toml");
        Document { path, text }.parse().unwrap_err().to_string()
    }

    #[test]
    fn an_unknown_key_is_refused_with_line_and_column() {
        let error = error_of("[store]\nurl = \"sqlite:a\"\nurll = \"postgres://a:secret@b\"\n");
        assert!(
            error.starts_with("outbox.toml:3:1: unknown field `urll`"),
            "{error}"
        );
        assert!(
            error.contains("`schema`") && !error.contains("secret"),
            "{error}"
        );
    }

    #[test]
    fn a_wrong_type_is_refused_with_line_and_column() {
        let error = error_of("[relay]\nname = \"a\"\npage_rows = \"many\"\n");
        assert!(
            error.starts_with("outbox.toml:3:13: relay.page_rows: invalid type: string"),
            "{error}"
        );
        let error = error_of("[store]\nurl = 5\n");
        assert!(error.starts_with("outbox.toml:2:7: store.url: "), "{error}");
        assert!(error.contains("{ env = \"VARIABLE\" }"), "{error}");
    }

    #[test]
    fn a_password_without_quotes_is_not_said() {
        for password in ["123456", "123456.7", "12345678901234567890"] {
            let error = error_of(&format!(
                "[[broker.user]]\nname = \"a\"\npassword = {password}\n"
            ));
            assert!(
                error.starts_with("outbox.toml:3:") && !error.contains("123456"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_value_that_checks_itself_is_refused_with_line_and_column() {
        let error = error_of("[relay]\nlease_ttl = \"10\"\n");
        assert!(
            error.starts_with("outbox.toml:2:13: relay.lease_ttl: \"10\" is not a duration"),
            "{error}"
        );
        let error =
            error_of("[[destination]]\nname = \"Log\"\ntopics = [\"*\"]\nbroker = \"log:.\"\n");
        assert!(
            error.starts_with("outbox.toml:2:8: destination.name: name \"Log\" has 'L'"),
            "{error}"
        );
        let error =
            error_of("[[destination]]\nname = \"log\"\ntopics = [\"a/b\"]\nbroker = \"log:.\"\n");
        assert!(error.starts_with("outbox.toml:3:"), "{error}");
        assert!(
            error.contains("topics: topic pattern \"a/b\" has '/'"),
            "{error}"
        );
        let error = error_of(
            "[[destination]]\nname = \"a\"\ntopics = [\"*\"]\nbroker = \"log:.\"\n\
             [[destination]]\nname = \"b\"\ntopics = [\"*\"]\nbroker = \"log:.\"\norder = \"kee\"\n",
        );
        assert_eq!(
            error,
            "outbox.toml:9:9: destination.order: unknown variant `kee`, expected `key` or `none`"
        );
    }

    #[test]
    fn a_syntax_error_is_refused_with_line_and_column() {
        let error = error_of("[store]\nurl = \"unfinished\n");
        assert!(error.starts_with("outbox.toml:2:"), "{error}");
    }

    #[test]
    fn a_missing_key_names_the_key_and_the_table() {
        let error = error_of("[store]\n\n[[destination]]\nname = \"a\"\ntopics = [\"*\"]\n");
        assert!(
            error.starts_with("outbox.toml:3:1: destination: missing field `broker`"),
            "{error}"
        );
    }

    #[test]
    fn a_secret_may_be_text_or_a_reference_but_not_two_references() {
        let path = Path::new("outbox.toml");
        let text = "[store]\nurl = { env = \"DATABASE_URL\" }\n";
        Document { path, text }.parse().expect("valid");
        assert!(error_of("[store]\nurl = { vault = \"x\" }\n").contains("unknown field `vault`"));
        assert!(error_of("[store]\nurl = { env = \"A\", file = \"b\" }\n").contains("not both"));
    }
}
