//! `outbox config check`: reads every layer and prints the effective settings, without secrets.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use outbox_operations::difference::{self, Difference};
use outbox_operations::locks::despite_locks;
use outbox_operations::text::count;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::configured::configuration;
use super::{broker, default_destination, relay, ui};
use crate::args::ConfigCheck;
use crate::brokers;
use crate::config::value::{Address, Span};
use crate::config::{
    ClientSection, DestinationSettings, DiscoverySettings, InboxSettings, ReconcileSettings,
    Settings, StoreSettings,
};
use crate::exit::{Exit, Problem};
use crate::output::{Output, table};
use crate::store::{IfMissing, backend, open_unshared};
use crate::stores;

/// `--connect` opens this many stores at a time.
const STORES_AT_ONCE: usize = 4;

#[derive(Debug, Serialize)]
struct Checked {
    /// The file that was read, or null.
    file: Option<String>,
    /// Value and origin of each setting.
    settings: BTreeMap<String, Effective>,
    /// With several stores: the listed ones, with what they inherit.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    stores: BTreeMap<String, StoreSettings>,
    /// The queries that find more stores.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    discovery: Vec<DiscoverySettings>,
    /// Destinations as the store will know them.
    destinations: Vec<Value>,
    /// The destinations that this program leaves to another one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    external: Vec<String>,
    /// The scheduled reconciliations.
    reconcile: Vec<ReconcileSettings>,
    /// Inboxes whose consumers are watched.
    inbox: Vec<InboxSettings>,
    /// The clients that may prepare messages.
    prepared: Vec<ClientSection>,
    /// The users of `outbox broker`.
    users: Vec<String>,
    /// Their permissions.
    rules: Vec<String>,
    /// The files of `[broker.tls]`, and what it requires of clients.
    tls: Vec<String>,
    /// With `--connect`: each connection that was tried, and its error.
    #[serde(skip_serializing_if = "Option::is_none")]
    connections: Option<Vec<Connection>>,
    /// With `--connect`: what a relay with this configuration would change in the stored
    /// destinations.
    #[serde(skip_serializing_if = "Option::is_none")]
    differences: Option<Vec<Difference>>,
}

#[derive(Debug, Serialize)]
struct Connection {
    /// `store`, `store NAME`, `discovery`, or the destination's name.
    to: String,
    /// Null when a relay could start with it.
    problem: Option<String>,
}

#[derive(Debug, Serialize)]
struct Effective {
    value: Value,
    /// `default`, the file, a variable or a flag.
    origin: String,
    /// Whether the value equals the default, wherever it comes from.
    #[serde(skip)]
    is_default: bool,
}

/// Runs the command. Without `--connect` nothing is opened and nothing is connected to.
pub async fn run(args: &ConfigCheck, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    for destination in &settings.destinations {
        brokers::check_kind(destination).await?;
    }
    let security = &settings.broker.security;
    broker::check(settings)?;
    relay::check(settings)?;
    ui::check(settings)?;
    check_relay_ports(settings)?;
    let (listen, http) = (settings.broker.listen, settings.broker.http_listen);
    check_ports("broker.listen and broker.http_listen", Some(listen), http)?;
    for user in security.strangers() {
        tracing::warn!(
            user,
            "a broker rule names a user that is not in this file; it applies only if the user \
             was created with Kafka's tools"
        );
    }
    for finding in security.ineffective_rules() {
        tracing::warn!("{finding}");
    }
    for user in security.powerless() {
        tracing::warn!(
            user,
            "no rule in this file names this broker user; it has no permissions unless an ACL \
             created with Kafka's tools grants some"
        );
    }
    let (exit, connections, differences) = match args.connect {
        true => {
            let (exit, connections, differences) = connect(settings).await;
            (exit, Some(connections), differences)
        }
        false => (Exit::Ok, None, None),
    };
    let defaults = Settings::default().effective_values();
    let checked = Checked {
        file: settings
            .file
            .as_ref()
            .map(|path| path.display().to_string()),
        settings: settings
            .effective_values()
            .into_iter()
            // It is shown among the stores.
            .filter(|(key, _)| key != "store.url" || !settings.has_many_stores())
            .map(|(key, value)| {
                let origin = settings.origins.get(&key).cloned();
                // Several stores have defaults of their own.
                let is_default = defaults.get(&key) == Some(&value)
                    || (origin.is_none() && settings.has_many_stores());
                let origin = origin.unwrap_or_else(|| "default".to_owned());
                (
                    key,
                    Effective {
                        value,
                        origin,
                        is_default,
                    },
                )
            })
            .collect(),
        stores: (settings.listed_stores())
            .map(|(name, store)| (name.clone(), store.clone()))
            .collect(),
        discovery: settings.discovery.clone(),
        external: settings.external.clone(),
        destinations: settings
            .destinations
            .iter()
            .map(|d| {
                let mut shown = serde_json::to_value(&d.destination).unwrap_or_default();
                shown["exactly_once"] = d.exactly_once.into();
                shown["catch_up"] = d.catch_up.into();
                shown["rate"] = d.rate.map(|rate| rate.to_string()).into();
                shown["retry"]["max_hold"] = serde_json::json!(d.max_hold);
                shown["rename"] = serde_json::json!(d.rename());
                // Their values may be secrets.
                shown["options"] = d.option_names().collect();
                shown["overrides"] = overrides(settings, &d.destination.name);
                shown
            })
            .collect(),
        reconcile: settings.reconciling.clone(),
        inbox: settings.inboxes.clone(),
        prepared: settings.prepared.client.clone(),
        users: security.users.iter().map(|u| u.name.clone()).collect(),
        rules: security.rules.iter().map(ToString::to_string).collect(),
        tls: security.tls.as_ref().map(tls).unwrap_or_default(),
        connections,
        differences,
    };
    output.emit(&checked, human)?;
    Ok(exit)
}

/// Returns the variable or flag behind each key of a destination that one of them has set.
fn overrides(settings: &Settings, name: &str) -> Value {
    let prefix = format!("destination.{name}.");
    let of_destination = |(key, origin): (&String, &String)| {
        Some((key.strip_prefix(&prefix)?.to_owned(), origin.clone()))
    };
    settings.origins.iter().filter_map(of_destination).collect()
}

fn tls(options: &outbox_broker::TlsOptions) -> Vec<String> {
    let (certificate, key) = (options.certificate.display(), options.key.display());
    let clients = match (&options.client_ca, options.common_name_is_user) {
        (None, _) => "client certificates are not required".to_owned(),
        (Some(ca), false) => format!("clients need a certificate signed by {}", ca.display()),
        (Some(ca), true) => format!(
            "clients are identified by the common name of a certificate signed by {}",
            ca.display()
        ),
    };
    vec![format!("{certificate} with the key {key}"), clients]
}

pub(super) fn check_relay_ports(settings: &Settings) -> Result<(), Problem> {
    let (relay, prepared, ui) = (
        settings.relay.listen,
        settings.prepared.listen,
        settings.ui.listen,
    );
    check_ports("relay.listen and prepared.listen", relay, prepared)?;
    check_ports("relay.listen and ui.listen", relay, ui)?;
    check_ports("prepared.listen and ui.listen", prepared, ui)
}

/// No process can listen twice on one address. Port 0 picks any free port.
fn check_ports(names: &str, one: Option<Address>, other: Option<Address>) -> Result<(), Problem> {
    let Some(address) = one.filter(|address| other == one && address.0.port() != 0) else {
        return Ok(());
    };
    let text = format!(
        "listen on {}: it is used by both {names}. Hint: give each its own port",
        address.0
    );
    Err(Problem::new(Exit::Config, text))
}

/// Connects to everything that a relay needs. Returns the exit status of the first failure, each
/// result, and the differences from the store if that can be read.
async fn connect(settings: &Settings) -> (Exit, Vec<Connection>, Option<Vec<Difference>>) {
    let (mut asked, mut differences) = (Vec::new(), None::<Vec<Difference>>);
    if settings.has_many_stores() {
        let listing = stores::list(settings).await;
        for problem in listing.problems {
            let exit = listing.exit.unwrap_or(Exit::Failed);
            let problem = Problem::new(exit, format!("list the stores: {problem}"));
            asked.push(("discovery".to_owned(), Err(problem)));
        }
        let check = async |(name, store): (String, StoreSettings)| {
            let checked = connect_store(&settings.for_store(&name, store)).await;
            (format!("store {name}"), checked)
        };
        let mut checks = stream::iter(listing.stores)
            .map(check)
            .buffered(STORES_AT_ONCE);
        while let Some((to, (checked, found))) = checks.next().await {
            asked.push((to, checked));
            let all = differences.get_or_insert_default();
            for new in found.unwrap_or_default() {
                if !all.iter().any(|known| known.to_string() == new.to_string()) {
                    all.push(new);
                }
            }
        }
    } else {
        let checked;
        (checked, differences) = connect_store(settings).await;
        asked.push(("store".to_owned(), checked));
    }
    for destination in &settings.destinations {
        let name = destination.destination.name.clone();
        let checked = brokers::check(destination, brokers::SETUP_TIMEOUT).await;
        asked.push((name, checked));
    }
    let exits = asked.iter().filter_map(|(_, answer)| answer.as_ref().err());
    let exit = exits.map(|problem| problem.exit).next();
    let connections = asked.into_iter().map(|(to, answer)| Connection {
        to,
        problem: answer.err().map(|problem| problem.text),
    });
    (exit.unwrap_or(Exit::Ok), connections.collect(), differences)
}

async fn connect_store(settings: &Settings) -> (Result<(), Problem>, Option<Vec<Difference>>) {
    let store = match open_unshared(&settings.store, IfMissing::Fail).await {
        Ok(store) => store,
        // A relay creates a missing embedded store.
        Err(problem) if problem.exit == Exit::Schema && awaits_creation(settings) => {
            return (Ok(()), None);
        }
        Err(problem) => return (Err(problem), None),
    };
    let read = async {
        let differences = difference::find(&*store.admin, &configuration(settings)).await;
        let checked = match store.store.check().await {
            Ok(()) => default_destination::check(settings, &*store.admin).await,
            Err(error) => Err(error.into()),
        };
        (checked, differences.ok())
    };
    let read = despite_locks(&*store.admin, read, |text| tracing::warn!("{text}")).await;
    store.store.close().await;
    read
}

fn awaits_creation(settings: &Settings) -> bool {
    let store = &settings.store;
    !store.is_discovered && backend(store).is_ok_and(|store| store.awaits_creation())
}

/// Lists the stores and discoveries, if there are several stores.
fn stores_tables(checked: &Checked) -> String {
    let default = serde_json::json!(StoreSettings::default());
    let mut stores = table(["STORE", "URL", "OTHER"]);
    for (name, store) in &checked.stores {
        let all = serde_json::json!(store);
        let set = all.as_object().into_iter().flatten();
        let is_own = |key: &str| !["url", "name", "connections_max"].contains(&key);
        let set = set.filter(|&(key, value)| is_own(key) && *value != default[key]);
        let other: Vec<_> = set.map(|(key, v)| format!("{key}={}", plain(v))).collect();
        stores.add_row([name.clone(), store.url.masked_url(), other.join(" ")]);
    }
    let mut text = match checked.stores.is_empty() {
        true => String::new(),
        false => format!("Stores:\n{stores}\n\n"),
    };
    for (discovery, number) in checked.discovery.iter().zip(1..) {
        text.push_str(&format!(
            "Discovery {number}, every {}:\n url        {}\n query      {}\n store_url  {}\n\n",
            Span(discovery.interval.0),
            discovery.url.masked_url(),
            discovery
                .query
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" "),
            discovery.masked_template(),
        ));
    }
    text
}

fn settings_table(checked: &Checked, is_default: bool) -> Option<String> {
    let mut settings = table(["SETTING", "VALUE", "FROM"]);
    let rows = || {
        checked
            .settings
            .iter()
            .filter(|(_, s)| s.is_default == is_default)
    };
    for (key, effective_values) in rows() {
        settings.add_row([
            key.clone(),
            plain(&effective_values.value),
            effective_values.origin.clone(),
        ]);
    }
    rows().next().map(|_| settings.to_string())
}

/// Lists the settings of a destination that have no column and differ from their defaults.
fn other_settings(destination: &Value) -> String {
    let default = serde_json::to_value(DestinationSettings::default().destination);
    let default = default.unwrap_or_default();
    let mut changed = Vec::new();
    for key in ["start", "paused", "exactly_once", "catch_up", "rate"] {
        if destination[key] != default[key] && destination[key] != false {
            changed.push(format!("{key}={}", as_written(&destination[key])));
        }
    }
    for (key, value) in destination["retry"].as_object().into_iter().flatten() {
        if *value != default["retry"][key] {
            changed.push(format!("retry.{key}={}", as_written(value)));
        }
    }
    for (topic, name) in destination["rename"].as_object().into_iter().flatten() {
        changed.push(format!("rename.{topic}={}", plain(name)));
    }
    for name in destination["options"].as_array().into_iter().flatten() {
        changed.push(format!("options.{}=(set)", plain(name)));
    }
    changed.join(" ")
}

/// Shows a value of a stored destination as the configuration spells it.
fn as_written(value: &Value) -> String {
    match (Duration::deserialize(value), value) {
        (Ok(duration), _) => Span(duration).to_string(),
        (_, Value::Null) => "unlimited".to_owned(),
        _ => plain(value.get("at").unwrap_or(value)),
    }
}

fn human(checked: &Checked) -> String {
    let mut destinations = table([
        "DESTINATION",
        "TOPICS",
        "BROKER",
        "ORDER",
        "ON DEAD",
        "OTHER",
    ]);
    let mut overridden = String::new();
    for d in &checked.destinations {
        let columns = ["name", "patterns", "broker", "order", "on_dead"].map(|k| plain(&d[k]));
        destinations.add_row(columns.into_iter().chain([other_settings(d)]));
        for (key, origin) in d["overrides"].as_object().into_iter().flatten() {
            let (name, origin) = (plain(&d["name"]), plain(origin));
            overridden.push_str(&format!(" {name}.{key} comes from {origin}\n"));
        }
    }
    for name in &checked.external {
        overridden.push_str(&format!(
            " {name} is external: this program does not deliver it\n"
        ));
    }
    let file = checked.file.as_deref().unwrap_or("no outbox.toml found");
    let changed = match settings_table(checked, false) {
        Some(table) => format!("Settings that differ from the defaults:\n{table}"),
        None => "No setting differs from its default.".to_owned(),
    };
    let stores = stores_tables(checked);
    let mut text = format!(
        "valid: {file}\n\n{changed}\n\n{stores}Destinations:\n{destinations}\n{overridden}"
    );
    for (what, lines) in [
        ("user", &checked.users),
        ("rule", &checked.rules),
        ("TLS", &checked.tls),
    ] {
        for line in lines {
            text.push_str(&format!("\nbroker {what}: {line}"));
        }
    }
    if let Some(defaults) = settings_table(checked, true) {
        text = format!("{}\n\nDefaults:\n{defaults}\n", text.trim_end());
    }
    for connection in checked.connections.iter().flatten() {
        let result = match &connection.problem {
            None => "ok".to_owned(),
            Some(problem) => format!("FAILED to {problem}"),
        };
        text.push_str(&format!("\n{}: {result}", connection.to));
    }
    for difference in checked.differences.iter().flatten() {
        text.push_str(&format!(
            "\n\nDIFFERS FROM THE STORE: a relay with this configuration would change {difference}"
        ));
    }
    let connections = checked.connections.as_ref();
    let failed = connections.map(|all| all.iter().filter(|one| one.problem.is_some()).count());
    let conclusion = match failed {
        None => "The configuration is valid.\nNext: `outbox config check --connect`".to_owned(),
        Some(0) => "The configuration is valid, and every connection works.".to_owned(),
        Some(failed) => format!(
            "The configuration is valid, but {} failed.",
            count(failed as u64, "connection")
        ),
    };
    format!("{}\n\n{conclusion}", text.trim_end())
}

fn plain(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(" "),
        other => other.to_string(),
    }
}
