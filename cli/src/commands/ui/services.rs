//! The inboxes and brokers of the configuration, as the dashboard takes them.

use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{Admin, Broker, Finding, InboxAdmin, InboxAdminError, TopicPattern};
use outbox_dashboard::{Schedule, Services};
use outbox_operations::failures::rerun::Encode;
use outbox_operations::{BrokerError, Brokers, Error};
use tokio::sync::{OnceCell, watch};

use crate::commands::lifecycle::Encoder;
use crate::commands::{configured, doctor, hints, verdict, watching};
use crate::config::{ReconcileSettings, Secret, Settings, StoreSettings};
use crate::exit::Exit;
use crate::redact::{redact, redact_url};
use crate::store::InboxAddress;

pub struct Configured {
    settings: watch::Receiver<Settings>,
    /// The store, if `settings` has several.
    chosen: Option<(String, StoreSettings)>,
    admin: Arc<dyn Admin>,
    inboxes: Vec<Inbox>,
    checks_brokers: bool,
}

/// Opened on first use, so that one that is unavailable does not stop the dashboard.
struct Inbox {
    url: String,
    schema: String,
    open: OnceCell<Arc<dyn InboxAdmin>>,
}

impl Configured {
    pub fn new(settings: watch::Receiver<Settings>, admin: Arc<dyn Admin>) -> Self {
        Self::of(settings, None, admin)
    }

    /// Returns the services of one store among many, whose own inbox is open already.
    pub fn among_many(
        settings: watch::Receiver<Settings>,
        (name, store): (&str, StoreSettings),
        admin: Arc<dyn Admin>,
        inbox: Arc<dyn InboxAdmin>,
    ) -> Self {
        let mut services = Self::of(settings, Some((name.to_owned(), store)), admin);
        services.inboxes[0].open = inbox.into();
        services
    }

    /// Leaves out the brokers and the other inboxes, which are the same for every store.
    pub fn without_shared(mut self) -> Self {
        self.inboxes.truncate(1);
        self.checks_brokers = false;
        self
    }

    /// The inboxes are the store's own, and those of `[[inbox]]`, `[[reconcile]]` and destinations.
    fn of(
        settings: watch::Receiver<Settings>,
        chosen: Option<(String, StoreSettings)>,
        admin: Arc<dyn Admin>,
    ) -> Self {
        let mut services = Self {
            settings,
            chosen,
            admin,
            inboxes: Vec::new(),
            checks_brokers: true,
        };
        let (current, inboxes) = (services.settings(), &mut services.inboxes);
        let place = |url: &Secret, schema: Option<&String>| {
            let schema = schema.unwrap_or(&current.store.schema);
            (url.expose().to_owned(), schema.clone())
        };
        let watched = (current.inboxes.iter()).map(|of| place(&of.url, of.schema.as_ref()));
        let compared = (current.reconciling.iter()).flat_map(|of| compared(of, &current));
        let own = std::iter::once(place(&current.store.url, None));
        for (url, schema) in own.chain(watched).chain(compared) {
            if !inboxes.iter().any(|known| known.is(&url, &schema)) {
                let open = OnceCell::new();
                inboxes.push(Inbox { url, schema, open });
            }
        }
        for (_, database) in watching::delivered_to(&current) {
            let (url, schema) = (database.url.expose(), &database.schema);
            let is_same = |known: &Inbox| {
                watching::place(&known.url, &known.schema) == watching::place(url, schema)
            };
            if !inboxes.iter().any(is_same) {
                inboxes.push(Inbox {
                    url: url.to_owned(),
                    schema: schema.clone(),
                    open: OnceCell::new(),
                });
            }
        }
        services
    }

    fn settings(&self) -> Settings {
        let settings = self.settings.borrow();
        match &self.chosen {
            Some((name, store)) => settings.for_store(name, store.clone()),
            None => settings.clone(),
        }
    }
}

impl Inbox {
    fn is(&self, url: &str, schema: &str) -> bool {
        self.url == url && self.schema == schema
    }
}

/// Returns the URL and the schema of each inbox that `of` compares with the store of `settings`.
fn compared(of: &ReconcileSettings, settings: &Settings) -> Vec<(String, String)> {
    let place = |url: &Secret| {
        // The relay's alert reports an invalid address.
        let address = InboxAddress::of_store(url.expose(), of.inbox_schema.as_ref(), settings);
        let database = address.ok()?.into_settings();
        Some((database.url.expose().to_owned(), database.schema))
    };
    of.inbox.iter().filter_map(place).collect()
}

/// Returns a store's address for the page's header, without its login and options.
pub fn address(url: &str, schema: &str) -> String {
    let url = redact_url(url);
    let place = url.split('?').next().unwrap_or_default();
    let name = match (place.split_once("://"), place.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, host))) => format!("{scheme}://{host}"),
        _ => place.to_owned(),
    };
    let has_schemas = !["sqlite:", "mysql:", "mariadb:"]
        .iter()
        .any(|s| url.starts_with(s));
    match has_schemas {
        true => format!("{name}, schema {schema}"),
        false => name,
    }
}

/// Turns a broker's name into a pattern, with a star for `{key}`, `{store}` and what no topic
/// contains.
fn as_pattern(name: &str) -> Option<TopicPattern> {
    let is_other = |c: char| !c.is_ascii_alphanumeric() && !"._-*".contains(c);
    name.replace("{key}", "*")
        .replace("{store}", "*")
        .replace(is_other, "*")
        .parse()
        .ok()
}

#[async_trait]
impl Services for Configured {
    fn inboxes(&self) -> Vec<String> {
        let inboxes = self.inboxes.iter();
        inboxes.map(|inbox| redact_url(&inbox.url)).collect()
    }

    async fn inbox(&self, index: usize) -> Result<Arc<dyn InboxAdmin>, InboxAdminError> {
        let inbox = &self.inboxes[index];
        let open = || async {
            let address = InboxAddress::new(&inbox.url, Some(&inbox.schema), &self.settings());
            address.open().await.map_err(|problem| {
                let cause = format!("failed to {}", problem.text).into();
                match problem.exit {
                    Exit::Unreachable => InboxAdminError::Outage(cause),
                    _ => InboxAdminError::Other(cause),
                }
            })
        };
        inbox.open.get_or_try_init(open).await.cloned()
    }

    fn brokers(&self) -> Box<dyn Brokers> {
        Box::new(self.settings())
    }

    async fn publisher(&self, destination: &str) -> Result<Arc<dyn Broker>, BrokerError> {
        configured::publisher(&self.settings(), destination).await
    }

    fn encoder(&self, consumer: &str) -> Result<Box<dyn Encode>, String> {
        Ok(Box::new(Encoder::new(&self.settings(), consumer)))
    }

    async fn doctor(&self) -> Result<Vec<Finding>, Error> {
        let (admin, settings) = (&*self.admin, self.settings());
        if self.checks_brokers {
            return doctor::findings(admin, &settings).await;
        }
        let mut findings = admin.doctor().await?;
        findings.extend(verdict::size_limit(admin, &settings).await);
        Ok(findings)
    }

    fn store_name(&self) -> String {
        address(&self.inboxes[0].url, &self.inboxes[0].schema)
    }

    fn store_header(&self) -> Option<String> {
        self.settings().store_name
    }

    fn broker_topics(&self, topics: &TopicPattern) -> Vec<TopicPattern> {
        let (settings, mut patterns) = (self.settings(), Vec::new());
        for address in settings.destinations.iter().flat_map(|d| d.address()) {
            let renamed = address.rename().iter().filter(|(t, _)| topics.matches(t));
            let names = renamed
                .map(|(_, name)| name.as_str())
                .chain([topics.as_str()]);
            let options = configured::NAMING_OPTIONS.iter();
            let mut templates: Vec<_> = options.filter_map(|name| address.option(name)).collect();
            templates.push("{topic}");
            if address.option("format") == Some("debezium") {
                templates.push("outbox.event.{topic}");
            }
            for name in names {
                let expand = |t: &&str| as_pattern(&t.replace("{topic}", name));
                patterns.extend(templates.iter().filter_map(expand));
            }
        }
        patterns
    }

    fn schedules(&self) -> Vec<Schedule> {
        let settings = self.settings();
        let pairs = crate::commands::reconcile::pairs(&settings);
        let schedules = pairs.map(|(of, destination)| {
            let index = |(url, schema): &(String, String)| {
                self.inboxes.iter().position(|inbox| inbox.is(url, schema))
            };
            let mut schedule = Schedule::default();
            schedule.destination = destination.clone();
            schedule.cron = of.cron.0.to_string();
            schedule.topic = of.topic.as_ref().map(|topic| topic.0.clone());
            schedule.broker = of.broker || of.inbox.is_empty();
            schedule.inboxes = compared(of, &settings).iter().filter_map(index).collect();
            schedule.consumers = of.consumer.clone();
            schedule.late = of.late.0;
            schedule.never_pruned = of.never_pruned;
            schedule
        });
        schedules.collect()
    }

    fn redact(&self, text: &str) -> String {
        let settings = self.settings.borrow();
        let chosen = self.chosen.as_ref().map(|(name, _)| name);
        match chosen.or(settings.store_name.as_ref()) {
            Some(name) => hints::with_store(&redact(text), name),
            None => redact(text),
        }
    }
}
