//! The configuration file that `outbox init` keeps or writes. It never contains a secret.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use serde::Serialize;
use tempfile::NamedTempFile;
use toml::Value;

use super::consumer::Addition;
use crate::config::{
    DEFAULT_NAME, DestinationFlags, DestinationSettings, Overrides, Secret, Settings, StoreSettings,
};
use crate::exit::{Exit, Problem};

/// The directory, beside the configuration file, for URLs that no variable holds.
const SECRETS: &str = ".outbox-secrets";

/// A receiver's errors seldom say whether the message is at fault. An hour outlasts a bad deploy.
const WEBHOOK_RETRY: &str = "# A message that the receiver keeps rejecting uses its retry attempts \
     after this long.\nretry = { max_hold = \"1h\" }\n";

/// A service may commit a new topic's first messages before its relay has started.
pub(super) const CATCH_UP: &str = "# A topic that you add also gets the messages that were just \
     enqueued. Relays up to 1.2.0\n# reject this key.\ncatch_up = true\n";

/// What happens to the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Created,
    Replaced,
    Extended,
    Unchanged,
}

/// The file after `init`.
#[derive(Debug, Serialize)]
pub struct Written {
    pub path: String,
    pub action: Action,
    /// Environment variables that the new file refers to.
    pub variables: Vec<String>,
    /// Files with mode 0600 that were written for it.
    pub secret_files: Vec<String>,
}

/// The settings to set up, and what happens to the file.
pub struct Plan {
    pub settings: Settings,
    pub path: PathBuf,
    pub addition: Option<Addition>,
    action: Action,
    /// The variables, without flags other than `--store NAME`: what a later `outbox relay` sees.
    environment: Overrides,
}

impl Plan {
    /// Keeps a file that agrees with the flags, or that only lacks `consumer`. Changes nothing.
    pub fn new(
        overrides: &Overrides,
        consumer: Option<&str>,
        force: bool,
    ) -> Result<Self, Problem> {
        let path = overrides.path();
        let environment = Overrides {
            flags: overrides.flags.iter().filter(selects).cloned().collect(),
            destinations: DestinationFlags::default(),
            ..overrides.clone()
        };
        let plan = |settings, action| Self {
            settings,
            path: path.clone(),
            addition: None,
            action,
            environment: environment.clone(),
        };
        let wanted = || {
            Settings::load(&Overrides {
                without_file: true,
                ..overrides.clone()
            })
        };
        let mut action = Action::Created;
        if path.symlink_metadata().is_ok() {
            let conflict = match Settings::load(&environment) {
                Ok(existing) => match difference(&existing, overrides, wanted)? {
                    None => return Ok(plan(existing, Action::Unchanged)),
                    Some(difference) => {
                        let consumer = consumer.filter(|_| !force);
                        if let Some(addition) =
                            consumer.and_then(|name| addition(name, &existing, overrides))
                        {
                            let plan = plan(addition.preview(&environment)?, Action::Extended);
                            return Ok(Self {
                                addition: Some(addition),
                                ..plan
                            });
                        }
                        format!("it exists, and {difference}")
                    }
                },
                Err(problem) => format!("it exists, and init failed to {}", problem.text),
            };
            if !force {
                let text = format!(
                    "write {}: {conflict}. Hint: edit the file, replace it with --force, or write \
                     another one with --config FILE",
                    path.display()
                );
                return Err(Problem::new(Exit::Refused, text));
            }
            action = Action::Replaced;
        }
        let settings = wanted()?;
        if settings.has_default_destination || !settings.origins.contains_key("store.url") {
            let text = format!(
                "write {}: it needs a store and a broker. Hint: run `outbox init --store \
                 postgres://user@localhost/db --broker kafka://localhost:9092`. Without a broker, \
                 pass --consumer NAME instead",
                path.display()
            );
            return Err(Problem::new(Exit::Usage, text));
        }
        tempfile::tempfile_in(directory(&path)).map_err(|error| unwritable(&path, &error))?;
        Ok(plan(settings, action))
    }

    pub fn keeps_file(&self) -> bool {
        matches!(self.action, Action::Unchanged | Action::Extended)
    }

    /// Writes the file and its secrets, unless the existing file is kept.
    pub fn write(&self) -> Result<Written, Problem> {
        let mut written = Written {
            path: self.path.display().to_string(),
            action: self.action,
            variables: Vec::new(),
            secret_files: Vec::new(),
        };
        if let Some(addition) = &self.addition {
            addition
                .append(&self.path)
                .map_err(|e| unwritable(&self.path, &e))?;
        } else if !self.keeps_file() {
            let text = self.text(&mut written)?;
            let replace = self.action == Action::Replaced;
            save(&self.path, &text, 0o644, replace).map_err(|e| unwritable(&self.path, &e))?;
        }
        Ok(written)
    }

    /// Returns a warning if a variable would make a relay use other URLs than the new file has.
    pub fn overridden(&self) -> Option<String> {
        let (ours, relay) = (&self.settings, Settings::load(&self.environment).ok()?);
        let broker = |settings| default_destination(settings).map(|d| d.broker().expose());
        let is_own = !relay.has_many_stores();
        let key = if is_own && relay.store.url.expose() != ours.store.url.expose() {
            "store.url".to_owned()
        } else if is_own && relay.store.schema != ours.store.schema {
            "store.schema".to_owned()
        } else if broker(&relay) != broker(ours) {
            format!("destination.{DEFAULT_NAME}.broker")
        } else {
            return None;
        };
        Some(format!(
            "{} overrides {}. Hint: unset it before you start the relay",
            relay.origins.get(&key)?,
            self.path.display()
        ))
    }

    fn text(&self, written: &mut Written) -> Result<String, Problem> {
        let store = &self.settings.store;
        let is_secret = store.url.masked_url() != store.url.expose();
        let url = self.value(&store.url, is_secret, "store", written)?;
        let mut text = format!(
            "# Written by `outbox init`. `outbox config check` shows the effective settings.\n\n\
             [store]\nurl = {url}\n"
        );
        if store.schema != StoreSettings::default().schema {
            text += &format!("schema = {}\n", Value::from(store.schema.as_str()));
        }
        if store.allow_non_durable {
            text += "allow_non_durable = true\n";
        }
        if let Some(default) = default_destination(&self.settings) {
            let is_secret = default.broker_is_secret();
            let broker = self.value(default.broker(), is_secret, "broker", written)?;
            let patterns = default.destination.patterns.iter();
            let topics = Value::Array(patterns.map(|p| p.as_str().into()).collect());
            text += &format!(
                "\n[[destination]]\nname = \"{DEFAULT_NAME}\"\ntopics = {topics}\nbroker = {broker}\n\
                 {CATCH_UP}"
            );
            if default.destination.broker.starts_with("http") {
                text += WEBHOOK_RETRY;
            }
        }
        Ok(text)
    }

    /// Returns the TOML for a URL: the URL itself, or a reference to where it is kept.
    fn value(
        &self,
        url: &Secret,
        is_secret: bool,
        what: &str,
        written: &mut Written,
    ) -> Result<String, Problem> {
        let reference = |kind: &str, to: &str| format!("{{ {kind} = {} }}", Value::from(to));
        if let Some(path) = url.file() {
            return Ok(reference("file", &path.display().to_string()));
        }
        if !is_secret {
            return Ok(Value::from(url.expose()).to_string());
        }
        if let Some(name) = variable_with(url.expose(), &self.environment.variables) {
            written.variables.push(name.clone());
            return Ok(reference("env", name));
        }
        let path = self.save_secret(what, url.expose());
        let path = path.map_err(|e| unwritable(&directory(&self.path).join(SECRETS), &e))?;
        let path = path.display().to_string();
        written.secret_files.push(path.clone());
        Ok(reference("file", &path))
    }

    fn save_secret(&self, what: &str, secret: &str) -> io::Result<PathBuf> {
        // A relative path in the file starts at the relay's directory, not at the file's.
        let secrets = match directory(&self.path) {
            here if here == Path::new(".") => PathBuf::from(SECRETS),
            elsewhere => std::path::absolute(elsewhere.join(SECRETS))?,
        };
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&secrets)?;
        save(&secrets.join(".gitignore"), "*\n", 0o600, true)?;
        let file = self.path.file_name().unwrap_or_default().display();
        let path = secrets.join(format!("{file}.{what}"));
        save(&path, &format!("{secret}\n"), 0o600, true)?;
        Ok(path)
    }
}

/// Describes the first flag that contradicts the existing file. `wanted` loads the flags alone.
fn difference(
    existing: &Settings,
    overrides: &Overrides,
    wanted: impl Fn() -> Result<Settings, Problem>,
) -> Result<Option<String>, Problem> {
    let differs = |flag: &str| Ok(Some(format!("{flag} differs from its setting")));
    if let Some(flag) = other_store(existing, overrides) {
        return differs(flag);
    }
    if existing.has_default_destination {
        return Ok(Some("it has no [[destination]]".to_owned()));
    }
    let mut candidates: Vec<_> = existing.destinations.iter().collect();
    if overrides.destinations.broker.is_some() {
        let wanted = wanted()?;
        let broker = default_destination(&wanted).map(|d| d.broker().expose());
        candidates.retain(|d| Some(d.broker().expose()) == broker);
        if candidates.is_empty() {
            return differs("--broker");
        }
    }
    if let Some(topics) = &overrides.destinations.topics {
        let topics = || topics.split(',').map(str::trim).filter(|t| !t.is_empty());
        let patterns = candidates.iter().map(|d| &d.destination.patterns);
        let mut same = patterns.filter(|p| p.iter().map(|p| p.as_str()).eq(topics()));
        if same.next().is_none() {
            return differs("--topics");
        }
    }
    Ok(None)
}

/// Returns the flag that names another store than the existing file.
fn other_store(existing: &Settings, overrides: &Overrides) -> Option<&'static str> {
    let mut flags = overrides.flags.iter().filter(|flag| !selects(flag));
    let differing = flags.find(|(_, key, text)| match *key {
        "store.url" => existing.store.url.expose() != text,
        _ => existing.store.schema != *text,
    });
    differing.map(|(flag, ..)| *flag)
}

/// A file's first destination would replace the default one, or the one that variables define.
fn addition(consumer: &str, existing: &Settings, overrides: &Overrides) -> Option<Addition> {
    let is_implied = existing.has_default_destination
        || existing
            .origins
            .contains_key(&format!("destination.{DEFAULT_NAME}.broker"));
    let addition = Addition::new(consumer, overrides.destinations.topics.as_deref(), existing);
    addition.filter(|_| !is_implied && other_store(existing, overrides).is_none())
}

/// Returns whether a flag is `--store NAME`, which selects a store of the file and changes nothing.
fn selects((_, key, text): &&(&'static str, &'static str, String)) -> bool {
    *key == "store.url" && outbox_core::check_store_name(text).is_ok()
}

fn default_destination(settings: &Settings) -> Option<&DestinationSettings> {
    let mut all = settings.destinations.iter();
    all.find(|d| d.destination.name == DEFAULT_NAME)
}

/// Returns the name of a variable whose value is `value`.
fn variable_with<'a>(value: &str, variables: &'a BTreeMap<String, String>) -> Option<&'a String> {
    // Shells set `_` to the last argument of the previous command.
    let holding = variables.iter().filter(|(n, v)| *v == value && *n != "_");
    let is_unusual = |name: &&String| !["DATABASE_URL", "BROKER_URL"].contains(&name.as_str());
    holding.map(|(name, _)| name).min_by_key(is_unusual)
}

fn directory(path: &Path) -> &Path {
    let parent = path.parent().filter(|p| !p.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Writes a file atomically. It never has wider permissions than `mode`.
fn save(path: &Path, text: &str, mode: u32, replace: bool) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(directory(path))?;
    file.write_all(text.as_bytes())?;
    file.as_file()
        .set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    match replace {
        true => file.persist(path)?,
        false => file.persist_noclobber(path)?,
    };
    Ok(())
}

fn unwritable(path: &Path, error: &io::Error) -> Problem {
    let text = format!(
        "write {}: {error}. Hint: pass --config with a path in a writable directory",
        path.display()
    );
    Problem::new(Exit::Config, text)
}
