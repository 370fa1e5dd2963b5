//! Opens the ledgers that the arguments name, and compares one store with them.

use std::sync::Arc;

use async_trait::async_trait;
use chrono::Utc;
use outbox_core::fleet::Retention;
use outbox_core::{Admin, InboxAdmin, Source};
use outbox_operations::reconcile::{self, Applied, Ledgers};
use outbox_operations::{BrokerError, Brokers, Error};
use outbox_reconcile::{Outcome, Plan, SharedIds};

use super::known::other_inboxes;
use crate::args::Reconcile;
use crate::commands::configured;
use crate::commands::verdict::INBOX_TIMEOUT;
use crate::config::{DestinationSettings, Settings};
use crate::exit::{Exit, Problem};
use crate::input::ids::{IdColumns, Ids};
use crate::output::Output;
use crate::store::{InboxAddress, UnsharedInbox};

/// One store, for its comparison.
pub struct Compared<'a> {
    pub settings: &'a Settings,
    pub admin: &'a dyn Admin,
    /// The inbox in its database, over its connections.
    pub inbox: Option<Arc<dyn InboxAdmin>>,
    /// Set if other stores are compared with the same ledgers.
    pub shared_ids: Option<&'a SharedIds>,
}

/// For each ledger that is a consumer, its inbox and its name.
pub type Consumers = Vec<Option<(Arc<dyn InboxAdmin>, String)>>;

/// A finished comparison, whose inboxes are still open.
pub struct Comparing {
    pub outcome: Outcome,
    pub consumers: Consumers,
    pub opened: Opened,
}

/// The inboxes whose connections the process does not keep.
#[derive(Default)]
pub struct Opened(Vec<UnsharedInbox>);

impl Opened {
    pub async fn close(self) {
        for inbox in self.0 {
            inbox.close().await;
        }
    }

    async fn open(
        &mut self,
        address: &InboxAddress,
        is_own: bool,
    ) -> Result<Arc<dyn InboxAdmin>, Problem> {
        if !is_own {
            return address.open().await;
        }
        let unshared = address.open_unshared().await?;
        let inbox = unshared.inbox.clone();
        self.0.push(unshared);
        Ok(inbox)
    }
}

/// Returns whether the broker is one of the ledgers.
pub fn uses_broker(args: &Reconcile) -> bool {
    args.broker || args.selects_nothing()
}

impl Compared<'_> {
    /// Compares the ledgers that are named, or else all that are known.
    pub async fn compare(&self, args: &Reconcile, output: Output) -> Result<Outcome, Problem> {
        let comparing = self.open_and_compare(args, output).await?;
        comparing.opened.close().await;
        Ok(comparing.outcome)
    }

    pub async fn open_and_compare(
        &self,
        args: &Reconcile,
        output: Output,
    ) -> Result<Comparing, Problem> {
        let mut opened = Opened::default();
        match self.compare_with(args, &mut opened, output).await {
            Ok((outcome, consumers)) => Ok(Comparing {
                outcome,
                consumers,
                opened,
            }),
            Err(problem) => {
                opened.close().await;
                Err(problem)
            }
        }
    }

    async fn compare_with(
        &self,
        args: &Reconcile,
        opened: &mut Opened,
        output: Output,
    ) -> Result<(Outcome, Consumers), Problem> {
        let destination = reconcile::destination(self.admin, args.destination.as_deref()).await?;
        // Whatever cannot be opened is reported before anything is read.
        let (mut ledgers, now) = (Ledgers::default(), Utc::now());
        let no_consumer = self.add_inboxes(args, &mut ledgers, opened).await?;
        add_files(args, &mut ledgers)?;
        let configured = self.configured(&destination);
        let mut unread = Vec::new();
        if args.selects_nothing() && configured.is_none_or(|one| one.inbox.is_none()) {
            (ledgers.known, unread) = self.known(opened).await;
        } else if args.inbox.is_empty() && !args.consumer.is_empty() {
            ledgers.consumers = self.named(&args.consumer, opened).await?;
        }
        ledgers.store.clone_from(&self.settings.store_name);
        ledgers.shared_ids = self.shared_ids.cloned();
        ledgers.full_scan = args.full_scan;
        ledgers.owns_queue = self.own_consumer(&destination).is_some();
        ledgers.broker = uses_broker(args).then_some(self);
        ledgers.renames_topics = configured.is_none_or(configured::renames_topics);
        ledgers.starts = args.start.iter().map(|start| start.resolve(now)).collect();
        check_starts(&ledgers);
        ledgers.retention = Some(Retention {
            time: self.settings.maintenance.retention.0,
            max_bytes: self.settings.maintenance.max_size.map(|size| size.0),
        });
        let plan = Plan {
            destination,
            topic: args.topic.clone(),
            since: args.since.resolve(now),
            until: args.until.map(|until| until.resolve(now)),
            late: args.late.0,
            never_pruned: args.never_pruned,
        };
        let mut found = match reconcile::comparison(self.admin, plan, ledgers, &output.bars()).await
        {
            // The broker's error would advise an inbox that the configuration has.
            Err(Error::Broker(BrokerError::Misconfigured(_))) if !unread.is_empty() => {
                return Err(Problem::new(Exit::Config, &unread[0].text));
            }
            found => found?,
        };
        for problem in unread {
            let note = format!(
                "its consumers were not compared: failed to {}",
                problem.text
            );
            let doubt = "an inbox could not be read";
            found
                .outcome
                .note_doubt(doubt.to_owned(), Some(format!("{doubt}, so {note}")));
        }
        match no_consumer {
            Some(problem) if found.outcome.report.outbox.sent > 0 => Err(problem),
            _ => Ok((found.outcome, found.consumers)),
        }
    }

    /// Returns the consumers of every inbox that is known, and why some inboxes could not be read.
    async fn known(&self, opened: &mut Opened) -> (Vec<Applied>, Vec<Problem>) {
        let (mut consumers, mut unread) = (Vec::new(), Vec::new());
        if let Some(own) = &self.inbox {
            match reconcile::known_consumers(own.clone())
                .await
                .map_err(Problem::from)
            {
                Ok(found) => consumers = found,
                Err(problem) if problem.exit == Exit::Schema => {}
                Err(problem) => unread.push(problem),
            }
        }
        if let Some((_, why)) = &self.settings.unread {
            unread.push(Problem::new(
                Exit::Config,
                format!("read the configuration: {why}"),
            ));
        }
        for (database, is_own) in other_inboxes(self.settings) {
            let address = InboxAddress::at(database);
            let read = tokio::time::timeout(INBOX_TIMEOUT, async {
                let found = reconcile::known_consumers(opened.open(&address, is_own).await?);
                found.await.map_err(|error| address.named(error.into()))
            });
            let silent = Problem::new(
                Exit::Unreachable,
                format!("no response within {INBOX_TIMEOUT:?}"),
            );
            match read.await.unwrap_or_else(|_| Err(address.named(silent))) {
                Ok(found) => consumers.extend(found),
                Err(problem) => unread.push(problem),
            }
        }
        (consumers, unread)
    }

    /// Returns the known consumers of these names.
    async fn named(&self, names: &[String], opened: &mut Opened) -> Result<Vec<Applied>, Problem> {
        let (mut all, unread) = self.known(opened).await;
        let known = Vec::from_iter(all.iter().map(|one| one.source().1));
        if let Some(name) = names.iter().find(|name| !known.contains(name)).cloned() {
            let unknown = Error::UnknownConsumer { name, known };
            return Err(unread.into_iter().next().unwrap_or_else(|| unknown.into()));
        }
        all.retain(|one| names.contains(&one.source().1));
        Ok(all)
    }

    /// Returns every known consumer that can be read, with its inbox.
    pub async fn all_consumers(&self) -> Vec<(Arc<dyn InboxAdmin>, String)> {
        let (all, _) = self.known(&mut Opened::default()).await;
        all.iter().map(Applied::source).collect()
    }

    /// Returns the error of an inbox of this store alone that lacks its consumer. That is normal
    /// for a tenant that has sent nothing.
    async fn add_inboxes(
        &self,
        args: &Reconcile,
        ledgers: &mut Ledgers<'_>,
        opened: &mut Opened,
    ) -> Result<Option<Problem>, Problem> {
        let (schema, mut no_consumer) = (args.inbox_schema.as_ref(), None);
        for url in &args.inbox {
            let address = InboxAddress::of_store(url, schema, self.settings)?;
            let is_own = InboxAddress::is_per_store(url, schema);
            let inbox = match &self.inbox {
                Some(inbox) if address.is_in(&self.settings.store) => inbox.clone(),
                _ => opened.open(&address, is_own).await?,
            };
            match reconcile::consumers(inbox, &args.consumer).await {
                Ok(consumers) if is_own => ledgers.own_consumers.extend(consumers),
                Ok(consumers) => ledgers.consumers.extend(consumers),
                Err(error @ (Error::NoConsumer | Error::UnknownConsumer { .. })) if is_own => {
                    no_consumer = Some(address.named(error.into()));
                }
                Err(error) => return Err(address.named(error.into())),
            }
        }
        Ok(no_consumer)
    }

    fn configured(&self, destination: &str) -> Option<&DestinationSettings> {
        let mut all = self.settings.destinations.iter();
        all.find(|one| one.destination.name == destination)
    }

    /// Returns the consumer of a destination that delivers to the store's own queue.
    fn own_consumer(&self, destination: &str) -> Option<String> {
        let target = self.configured(destination)?.inbox.as_ref()?;
        target.is_own.then(|| target.consumer.clone())
    }
}

/// Warns of a start that was stated for a consumer that is not there.
fn check_starts(ledgers: &Ledgers<'_>) {
    let all = ledgers
        .known
        .iter()
        .chain(&ledgers.consumers)
        .chain(&ledgers.own_consumers);
    let known = Vec::from_iter(all.map(|one| one.source().1));
    let mut names = ledgers
        .starts
        .keys()
        .filter(|name| !name.is_empty() && !known.is_empty());
    if let Some(name) = names.find(|name| !known.contains(name)) {
        tracing::warn!(
            "the start of {name:?} has no effect: the consumers are {}",
            known.join(", ")
        );
    }
}

fn add_files(args: &Reconcile, ledgers: &mut Ledgers<'_>) -> Result<(), Problem> {
    let columns = IdColumns {
        id: args.id_column.clone(),
        time: args.time_column.clone(),
    };
    for path in &args.ids {
        let ids = Ids::open(path, &columns)
            .map_err(|text| Problem::new(Exit::Input, format!("read the IDs in {text}")))?;
        let name = format!("file {}", path.display());
        ledgers.others.push((name, Box::new(ids)));
    }
    Ok(())
}

/// The configured brokers. The store's own queue needs no further connection.
#[async_trait]
impl Brokers for Compared<'_> {
    async fn check(&self, destination: &str) -> Result<(), BrokerError> {
        Brokers::check(self.settings, destination).await
    }

    async fn held(&self, destination: &str) -> Result<Arc<dyn Source>, BrokerError> {
        match configured::held(self.settings, destination).await {
            Err((error, true)) => Err(BrokerError::Unreadable(Box::new(error))),
            held => held.map_err(|(error, _)| error),
        }
    }

    async fn inbox(
        &self,
        destination: &str,
    ) -> Result<Option<(Arc<dyn InboxAdmin>, String)>, BrokerError> {
        match self.inbox.clone().zip(self.own_consumer(destination)) {
            Some(own) => Ok(Some(own)),
            None => Brokers::inbox(self.settings, destination).await,
        }
    }
}
