//! The relays of a run with many stores: their logins and their configuration.

use std::fmt::Write;
use std::time::Duration;

use anyhow::Result;

use super::tenants::{CONTROL, Tenants};
use crate::rig::Rig;

/// Three, so that the stores of a failed relay are divided between two others.
pub const RELAYS: usize = 3;

/// Lists nothing while `is_listing` is false, and fails without the privilege on its table.
const DISCOVERY: &str =
    r"select datname from pg_database, discovery where is_listing and datname like 'tenant\_%'";

const DISCOVERY_TABLE: &str = "
    create table discovery as select true as is_listing;
    grant select on discovery to public";

/// Returns the login of relay `n`. The server counts connections by it.
pub fn login(n: usize) -> String {
    format!("relay_{n}")
}

/// Returns `store.connections_max`: the default from 200 stores on, and less for fewer stores, so
/// that they still compete for slots.
pub fn connections_max(stores: usize) -> usize {
    (stores / 4).clamp(14, 50)
}

/// Returns whether the relays must skip visits. They do from 224 stores on, and a run drops some.
pub fn skips_visits(stores: usize) -> bool {
    stores >= 240
}

/// Returns `relay.visit_interval`. Skipping needs the default. Fewer stores get as many visits a
/// second as 1,000 do with that.
pub fn visit_interval(stores: usize) -> Duration {
    match skips_visits(stores) {
        true => Duration::from_secs(28),
        false => Duration::from_millis(28 * stores.max(70) as u64),
    }
}

/// Starts the relays. They discover the PostgreSQL tenants, and list the SQLite ones.
pub async fn start(rig: &mut Rig, tenants: &Tenants, stores: usize) -> Result<()> {
    tenants.run(CONTROL, DISCOVERY_TABLE).await?;
    let mut listed = String::new();
    for tenant in tenants.all().iter().filter(|tenant| tenant.is_sqlite()) {
        writeln!(listed, "{} = {:?}", tenant.name, tenant.url)?;
    }
    for n in 0..RELAYS {
        let login = login(n);
        let create = format!("create role {login} login in role outbox_relay, outbox_operator");
        tenants.run(CONTROL, create).await?;
        let config = format!(
            "[store]\nconnections_max = {}\n\n[stores]\n{listed}\n\
             [relay]\nvisit_interval = \"{}ms\"\n\n\
             [[discovery]]\nurl = {:?}\nquery = {DISCOVERY:?}\nstore_url = {:?}\n\
             interval = \"1s\"\n\n",
            connections_max(stores),
            visit_interval(stores).as_millis(),
            rig.server.url_as(&login, CONTROL),
            rig.server.url_as(&login, "{store}"),
        );
        rig.add_configured_relay(&rig.folder.join(&login), &config)?;
    }
    Ok(())
}
