//! `outbox ui`: serves the dashboard, alone or from a relay.

mod accounts;
mod services;
mod stores;

use std::convert::Infallible;
use std::sync::Arc;

use outbox_core::Admin;
use outbox_dashboard::{Dashboard, StartError};
use serde_json::json;
use tokio::sync::watch;

use crate::args;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::stores::{Catalog, Listing};

/// Runs the command until SIGTERM or SIGINT.
pub async fn run(args: &args::Ui, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    if let Some(command) = &args.command {
        return accounts::run(command, settings, output);
    }
    check(settings)?;
    let shutdown = crate::signals::shutdown(output)?;
    let current = watch::channel(settings.clone()).1;
    let catalog;
    let dashboard = if settings.has_many_stores() {
        let Some(started) = shutdown.run_until_cancelled(Catalog::start(settings)).await else {
            return Ok(Exit::Ok);
        };
        catalog = started;
        bind_stores(current, catalog.watch()).await?
    } else {
        let admin = super::admin(settings).await?;
        // A missing schema or privilege ends the command, instead of showing on every page.
        admin.destinations().await?;
        bind(current, admin).await?
    };
    let url = dashboard.url();
    output.emit(&json!({ "url": url }), |_| {
        format!("serving the dashboard at {url}")
    })?;
    shutdown.run_until_cancelled(dashboard.run()).await;
    Ok(Exit::Ok)
}

/// Checks `[ui]` without opening anything.
pub fn check(settings: &Settings) -> Result<(), Problem> {
    settings.ui.options().check().map_err(problem)
}

/// Opens the dashboard's port. A reload of `settings` changes the brokers that it reaches.
pub async fn bind(
    settings: watch::Receiver<Settings>,
    admin: Arc<dyn Admin>,
) -> Result<Dashboard, Problem> {
    let options = settings.borrow().ui.options();
    let services = Arc::new(services::Configured::new(settings, admin.clone()));
    let bound = Dashboard::bind(options, admin, services).await;
    bound.map_err(problem)
}

/// Opens the port of a dashboard for all stores of `listing`.
pub async fn bind_stores(
    settings: watch::Receiver<Settings>,
    listing: watch::Receiver<Arc<Listing>>,
) -> Result<Dashboard, Problem> {
    let options = settings.borrow().ui.options();
    let stores = Arc::new(stores::Listed::new(settings, listing));
    Dashboard::bind_stores(options, stores)
        .await
        .map_err(problem)
}

/// Serves a relay's dashboard, if it has one.
pub async fn serve(dashboard: Option<Dashboard>) -> Infallible {
    match dashboard {
        Some(dashboard) => {
            tracing::info!(url = dashboard.url(), "serving the dashboard");
            dashboard.run().await
        }
        None => std::future::pending().await,
    }
}

fn problem(error: StartError) -> Problem {
    let exit = match error {
        StartError::Listen(..) => Exit::Unreachable,
        _ => Exit::Config,
    };
    Problem::new(exit, error.to_string())
}
