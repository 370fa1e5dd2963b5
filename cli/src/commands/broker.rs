//! `outbox broker`: the bundled log, served to Kafka clients.

use std::error::Error;
use std::sync::{Arc, Weak};
use std::time::Duration;

use outbox_broker::{AuditOptions, Broker, BrokerOptions, StartError};
use outbox_log_broker::{Log, LogOptions, OpenError};
use outbox_relay::{HttpError, HttpOptions, HttpServer, Monitored};
use serde::Serialize;
use serde_json::{Value, json};

use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;

/// What `--json` prints after the broker has stopped.
#[derive(Debug, Serialize)]
struct Stopped {
    stopped: bool,
    addr: String,
}

/// Runs the command until SIGTERM or SIGINT.
pub async fn run(settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let shutdown = crate::signals::shutdown(output)?;
    let mut hangup = crate::signals::hangup()?;
    let http = http(settings);
    if http.is_some() {
        // The recorder must exist before the broker registers its metrics.
        outbox_relay::install_recorder();
    }
    if settings.file.is_none() {
        // A user in the wrong directory would otherwise get an empty log without authentication,
        // unnoticed.
        tracing::info!("no outbox.toml found: using defaults, flags and environment variables");
    }
    let broker = Broker::start(options(settings)).await.map_err(problem)?;
    let addr = broker.local_addr().to_string();
    let served = match http {
        Some(options) => {
            let log = Arc::downgrade(broker.log());
            let server = HttpServer::bind(&options, Arc::new(Watched { log })).await;
            Some(tokio::spawn(
                server.map_err(unserved)?.run(shutdown.clone()),
            ))
        }
        None => None,
    };
    loop {
        // A simultaneous signal no longer matters.
        tokio::select! {
            () = shutdown.cancelled() => break,
            _ = hangup.recv() => reload(&broker, settings).await,
        }
    }
    broker.stop().await;
    if let Some(served) = served {
        served.abort();
    }
    let stopped = Stopped {
        stopped: true,
        addr,
    };
    output.emit(&stopped, |_| "stopped: the broker log is closed".to_owned())?;
    Ok(Exit::Ok)
}

/// Checks that a broker could start with `settings`. Neither opens the log nor listens.
pub fn check(settings: &Settings) -> Result<(), Problem> {
    options(settings).examine().map_err(problem)?;
    match http(settings).filter(HttpOptions::is_exposed) {
        Some(HttpOptions { addr, .. }) => Err(unserved(HttpError::NotLoopback { addr })),
        None => Ok(()),
    }
}

fn http(settings: &Settings) -> Option<HttpOptions> {
    settings.broker.http_listen.map(|address| HttpOptions {
        addr: address.0,
        allow_remote: settings.broker.http_allow_remote,
    })
}

/// Reloads users, rules and certificates. An invalid configuration changes nothing. The other
/// settings stay as in `started`.
async fn reload(broker: &Broker, started: &Settings) {
    let settings = match crate::invocation::reload_settings() {
        Ok(settings) => settings,
        Err(problem) => {
            tracing::error!(
                problem = problem.text,
                "reload failed: cannot read the configuration; the previous one stays in effect"
            );
            return;
        }
    };
    let before = started.effective_values();
    let waits = |(key, value): &(String, Value)| {
        key.starts_with("broker.") && before.get(key) != Some(value)
    };
    for (setting, _) in settings.effective_values().into_iter().filter(waits) {
        tracing::warn!(
            setting,
            "this setting changed, but takes effect only after a restart"
        );
    }
    if let Err(error) = broker.reload(settings.broker.security).await {
        let problem = error
            .source()
            .map_or_else(|| error.to_string(), ToString::to_string);
        tracing::error!(
            problem,
            "reload failed: the previous users, rules and certificates stay in effect"
        );
    }
}

/// The broker as `/livez` and `/readyz` see it. It does not hold the log, which closes with the
/// broker.
struct Watched {
    log: Weak<Log>,
}

impl Monitored for Watched {
    fn is_live(&self) -> bool {
        true
    }

    fn readiness(&self) -> (bool, serde_json::Value) {
        let problem = match self.log.upgrade() {
            Some(log) => log.accepting().err().map(|error| error.to_string()),
            None => Some("the broker log is closed".to_owned()),
        };
        let ready = problem.is_none();
        (ready, json!({"ready": ready, "problem": problem}))
    }
}

fn options(settings: &Settings) -> BrokerOptions {
    let broker = &settings.broker;
    let log = LogOptions {
        transaction_timeout_max: broker.transaction_timeout_max.0,
        transactional_id_expiry: broker.transactional_id_expiry.0,
        producer_expiry: broker.producer_expiry.0,
        ..LogOptions::new(&broker.data_dir)
    };
    let mut options = BrokerOptions::new(log, broker.listen.0);
    options.advertised = broker
        .advertise
        .as_ref()
        .map(|advertised| advertised.0.clone());
    options.allow_anonymous_network = broker.allow_anonymous_network;
    options.auto_create_topics = broker.auto_create_topics;
    options.topic.partitions = broker.partitions.0;
    options.topic.retention_ms = broker.retention.map(|length| millis(length.0));
    options.topic.retention_bytes = broker.retention_bytes.map(|bytes| bytes.0);
    options.topic.expire = broker.expire;
    options.connections_max = broker.connections_max.0;
    options.request_bytes_max = broker.request_bytes_max.0;
    options.groups.initial_rebalance_delay_ms = millis(broker.group_initial_delay.0);
    options.groups.session_timeout_ms = millis(broker.group_session_timeout.0);
    options.groups.offsets_expiry_ms = millis(broker.group_expiry.0);
    options.security = broker.security.clone();
    options.audit = broker.audit_log.clone().map(|path| AuditOptions {
        path,
        json: broker.audit_json,
    });
    options
}

fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

fn unserved(error: HttpError) -> Problem {
    let text = format!("{error} (broker.http_listen, broker.http_allow_remote)");
    Problem::new((&error).into(), text)
}

fn problem(error: StartError) -> Problem {
    let exit = match &error {
        // Retrying does not help with these.
        StartError::Log(
            OpenError::State { .. } | OpenError::Newer { .. } | OpenError::UnknownEntry { .. },
        ) => Exit::Refused,
        StartError::Log(_) | StartError::Listen { .. } => Exit::Unreachable,
        StartError::Anonymous { .. }
        | StartError::Security(_)
        | StartError::Audit { .. }
        | StartError::NotAdvertised { .. }
        | StartError::Option { .. } => Exit::Config,
        _ => Exit::Failed,
    };
    let text = match &error {
        StartError::Listen { .. } => format!("{error} (broker.listen)"),
        _ => error.to_string(),
    };
    Problem::new(exit, text)
}
