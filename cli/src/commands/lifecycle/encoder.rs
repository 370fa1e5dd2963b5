//! Rebuilds what a consumer received of a message, for `outbox rerun`.

use std::sync::Arc;

use outbox_broker_adapters::inbox::InboxUrl;
use outbox_broker_adapters::{Address, AddressError};
use outbox_broker_kit::Naming;
use outbox_core::{AppendRecord, MessageDetail, Pending, STORE_HEADER};
use outbox_operations::failures::rerun::Encode;

use crate::commands::configured::{NAMING_OPTIONS, keeps_topics};
use crate::config::{DestinationSettings, Settings};

/// Applies the topic's name, the edit and the store's header of the destination that feeds a
/// consumer.
pub struct Encoder {
    consumer: String,
    store: Option<String>,
    destinations: Vec<DestinationSettings>,
    /// The value of `--destination`.
    pub(super) destination: Option<String>,
}

/// Returns the destinations that can have brought `topic` to `consumer`.
pub(super) fn feeding<'a>(
    all: &'a [DestinationSettings],
    consumer: &str,
    topic: &str,
) -> Vec<&'a DestinationSettings> {
    let covers = |d: &&DestinationSettings| d.destination.patterns.iter().any(|p| p.matches(topic));
    let is_own =
        |d: &&DestinationSettings| d.inbox.as_ref().is_some_and(|to| to.consumer == consumer);
    let (own, mut others): (Vec<_>, Vec<_>) = all.iter().filter(covers).partition(is_own);
    others.retain(|d| has_subscribers(&d.destination.broker));
    if own.is_empty() { others } else { own }
}

/// Returns whether any consumer can read from the broker at this URL.
pub(super) fn has_subscribers(broker: &str) -> bool {
    !matches!(broker.split(':').next(), Some("inbox" | "http" | "https"))
}

impl Encoder {
    pub fn new(settings: &Settings, consumer: &str) -> Self {
        Self {
            consumer: consumer.to_owned(),
            store: settings.store_name.clone(),
            destinations: settings.destinations.clone(),
            destination: None,
        }
    }

    fn through(
        &self,
        route: Option<&DestinationSettings>,
        message: &MessageDetail,
    ) -> Result<AppendRecord, String> {
        let pending = self.pending(route.map(|d| d.destination.name.as_str()), message);
        let renamed = route.map(|route| topic_at(route, &pending)).transpose()?;
        let rename = renamed.map(|name| (message.topic.clone(), name));
        // A consumer's name need not be valid in a URL.
        let address = "inbox:any".parse::<Address>();
        let url =
            address.and_then(|to| InboxUrl::of(&to.with_rename(rename.into_iter().collect())));
        let mut url = url.ok().flatten().expect("the address is an inbox's");
        url.consumer.clone_from(&self.consumer);
        url.record(&pending).map_err(|failure| failure.to_string())
    }

    fn pending(&self, destination: Option<&str>, message: &MessageDetail) -> Pending {
        let edit = (message.edits.iter()).find(|edit| Some(&*edit.destination) == destination);
        let mut headers = edit.map_or(&message.headers, |edit| &edit.headers).clone();
        if let Some(store) = &self.store {
            headers.retain(|name, _| !name.eq_ignore_ascii_case(STORE_HEADER));
            headers.insert(STORE_HEADER.to_owned(), store.clone());
        }
        Pending {
            seq: message.seq,
            id: message.id,
            topic: message.topic.as_str().into(),
            key: message.key.as_deref().map(Arc::from),
            payload: edit.map_or(&message.payload, |edit| &edit.payload).clone(),
            content_type: message.content_type.as_str().into(),
            headers: Some(Arc::new(headers)),
            created_at: message.created_at,
            deliver_after: None,
            expires_at: None,
            late: false,
            attempts: 0,
            redelivery: 0,
            unreadable: None,
        }
    }
}

/// Returns the topic that the consumers of a destination see.
fn topic_at(route: &DestinationSettings, message: &Pending) -> Result<String, String> {
    let address = route.address().map_err(|e: AddressError| e.to_string())?;
    if address.option("schema_registry").is_some() || address.option("format") == Some("debezium") {
        return Err(format!(
            "destination {:?} converts its messages, so the handler would get another format. \
             Hint: if another one feeds the consumer, pass --destination",
            route.destination.name
        ));
    }
    if keeps_topics(&address) {
        return Ok(message.topic.to_string());
    }
    let template = NAMING_OPTIONS.iter().find_map(|name| address.option(name));
    let naming = Naming::new(template.unwrap_or("{topic}"), address.rename())?;
    Ok(naming.of(message).into_owned())
}

impl Encode for Encoder {
    fn encode(&self, message: &MessageDetail) -> Result<AppendRecord, String> {
        if let Some(name) = &self.destination {
            let named = (self.destinations.iter()).find(|d| d.destination.name == *name);
            let unknown = || format!("destination {name:?} is not in this configuration");
            return self.through(Some(named.ok_or_else(unknown)?), message);
        }
        let mut routes = feeding(&self.destinations, &self.consumer, &message.topic).into_iter();
        let first = self.through(routes.next(), message)?;
        for route in routes {
            let other = self.through(Some(route), message)?;
            if (&other.envelope, &other.payload) != (&first.envelope, &first.payload) {
                return Err(format!(
                    "several destinations deliver topic {:?} differently. Hint: pass the one that \
                     feeds the consumer as --destination",
                    message.topic
                ));
            }
        }
        Ok(first)
    }
}
