//! Arguments of `outbox init`, and the destination flags that it shares with other commands.

use clap::Args;

use crate::config::DestinationFlags;

/// `outbox init`
#[derive(Debug, Args)]
pub struct Init {
    #[command(flatten)]
    pub destination: OneDestination,
    /// Deliver to this consumer through the database, without a broker (inbox:NAME). An existing
    /// file gains a destination for it
    #[arg(long, value_name = "NAME", conflicts_with = "broker")]
    pub consumer: Option<String>,
    /// Let this database login enqueue and consume; repeatable [default on PostgreSQL: the login of
    /// --store]
    #[arg(long, value_name = "LOGIN")]
    pub writer: Vec<String>,
    /// Let this database login run a relay; repeatable
    #[arg(long, value_name = "LOGIN")]
    pub relay_login: Vec<String>,
    /// Let this database login resend, discard and pause; repeatable
    #[arg(long, value_name = "LOGIN")]
    pub operator: Vec<String>,
    /// Let this database login read the status and the messages; repeatable
    #[arg(long, value_name = "LOGIN")]
    pub reader: Vec<String>,
    /// Send a message through the outbox and show it arriving [default topic: outbox.test]
    #[arg(long, value_name = "TOPIC")]
    pub test_message: Option<Option<String>>,
    /// Have the database reject a deletion of unsent messages, as `outbox protect` does
    #[arg(long)]
    pub protect: bool,
    /// Replace a configuration file, or a destination in the store, that has other settings
    #[arg(long)]
    pub force: bool,
}

/// The short form, for one destination.
#[derive(Debug, Default, Args)]
pub struct OneDestination {
    /// Broker URL, such as kafka://localhost:9092 or inbox:billing [variable: OUTBOX_BROKER]
    #[arg(long, value_name = "URL")]
    pub broker: Option<String>,
    /// Topic patterns to deliver, separated by commas [default: *; variable: OUTBOX_TOPICS]
    #[arg(long, value_name = "PATTERNS")]
    pub topics: Vec<String>,
}

/// The short form and the general form.
#[derive(Debug, Default, Args)]
pub struct Destinations {
    #[command(flatten)]
    pub one: OneDestination,
    /// One setting of a destination, such as orders.rate=500/s; repeatable [variable:
    /// OUTBOX_DESTINATION_ORDERS_RATE]
    #[arg(long, value_name = "NAME.KEY=VALUE")]
    pub destination: Vec<String>,
}

impl Init {
    pub fn flags(&self) -> DestinationFlags {
        let mut flags = self.destination.flags();
        if let Some(name) = &self.consumer {
            flags.broker = Some(format!("inbox:{name}"));
        }
        flags
    }
}

impl OneDestination {
    pub fn flags(&self) -> DestinationFlags {
        DestinationFlags {
            broker: self.broker.clone(),
            topics: (!self.topics.is_empty()).then(|| self.topics.join(",")),
            settings: Vec::new(),
        }
    }
}

impl Destinations {
    pub fn flags(&self) -> DestinationFlags {
        DestinationFlags {
            settings: self.destination.clone(),
            ..self.one.flags()
        }
    }
}
