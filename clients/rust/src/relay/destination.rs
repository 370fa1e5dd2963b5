//! The settings of one destination of an embedded relay.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use outbox_broker_adapters::inbox::InboxUrl;
use outbox_broker_adapters::own::Publisher;
use outbox_broker_adapters::{Address, endpoint};
use outbox_broker_kit::sink::{Sink, SinkBroker};
use outbox_broker_kit::{Endpoint, Reopening};
use outbox_core::{Broker, Destination, OnDead, Order, Rate, RetryPolicy, Schedule, Start, Store};
use outbox_relay::{Configured, HoldLimit, Paced};

use super::AnyError;
use super::inboxes::Inboxes;
use super::reconcile::Records;

/// One destination of an [`Embedded`](super::Embedded) relay, with all that a `[[destination]]` in
/// `outbox.toml` can set.
///
/// ```
/// use commitsend::relay::{DestinationConfig, Embedded, OnDead, Start};
///
/// // A new consumer that needs none of the earlier orders.
/// let mail = DestinationConfig::new("mail", &["orders"], "inbox:mail")
///     .start(Start::End)
///     .on_dead(OnDead::Skip);
/// let relay = Embedded::new("postgres://localhost/shop").destination_with(mail);
/// ```
#[must_use]
pub struct DestinationConfig {
    pub(super) name: String,
    topics: Vec<String>,
    target: Target,
    options: Vec<(String, String)>,
    rename: BTreeMap<String, String>,
    start: Option<Start>,
    order: Order,
    on_dead: OnDead,
    retry: RetryPolicy,
    max_hold: Option<Duration>,
    rate: Option<Rate>,
    paused: bool,
    exactly_once: bool,
    pub(super) catch_up: Option<bool>,
    pub(super) reconciling: Vec<(Schedule, Duration)>,
}

type Rename = BTreeMap<String, String>;

enum Target {
    Url(String),
    /// It takes the new names of topics.
    Sink(Box<dyn FnOnce(Rename) -> Arc<dyn Endpoint> + Send + Sync>),
    Broker(Arc<dyn Broker>),
}

/// A destination whose broker is open.
pub(super) struct Opened {
    pub configured: Configured,
    pub broker: Arc<dyn Broker>,
    pub records: Records,
}

impl DestinationConfig {
    /// Delivers the topics that these patterns cover to the broker at `url`. The store keeps its
    /// position under `name`, so keep the name across restarts.
    pub fn new(name: &str, topics: &[&str], url: &str) -> Self {
        Self::to(name, topics, Target::Url(url.to_owned()))
    }

    /// Like [`DestinationConfig::new`], for a system of your own.
    pub fn sink(name: &str, topics: &[&str], sink: impl Sink) -> Self {
        let open = |rename| Arc::new(SinkBroker::new(sink).with_rename(rename)) as _;
        Self::to(name, topics, Target::Sink(Box::new(open)))
    }

    /// Like [`DestinationConfig::sink`], for a system that takes whole batches.
    pub fn broker(name: &str, topics: &[&str], broker: impl Broker + 'static) -> Self {
        Self::to(name, topics, Target::Broker(Arc::new(broker)))
    }

    fn to(name: &str, topics: &[&str], target: Target) -> Self {
        Self {
            name: name.to_owned(),
            topics: topics.iter().map(|&topic| topic.to_owned()).collect(),
            target,
            options: Vec::new(),
            rename: BTreeMap::new(),
            start: None,
            order: Order::default(),
            on_dead: OnDead::default(),
            retry: RetryPolicy::default(),
            max_hold: None,
            rate: None,
            paused: false,
            exactly_once: false,
            catch_up: None,
            reconciling: Vec::new(),
        }
    }

    /// Sets where it starts when it is new. By default it gets every retained message.
    pub fn start(mut self, start: Start) -> Self {
        self.start = Some(start);
        self
    }

    /// Sets whether the messages of one key keep their order. By default they do.
    pub fn order(self, order: Order) -> Self {
        Self { order, ..self }
    }

    /// Sets what happens to the later messages of a key after a dead one. By default they wait.
    pub fn on_dead(self, on_dead: OnDead) -> Self {
        Self { on_dead, ..self }
    }

    /// Sets when a failed message is tried again, and how often.
    pub fn retry(self, retry: RetryPolicy) -> Self {
        Self { retry, ..self }
    }

    /// Lets a failure use an attempt after `limit`, although no other message passes. By default the
    /// relay takes that for an outage, however long it lasts.
    pub fn max_hold(mut self, limit: Duration) -> Self {
        self.max_hold = Some(limit);
        self
    }

    /// Limits the messages per second, as in `.rate("200/s".parse()?)`.
    pub fn rate(mut self, rate: Rate) -> Self {
        self.rate = Some(rate);
        self
    }

    /// Sends nothing, and keeps the position.
    pub fn paused(self, paused: bool) -> Self {
        Self { paused, ..self }
    }

    /// Requires a broker that stores no message twice, even after a crash.
    pub fn exactly_once(mut self, required: bool) -> Self {
        self.exactly_once = required;
        self
    }

    /// Like [`Embedded::catch_up`](super::Embedded::catch_up), for this destination alone.
    pub fn catch_up(mut self, enabled: bool) -> Self {
        self.catch_up = Some(enabled);
        self
    }

    /// Sets an option of the broker's URL, without percent-encoding.
    pub fn option(mut self, name: &str, value: impl Into<String>) -> Self {
        self.options.push((name.to_owned(), value.into()));
        self
    }

    /// Gives `topic` another name at the broker.
    pub fn rename(mut self, topic: &str, name: &str) -> Self {
        self.rename.insert(topic.to_owned(), name.to_owned());
        self
    }

    /// Runs `outbox reconcile` on a cron schedule, for the messages of the last `window`. It
    /// compares the broker and the consumers in the relay's databases, and alerts on a loss.
    ///
    /// ```
    /// # use commitsend::relay::DestinationConfig;
    /// # use std::time::Duration;
    /// let billing = DestinationConfig::new("billing", &["orders"], "inbox:billing")
    ///     .reconcile("@hourly".parse()?, Duration::from_hours(24));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn reconcile(mut self, schedule: Schedule, window: Duration) -> Self {
        self.reconciling.push((schedule, window));
        self
    }

    pub(super) async fn open(
        self,
        store: &Arc<dyn Store>,
        inboxes: &mut Inboxes,
    ) -> Result<Opened, AnyError> {
        let patterns = self.topics.iter().map(|topic| topic.parse());
        let patterns: Vec<outbox_core::TopicPattern> = patterns.collect::<Result<_, _>>()?;
        let address = self.address(&patterns)?;
        // The store shows the text to operators, and neither kind displays secrets.
        let mut shown = address.to_string();
        let (mut broker, records) = match (self.target, InboxUrl::of(&address)?) {
            (_, Some(inbox)) => {
                shown = inbox.to_string();
                let (broker, database) = inboxes.broker(&inbox, store)?;
                (broker, Records::Queue(database, inbox.consumer))
            }
            (Target::Url(_), _) => {
                let (at, same) = (endpoint(&address)?, address.clone());
                if self.order == Order::Key && !at.keeps_order() {
                    let destination = &self.name;
                    tracing::warn!(destination, "the broker does not keep the order of a key");
                }
                let broker = Reopening::open(endpoint, address.clone(), move || Ok(same.clone()));
                (Arc::new(broker.await?) as _, Records::At(at.into()))
            }
            (Target::Sink(open), _) => {
                let at = open(self.rename);
                (at.broker().await?, Records::At(at))
            }
            (Target::Broker(own), _) => (own.clone(), Records::At(Arc::new(Publisher(own)))),
        };
        let offered = broker.capabilities();
        if self.exactly_once && !(offered.fences && offered.drops_duplicates) {
            let text = "it requires exactly once, but its broker stores a duplicate after a \
                        crash. Hint: use an inbox in the consumers instead";
            return Err(text.into());
        }
        if let Some(limit) = self.max_hold {
            broker = Arc::new(HoldLimit::new(broker, limit));
        }
        if let Some(rate) = self.rate {
            broker = Arc::new(Paced::new(broker, rate));
        }
        let destination = Destination {
            name: self.name,
            patterns,
            broker: shown,
            order: self.order,
            on_dead: self.on_dead,
            retry: self.retry,
            start: self.start.unwrap_or_default(),
            paused: self.paused,
        };
        let mut configured = Configured::new(destination, self.start.is_some());
        configured.shape = Some(address.shape());
        configured.catches_up = self.catch_up.unwrap_or_default();
        Ok(Opened {
            configured,
            broker,
            records,
        })
    }

    /// Returns the broker's address. That of a system of the user's own is only shown.
    fn address(&self, patterns: &[outbox_core::TopicPattern]) -> Result<Address, AnyError> {
        let is_covered = |topic: &&String| patterns.iter().any(|pattern| pattern.matches(topic));
        if let Some(topic) = self.rename.keys().find(|topic| !is_covered(topic)) {
            return Err(format!("it renames {topic:?}, which is none of its topics").into());
        }
        let url = match &self.target {
            Target::Url(url) => url,
            _ if !self.options.is_empty() => return Err("only a URL has options".into()),
            Target::Broker(_) if !self.rename.is_empty() => {
                return Err("a Broker of your own must rename topics by itself".into());
            }
            _ => "embedded:",
        };
        let address = url.parse::<Address>()?.with_options(self.options.clone())?;
        let address = address.with_rename(self.rename.clone());
        Ok(address.with_exactly_once(self.exactly_once))
    }
}

/// It leaves out the URL and the options, which may be secret.
impl fmt::Debug for DestinationConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DestinationConfig")
            .field("name", &self.name)
            .field("topics", &self.topics)
            .field("start", &self.start)
            .field("order", &self.order)
            .field("on_dead", &self.on_dead)
            .field("retry", &self.retry)
            .finish_non_exhaustive()
    }
}
