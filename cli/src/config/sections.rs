//! `[store]`, `[relay]`, `[maintenance]` and `[alerts]`: each setting with its bounds and its
//! default.

use std::time::Duration;

use outbox_core::PageLimit;
use outbox_relay::{MultiStoreOptions, RelayOptions, Schedule};
use serde::de::{Deserializer, Error as _};
use serde::{Deserialize, Serialize};

use super::DEFAULT_STORE;
use super::limits::{LEASE_TTL_MAX, LEASE_TTL_MIN, PAGE_BYTES_MAX, PAGE_BYTES_MIN, PAGE_ROWS_MAX};
use super::limits::{POLL_IDLE_MAX, POLL_IDLE_MIN, SCHEMA_BYTES_MAX};
use super::limits::{VISIT_INTERVAL_MAX, VISIT_INTERVAL_MIN};
use super::stores::StoreName;
use super::value::{self, Address, Name, Secret, Size, Span, SpanWithin, Text, Within};

/// The default of `relay.poll_idle`. Twenty polls a second cost the relay and PostgreSQL about 1 %
/// of a core.
const POLL_DORMANT: Duration = Duration::from_millis(250);

/// `[store]`: where the store is.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreSettings {
    /// The name of the store at `url`; `None`: that of its database.
    pub name: Option<StoreName>,
    /// `postgres://…`, `mysql://…` or `sqlite:path`.
    pub url: Secret,
    /// A program, with its arguments, that prints the database password.
    #[serde(deserialize_with = "command", serialize_with = "program_only")]
    pub password_command: Option<Vec<String>>,
    /// Authenticate with RDS IAM tokens.
    pub rds_iam: bool,
    /// The AWS region of the database; `None`: from the host name or the environment.
    pub rds_iam_region: Option<String>,
    /// Schema of the outbox's tables, on Postgres.
    #[serde(deserialize_with = "schema")]
    pub schema: String,
    /// The URL leads to a pooler in transaction mode, on Postgres.
    pub pooled: bool,
    /// Turns pooler detection off, on Postgres.
    pub direct: bool,
    /// The most connections of this process to a database server.
    pub connections_max: Within<u32, 4, 1_000>,
    /// Standbys that must have flushed a message before it is sent, on Postgres.
    pub wait_for_standbys: Option<Text<outbox_postgres::Standbys>>,
    /// Accept a server that does not flush each commit, on MySQL.
    pub allow_non_durable: bool,
    /// It was found by `[[discovery]]`.
    #[serde(skip)]
    pub is_discovered: bool,
}

impl Default for StoreSettings {
    fn default() -> Self {
        Self {
            name: None,
            url: Secret::new(DEFAULT_STORE),
            password_command: None,
            rds_iam: false,
            rds_iam_region: None,
            schema: "outbox".to_owned(),
            pooled: false,
            direct: false,
            connections_max: Within(10),
            wait_for_standbys: None,
            allow_non_durable: false,
            is_discovered: false,
        }
    }
}

/// `[relay]`: how the relay runs.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RelaySettings {
    /// Its name among its peers; `None`: the host's name and a random part.
    pub name: Option<Name>,
    /// Address of `/livez`, `/readyz` and `/metrics`; `None`: not served.
    pub listen: Option<Address>,
    /// Allow a non-loopback address in `listen`.
    pub allow_remote: bool,
    /// A relay counts as dead after this long without a heartbeat.
    pub lease_ttl: SpanWithin<LEASE_TTL_MIN, LEASE_TTL_MAX>,
    /// Longest wait between two polls of an idle store.
    pub poll_idle: SpanWithin<POLL_IDLE_MIN, POLL_IDLE_MAX>,
    /// An idle relay waits for the next commit inside PostgreSQL.
    pub long_poll: bool,
    /// At its start, the relay waits for the database and the schema instead of exiting.
    pub wait_for_store: bool,
    /// With several stores: the time between two visits of an idle one.
    pub visit_interval: SpanWithin<VISIT_INTERVAL_MIN, VISIT_INTERVAL_MAX>,
    /// The most rows of a page.
    pub page_rows: Within<usize, 1, PAGE_ROWS_MAX>,
    /// The most payload bytes of a page.
    pub page_bytes: Size<usize, PAGE_BYTES_MIN, PAGE_BYTES_MAX>,
}

impl Default for RelaySettings {
    fn default() -> Self {
        let (options, page) = (RelayOptions::default(), PageLimit::default());
        Self {
            name: None,
            listen: None,
            allow_remote: false,
            lease_ttl: SpanWithin(options.lease_ttl),
            poll_idle: SpanWithin(POLL_DORMANT),
            long_poll: true,
            wait_for_store: false,
            visit_interval: SpanWithin(MultiStoreOptions::default().visit_interval),
            page_rows: Within(page.rows),
            page_bytes: Size(page.bytes),
        }
    }
}

impl RelaySettings {
    /// Returns the longest wait between polls in the first 30 s after a message. A `poll_idle`
    /// above the default is meant to spare the database, so it applies from the start.
    pub fn poll_after_message(&self) -> Duration {
        match self.poll_idle.0 <= POLL_DORMANT {
            true => self.poll_idle.0.min(RelayOptions::default().poll_idle),
            false => self.poll_idle.0,
        }
    }
}

/// `[maintenance]`: retention.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct MaintenanceSettings {
    /// How long messages stay readable once every destination is done with them.
    pub retention: Span,
    /// When retention may empty partitions; `None`: in every round of maintenance.
    pub schedule: Option<Text<Schedule>>,
    /// The size above which the retention is shortened.
    pub max_size: Option<Size<u64, { 1 << 20 }, { 1 << 60 }>>,
}

impl Default for MaintenanceSettings {
    fn default() -> Self {
        Self {
            retention: Span(Duration::from_secs(7 * 86_400)),
            schedule: None,
            max_size: None,
        }
    }
}

/// `[alerts]`: where alerts are sent.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Alerts {
    /// Write alerts to the log output.
    pub log: bool,
    /// A URL that takes JSON.
    #[serde(serialize_with = "value::whether_set")]
    pub webhook: Option<Secret>,
    /// A URL that takes Slack's JSON.
    #[serde(serialize_with = "value::whether_set")]
    pub slack: Option<Secret>,
    /// A program and its arguments.
    #[serde(deserialize_with = "command")]
    pub command: Option<Vec<String>>,
    /// Names of further environment variables that the command inherits.
    #[serde(deserialize_with = "variable_names")]
    pub command_env: Option<Vec<String>>,
}

impl Default for Alerts {
    fn default() -> Self {
        Self {
            log: true,
            webhook: None,
            slack: None,
            command: None,
            command_env: None,
        }
    }
}

/// Checks the name of a Postgres schema.
pub(super) fn schema<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    let bytes = text.len();
    let starts_well = text.starts_with(|c: char| c.is_ascii_lowercase() || c == '_');
    let all_well = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    if bytes > SCHEMA_BYTES_MAX || !starts_well || !text.chars().all(all_well) {
        return Err(D::Error::custom(format!(
            "is {text:?} ({bytes} bytes), but must be 1 to {SCHEMA_BYTES_MAX} characters of a-z \
             0-9 _, not starting with a digit"
        )));
    }
    Ok(text)
}

/// Shows the program of a command. Its arguments may hold a secret.
pub(super) fn program_only<S: serde::Serializer>(
    command: &Option<Vec<String>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let first = command.as_ref().and_then(|command| command.first());
    let program = first.and_then(|first| first.split_whitespace().next());
    program.serialize(serializer)
}

/// Checks that there is a program.
pub(super) fn command<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    let command = Vec::<String>::deserialize(deserializer)?;
    match command.is_empty() {
        true => Err(D::Error::custom(
            "is empty. Hint: list a program and its arguments",
        )),
        false => Ok(Some(command)),
    }
}

/// Splits at commas, because a variable gives the whole list as one text. The error does not
/// repeat the entry: `NAME=value` is the likely mistake, and the value may be a secret.
fn variable_names<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    let entries = Vec::<String>::deserialize(deserializer)?;
    let names = entries.iter().flat_map(|entry| entry.split(','));
    let names: Vec<String> = names.map(|name| name.trim().to_owned()).collect();
    let is_valid = |name: &String| {
        let mut stem = name.strip_suffix('*').unwrap_or(name).chars();
        !name.is_empty() && stem.all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    match names.iter().position(|name| !is_valid(name)) {
        None => Ok(Some(names)),
        Some(index) => Err(D::Error::custom(format!(
            "has an entry (number {}) that is not a variable name. Hint: list names such as \
             \"PAGER_TOKEN\" or \"AWS_*\", and set their values in the relay's environment",
            index + 1
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poll_idle_up_to_its_default_keeps_the_short_wait_after_a_message() {
        for (setting, millis) in [
            ("", 50),
            ("poll_idle = '250ms'", 50),
            ("poll_idle = '1s'", 1_000),
        ] {
            let relay: RelaySettings = toml::from_str(setting).expect("valid");
            assert_eq!(relay.poll_after_message().as_millis(), millis, "{setting}");
        }
    }
}
