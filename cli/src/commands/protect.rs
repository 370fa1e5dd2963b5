//! `outbox protect`: has the database reject a deletion of unsent messages.

use outbox_core::Admin;
use serde::Serialize;

use crate::args::Protect;
use crate::config::Settings;
use crate::config::store_url::StoreUrl;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::store::is_mysql;

#[derive(Serialize)]
struct Report {
    protected: bool,
    /// False if the store already was as wanted.
    changed: bool,
}

/// Runs the command.
pub async fn run(
    args: &Protect,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let protected = !args.remove;
    let changed = admin.set_protected(protected).await?;
    output.emit(&Report { protected, changed }, |_| {
        match (protected, changed) {
            (true, true) => format!("unsent messages are protected: {}", effect(settings)),
            (true, false) => format!(
                "unsent messages were already protected: {}",
                effect(settings)
            ),
            (false, true) => "unsent messages are no longer protected".to_owned(),
            (false, false) => "unsent messages were not protected".to_owned(),
        }
    })?;
    Ok(Exit::Ok)
}

fn effect(settings: &Settings) -> &'static str {
    match StoreUrl::parse(settings.store.url.expose()) {
        Ok(StoreUrl::Postgres(_)) => {
            "the database rejects a DELETE or TRUNCATE of them. A relay of 1.0 or older rejects \
             this store if it logs in as a superuser"
        }
        _ if is_mysql(&settings.store) => {
            "the database rejects a DELETE of them. It cannot reject a TRUNCATE, so deny clean-up \
             jobs the DROP privilege. Only an administrator can restore a dump with this trigger, \
             so dump with --skip-triggers"
        }
        _ => "the database rejects a DELETE of them",
    }
}
