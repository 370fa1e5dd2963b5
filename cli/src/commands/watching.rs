//! Which consumers a relay watches: those beside the store, and those of `[[inbox]]`.

use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{ConsumerStatus, InboxAdmin};
use outbox_relay::{Consumers, Watching};
use tokio::sync::OnceCell;

use crate::config::{InboxSettings, Secret, Settings, unapplied_after};
use crate::exit::Problem;
use crate::store::InboxAddress;

/// An inbox, opened when it is first asked: one that is away must not keep the relay from starting.
struct Watched {
    address: InboxAddress,
    inbox: OnceCell<Arc<dyn InboxAdmin>>,
}

/// What the relay of these settings is to watch.
pub fn watching(settings: &Settings) -> Vec<Watching> {
    let beside = InboxSettings {
        url: Secret::new(settings.store.url.expose()),
        schema: None,
        unapplied_after: unapplied_after(),
    };
    // Somebody may name that one, too, to give it another time.
    let schema = |of: &InboxSettings| {
        of.schema
            .clone()
            .unwrap_or_else(|| settings.store.schema.clone())
    };
    let is_beside = |of: &InboxSettings| {
        of.url.expose() == beside.url.expose() && schema(of) == settings.store.schema
    };
    let named = settings.inboxes.iter().any(is_beside);
    let all = Some(&beside).filter(|_| !named).into_iter();
    all.chain(&settings.inboxes)
        .map(|of| Watching {
            unapplied_after: of.unapplied_after.0,
            consumers: Arc::new(Watched {
                address: InboxAddress::new(of.url.expose(), of.schema.as_ref(), settings),
                inbox: OnceCell::new(),
            }),
        })
        .collect()
}

#[async_trait]
impl Consumers for Watched {
    async fn standings(&self) -> Result<Vec<ConsumerStatus>, String> {
        let inbox = self.inbox.get_or_try_init(|| self.address.open()).await;
        let standings = inbox.map_err(|problem| problem.text)?.standings().await;
        standings.map_err(|error| Problem::from(error).text)
    }
}
