//! The destinations and consumers that a command can reach, and those that a name stands for.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use outbox_core::{Destination, MessageState};
use outbox_operations::failures::{Filter, Site, consumer_of};
use outbox_operations::locks::unless_blocked;
use outbox_operations::{Error, ErrorKind};

use super::Start;
use super::inboxes::{Inbox, location, other_databases};
use crate::args::{FailureFilter, FailureState, Lifecycle};
use crate::commands::letters;
use crate::exit::{Exit, Problem};
use crate::input::listed;
use crate::output::{line, shell_word};

pub(in crate::commands) struct Scope<'a> {
    pub(super) start: Start<'a>,
    pub(super) destinations: Vec<Destination>,
    pub(super) inboxes: Vec<Inbox<'a>>,
    /// Why some inboxes are missing.
    pub(super) unread: Vec<Problem>,
}

/// A destination or a consumer.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub site: Site<'a>,
    pub name: &'a str,
    /// A consumer's inbox.
    pub inbox: Option<&'a Inbox<'a>>,
    /// The store of `--store NAME`, if the inbox also has other stores' messages.
    pub store: Option<&'a str>,
}

impl Lifecycle {
    /// Returns whether it starts from a store's messages, and so reads the shared inboxes for each
    /// of several stores.
    pub(in crate::commands) fn starts_in_store(&self) -> bool {
        matches!(self, Self::Show { .. } | Self::Rerun(_))
    }
}

impl<'a> Scope<'a> {
    pub async fn of(command: &Lifecycle, start: Start<'a>) -> Result<Self, Problem> {
        Self::open(start, start.all.is_none() || command.starts_in_store()).await
    }

    pub(super) async fn open(start: Start<'a>, with_others: bool) -> Result<Self, Problem> {
        let mut scope = Self {
            start,
            destinations: Vec::new(),
            inboxes: Vec::new(),
            unread: Vec::new(),
        };
        let others = other_databases(start.settings).into_iter();
        let others = join_all(others.filter(|_| with_others).map(Inbox::other));
        let (own, others) = tokio::join!(Box::pin(scope.read_own()), others);
        own?;
        for other in others {
            match other {
                Ok(inbox) => scope.inboxes.push(inbox),
                Err(problem) => scope.unread.push(problem),
            }
        }
        scope.add_fed_consumers(with_others);
        Ok(scope)
    }

    async fn read_own(&mut self) -> Result<(), Problem> {
        let mut no_store = None;
        if let Some(admin) = self.start.admin {
            match (unless_blocked(admin, admin.declared()).await?).map_err(Error::from) {
                Err(error) if error.kind() == ErrorKind::Schema => no_store = Some(error),
                declared => self.destinations = declared?,
            }
        }
        self.start.admin = self.start.admin.filter(|_| no_store.is_none());
        let Some(port) = self.start.inbox else {
            return no_store.map_or(Ok(()), |error| Err(error.into()));
        };
        match (Inbox::own(port, &self.start.settings.store).await, no_store) {
            (Ok(inbox), Some(error)) if inbox.consumers.is_empty() => return Err(error.into()),
            (Ok(inbox), _) => self.inboxes.push(inbox),
            (Err(problem), Some(error)) if problem.exit == Exit::Schema => return Err(error.into()),
            (Err(problem), _) if self.start.admin.is_none() => return Err(problem),
            // A SQLite store has no inbox until a consumer creates it.
            (Err(problem), _) if problem.exit == Exit::Schema => {}
            (Err(problem), _) => self.unread.push(problem),
        }
        Ok(())
    }

    /// An inbox does not know a consumer that has neither started nor received a message.
    fn add_fed_consumers(&mut self, with_others: bool) {
        let settings = self.start.settings;
        for Destination { name, broker, .. } in &self.destinations {
            let Some(consumer) = consumer_of(broker) else {
                continue;
            };
            let configured = (settings.destinations.iter()).find(|d| d.destination.name == *name);
            let database = match broker.ends_with(consumer) {
                true => Some(&settings.store),
                false => configured.and_then(|d| d.inbox.as_ref()?.database.as_ref()),
            };
            let at = database.map(location);
            let is_its = |inbox: &&mut Inbox<'_>| match &at {
                Some(at) => inbox.location == *at,
                None => !inbox.is_own() && inbox.consumers.contains_key(consumer),
            };
            match self.inboxes.iter_mut().find(is_its) {
                Some(inbox) => _ = inbox.consumers.entry(consumer.to_owned()).or_default(),
                None if with_others && self.unread.is_empty() => {
                    let text = format!(
                        "find the inbox of consumer {consumer:?}: it is in another database. Hint: \
                         run this with the relay's configuration and secrets, or pass that \
                         database as --store"
                    );
                    self.unread.push(Problem::new(Exit::Config, text));
                }
                None => {}
            }
        }
        if let Some((_, error)) = settings
            .unread
            .as_ref()
            .filter(|_| !settings.inboxes.is_empty())
        {
            let text = format!("read the configured inboxes: {error}");
            self.unread.push(Problem::new(Exit::Config, text));
        }
    }

    /// Returns every destination, and then every consumer.
    pub(super) fn targets(&self) -> Vec<Target<'_>> {
        let destinations = self.destinations.iter().filter_map(|d| {
            Some(Target {
                site: Site::Destination(self.start.admin?, &d.name),
                name: &d.name,
                inbox: None,
                store: None,
            })
        });
        let store = self.start.settings.store_name.as_deref();
        let store = store.filter(|_| self.start.has_store_flag());
        let consumers = self.inboxes.iter().flat_map(|inbox| {
            inbox.consumers.keys().map(move |name| Target {
                site: Site::Consumer(inbox.port(), name),
                name,
                inbox: Some(inbox),
                store: store.filter(|_| !inbox.is_own()),
            })
        });
        destinations.chain(consumers).collect()
    }

    /// Returns the consumer that the destination `name` feeds without a broker.
    pub(super) fn fed_by(&self, name: &str) -> Option<&str> {
        let configured = self.start.settings.destinations.iter();
        let mut all = (self.destinations.iter()).chain(configured.map(|d| &d.destination));
        consumer_of(&all.find(|d| d.name == name)?.broker)
    }

    /// Returns what has this name. An `inbox:` destination and its consumer are one.
    pub(super) fn named(&self, name: &str) -> Result<Vec<Target<'_>>, Problem> {
        let mut targets = self.targets();
        let known: BTreeSet<_> = targets.iter().map(|one| line(one.name)).collect();
        targets.retain(|one| match one.inbox {
            _ if one.name == name => true,
            Some(_) => self.fed_by(name) == Some(one.name),
            None => self.fed_by(one.name) == Some(name),
        });
        let is_whole = |one: &Target<'_>| one.inbox.is_some() || self.fed_by(one.name).is_none();
        if let Some(problem) = self
            .unread
            .first()
            .filter(|_| !targets.iter().any(is_whole))
        {
            return Err(Problem::new(problem.exit, &problem.text));
        }
        if targets.is_empty() {
            let known = match known.is_empty() {
                true => "there is none".to_owned(),
                false => format!("the known ones are {}", listed(known.iter())),
            };
            let text = format!(
                "find consumer or destination {name:?}: {known}. Hint: check the name. Add a \
                 consumer's own database as an [[inbox]], or pass it as --store"
            );
            return Err(Problem::new(Exit::NotFound, text));
        }
        Ok(targets)
    }

    /// Returns a command for a hint, in backticks. It runs in the same store as this one.
    pub(super) fn command(&self, verb: &str, name: &str, flags: &str) -> String {
        let settings = self.start.settings;
        let store = match &settings.store_name {
            _ if self.start.is_shared_inbox() => String::new(),
            _ if self.start.all.is_none() && !self.start.has_store_flag() => String::new(),
            Some(store) => format!(" --store {store}"),
            None => letters::selecting(&settings.store),
        };
        let word = line(&shell_word(name));
        match name.starts_with('-') {
            true => format!("`outbox {verb}{flags}{store} -- {word}`"),
            false => format!("`outbox {verb} {word}{flags}{store}`"),
        }
    }
}

impl Target<'_> {
    /// Awaits a read, unless a lock blocks it.
    pub async fn read<T>(self, read: impl Future<Output = Result<T, Error>>) -> Result<T, Problem> {
        Ok(self.site.unless_blocked(Box::pin(read)).await??)
    }

    pub fn filter(self, args: &FailureFilter) -> Filter {
        let mut filter = Filter::default();
        filter.group = args.group.clone();
        filter.state = args.state.map(|state| match state {
            FailureState::Retrying => MessageState::Retrying,
            FailureState::Postponed => MessageState::Postponed,
            FailureState::Dead => MessageState::Dead,
        });
        filter.event_type = args.event_type.clone();
        filter.topic = args.topic.clone();
        filter.key = args.key.clone();
        filter.error = args.error.clone();
        filter.store = self.store.map(str::to_owned);
        filter
    }
}
