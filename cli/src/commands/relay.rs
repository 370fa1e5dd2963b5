//! `outbox relay`: what the relays of `one` store and of `many` share, also when they run `once`.

mod declare;
mod many;
mod once;
mod one;
mod reload;
mod source;
mod summary;
mod wait;

use std::sync::Arc;

use outbox_core::{AlertSink, PageLimit};
use outbox_relay::{
    AlertOptions, CommandSink, HttpError, HttpOptions, LogSink, MaintenanceOptions, RelayError,
    RelayOptions, WebhookFormat, WebhookSink,
};
use serde::Serialize;
use tokio::sync::watch;

use super::watching::{listed_inboxes, watching};
use crate::args;
use crate::config::{Alerts, Settings};
use crate::exit::{Exit, Problem};
use crate::output::Output;
pub(super) use declare::reject_new_name;
use reload::{Reloader, Webhook};

/// What `--json` prints after the relay has stopped.
#[derive(Debug, Serialize)]
struct Stopped {
    stopped: bool,
    destinations: Vec<String>,
}

/// Runs the command.
pub async fn start(
    args: &args::Relay,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    match args.once {
        true => once::run(args.deadline, settings, output).await,
        false => run(settings, output).await,
    }
}

/// Runs until SIGTERM or SIGINT. SIGHUP reloads the configuration.
async fn run(settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let shutdown = crate::signals::shutdown(output)?;
    let hangup = crate::signals::hangup()?;
    let settings = &crate::stores::select(settings).await?;
    let reloader = Reloader {
        effective: watch::Sender::new(settings.clone()),
        webhooks: webhooks(&settings.alerts)?,
    };
    let options = options(settings, &reloader.webhooks);
    crate::traces::start(&options.instance);
    let ran = match settings.has_many_stores() {
        true => many::run(settings, options, (&reloader, hangup), shutdown).await,
        false => one::run(settings, options, (&reloader, hangup), shutdown).await,
    };
    ran.map_err(|problem| super::hints::in_problem(problem, settings))?;
    crate::traces::flush().await;
    let stopped = Stopped {
        stopped: true,
        destinations: (reloader.effective.borrow().destinations.iter())
            .map(|d| d.destination.name.clone())
            .collect(),
    };
    output.emit(&stopped, |_| "stopped: leases released".to_owned())?;
    Ok(Exit::Ok)
}

/// Checks that a relay may listen at the configured addresses. Opens and binds nothing.
pub fn check(settings: &Settings) -> Result<(), Problem> {
    for text in impossible_schedules(settings) {
        tracing::warn!("{text}");
    }
    check_start(settings)
}

/// Like [`check`], without its warnings.
pub(super) fn check_start(settings: &Settings) -> Result<(), Problem> {
    many::check(settings)?;
    let options = options(settings, &webhooks(&settings.alerts)?);
    let served = options.http.filter(HttpOptions::is_exposed);
    let prepared = prepared_http(settings).filter(HttpOptions::is_exposed);
    let refused = served.map(|http| HttpError::NotLoopback { addr: http.addr });
    let in_the_clear = prepared.map(|http| HttpError::InTheClear { addr: http.addr });
    match refused.or(in_the_clear) {
        Some(error) => Err(RelayError::Http(error).into()),
        None => Ok(()),
    }
}

fn options(settings: &Settings, webhooks: &[Arc<Webhook>]) -> RelayOptions {
    let (relay, maintenance) = (&settings.relay, &settings.maintenance);
    let default = RelayOptions::default();
    RelayOptions {
        instance: match &relay.name {
            Some(name) => name.0.clone(),
            None => default.instance.clone(),
        },
        lease_ttl: relay.lease_ttl.0,
        poll_idle: relay.poll_after_message(),
        page: PageLimit {
            rows: relay.page_rows.0,
            bytes: relay.page_bytes.0,
        },
        http: relay.listen.map(|address| HttpOptions {
            addr: address.0,
            allow_remote: relay.allow_remote,
        }),
        alerts: AlertOptions {
            sinks: sinks(&settings.alerts, webhooks),
            ..AlertOptions::default()
        },
        maintenance: Some(MaintenanceOptions {
            retention: maintenance.retention.0,
            retention_at: maintenance.schedule.as_ref().map(|when| when.0.clone()),
            ..MaintenanceOptions::default()
        }),
        watching: watching(&listed_inboxes(settings)),
        ..default
    }
}

/// Returns the warnings of a starting relay, whose schedules need an open store.
pub(super) fn impossible_schedules(settings: &Settings) -> Vec<String> {
    let retention = settings.maintenance.schedule.iter();
    let retention = retention.filter_map(|when| never_runs("maintenance.schedule", &when.0));
    retention.chain(impossible_reconciling(settings)).collect()
}

fn warn_of_impossible_reconciling(settings: &Settings) {
    impossible_reconciling(settings).for_each(|text| tracing::warn!("{text}"));
}

fn impossible_reconciling(settings: &Settings) -> impl Iterator<Item = String> {
    (settings.reconciling.iter())
        .filter_map(|section| never_runs("reconcile.cron", &section.cron.0))
}

fn never_runs(key: &str, schedule: &outbox_relay::Schedule) -> Option<String> {
    let never = schedule.next_after(chrono::Utc::now()).is_none();
    never.then(|| format!("{key} = \"{schedule}\" never runs: no such date exists"))
}

fn prepared_http(settings: &Settings) -> Option<HttpOptions> {
    settings.prepared.listen.map(|address| HttpOptions {
        addr: address.0,
        allow_remote: settings.prepared.allow_remote,
    })
}

fn webhooks(alerts: &Alerts) -> Result<Vec<Arc<Webhook>>, Problem> {
    let configured = [
        ("alerts.webhook", &alerts.webhook, WebhookFormat::Json),
        ("alerts.slack", &alerts.slack, WebhookFormat::Slack),
    ];
    let mut webhooks = Vec::new();
    for (key, url, format) in configured {
        if let Some(url) = url {
            let sink = WebhookSink::new(url.expose(), format).map_err(|e| {
                Problem::new(Exit::Config, format!("read the configuration: {key}: {e}"))
            })?;
            webhooks.push(Arc::new(Webhook::new(key, sink)));
        }
    }
    Ok(webhooks)
}

fn sinks(alerts: &Alerts, webhooks: &[Arc<Webhook>]) -> Vec<Arc<dyn AlertSink>> {
    let mut sinks: Vec<Arc<dyn AlertSink>> = Vec::new();
    if alerts.log {
        sinks.push(Arc::new(LogSink));
    }
    for webhook in webhooks {
        sinks.push(webhook.clone());
    }
    if let Some((program, arguments)) = alerts.command.as_ref().and_then(|c| c.split_first()) {
        let sink = CommandSink::new(program, arguments);
        sinks.push(Arc::new(sink.pass_env(alerts.command_env.iter().flatten())));
    }
    sinks
}
