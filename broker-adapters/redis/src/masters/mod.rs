//! Which servers take messages now: one, the one that the sentinels name, or those of a cluster.

mod cluster;
mod sentinel;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use outbox_core::{Class, Failure, Outcome, Stopped};
use redis::cmd;
use tokio::time::Instant;

use crate::options::{Deployment, Options};
use crate::server::Server;
use crate::witness::{self, Witness};
use cluster::Topology;

/// How many other masters are asked about a master whose replicas do not respond.
const OTHER_MASTERS_MAX: usize = 3;
/// A lookup ends the connections, after which unconfirmed messages are stored again. So servers
/// that only fail to respond cause one at most this often.
const UNCONFIRMED_FOR: Duration = Duration::from_secs(15);
/// The shortest interval between lookups after an error. Lookups also never take more time than
/// their result is used for.
const LOOKED_UP_EVERY: Duration = Duration::from_secs(1);

/// The masters as of the last lookup.
pub(crate) struct Masters {
    /// Each with its connection, or why there is none.
    pub servers: Vec<Result<Server, String>>,
    /// Empty unless this is a cluster.
    topology: Topology,
    /// Empty unless the address names sentinels.
    sentinels: Vec<Witness>,
    /// The replicas of each master of a cluster, connected on first use.
    replicas: Vec<OnceLock<Vec<Witness>>>,
    /// A server of the cluster with a newer view. The next lookup asks it first.
    newer_view: OnceLock<String>,
    looked_up_at: Instant,
    cost: Duration,
    /// Another server may have a stream by now.
    is_stale: AtomicBool,
}

impl Masters {
    /// Those in `known`, or new ones if something is wrong with them: then their old connections
    /// end first.
    pub async fn found<'a>(
        known: &'a mut Option<Self>,
        options: &Options,
    ) -> Result<&'a Self, String> {
        let found = match known.take() {
            // With no connection left, the batch would fail without having been tried.
            Some(known) if !known.need_lookup() && known.expect_any().is_ok() => known,
            over => {
                let seed = over.and_then(|over| over.newer_view.into_inner());
                Self::look_up_from(options, seed).await?
            }
        };
        let found = known.insert(found);
        found.expect_any()?;
        Ok(found)
    }

    /// # Errors
    /// If no master can be found, or none accepts the login.
    pub async fn look_up(options: &Options) -> Result<Self, String> {
        Self::look_up_from(options, None).await
    }

    async fn look_up_from(options: &Options, seed: Option<String>) -> Result<Self, String> {
        let began = Instant::now();
        let (mut topology, mut sentinels) = (Topology::default(), Vec::new());
        let addresses = match &options.deployment {
            Deployment::Single => options.hosts.clone(),
            Deployment::Sentinel(name) => {
                sentinels = sentinel::connect(options);
                let master = sentinel::master(&sentinels, name).await?;
                vec![master.ok_or_else(|| replacing(name))?]
            }
            Deployment::Cluster => {
                let seeds: Vec<_> = seed.into_iter().chain(options.hosts.clone()).collect();
                topology = Topology::look_up(options, &seeds).await?;
                topology
                    .shards
                    .iter()
                    .map(|shard| shard.master.clone())
                    .collect()
            }
        };
        let connecting = addresses.iter().map(|address| connect(options, address));
        let servers = join_all(connecting).await;
        let masters = Self {
            servers,
            replicas: topology.shards.iter().map(|_| OnceLock::new()).collect(),
            topology,
            sentinels,
            newer_view: OnceLock::new(),
            looked_up_at: Instant::now(),
            cost: began.elapsed(),
            is_stale: AtomicBool::new(false),
        };
        masters.expect_any()?;
        Ok(masters)
    }

    /// # Errors
    /// If no master is connected, with the first one's error.
    pub fn expect_any(&self) -> Result<(), String> {
        match self.servers.iter().any(|server| connected(server).is_ok()) {
            true => Ok(()),
            false => connected(&self.servers[0]).map(drop),
        }
    }

    /// Whether an error has made a new lookup due.
    pub fn need_lookup(&self) -> bool {
        let is_stale = self.is_stale.load(Ordering::Relaxed);
        let is_stale = is_stale || self.servers.iter().any(|server| connected(server).is_err());
        is_stale && self.looked_up_at.elapsed() >= self.cost.max(LOOKED_UP_EVERY)
    }

    pub fn may_have_changed(&self, changed: bool) {
        self.is_stale.fetch_or(changed, Ordering::Relaxed);
    }

    /// The one that has `stream`.
    ///
    /// # Errors
    /// When it is unavailable.
    pub fn of(&self, stream: &str) -> Result<&Server, String> {
        connected(&self.servers[self.number_of(stream)])
    }

    /// The index of the server that has `stream`.
    pub fn number_of(&self, stream: &str) -> usize {
        self.topology.number_of(stream)
    }

    /// Checks that server `number` is still the master of `streams`. Call it after the writes:
    /// then no failover began before them.
    ///
    /// # Errors
    /// When it has been replaced, or no other server can confirm that it has not.
    pub async fn expect_current(
        &self,
        options: &Options,
        number: usize,
        streams: &[impl AsRef<str> + Sync],
    ) -> Result<(), String> {
        let server = self.servers[number].as_ref().map_err(Clone::clone)?;
        let name = match &options.deployment {
            Deployment::Single => return Ok(()),
            Deployment::Cluster => return self.expect_owner(options, number, streams).await,
            Deployment::Sentinel(name) => name,
        };
        let problem = match sentinel::master(&self.sentinels, name).await? {
            Some(master) if master == server.address => return Ok(()),
            Some(master) => format!("the master {name:?} has moved to {master}"),
            None => replacing(name),
        };
        server.give_up(&problem);
        Err(problem)
    }

    /// Only a replica can take over, and it knows so first. Other masters learn it just after.
    async fn expect_owner(
        &self,
        options: &Options,
        number: usize,
        streams: &[impl AsRef<str> + Sync],
    ) -> Result<(), String> {
        let shard = &self.topology.shards[number];
        let command = cmd("CLUSTER").arg("SLOTS").to_owned();
        // Whether the server at `address` agrees; `None` if it has not responded.
        let agrees = |address: &str, response: Result<redis::Value, String>| {
            let view = Topology::parse(&response.ok()?, address).ok()?;
            let mut owners = streams.iter().map(|stream| view.number_of(stream.as_ref()));
            Some((
                address.to_owned(),
                owners.all(|owner| view.shards[owner].id == shard.id),
            ))
        };
        let replicas = self.replicas[number].get_or_init(|| {
            shard
                .replicas
                .iter()
                .map(|address| replica(options, address))
                .collect()
        });
        let responses = join_all(replicas.iter().map(|replica| replica.ask(&command))).await;
        let views = replicas.iter().zip(responses);
        let views = views.filter_map(|(replica, response)| agrees(&replica.address, response));
        // One replica that disagrees is enough.
        let mut verdict = views.min_by_key(|(_, agrees)| *agrees);
        if verdict.is_none() {
            let others = self
                .servers
                .iter()
                .filter_map(|server| connected(server).ok());
            let others = others.filter(|other| other.address != shard.master);
            let others: Vec<_> = others.take(OTHER_MASTERS_MAX).collect();
            let responses =
                join_all(others.iter().map(|other| witness::ask(other, &command))).await;
            let views = others.iter().zip(responses);
            let views = views.filter_map(|(other, response)| agrees(&other.address, response));
            // A master that disagrees may itself be the one that is cut off.
            verdict = views.max_by_key(|(_, agrees)| *agrees);
        }
        match verdict {
            Some((_, true)) => Ok(()),
            None if self.servers.len() == 1 && replicas.is_empty() => Ok(()),
            None => {
                self.may_have_changed(self.looked_up_at.elapsed() > UNCONFIRMED_FOR);
                Err(format!(
                    "{}: no other server confirms that it is still a master",
                    shard.master
                ))
            }
            Some((address, false)) => {
                self.newer_view.get_or_init(|| address);
                self.may_have_changed(true);
                Err(format!(
                    "{}: another master has taken over its streams",
                    shard.master
                ))
            }
        }
    }

    /// The outcome for an unavailable server. In a cluster it holds only that server's streams, and
    /// otherwise stops the batch.
    pub fn outage(&self, text: String) -> Result<Outcome, Stopped> {
        match self.servers.len() {
            1 => Err(Stopped::Outage(text)),
            _ => Ok(Outcome::Failed(Failure {
                class: Class::Outage,
                text,
            })),
        }
    }
}

fn connected(server: &Result<Server, String>) -> Result<&Server, String> {
    let server = server.as_ref().map_err(Clone::clone)?;
    server.problem().map_or(Ok(server), Err)
}

async fn connect(options: &Options, address: &str) -> Result<Server, String> {
    let login = options.login.as_ref();
    Server::connect(address, options.tls.as_ref(), login, options.database).await
}

fn replica(options: &Options, address: &str) -> Witness {
    let options = options.clone();
    Witness::new(address.to_owned(), move |address| {
        let options = options.clone();
        async move { connect(&options, &address).await }
    })
}

fn replacing(name: &str) -> String {
    format!("Sentinel is failing over the master {name:?}")
}

fn with_port(host: &str, port: u16) -> String {
    match host.contains(':') && !host.starts_with('[') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}
