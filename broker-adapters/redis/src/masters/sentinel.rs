//! The master that the sentinels name.

use std::collections::HashMap;

use futures_util::future::join_all;
use outbox_broker_kit::Login;
use redis::{Value, cmd, from_redis_value};

use super::with_port;
use crate::options::Options;
use crate::server::Server;
use crate::witness::Witness;

/// Connects to each sentinel of the address.
pub(super) fn connect(options: &Options) -> Vec<Witness> {
    let login = options.sentinel_password.clone().map(|password| Login {
        user: String::new(),
        password: Some(password),
    });
    let witness = |address: &String| {
        let (tls, login) = (options.tls.clone(), login.clone());
        Witness::new(address.clone(), move |address| {
            let (tls, login) = (tls.clone(), login.clone());
            async move { Server::connect(&address, tls.as_ref(), login.as_ref(), 0).await }
        })
    };
    options.hosts.iter().map(witness).collect()
}

/// Returns the master, or `None` during a failover. The sentinel with the newest epoch decides: the
/// others may still name the previous master, which would lose what it accepts.
///
/// # Errors
/// When no sentinel responds.
pub(super) async fn master(sentinels: &[Witness], name: &str) -> Result<Option<String>, String> {
    let command = cmd("SENTINEL").arg("MASTER").arg(name).to_owned();
    let answers = join_all(sentinels.iter().map(|sentinel| sentinel.ask(&command))).await;
    let (mut newest, mut problem) = (None, String::new());
    for (sentinel, answer) in sentinels.iter().zip(answers) {
        match answer.and_then(decision) {
            Ok(named) => newest = newest.max(Some(named)),
            Err(error) if error.starts_with(&sentinel.address) => problem = error,
            Err(error) => problem = format!("{}: {error}", sentinel.address),
        }
    }
    let master = newest.map(|(_, master)| master);
    master.ok_or_else(|| format!("no sentinel returned the master's address: {problem}"))
}

/// The epoch of one sentinel, and its master unless that is down or being replaced.
fn decision(answer: Value) -> Result<(u64, Option<String>), String> {
    let master = from_redis_value::<HashMap<String, String>>(answer);
    let master = master.map_err(|error| error.to_string())?;
    let value = |name: &str| master.get(name).map_or("", String::as_str);
    let (epoch, port) = (value("config-epoch").parse(), value("port").parse());
    let (Ok(epoch), Ok(port)) = (epoch, port) else {
        return Err(format!("unexpected response {master:?}"));
    };
    // A sentinel that is running a failover will have the next epoch.
    match ["o_down", "failover_in_progress"]
        .iter()
        .any(|flag| value("flags").contains(flag))
    {
        true => Ok((epoch + 1, None)),
        false => Ok((epoch, Some(with_port(value("ip"), port)))),
    }
}
