//! The broker of an `inbox:` destination: a queue in the store's database, or in another.

use std::sync::Arc;

use outbox_broker_adapters::inbox::InboxBroker;
use outbox_core::{Broker, CheckError, InboxAppender, Store};

use crate::config::store_url::Kind;
use crate::config::{InboxTarget, StoreSettings};
use crate::exit::Problem;
use crate::store::{IfMissing, open, open_unshared};

const NO_QUEUE: &str = "a SQLite store has no consumer queue. Hint: set the option \"database\" \
    to the consumer's PostgreSQL or MySQL database, or use the bundled broker (log:./outbox-data/log)";

/// Rejects a target that no relay could deliver to. Connects to nothing.
pub fn check_kind(target: &InboxTarget) -> Result<(), &'static str> {
    match &target.database {
        Some(database) if Kind::of(database.url.expose()) == Ok(Kind::Sqlite) => Err(NO_QUEUE),
        _ => Ok(()),
    }
}

/// Returns a broker that connects at its first use. It shares this process's connections to that
/// database.
pub fn connecting(target: &InboxTarget) -> InboxBroker {
    let database = target.database.clone();
    InboxBroker::connecting(&target.url, move || {
        let database = database.clone();
        async move {
            let database =
                database.ok_or("several stores are configured. Hint: pass --store NAME")?;
            let opened = open(&database, IfMissing::Fail).await.map_err(cause)?;
            Ok(queue(&*opened.store)?)
        }
    })
}

/// Returns a broker over the connections of `store`.
pub fn within(target: &InboxTarget, store: &dyn Store) -> Result<InboxBroker, &'static str> {
    Ok(InboxBroker::new(&target.url, queue(store)?))
}

/// Checks the queue in `database`, and keeps no connection.
pub async fn check(target: &InboxTarget, database: &StoreSettings) -> Result<(), CheckError> {
    let opened = open_unshared(database, IfMissing::Fail).await;
    let store = opened.map_err(|e| CheckError::Unavailable(cause(e)))?.store;
    let checked = match within(target, &*store) {
        // The store's login here may be an operator's. The login in the option `database` is always
        // the relay's.
        Ok(broker) if target.is_own => broker.check_installed().await,
        Ok(broker) => broker.check().await,
        Err(problem) => Err(CheckError::Unfit(problem.to_owned())),
    };
    store.close().await;
    checked
}

fn queue(store: &dyn Store) -> Result<Arc<dyn InboxAppender>, &'static str> {
    store.queue_port().ok_or(NO_QUEUE)
}

/// Removes the mention of the store from a connection error.
fn cause(problem: Problem) -> String {
    let prefixes = ["reach the store: ", "use the store: "];
    let bare = prefixes.iter().find_map(|p| problem.text.strip_prefix(p));
    let bare = bare
        .unwrap_or(&problem.text)
        .replace("store.url", "the URL");
    format!("cannot connect to the consumer's database: {bare}")
}
