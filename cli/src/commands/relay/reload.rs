//! SIGHUP: applies a changed configuration to the running relay.
//!
//! Everything that can fail comes before the brokers and secrets are replaced.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use outbox_broker_adapters::log::folder;
use outbox_core::{Alert, AlertOrigin, AlertSink};
use outbox_relay::WebhookSink;
use serde_json::json;
use tokio::sync::watch;

use crate::commands::watching::delivered_to;
use crate::config::{DestinationSettings, Secret, Settings};
use crate::exit::{Exit, Problem};

/// A webhook whose URL can be replaced.
pub struct Webhook {
    /// Its setting, such as `alerts.slack`.
    key: &'static str,
    name: String,
    sink: Mutex<Arc<WebhookSink>>,
}

impl Webhook {
    pub fn new(key: &'static str, sink: WebhookSink) -> Self {
        Self {
            key,
            name: sink.name().to_owned(),
            sink: Mutex::new(Arc::new(sink)),
        }
    }

    fn current(&self) -> Arc<WebhookSink> {
        let sink = self.sink.lock().unwrap_or_else(PoisonError::into_inner);
        sink.clone()
    }

    fn follow(&self, newer: &Self) {
        *self.sink.lock().unwrap_or_else(PoisonError::into_inner) = newer.current();
    }
}

#[async_trait]
impl AlertSink for Webhook {
    fn name(&self) -> &str {
        &self.name
    }

    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.current().send(alert).await
    }

    async fn send_for_store(
        &self,
        store: &str,
        alert: &Alert,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.current().send_for_store(store, alert).await
    }

    async fn send_from(
        &self,
        origin: &AlertOrigin,
        alert: &Alert,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.current().send_from(origin, alert).await
    }
}

/// The parts of a running relay that a reload changes.
pub struct Reloader {
    /// The settings from startup, with the current destinations.
    pub effective: watch::Sender<Settings>,
    pub webhooks: Vec<Arc<Webhook>>,
}

impl Reloader {
    /// Reads the configuration again, and logs the result. `apply` gets the old and the new
    /// settings, and replaces the destinations and stores. If it fails, it must change nothing.
    pub async fn reload(
        &self,
        apply: impl AsyncFnOnce(&Settings, &Settings) -> Result<(), Problem>,
    ) {
        if let Err(problem) = self.try_reload(apply).await {
            tracing::error!(
                problem = format!("failed to {}", problem.text),
                "reload failed; the previous configuration stays in effect"
            );
        }
    }

    async fn try_reload(
        &self,
        apply: impl AsyncFnOnce(&Settings, &Settings) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        let old = self.effective.borrow().clone();
        let mut new = crate::stores::select(&load().await?).await?;
        if new.has_many_stores() != old.has_many_stores() {
            let text = "reload: a running relay cannot change between one store and several. \
                        Hint: restart it";
            return Err(Problem::new(Exit::Config, text));
        }
        if new.has_default_destination && !old.has_default_destination {
            let text = "reload: the configuration has no destination. Hint: to stop delivery, \
                        pause the destinations or stop the relay";
            return Err(Problem::new(Exit::Config, text));
        }
        super::check(&new)?;
        let webhooks = super::webhooks(&new.alerts)?;
        let mut restart = restart_settings(&old, &new);
        restart.extend(keep_directories(&old, &mut new));
        new.set_store_name(old.store_name.as_deref());
        new.deliver_within((!old.has_many_stores()).then_some(&old.store));
        apply(&old, &new).await?;

        for webhook in &self.webhooks {
            if let Some(newer) = webhooks.iter().find(|newer| newer.key == webhook.key) {
                webhook.follow(newer);
            }
        }
        for client in &old.prepared.clients {
            let mut newer = new.prepared.clients.iter();
            if let Some(newer) = newer.find(|newer| newer.name() == client.name()) {
                client.rotate_secrets(newer);
            }
        }
        new.log_warnings();
        for setting in restart {
            tracing::warn!(
                setting,
                "this setting changed, but takes effect only after a restart"
            );
        }
        log_changes(&old, &new);
        (self.effective).send_modify(|effective| effective.take_destinations(&new));
        Ok(())
    }
}

/// Keeps the brokers in `opened` that serve `new` too. Returns the destinations that then lack one.
pub fn reuse_brokers<B>(
    opened: &mut BTreeMap<String, B>,
    old: &Settings,
    new: &Settings,
) -> Vec<DestinationSettings> {
    opened.retain(|name, _| {
        let both = find(old, name).zip(find(new, name));
        both.is_some_and(|(old, new)| old.has_same_broker(new))
    });
    let mut to_open = new.destinations.clone();
    to_open.retain(|d| !opened.contains_key(&d.destination.name));
    to_open
}

/// Reads the configuration on another thread, because a secret's file can block.
async fn load() -> Result<Settings, Problem> {
    let loaded = tokio::task::spawn_blocking(crate::invocation::reload_settings).await;
    loaded.map_err(|e| Problem::new(Exit::Failed, format!("read the configuration: {e}")))?
}

fn find<'a>(settings: &'a Settings, name: &str) -> Option<&'a DestinationSettings> {
    let mut all = settings.destinations.iter();
    all.find(|d| d.destination.name == name)
}

fn log_changes(old: &Settings, new: &Settings) {
    let names = |of: &Settings, is_wanted: &dyn Fn(&DestinationSettings) -> bool| {
        let wanted = of.destinations.iter().filter(|d| is_wanted(d));
        let names: Vec<_> = wanted.map(|d| d.destination.name.as_str()).collect();
        names.join(", ")
    };
    let has_changed = |now: &DestinationSettings| {
        find(old, &now.destination.name).is_some_and(|was| {
            !was.has_same_broker(now) || !now.destination.changes(&was.destination).is_empty()
        })
    };
    tracing::info!(
        added = names(new, &|d| find(old, &d.destination.name).is_none()),
        changed = names(new, &has_changed),
        removed = names(old, &|d| find(new, &d.destination.name).is_none()),
        "configuration reloaded"
    );
}

/// Reverts destinations that move to another log directory, and returns their names. The store
/// accepts a new directory only while no relay delivers to the old one.
fn keep_directories(old: &Settings, new: &mut Settings) -> Vec<String> {
    let directory = |d: &DestinationSettings| folder(&d.address().ok()?).ok()?;
    let mut kept = Vec::new();
    for now in &mut new.destinations {
        if let Some(was) = find(old, &now.destination.name)
            && directory(now).is_some()
            && directory(now) != directory(was)
        {
            kept.push(format!("destination.{}", now.destination.name));
            *now = was.clone();
        }
    }
    kept
}

/// Returns the changed settings that only a restart applies.
fn restart_settings(old: &Settings, new: &Settings) -> Vec<String> {
    let before = old.effective_values();
    let mut changed = new.effective_values();
    changed.retain(|key, value| {
        !key.starts_with("broker.") && key != "store.url" && before.get(key) != Some(value)
    });
    let mut keys: Vec<String> = changed.into_keys().collect();
    let mut compare = |key: &str, of: &dyn Fn(&Settings) -> serde_json::Value| {
        if of(old) != of(new) && !keys.iter().any(|known| known == key) {
            keys.push(key.to_owned());
        }
    };
    // `effective_values` hides these values, or lacks them.
    compare("store.url", &|s| source(&s.store.url));
    compare("store.password_command", &|s| {
        json!(s.store.password_command)
    });
    compare("prepared.retry", &|s| json!(s.prepared.retry()));
    compare("prepared.client", &|s| json!(s.prepared.client_topics()));
    compare("inbox", &|s| {
        let inboxes = s.inboxes.iter();
        let all = inboxes.map(|of| json!([of, source(&of.url), of.password_command]));
        all.collect()
    });
    compare("reconcile", &|s| {
        let sections = s.reconciling.iter().map(|of| {
            let inboxes: Vec<_> = of.inbox.iter().map(source).collect();
            json!([of, inboxes])
        });
        sections.collect()
    });
    let is_added = |d: &DestinationSettings| find(old, &d.destination.name).is_none();
    if new.reconciling.iter().any(|of| of.destination.is_none()) {
        let added = new.destinations.iter().filter(|d| is_added(d));
        keys.extend(added.map(|d| format!("reconcile of {}", d.destination.name)));
    }
    let inboxes = |s| {
        let place = |(name, of): (&str, &crate::config::StoreSettings)| {
            (name.to_owned(), json!([source(&of.url), of.schema]))
        };
        Vec::from_iter(delivered_to(s).into_iter().map(place))
    };
    let watched = inboxes(old);
    for (name, place) in inboxes(new) {
        if watched.iter().all(|(_, known)| *known != place) {
            keys.push(format!("alerts for the consumer of {name}"));
        }
    }
    if new.has_many_stores() {
        keys.retain(|key| !key.starts_with("store.") || key == "store.connections_max");
    }
    keys
}

/// Identifies a database URL. One in a file is read again for every new connection.
fn source(url: &Secret) -> serde_json::Value {
    match url.file().filter(|_| !url.expose().starts_with("sqlite:")) {
        Some(path) => json!({ "file": path.display().to_string() }),
        None => json!(url.expose()),
    }
}
