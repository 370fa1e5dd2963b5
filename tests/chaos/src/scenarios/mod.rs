//! Named scenarios. Each tests one way to violate a guarantee, in seconds and without randomness.

mod bulk;
mod copies;
mod failover;
mod open;

use anyhow::Result;
use clap::ValueEnum;

use crate::trial::Trial;

/// One way to break a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// One transaction enqueues 3,000 messages of one key over 6 s, with no other writer.
    SlowTransaction,
    /// 24 transactions with 3,000 messages each are in flight together.
    BulkFlight,
    /// 40 transactions take turns, and hold 2,400 seqs open, no two neighbours of one transaction.
    OpenSeqs,
    /// A transaction that enqueued stays open while others roll 9,000 seqs back.
    Forgotten,
    /// Prepared transactions are left for 30 s while others commit and roll back.
    Prepared,
    /// Savepoints are rolled back between messages that stay.
    Savepoints,
    /// A transaction of another database holds a transaction id for as long as the others write.
    Foreign,
    /// Two outboxes in one database publish to one broker, under one destination's name.
    TwoOutboxes,
    /// The server's files are put back as they were.
    Restored,
    /// A dump is restored into the database it came from.
    Dumped,
    /// A clone is started beside the original.
    Cloned,
    /// Two standbys are promoted one after the other.
    Promoted,
    /// The primary shuts down under load, and its standby takes over.
    Switchover,
    /// The primary and the leading relay are killed while the standby lags.
    Failover,
    /// Relays connect through PgBouncer, and the server behind it crashes.
    Pooler,
}

impl Scenario {
    /// What it is called on the command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Returns whether it restores or copies a database, which is unsafe on a shared server.
    pub fn copies(self) -> bool {
        matches!(
            self,
            Self::Restored | Self::Dumped | Self::Cloned | Self::Promoted
        )
    }

    /// Runs the scenario on the trial's rig.
    ///
    /// # Errors
    /// When a writer that nothing disturbs fails.
    pub async fn run(self, trial: &mut Trial) -> Result<()> {
        match self {
            Self::SlowTransaction => bulk::slow_transaction(trial).await,
            Self::BulkFlight => bulk::flight(trial).await,
            Self::OpenSeqs => open::seqs(trial).await,
            Self::Forgotten => open::forgotten(trial).await,
            Self::Prepared => open::prepared(trial).await,
            Self::Savepoints => bulk::savepoints(trial).await,
            Self::Foreign => open::foreign(trial).await,
            Self::TwoOutboxes => copies::two_outboxes(trial).await,
            Self::Restored => copies::restored(trial).await,
            Self::Dumped => copies::dumped(trial).await,
            Self::Cloned => copies::cloned(trial).await,
            Self::Promoted => copies::promoted(trial).await,
            Self::Switchover => failover::switchover(trial).await,
            Self::Failover => failover::failover(trial).await,
            Self::Pooler => failover::pooler(trial).await,
        }
    }
}
