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

/// The store is the database that holds the outbox.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreSettings {
    /// The name of this store among several. If it is set, even a single store's messages carry it.
    ///
    /// Default: the database's name, or the file's stem.
    pub name: Option<StoreName>,
    /// A PostgreSQL connection string, a `mysql://` URL for MySQL or MariaDB, or `sqlite:PATH`. To
    /// rotate its password without a restart, use `{ file = "path" }` or `password_command`.
    pub url: Secret,
    /// A program, with its arguments, that prints the database password. It overrides the URL's.
    #[serde(deserialize_with = "command", serialize_with = "program_only")]
    pub password_command: Option<Vec<String>>,
    /// Authenticate with RDS IAM tokens instead of the URL's password.
    pub rds_iam: bool,
    /// The AWS region of the database.
    ///
    /// Default: from the host name or the environment.
    pub rds_iam_region: Option<String>,
    /// The PostgreSQL schema of the outbox: 1 to 40 characters of `a-z 0-9 _`.
    #[serde(deserialize_with = "schema")]
    pub schema: String,
    /// Never keep session state on a PostgreSQL connection. You rarely need this, because poolers
    /// are detected. `pgbouncer=true` in the URL has the same effect.
    pub pooled: bool,
    /// Turn the detection of poolers off, for a pooler in session mode. `pooled` takes precedence.
    pub direct: bool,
    /// The most connections of one process: 4 to 1000. With several stores, it applies to each
    /// server, with a default of 50 and a minimum of 10.
    ///
    /// With 4, or with many stores, the wait for a locked timer can delay a store's messages by up
    /// to 10 s.
    pub connections_max: Within<u32, 4, 1_000>,
    /// PostgreSQL standbys that must have a message before it is sent: `a, b`, `ANY 1 (a, b)`, `ANY
    /// 1 (*)` or `synchronous`.
    pub wait_for_standbys: Option<Text<outbox_postgres::Standbys>>,
    /// Accept a MySQL or MariaDB server that does not flush each commit. A crash can then roll back
    /// transactions whose messages were delivered.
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

/// These settings apply to `outbox relay`. The standard `OTEL_*` variables configure its export of
/// traces.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RelaySettings {
    /// 1 to 63 characters of `a-z 0-9 _ -`. On PostgreSQL and MySQL, a relay whose name is in use
    /// adds a suffix. On SQLite, give each relay a unique name, or none.
    ///
    /// Default: the host name and a random suffix.
    pub name: Option<Name>,
    /// The address of `/livez`, `/readyz`, `/metrics` and `/ring`, such as `127.0.0.1:9187`.
    pub listen: Option<Address>,
    /// Allow a non-loopback address in `listen`. Those routes have no authentication, so do this
    /// only on a private network.
    pub allow_remote: bool,
    /// Other relays take over after this long without a heartbeat: `200ms` to `10m`. Give all
    /// relays of a store the same value. At `10m`, an idle relay sends a heartbeat every 200 s.
    /// With several stores and the default, a takeover takes up to 15 s.
    ///
    /// On MySQL, raise it if a relay with little CPU time sends messages near 16 MiB, because they
    /// can delay its heartbeat.
    pub lease_ttl: SpanWithin<LEASE_TTL_MIN, LEASE_TTL_MAX>,
    /// The longest wait between two polls of an idle store: `50ms` to `1h`. Raise it for a database
    /// that is billed by use or scales to zero. A value above the default turns long polls off, and
    /// applies a few seconds after each message.
    ///
    /// Above 1 s, the relay also listens for a wake-up. Send one with `select
    /// pg_notify('outbox_ring', 'SCHEMA')` in the message's transaction, with `Outbox::ring` in
    /// Rust, or with `POST /ring` to any relay. With several stores, only `POST /ring?store=NAME`
    /// works.
    ///
    /// Notifications do not work behind a pooler. Above 1 s, a relay also learns of a new timer
    /// only at its next poll or wake-up.
    pub poll_idle: SpanWithin<POLL_IDLE_MIN, POLL_IDLE_MAX>,
    /// An idle relay waits for the next commit inside PostgreSQL. This needs a direct connection
    /// and a single store.
    pub long_poll: bool,
    /// At the start, wait until the database is up, exists and is migrated, as a sidecar must.
    /// `/livez` succeeds meanwhile. `--once` never waits.
    pub wait_for_store: bool,
    /// With several stores, the longest time between two checks of an idle one: `100ms` to `1h`. At
    /// the default or less, a relay with few stores checks them more often: 4 checks a second in
    /// all, and each store at most once a second.
    pub visit_interval: SpanWithin<VISIT_INTERVAL_MIN, VISIT_INTERVAL_MAX>,
    /// The most messages of a page, which is one read from the store: 1 to 65536. Values above
    /// 16384 count as 16384.
    pub page_rows: Within<usize, 1, PAGE_ROWS_MAX>,
    /// The most payload bytes of a page: 1 MiB to 256 MiB. A larger message is a page by itself.
    /// For each destination, a relay holds at most five pages in memory, plus two for each target.
    /// More than 8 busy destinations get smaller pages.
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

/// The relay deletes old messages. See `docs/operations/retention.md`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct MaintenanceSettings {
    /// How long delivered messages are kept.
    pub retention: Span,
    /// When retention may run, as a cron expression in UTC, such as `"30 3 * * *"`.
    ///
    /// Work that a scheduled round cannot finish continues in the following rounds.
    ///
    /// Default: every minute.
    pub schedule: Option<Text<Schedule>>,
    /// Shorten the retention of delivered messages until all messages fit this size, such as
    /// `"20GiB"`. It is at least 1 MiB.
    ///
    /// If relays differ, the largest limit applies. PostgreSQL counts indexes too, and deletes a
    /// whole partition at a time. MySQL and SQLite estimate the size, and their files do not
    /// shrink.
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

/// The relay sends each alert to all of these. `docs/reference/alerts.md` lists the alerts.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Alerts {
    /// Write alerts to the log output.
    pub log: bool,
    /// A URL that receives a POST with `{"kind", "state", "destination", "text", "count", "at"}`,
    /// and with `cause` and `store` if the alert has them.
    #[serde(serialize_with = "value::whether_set")]
    pub webhook: Option<Secret>,
    /// A URL that receives a POST with `{"text"}`, which Slack, Mattermost and others accept.
    #[serde(serialize_with = "value::whether_set")]
    pub slack: Option<Secret>,
    /// A program and its arguments. It gets the webhook's JSON on its standard input. The variable
    /// takes only a program.
    ///
    /// After 10 s it is killed with its children. If it fails, it is tried twice more.
    #[serde(deserialize_with = "command")]
    pub command: Option<Vec<String>>,
    /// Further variables that the command inherits, such as `["PAGER_TOKEN", "AWS_*"]` or `["*"]`.
    /// Otherwise it gets only `PATH`, `HOME`, `USER`, `LANG`, `LC_ALL`, `TZ`, `TMPDIR`,
    /// `HTTPS_PROXY` and `NO_PROXY`, because the relay's environment can hold passwords.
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
