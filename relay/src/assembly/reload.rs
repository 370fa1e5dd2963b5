//! Gives a running relay other destinations.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use outbox_core::Broker;
use outbox_operations::difference::Configured;

use super::declare::{compare_logs, declare_beside};
use super::propose::{leadable, propose};
use crate::error::RelayError;
use crate::leadership::store_relay::StoreRelay;

/// A handle that changes the destinations of a running [`Relay`](crate::Relay), by the rules of a
/// start: beside other relays a change that is no addition waits until they have it too.
#[derive(Clone)]
pub struct Reloader(pub(crate) StoreRelay);

impl Reloader {
    /// Declares or proposes `destinations`, and then replaces the brokers as
    /// [`BrokerSet::replace`](crate::BrokerSet::replace) does.
    ///
    /// # Errors
    /// As [`declare`](crate::declare). The relay then continues with the destinations that it had.
    pub async fn reload(
        &self,
        destinations: &[Configured],
        brokers: BTreeMap<String, Arc<dyn Broker>>,
    ) -> Result<(), RelayError> {
        let (relay, membership) = (&self.0, &self.0.membership);
        let Some(admin) = relay.store.admin_port() else {
            let text =
                "reload: the store has no operator's port. Hint: forward `Store::admin_port`";
            return Err(RelayError::Unfit(text.to_owned()));
        };
        let _turn = membership.turn.lock().await;
        let before = membership.restart();
        let declared = async {
            let Some(fleet) = admin.fleet() else {
                let declared = (destinations, &relay.store_options.external[..]);
                return declare_beside(&*admin, declared, &brokers, &relay.options.instance).await;
            };
            propose(relay, (&*admin, fleet), (destinations, &brokers), false).await?;
            Ok(compare_logs(&*admin, &leadable(relay, &brokers)).await?)
        };
        let declared = declared.await;
        match declared {
            Ok(()) => relay.brokers.replace(brokers),
            Err(_) => membership.restore(before),
        }
        declared
    }

    /// Returns whether the relay's settings keep it from leading `destination`.
    #[doc(hidden)]
    pub fn stands_by(&self, destination: &str) -> bool {
        !self.0.membership.may_lead(destination)
    }
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Reloader").field(&self.0.brokers).finish()
    }
}
