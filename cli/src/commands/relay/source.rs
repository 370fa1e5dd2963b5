//! One of several stores, as the relay visits and wakes it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Destination, StoreError, Visit, Visitable};
use outbox_postgres::PostgresVisitor;
use outbox_relay::{MultiStoreOptions, OpenedStore, SharedBroker, StoreSource};
use tokio::sync::{OnceCell, watch};

use super::declare::{destinations, store_options};
use super::summary::Kept;
use crate::commands::{default_destination, hints, reconcile};
use crate::config::store_url::{Kind, server};
use crate::config::value::Within;
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::store::{self, IfMissing, open_unshared};

/// The most connections of a store that is awake.
pub const AWAKE_CONNECTIONS: u32 = 4;

/// What all stores of a relay have in common.
pub struct Common {
    pub settings: Settings,
    pub brokers: BTreeMap<String, SharedBroker>,
    destinations: Vec<Destination>,
}

impl Common {
    pub fn new(settings: &Settings, brokers: BTreeMap<String, SharedBroker>) -> Arc<Self> {
        Arc::new(Self {
            destinations: destinations(settings),
            settings: settings.clone(),
            brokers,
        })
    }
}

pub struct Source {
    name: String,
    store: StoreSettings,
    server: String,
    common: Arc<Common>,
    visitor: OnceCell<Arc<dyn Visitable>>,
    /// Also `visitor`, if the store is PostgreSQL.
    counting: Option<Arc<PostgresVisitor>>,
    kept: Mutex<Kept>,
}

impl Source {
    /// Opens nothing.
    pub fn new(name: &str, store: &StoreSettings, common: &Arc<Common>) -> Self {
        // The first visit reports invalid settings.
        let counting = store::backend(store).and_then(|backend| backend.counting_visitor());
        let counting = counting.ok().flatten().map(Arc::new);
        Self {
            name: name.to_owned(),
            store: limited(store),
            server: server(store),
            common: common.clone(),
            visitor: OnceCell::new_with(counting.clone().map(|visitor| visitor as _)),
            counting,
            kept: Mutex::default(),
        }
    }

    /// Returns whether it was made from these.
    pub fn is_of(&self, store: &StoreSettings, common: &Arc<Common>) -> bool {
        Arc::ptr_eq(&self.common, common) && self.store == limited(store)
    }

    /// Returns what its last visit has found.
    pub fn kept(&self) -> Kept {
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        kept.clone()
    }

    /// Creates or upgrades a listed SQLite file first. That happens once, so a file that
    /// disappears later is reported.
    async fn new_visitor(&self) -> Result<Arc<dyn Visitable>, Problem> {
        if !self.store.is_discovered && Kind::of(self.store.url.expose()) == Ok(Kind::Sqlite) {
            let created = open_unshared(&self.store, IfMissing::Create).await?;
            created.store.close().await;
        }
        store::visitable(&self.store)
    }

    async fn wake(&self) -> Result<OpenedStore, Problem> {
        let settings = (self.common.settings).for_store(&self.name, self.store.clone());
        let open = open_unshared(&self.store, IfMissing::Fail).await?;
        let checked = async {
            open.store.check().await?;
            default_destination::check(&settings, &*open.admin).await?;
            let (destinations, shared) = (&settings.destinations, &self.common.brokers);
            crate::brokers::for_store(&self.name, &*open.store, destinations, shared)
        };
        let brokers = match checked.await {
            Ok(brokers) => brokers,
            Err(problem) => {
                open.store.close().await;
                return Err(problem);
            }
        };
        let mut opened = OpenedStore::new(open.store, brokers);
        opened.options = store_options(&settings);
        let (_, fixed) = watch::channel(settings);
        opened.options.reconciling = reconcile::scheduled(&fixed, &*opened.store, &open.admin);
        Ok(opened)
    }

    /// A problem has no password in it. Its hint gets this store's name.
    fn error(&self, problem: Problem) -> StoreError {
        let (exit, text) = (problem.exit, hints::with_store(&problem.text, &self.name));
        // The error's variant puts these back.
        let prefixes = ["reach the store: ", "use the store: ", "use the schema: "];
        let bare = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix));
        let bare = bare.unwrap_or(&text);
        let (problem, cure) = match bare.split_once(". Hint: ") {
            Some((problem, cure)) => (problem.to_owned(), cure.to_owned()),
            None => {
                let cure = format!("run `outbox doctor --store {}`", self.name);
                (bare.to_owned(), cure)
            }
        };
        match exit {
            Exit::Unreachable => StoreError::Outage(bare.into()),
            Exit::Schema => StoreError::Schema { problem, cure },
            Exit::Failed => StoreError::Other {
                context: "use the store".to_owned(),
                source: bare.into(),
            },
            _ => StoreError::Refused { problem, cure },
        }
    }
}

fn limited(store: &StoreSettings) -> StoreSettings {
    // PostgreSQL reserves one for a listener, which these stores never open. Without it, the
    // sessions would share their only connection with maintenance.
    let listener = u32::from(Kind::of(store.url.expose()) == Ok(Kind::Postgres));
    StoreSettings {
        connections_max: Within(AWAKE_CONNECTIONS + listener),
        ..store.clone()
    }
}

#[async_trait]
impl StoreSource for Source {
    fn server(&self) -> &str {
        &self.server
    }

    fn destinations(&self) -> &[Destination] {
        &self.common.destinations
    }

    async fn visit(&self, instance: &str, valid_for: Duration) -> Result<Visit, StoreError> {
        let visit = async {
            let visitor = self.visitor.get_or_try_init(|| self.new_visitor()).await?;
            Ok(visitor.visit(instance, valid_for).await?)
        };
        let visit = visit.await.map_err(|problem| self.error(problem))?;
        let kept = Kept::visited(&visit, self.destinations());
        *self.kept.lock().unwrap_or_else(PoisonError::into_inner) = kept;
        Ok(visit)
    }

    fn has_change_counter(&self) -> bool {
        // PostgreSQL's statistics lag by up to half of the default interval.
        let interval = self.common.settings.relay.visit_interval.0;
        self.counting.is_some() && interval >= MultiStoreOptions::default().visit_interval
    }

    async fn is_unchanged(&self) -> bool {
        match &self.counting {
            Some(visitor) => visitor.is_unchanged().await,
            None => false,
        }
    }

    async fn open(&self) -> Result<OpenedStore, StoreError> {
        self.wake().await.map_err(|problem| self.error(problem))
    }
}
