//! `--test-message`: enqueues a message, has a relay deliver it, and looks for it at the broker.

use std::error::Error;
use std::time::Duration;

use outbox_broker_adapters::{ConnectError, endpoint};
use outbox_core::{
    Admin, ExceptionFilter, LeadState, Message, RequestAction, Selection, Source, TopicPattern,
};
use outbox_relay::{Relay, RelayOptions, StoreOptions};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::args::Init;
use crate::brokers;
use crate::config::{DestinationSettings, Settings};
use crate::exit::{Exit, Problem};
use crate::redact::redact;
use crate::store::OpenStore;

/// The only topic that `init` creates at a broker.
const TEST_TOPIC: &str = "outbox.test";
/// Names `init` as the source of an import, and as the reader of a topic.
const NAME: &str = "outbox-init";
/// How long delivery may take, and then the search at the broker.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a rejection must last. A topic that was just created rejects messages briefly.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const FETCH_BYTES: usize = 1 << 20;

/// The test message at one destination.
#[derive(Debug, Serialize)]
pub struct Tested {
    pub destination: String,
    pub topic: String,
    pub id: Uuid,
    /// The topic or queue that was created for it.
    pub created: Option<String>,
    /// Whether the broker acknowledged it.
    pub confirmed: bool,
    /// The payload as it was read back from the broker.
    pub read_back: Option<String>,
    /// Why it was not delivered, or not read back.
    pub problem: Option<String>,
}

/// Returns the topic of the test message, if one was requested.
pub fn topic(args: &Init, settings: &Settings) -> Result<Option<String>, Problem> {
    let Some(topic) = &args.test_message else {
        return Ok(None);
    };
    let topic = topic.as_deref().unwrap_or(TEST_TOPIC);
    let problem = match Message::bytes(topic, "").validate() {
        Err(error) => error.to_string(),
        Ok(()) if covering(topic, settings).is_empty() => format!(
            "no active destination covers topic {topic:?}. Hint: pass --test-message TOPIC with \
             one of your topics"
        ),
        Ok(()) => return Ok(Some(topic.to_owned())),
    };
    let text = format!("send a test message: {problem}");
    Err(Problem::new(Exit::Usage, text))
}

fn covering<'a>(topic: &str, settings: &'a Settings) -> Vec<&'a DestinationSettings> {
    let covers = |d: &&DestinationSettings| {
        let mut patterns = d.destination.patterns.iter();
        !d.destination.paused && patterns.any(|pattern| pattern.matches(topic))
    };
    settings.destinations.iter().filter(covers).collect()
}

/// Sends one message to every destination that covers `topic`.
pub async fn send(
    topic: &str,
    settings: &Settings,
    store: &OpenStore,
) -> Result<Vec<Tested>, Problem> {
    let (admin, id) = (&*store.admin, Uuid::now_v7());
    let destinations = covering(topic, settings);
    let mut results = Vec::new();
    for destination in &destinations {
        results.push(Tested {
            destination: destination.destination.name.clone(),
            topic: topic.to_owned(),
            id,
            created: create_target(destination, topic).await,
            confirmed: false,
            read_back: None,
            problem: None,
        });
    }
    // A relay that visits the store delivers the message, and is what the test is about.
    let delay = outbox_operations::visits::delay(admin).await?;
    let relay = match delay.is_zero() {
        true => temporary_relay(&destinations, settings, store).await?,
        false => None,
    };
    let payload = r#"{"text":"Test message from outbox init"}"#;
    let message = Message::bytes(topic, payload).content_type("application/json");
    let position = admin.import_position(NAME).await?;
    let messages = [message.id(id)];
    admin
        .import(NAME, position, position + 1, &messages)
        .await?;

    let stop = CancellationToken::new();
    let relaying = async {
        match relay {
            Some(relay) => relay.run(stop.clone()).await,
            None => Ok(()),
        }
    };
    let waiting = async {
        let _stop = stop.clone().drop_guard();
        for tested in &mut results {
            tested.problem =
                wait_until_sent(admin, &tested.destination, id, TIMEOUT + delay).await?;
            tested.confirmed = tested.problem.is_none();
            if !tested.confirmed {
                discard(admin, &tested.destination, id).await?;
            }
        }
        Ok::<(), Problem>(())
    };
    let (relayed, waited) = tokio::join!(relaying, waiting);
    relayed?;
    waited?;

    for (tested, destination) in results.iter_mut().zip(destinations) {
        if tested.confirmed {
            let read = timeout(TIMEOUT, read_back(destination, topic, id)).await;
            match read.unwrap_or_else(|_| Err(format!("not found within {TIMEOUT:?}").into())) {
                Ok(payload) => tested.read_back = payload,
                Err(error) => tested.problem = Some(error.to_string()),
            }
        }
        tested.problem = tested.problem.as_deref().map(redact);
    }
    Ok(results)
}

/// A failure is only logged: the target may exist already, and delivery will show that.
async fn create_target(destination: &DestinationSettings, topic: &str) -> Option<String> {
    if topic != TEST_TOPIC {
        return None;
    }
    let endpoint = endpoint(&destination.address().ok()?).ok()?;
    let created = timeout(TIMEOUT, endpoint.create_test_target(topic)).await;
    let created = created.unwrap_or_else(|_| Err(format!("no response within {TIMEOUT:?}")));
    created.unwrap_or_else(|error| {
        tracing::warn!(error, "failed to create a target for the test message");
        None
    })
}

/// Returns a relay for the destinations that no running relay leads.
async fn temporary_relay(
    destinations: &[&DestinationSettings],
    settings: &Settings,
    store: &OpenStore,
) -> Result<Option<Relay>, Problem> {
    let status = store.admin.status().await?;
    let is_alive = |owner: &String| {
        let mut relays = status.relays.iter();
        relays.any(|relay| relay.alive && relay.instance == *owner)
    };
    let is_led = |name: &String| {
        let mut stored = status.destinations.iter();
        stored.any(|d| d.name == *name && d.owner.as_ref().is_some_and(is_alive))
    };
    let mut idle: Vec<DestinationSettings> = destinations.iter().copied().cloned().collect();
    idle.retain(|d| !is_led(&d.destination.name));
    if idle.is_empty() {
        return Ok(None);
    }
    let opened = brokers::open(&idle).await?;
    let options = RelayOptions {
        lease_ttl: settings.relay.lease_ttl.0,
        maintenance: None,
        ..RelayOptions::default()
    };
    let mut checked = StoreOptions::default();
    checked.checks_brokers = false;
    let relay = Relay::new(store.store.clone(), opened, options).with_store_options(checked);
    Ok(Some(relay.preflight().await?))
}

/// Returns `None` once the message is sent, or the reason why it is not.
async fn wait_until_sent(
    admin: &dyn Admin,
    destination: &str,
    id: Uuid,
    limit: Duration,
) -> Result<Option<String>, Problem> {
    let (began, mut rejected_at) = (Instant::now(), None);
    while began.elapsed() < limit {
        match state(admin, destination, id).await?.as_str() {
            "sent" => return Ok(None),
            "pending" => {}
            "retrying"
                if rejected_at.get_or_insert_with(Instant::now).elapsed() < REJECTION_TIMEOUT => {}
            state => {
                let error = last_error(admin, destination, id).await?;
                return Ok(error.or_else(|| Some(format!("its state is {state}"))));
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    let mut stored = admin.status().await?.destinations.into_iter();
    let lead = stored.find(|d| d.name == destination).and_then(|d| d.lead);
    Ok(Some(match lead.map(|lead| lead.state) {
        Some(LeadState::Outage { text } | LeadState::Stopped { text }) => text,
        _ => format!("still pending after {limit:?}. Hint: run `outbox status`"),
    }))
}

async fn state(admin: &dyn Admin, destination: &str, id: Uuid) -> Result<String, Problem> {
    let message = admin.message(id).await?;
    let mut states = message.into_iter().flat_map(|message| message.statuses);
    let found = states.find(|(name, _)| name == destination);
    Ok(found.map_or_else(|| "unrouted".to_owned(), |(_, state)| state))
}

async fn last_error(
    admin: &dyn Admin,
    destination: &str,
    id: Uuid,
) -> Result<Option<String>, Problem> {
    let mut filter = ExceptionFilter {
        destination: Some(destination.to_owned()),
        ..ExceptionFilter::default()
    };
    loop {
        let page = admin.exceptions(&filter).await?;
        let row = page.rows.into_iter().find(|row| row.id == id);
        if row.is_some() || page.next.is_none() {
            return Ok(row.and_then(|row| row.last_error));
        }
        filter.after = page.next;
    }
}

/// An undeliverable test message would otherwise keep an alert firing.
async fn discard(admin: &dyn Admin, destination: &str, id: Uuid) -> Result<(), Problem> {
    let selection = Selection::Open(vec![id]);
    let request = admin.request(destination, RequestAction::Discard, &selection);
    let (count, began) = (request.await?, Instant::now());
    // The next relay applies a request that is left over.
    while count > 0
        && began.elapsed() < REJECTION_TIMEOUT
        && state(admin, destination, id).await? != "discarded"
    {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns `None` for a broker that cannot be read without taking messages from its consumers.
async fn read_back(
    destination: &DestinationSettings,
    topic: &str,
    id: Uuid,
) -> Result<Option<String>, Box<dyn Error>> {
    match endpoint(&destination.address()?)?.held().await {
        Ok(source) => find(&*source, topic.parse()?, id).await.map(Some),
        Err(ConnectError::KeepsNothing | ConnectError::ListsNothing) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn find(
    source: &dyn Source,
    topic: TopicPattern,
    id: Uuid,
) -> Result<String, Box<dyn Error>> {
    let mut unread = std::collections::VecDeque::new();
    for partition in source.partitions(&[topic]).await? {
        unread.push_back((source.committed(NAME, &partition).await?, partition));
    }
    while let Some((offset, partition)) = unread.pop_front() {
        let stretch = source.fetch(&partition, offset, FETCH_BYTES).await?;
        if let Some(record) = stretch.records.iter().find(|r| r.id == Some(id)) {
            return Ok(String::from_utf8_lossy(&record.payload).into_owned());
        }
        if !stretch.ended {
            if stretch.next == offset {
                // The timeout only bounds the pause.
                let _ = timeout(POLL_INTERVAL, source.changed()).await;
            }
            unread.push_back((stretch.next, partition));
        }
    }
    Err("the topic does not contain it".into())
}
