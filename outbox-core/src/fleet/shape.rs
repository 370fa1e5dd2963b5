//! All that decides where a destination's records go, and what they look like.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::fleet::family;

/// Options that name a server.
const SERVER_OPTIONS: [&str; 4] = ["database", "endpoint", "host", "hostaddr"];

/// Options that place a record, format it, or let the broker drop it. All others are logins,
/// certificates or tuning, and may differ among the relays of one destination.
const RECORD_OPTIONS: [&str; 22] = [
    "address",
    "exchange",
    "format",
    "key_converter",
    "kind",
    "mandatory",
    "maxlen",
    "namespace",
    "no_subscriber",
    "partitioner",
    "positions",
    "retain",
    "routing_key",
    "schema",
    "schema_registry",
    "schema_subject",
    "schema_version",
    "stream",
    "subject",
    "table",
    "topic",
    "value_converter",
];

const STORE_PART: &str = "store.name";

/// The keys of a libpq connection string that name a database.
const DATABASE_KEYS: [&str; 5] = ["dbname", "host", "hostaddr", "port", "service"];

/// The settings that a relay must share with a declaration to lead it. It holds no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shape {
    /// The servers, and the place on them. One broker can have several addresses.
    pub address: String,
    /// Everything else, by the name that operators are shown.
    pub parts: BTreeMap<String, String>,
}

impl Shape {
    /// Returns the shape of a broker's URL, as [`Destination::broker`](crate::Destination) has it.
    pub fn of(broker: &str) -> Self {
        let (place, query) = broker.split_once('?').unwrap_or((broker, ""));
        let mut shape = Self::default();
        shape.set("broker", family(place));
        match place.split_once("://") {
            Some((_, rest)) => shape.address = printable(&servers(rest)),
            None => shape.set("name", place.split_once(':').map_or(place, |parts| parts.1)),
        }
        for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            shape.set_option(name, value);
        }
        shape
    }

    /// Sets a part.
    pub fn set(&mut self, part: &str, value: &str) {
        self.parts.insert(printable(part), printable(value));
    }

    /// Sets the store's name, which every record carries.
    pub fn set_store(&mut self, name: &str) {
        self.set(STORE_PART, name);
    }

    pub(super) fn store(&self) -> Option<&str> {
        self.parts.get(STORE_PART).map(String::as_str)
    }

    /// Adds a broker's option, unless relays may differ in it.
    pub fn set_option(&mut self, name: &str, value: &str) {
        if SERVER_OPTIONS.contains(&name) {
            self.add_to_address(name, &without_login(value));
        } else if name == "schema_registry" {
            self.set(name, &without_login(value));
        } else if RECORD_OPTIONS.contains(&name) {
            self.set(&format!("options.{name}"), value);
        }
    }

    /// Adds a part of the address that is never shown, such as a webhook's path.
    pub fn add_to_address(&mut self, name: &str, hidden: &str) {
        let separator = if self.address.is_empty() { "" } else { " " };
        self.address += &format!("{separator}({name} #{})", digest(hidden));
    }

    /// Describes how this differs from `declared`. `aliases` are further addresses of that one.
    pub fn differences(&self, declared: &Self, aliases: &[String]) -> Vec<String> {
        let names: BTreeSet<_> = self.parts.keys().chain(declared.parts.keys()).collect();
        let parts = names.into_iter().map(|name| {
            let of = |shape: &Self| shape.parts.get(name).cloned().unwrap_or_default();
            (name.as_str(), of(self), of(declared))
        });
        let address = (!aliases.contains(&self.address))
            .then(|| ("address", self.address.clone(), declared.address.clone()));
        let all = address.into_iter().chain(parts);
        all.filter(|(_, own, declared)| own != declared)
            .map(|(name, own, declared)| difference(name, &own, &declared))
            .collect()
    }

    /// Returns whether both lead to the same place, whatever they do with a record there.
    pub fn has_target_of(&self, other: &Self) -> bool {
        let is_same = |part: &str| self.parts.get(part) == other.parts.get(part);
        self.address == other.address && is_same("broker") && is_same("name")
    }
}

/// Describes one setting that differs. An empty value is not set.
pub(super) fn difference(name: &str, own: &str, declared: &str) -> String {
    let shown = |value: &str| if value.is_empty() { "unset" } else { value }.to_owned();
    format!("{name} is {} instead of {}", shown(own), shown(declared))
}

/// Returns eight digits. They tell texts apart, and are too few to confirm a guessed secret.
pub(super) fn digest(text: &str) -> String {
    let hash = Sha256::digest(text);
    format!(
        "{:08x}",
        u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
    )
}

/// Returns the sorted hosts and the path of `user:password@host,host/path`.
fn servers(rest: &str) -> String {
    let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
    let (hosts, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let hosts: BTreeSet<_> = hosts.split(',').map(str::to_ascii_lowercase).collect();
    Vec::from_iter(hosts).join(",") + path.trim_end_matches('/')
}

/// Reduces a URL or a libpq connection string to the place that it names.
fn without_login(value: &str) -> String {
    if let Some((_, rest)) = value.split_once("://") {
        return servers(rest.split('?').next().unwrap_or(rest));
    }
    let is_kept = |word: &&str| {
        let key = word.split_once('=').map(|(key, _)| key);
        key.map_or(!value.contains('='), |key| DATABASE_KEYS.contains(&key))
    };
    let words: BTreeSet<_> = value.split_whitespace().filter(is_kept).collect();
    Vec::from_iter(words).join(" ")
}

/// Returns ASCII without control characters, which every database can store and a terminal show.
fn printable(text: &str) -> String {
    let escape = |c: char| match c == ' ' || c.is_ascii_graphic() {
        true => c.to_string(),
        false => c.escape_default().to_string(),
    };
    text.chars().map(escape).collect()
}
