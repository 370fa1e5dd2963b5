//! An inbox that is named by its own URL: `--inbox`, or `[[inbox]]` in the configuration.

use std::sync::Arc;

use outbox_core::{InboxAdmin, Store};

use super::{IfMissing, backend};
use crate::config::{InboxTarget, PLACEHOLDER, Settings, StoreSettings, is_safe_template};
use crate::exit::{Exit, Problem};
use crate::redact::redact_url;

/// Names the store's own database in place of a URL.
const OWN: &str = "own";

/// An inbox whose connections this process does not keep.
pub struct UnsharedInbox {
    pub inbox: Arc<dyn InboxAdmin>,
    store: Option<Arc<dyn Store>>,
}

impl UnsharedInbox {
    pub async fn close(&self) {
        if let Some(store) = &self.store {
            store.close().await;
        }
    }
}

/// Where an inbox is.
pub struct InboxAddress(StoreSettings);

impl InboxAddress {
    /// The inbox at `url`: see [`Settings::inbox_database`].
    pub fn new(url: &str, schema: Option<&String>, settings: &Settings) -> Self {
        Self(settings.inbox_database(url, schema))
    }

    /// Like [`Self::new`], for the store of `settings`. `own` is that store's database, and
    /// `{store}` in the URL or the schema is its name.
    pub fn of_store(
        url: &str,
        schema: Option<&String>,
        settings: &Settings,
    ) -> Result<Self, Problem> {
        let invalid = |why: &str| {
            let text = format!("open the inbox of each store: {why}");
            Problem::new(Exit::Config, text)
        };
        let expand = |text: &str| match &settings.store_name {
            Some(name) => Ok(text.replace(PLACEHOLDER, name)),
            None if !text.contains(PLACEHOLDER) => Ok(text.to_owned()),
            None => Err(invalid(
                "its address has {store}, but the store has no name. Hint: set store.name",
            )),
        };
        let schema = schema.map(|schema| expand(schema)).transpose()?;
        if url == OWN {
            let mut own = settings.store.clone();
            own.schema = schema.unwrap_or(own.schema);
            return Ok(Self(own));
        }
        if settings.store.is_discovered && url.contains(PLACEHOLDER) && !is_safe_template(url) {
            return Err(invalid(
                "its URL is invalid, or has {store} outside the database's name: a discovered name \
                 must not choose a host, a login or an option. Hint: write it as in \
                 postgres://ops@db/{store}",
            ));
        }
        Ok(Self::new(&expand(url)?, schema.as_ref(), settings))
    }

    /// Returns whether [`Self::of_store`] gives each store an inbox of its own.
    pub fn is_per_store(url: &str, schema: Option<&String>) -> bool {
        url == OWN || url.contains(PLACEHOLDER) || schema.is_some_and(|s| s.contains(PLACEHOLDER))
    }

    /// Returns whether it is the inbox in `store`, with the same login.
    pub fn is_in(&self, store: &StoreSettings) -> bool {
        self.0.url.expose() == store.url.expose() && self.0.schema == store.schema
    }

    /// The inbox in the database and schema of `database`.
    pub fn at(database: StoreSettings) -> Self {
        Self(database)
    }

    /// Returns how its database is reached.
    pub fn into_settings(self) -> StoreSettings {
        self.0
    }

    /// The inbox that a destination delivers to, if its database is known.
    pub fn of_target(target: &InboxTarget) -> Option<Self> {
        target.database.clone().map(Self)
    }

    /// Opens it. An error names the address.
    pub async fn open(&self) -> Result<Arc<dyn InboxAdmin>, Problem> {
        let inbox = async { backend(&self.0)?.inbox().await };
        inbox.await.map_err(|problem| self.named(problem))
    }

    /// Like [`Self::open`], which would keep a pool for each of many stores.
    pub async fn open_unshared(&self) -> Result<UnsharedInbox, Problem> {
        let open = async {
            let backend = backend(&self.0)?;
            // A consumer's file has no outbox, and only the last few files stay open anyway.
            if !backend.is_server() {
                let (inbox, store) = (backend.inbox().await?, None);
                return Ok(UnsharedInbox { inbox, store });
            }
            let opened = backend.open_unshared(IfMissing::Fail).await?;
            let (inbox, store) = (opened.inbox, Some(opened.store));
            Ok(UnsharedInbox { inbox, store })
        };
        open.await.map_err(|problem| self.named(problem))
    }

    /// Adds this address to `problem`, for commands that use several databases.
    pub fn named(&self, problem: Problem) -> Problem {
        let text = match problem.exit {
            Exit::Schema if backend(&self.0).is_ok_and(|kind| kind.has_schemas()) => format!(
                "schema {:?} has no inbox. Hint: pass the inbox's schema with --inbox-schema",
                self.0.schema
            ),
            _ => problem.text.replace("store.url: ", ""),
        };
        // Masks the URL on its own, because a password may contain characters that end a URL within
        // a text.
        let place = redact_url(self.0.url.expose());
        Problem::new(problem.exit, format!("open the inbox {place}: {text}"))
    }
}
