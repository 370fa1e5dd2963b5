//! Records which broker log a destination is delivered to.

use outbox_core::StoreError;
use outbox_core::store_rules::check_log;
use uuid::Uuid;

use super::audit::AuditedTransaction;
use super::request::check_name;
use crate::handle::MySqlStore;
use crate::read::report::relays;
use crate::schema::destination::config;
use crate::sql::sql;

pub(crate) async fn note_log(store: &MySqlStore, name: &str, log: Uuid) -> Result<(), StoreError> {
    let mut tx = AuditedTransaction::begin(store, "record the broker log's identity").await?;
    check_name(&mut tx, name).await?;
    let query = sql!(
        "select d.log_id, d.log_address, d.config, l.owner \
           from outbox_destination d join outbox_lease l on l.destination = d.name \
          where d.name = {name}",
        name
    );
    let (recorded, address, json, owner): (_, Option<String>, String, Option<String>) =
        tx.one(query).await?;
    let (broker, relays) = (config(&json)?.broker, relays(&mut tx).await?);
    let leader = owner.filter(|owner| relays.iter().any(|(r, _)| r.alive && r.instance == *owner));
    if check_log(
        name,
        log,
        recorded,
        address.as_ref() == Some(&broker),
        leader.as_deref(),
    )? {
        let update = sql!(
            "update outbox_destination set log_id = {log}, log_address = {broker} where name = {name}",
            log,
            broker,
            name
        );
        tx.run(update).await?;
    }
    tx.commit().await
}
