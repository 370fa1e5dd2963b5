//! Adds a consumer's destination to an existing configuration file, and leaves the rest as it is.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

use tempfile::NamedTempFile;
use toml::Value;

use super::file::CATCH_UP;
use crate::config::{Overrides, Settings};
use crate::exit::{Exit, Problem};

/// A `[[destination]]` for the end of the file.
pub struct Addition {
    pub name: String,
    text: String,
}

impl Addition {
    /// Returns `None` if `existing` delivers to `consumer`, or has a destination with its name.
    pub fn new(consumer: &str, topics: Option<&str>, existing: &Settings) -> Option<Self> {
        let is_invalid = |c: char| !c.is_ascii_alphanumeric() && c != '_';
        let name = consumer.replace(is_invalid, "-").to_ascii_lowercase();
        let is_taken = existing.destinations.iter().any(|d| {
            d.destination.name == name
                || d.inbox
                    .as_ref()
                    .is_some_and(|to| to.url.consumer == consumer)
        });
        // Options can hold a password, which must not be written to the file.
        if is_taken || consumer.contains('?') {
            return None;
        }
        let topics = topics.unwrap_or("*").split(',').map(str::trim);
        let topics = Value::Array(topics.filter(|t| !t.is_empty()).map(Value::from).collect());
        let broker = Value::from(format!("inbox:{consumer}"));
        let text = format!(
            "\n[[destination]]\nname = \"{name}\"\ntopics = {topics}\nbroker = {broker}\n{CATCH_UP}"
        );
        Some(Self { name, text })
    }

    /// Returns the settings that the file will have. Changes nothing.
    pub fn preview(&self, environment: &Overrides) -> Result<Settings, Problem> {
        let path = environment.path();
        let failed = |cause: &str| {
            let text = format!(
                "add destination {:?} to {}: {cause}",
                self.name,
                path.display()
            );
            Problem::new(Exit::Config, text)
        };
        let copy = self
            .copy(&path)
            .map_err(|error| failed(&format!("{error}. Hint: add this to it:{}", self.text)))?;
        let file = Some(copy.path().to_owned());
        Settings::load(&Overrides {
            file,
            ..environment.clone()
        })
        .map_err(|problem| {
            failed(
                &problem
                    .text
                    .replace(&*copy.path().to_string_lossy(), &path.to_string_lossy()),
            )
        })
    }

    /// Appending keeps the file's owner, mode and links.
    pub fn append(&self, path: &Path) -> io::Result<()> {
        let mut file = OpenOptions::new().append(true).open(path)?;
        file.write_all(self.text.as_bytes())?;
        file.sync_all()
    }

    /// Also checks that the file is writable, and in UTF-8.
    fn copy(&self, path: &Path) -> io::Result<NamedTempFile> {
        OpenOptions::new().append(true).open(path)?;
        let mut copy = NamedTempFile::new()?;
        write!(copy, "{}{}", fs::read_to_string(path)?, self.text)?;
        Ok(copy)
    }
}
