//! Hostile clients. Each is a seeded function that runs one attack, and is called in a loop. The
//! broker's responses are ignored; it usually closes the connection.

mod bytes;
mod connections;
mod floods;
mod heavy;
mod hoarding;
mod logins;
mod powerless;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result};
use clap::ValueEnum;
use outbox_tests::seed::Seed;
use rand::RngExt;
use serde::Serialize;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use super::broker::{GREEDY, PASSWORD};
use super::limits::{ATTACK_MAX, ATTACKERS_PER_KIND, BACK_AFTER, NICE};
use super::wire::Wire;

/// One way to be a nuisance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Attacker {
    /// Announces 16 MiB, and sends a byte now and then.
    Drip,
    /// A thousand connections that never say a word.
    SilentStrangers,
    /// Hundreds that log in, and say nothing more.
    SilentUsers,
    /// Asks for much, and never reads an answer.
    Deaf,
    /// Frames of random bytes.
    Garbage,
    /// Requests that end too early.
    Truncated,
    /// Requests in which a count or length is enormous.
    Counts,
    /// Requests with a few bytes changed.
    Mutations,
    /// Wrong passwords by the hundred.
    Guesses,
    /// Names as long as they can be written.
    LongNames,
    /// Asks without any right for everything that could harm honest users.
    Powerless,
    /// The same with a hundred thousand names in each request, and few answers read.
    Swollen,
    /// Topics and partitions without end.
    Topics,
    /// Groups whose members say much of themselves and are gone.
    Groups,
    /// Members who ask for topics by patterns that are hard to match.
    Patterns,
    /// Offsets of ever new groups.
    Offsets,
    /// Ever new transactional ids, whose transactions stay open.
    Transactions,
    /// Small batches that expand greatly, for a topic that requires decompression.
    Bombs,
    /// Fetches with an unreachable minimum size and the longest possible wait.
    Patient,
    /// Fetches that wait for thousands of partitions, and a record for one of them now and then.
    Watching,
    /// Requests as large as they may be.
    Bulk,
    /// A little for each of thousands of partitions.
    Wide,
    /// Reads everything from the start, again and again.
    Rereading,
    /// Sends unauthenticated requests until it is disconnected, and reconnects at once.
    Asking,
    /// Logs in without any permission, and disconnects.
    Returning,
    /// Wrong passwords from hundreds of addresses.
    Scattered,
    /// Small requests without any right, on hundreds of connections.
    Refused,
    /// Requests without any right that are too large to be taken.
    Oversized,
    /// Hundreds of connections write nothing to thousands of partitions, and read no answer.
    Empty,
    /// Connects from hundreds of addresses as fast as possible, without waiting for responses.
    Hailing,
}

impl Attacker {
    /// Returns whether this attacker has no permissions.
    pub fn is_stranger(self) -> bool {
        matches!(
            self,
            Self::SilentStrangers
                | Self::Guesses
                | Self::Powerless
                | Self::Swollen
                | Self::Asking
                | Self::Returning
                | Self::Scattered
                | Self::Refused
                | Self::Oversized
                | Self::Hailing
        )
    }

    async fn attack(self, tools: &mut Tools) -> io::Result<()> {
        match self {
            Self::Drip => connections::drip(tools).await,
            Self::SilentStrangers => connections::silent_strangers(tools).await,
            Self::SilentUsers => connections::silent_users(tools).await,
            Self::Deaf => connections::deaf(tools).await,
            Self::Garbage => bytes::garbage(tools).await,
            Self::Truncated => bytes::truncated(tools).await,
            Self::Counts => bytes::counts(tools).await,
            Self::Mutations => bytes::mutations(tools).await,
            Self::Guesses => logins::guesses(tools).await,
            Self::LongNames => logins::long_names(tools).await,
            Self::Powerless => powerless::everything(tools).await,
            Self::Swollen => powerless::swollen(tools).await,
            Self::Topics => hoarding::topics(tools).await,
            Self::Groups => hoarding::groups(tools).await,
            Self::Patterns => hoarding::patterns(tools).await,
            Self::Offsets => hoarding::offsets(tools).await,
            Self::Transactions => hoarding::transactions(tools).await,
            Self::Bombs => heavy::bombs(tools).await,
            Self::Patient => heavy::patient(tools).await,
            Self::Watching => heavy::watching(tools).await,
            Self::Bulk => heavy::bulk(tools).await,
            Self::Wide => heavy::wide(tools).await,
            Self::Rereading => heavy::rereading(tools).await,
            Self::Asking => floods::asking(tools).await,
            Self::Returning => floods::returning(tools).await,
            Self::Scattered => floods::scattered(tools).await,
            Self::Refused => floods::refused(tools).await,
            Self::Oversized => floods::oversized(tools).await,
            Self::Empty => connections::empty(tools).await,
            Self::Hailing => floods::hailing(tools).await,
        }
    }

    fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

/// An attacker's state.
#[derive(Debug)]
pub struct Tools {
    broker: SocketAddr,
    /// Its own source address.
    from: Ipv4Addr,
    /// The source of all its random choices.
    pub seed: Seed,
    /// One of the greedy users, another one each time.
    pub user: &'static str,
}

impl Tools {
    /// Opens an unauthenticated connection.
    pub async fn stranger(&self) -> io::Result<Wire> {
        Wire::connect(self.broker, self.from).await
    }

    /// Opens a connection as its current user.
    pub async fn logged_in(&self) -> io::Result<Wire> {
        self.logged_in_as(self.user).await
    }

    /// Opens a connection as `user`.
    pub async fn logged_in_as(&self, user: &str) -> io::Result<Wire> {
        let mut wire = self.stranger().await?;
        wire.log_in(user, PASSWORD).await?;
        Ok(wire)
    }

    /// Returns an unused name with the user's prefix.
    pub fn new_name(&mut self) -> String {
        format!("{}-{:016x}", self.user, self.seed.random::<u64>())
    }
}

/// Attackers at work, until this is dropped.
#[derive(Debug)]
pub struct Siege {
    /// `None` when it is being dropped.
    runtime: Option<Runtime>,
    broker: SocketAddr,
    seed: u64,
    attacks: Vec<(Attacker, Arc<AtomicU64>)>,
}

/// How often one attacked.
#[derive(Clone, Debug, Serialize)]
pub struct Attacks {
    /// Which one.
    pub attacker: String,
    /// Attacks that were begun.
    pub attacks: u64,
}

impl Siege {
    /// Creates the runtime, without starting an attacker.
    ///
    /// # Errors
    /// The runtime's threads cannot be started.
    pub fn new(broker: SocketAddr, seed: u64) -> Result<Self> {
        let runtime = Builder::new_multi_thread()
            .on_thread_start(|| {
                // A failure here only makes the test harder.
                let _ = rustix::process::nice(NICE);
            })
            .enable_all()
            .build()
            .context("failed to start the attackers' threads")?;
        Ok(Self {
            runtime: Some(runtime),
            broker,
            seed,
            attacks: Vec::new(),
        })
    }

    /// Starts these attackers, in addition to the running ones.
    pub fn start(&mut self, attackers: &[Attacker]) {
        let Some(runtime) = &self.runtime else {
            return;
        };
        for &attacker in attackers {
            let count = Arc::new(AtomicU64::new(0));
            // An attacker's choices do not depend on which others run.
            let mut seed = Seed::new(self.seed.wrapping_add(attacker as u64));
            for _ in 0..ATTACKERS_PER_KIND {
                let tools = Tools {
                    broker: self.broker,
                    from: Ipv4Addr::new(127, 0, 1, 1 + attacker as u8),
                    seed: seed.fork(),
                    user: GREEDY[0],
                };
                runtime.spawn(again_and_again(attacker, tools, count.clone()));
            }
            self.attacks.push((attacker, count));
        }
    }

    /// Stops all attackers, and returns their counts.
    pub fn lift(self) -> Vec<Attacks> {
        let attacks = self.attacks.iter().map(|(attacker, count)| Attacks {
            attacker: attacker.name(),
            attacks: count.load(Ordering::Relaxed),
        });
        attacks.collect()
    }
}

impl Drop for Siege {
    fn drop(&mut self) {
        // A plain drop would block, which is not allowed inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn again_and_again(attacker: Attacker, mut tools: Tools, count: Arc<AtomicU64>) {
    loop {
        count.fetch_add(1, Ordering::Relaxed);
        tools.user = GREEDY[tools.seed.random_range(0..GREEDY.len())];
        let ended = timeout(ATTACK_MAX, attacker.attack(&mut tools)).await;
        if !matches!(ended, Ok(Ok(()))) {
            sleep(BACK_AFTER).await;
        }
    }
}
