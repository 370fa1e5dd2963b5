//! An inbox that is named by its own URL: `--inbox`, or `[[inbox]]` in the configuration.

use std::sync::Arc;

use outbox_core::InboxAdmin;

use super::backend;
use crate::config::{Secret, Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::redact::redact_url;

/// Where an inbox is.
pub struct InboxAddress(StoreSettings);

impl InboxAddress {
    /// The inbox at `url`. The schema defaults to the store's. If the configuration has the same
    /// URL, its file and its password settings apply.
    pub fn new(url: &str, schema: Option<&String>, settings: &Settings) -> Self {
        let store = &settings.store;
        let mut address = StoreSettings {
            url: Secret::new(url),
            schema: schema.unwrap_or(&store.schema).clone(),
            pooled: store.pooled,
            // Another URL may lead to a pooler in transaction mode.
            direct: store.direct && url == store.url.expose(),
            connections_max: store.connections_max,
            allow_non_durable: store.allow_non_durable,
            ..StoreSettings::default()
        };
        let inboxes = || settings.inboxes.iter();
        let reconciled = settings.reconciling.iter().flat_map(|of| &of.inbox);
        let urls = inboxes().map(|of| &of.url).chain(reconciled);
        let mut urls = std::iter::once(&store.url).chain(urls);
        if let Some(kept) = urls.find(|kept| kept.expose() == url && kept.file().is_some()) {
            address.url = kept.clone();
        }
        let own = inboxes()
            .find(|of| of.url.expose() == url && (of.rds_iam || of.password_command.is_some()));
        let (command, rds_iam, region) = match own {
            Some(of) => (&of.password_command, of.rds_iam, &of.rds_iam_region),
            None if store.url.expose() == url => (
                &store.password_command,
                store.rds_iam,
                &store.rds_iam_region,
            ),
            None => (&None, false, &None),
        };
        address.password_command.clone_from(command);
        address.rds_iam = rds_iam;
        address.rds_iam_region.clone_from(region);
        Self(address)
    }

    /// Opens it. An error names the address.
    pub async fn open(&self) -> Result<Arc<dyn InboxAdmin>, Problem> {
        let inbox = async { backend(&self.0)?.inbox().await };
        inbox.await.map_err(|problem| self.named(problem))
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
        // The whole address, for a password may hold what ends one within a text.
        let place = redact_url(self.0.url.expose());
        Problem::new(problem.exit, format!("open the inbox {place}: {text}"))
    }
}
