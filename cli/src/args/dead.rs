//! The arguments of `outbox dead`.

use clap::{Args, Subcommand, ValueEnum};
use outbox_core::{DeliveryState, ExceptionCursor, TopicPattern};
use uuid::Uuid;

use super::Consent;
use crate::config::value::Span;
use crate::time::Moment;

/// `outbox dead`
#[derive(Debug, Subcommand)]
pub enum Dead {
    /// What the outbox could not send.
    #[command(flatten)]
    Messages(Box<DeadMessages>),
    /// What a consumer could not apply.
    #[command(flatten)]
    Letters(Letters),
}

/// The sub-commands about messages of the outbox.
#[derive(Debug, Subcommand)]
pub enum DeadMessages {
    /// List messages that did not go through
    List(DeadList),
    /// Show one message and its state at every destination
    Show {
        /// The message's id
        id: Uuid,
    },
    /// Tell why messages are dead: one line for each cause
    Groups(DeadGroups),
    /// Give dead messages a fresh set of attempts
    Resend(DeadResend),
    /// Give dead messages up; their keys go on
    Discard(DeadSelection),
    /// Leave dead messages dead, but let their keys go on
    Unblock(DeadSelection),
    /// Mend what is wrong in dead messages, and send them again; the messages themselves stay as they are
    Edit(DeadEdit),
}

/// The sub-commands about records that a consumer gave up.
#[derive(Debug, Subcommand)]
pub enum Letters {
    /// List the records that consumers gave up, from the inbox in the store
    #[command(name = "letters")]
    List(LettersList),
    /// Show one of them, with what it says
    #[command(name = "letter")]
    Show {
        /// Its id, from the list
        id: i64,
    },
    /// Put records back at the end of their topics, and forget their dead letters
    Redrive(Redrive),
    /// Forget dead letters with what they say; their records are not applied
    Forget(LetterSelection),
}

/// What dead letters have in common.
#[derive(Debug, Default, Args)]
#[group(id = "letter_filter", multiple = true)]
pub struct LetterFilter {
    /// Of this consumer only
    #[arg(long)]
    pub consumer: Option<String>,
    /// Those of one cause, as `outbox dead letters --groups` names it
    #[arg(long)]
    pub group: Option<String>,
    /// Of these topics, as orders.*
    #[arg(long, value_name = "PATTERN")]
    pub topic: Option<TopicPattern>,
    /// With this text in their error
    #[arg(long, value_name = "TEXT")]
    pub error: Option<String>,
    /// That were given up within this time, as in --failed-between 3h 2h
    #[arg(long, num_args = 2, value_names = ["FROM", "TO"])]
    pub failed_between: Vec<Moment>,
}

/// Which dead letters.
#[derive(Debug, Args)]
pub struct LetterSelection {
    /// Their ids, from the list
    #[arg(required_unless_present_any = ["all", "letter_filter"], conflicts_with_all = ["all", "letter_filter"])]
    pub ids: Vec<i64>,
    /// Every one whose message was not applied since
    #[arg(long)]
    pub all: bool,
    /// Those that have this in common
    #[command(flatten)]
    pub filter: LetterFilter,
    /// How to go about it: to forget more than single ones asks
    #[command(flatten)]
    pub consent: Consent,
}

/// `outbox dead redrive`
#[derive(Debug, Args)]
pub struct Redrive {
    /// Which ones
    #[command(flatten)]
    pub selection: LetterSelection,
    /// The log that the consumer reads: log:path or log://host:port
    #[arg(long, value_name = "URL")]
    pub broker: String,
}

/// `outbox dead letters`
#[derive(Debug, Args)]
pub struct LettersList {
    /// Which ones
    #[command(flatten)]
    pub filter: LetterFilter,
    /// Not each of them, but why: one line for each cause
    #[arg(long, conflicts_with_all = ["after", "limit"])]
    pub groups: bool,
    /// Also those whose message was sent again and applied since
    #[arg(long)]
    pub all: bool,
    /// Behind this id: the last one of the page before
    #[arg(long, value_name = "ID", default_value_t = 0)]
    pub after: i64,
    /// At most so many
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: u32,
}

/// `outbox dead list`
#[derive(Debug, Args)]
pub struct DeadList {
    /// Of this destination only
    #[arg(long, short)]
    pub destination: Option<String>,
    /// Which ones
    #[arg(long, value_enum, default_value_t = State::Dead)]
    pub state: State,
    /// Behind this row, as SEQ/DESTINATION: what the page before says
    #[arg(long, value_name = "ROW")]
    pub after: Option<ExceptionCursor>,
    /// At most so many
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: u32,
}

/// States of a delivery row, and all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum State {
    /// Failed for good
    Dead,
    /// Tried again later
    Retrying,
    /// Waits behind an earlier message of its key
    Parked,
    /// Not due yet
    Scheduled,
    /// Not delivered in time
    Expired,
    /// Given up by an operator
    Discarded,
    /// All of these
    All,
}

impl State {
    /// For the store; `None` for all.
    pub fn delivery(self) -> Option<DeliveryState> {
        match self {
            Self::Dead => Some(DeliveryState::Dead),
            Self::Retrying => Some(DeliveryState::Retrying),
            Self::Parked => Some(DeliveryState::Parked),
            Self::Scheduled => Some(DeliveryState::Scheduled),
            Self::Expired => Some(DeliveryState::Expired),
            Self::Discarded => Some(DeliveryState::Discarded),
            Self::All => None,
        }
    }
}

/// `outbox dead groups`
#[derive(Debug, Args)]
pub struct DeadGroups {
    /// Of this destination only
    #[arg(long, short)]
    pub destination: Option<String>,
    /// Which ones
    #[command(flatten)]
    pub filter: DeadFilter,
}

/// What dead messages have in common.
#[derive(Debug, Default, Args)]
#[group(id = "filter", multiple = true)]
pub struct DeadFilter {
    /// Those of one cause, as `outbox dead groups` names it
    #[arg(long)]
    pub group: Option<String>,
    /// Of these topics, as orders.*
    #[arg(long, value_name = "PATTERN")]
    pub topic: Option<TopicPattern>,
    /// Of this key
    #[arg(long)]
    pub key: Option<String>,
    /// With this text in their last error
    #[arg(long, value_name = "TEXT")]
    pub error: Option<String>,
    /// That failed for good within this time, as in --failed-between 3h 2h
    #[arg(long, num_args = 2, value_names = ["FROM", "TO"])]
    pub failed_between: Vec<Moment>,
}

/// `outbox dead resend`
#[derive(Debug, Args)]
pub struct DeadResend {
    /// Which ones
    #[command(flatten)]
    pub selection: DeadSelection,
    /// One first, and the others once that one has arrived; stop when the error returns
    #[arg(long, conflicts_with_all = ["ids", "dry_run"])]
    pub trial: bool,
    /// With --trial: and was applied, by the inbox in postgres://… or sqlite:…
    #[arg(long, value_name = "URL", requires = "trial", requires = "consumer")]
    pub inbox: Option<String>,
    /// Schema of the inbox on Postgres [default: that of the store]
    #[arg(long, value_name = "NAME", requires = "inbox")]
    pub inbox_schema: Option<String>,
    /// The consumer that is to apply it
    #[arg(long, value_name = "NAME", requires = "inbox")]
    pub consumer: Option<String>,
    /// With --trial: of the others at most so many a second [default: 100]
    #[arg(long, requires = "trial", value_name = "MESSAGES", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub rate: Option<u32>,
    /// With --trial: so long nothing may arrive
    #[arg(long, requires = "trial", value_name = "TIME", default_value = "5m")]
    pub patience: Span,
}

/// `outbox dead edit`
#[derive(Debug, Args)]
pub struct DeadEdit {
    /// Which ones
    #[command(flatten)]
    pub selection: DeadSelection,
    /// What to change, as a JSON Patch of {"payload":…,"headers":…}, or @FILE with one [default: one message is opened
    /// in $VISUAL or $EDITOR]
    #[arg(long, value_name = "STEPS")]
    pub patch: Option<String>,
}

/// Which dead messages.
#[derive(Debug, Args)]
pub struct DeadSelection {
    /// At this destination
    #[arg(long, short)]
    pub destination: String,
    /// These messages
    #[arg(required_unless_present_any = ["all", "filter"], conflicts_with_all = ["all", "filter"])]
    pub ids: Vec<Uuid>,
    /// Every dead one of the destination
    #[arg(long)]
    pub all: bool,
    /// Those that have this in common
    #[command(flatten)]
    pub filter: DeadFilter,
    /// Of those only what was created since, as 1h or 2026-01-31T12:00:00Z
    #[arg(long, conflicts_with = "ids", value_name = "TIME")]
    pub since: Option<Moment>,
    /// Of those only what was created before
    #[arg(long, conflicts_with = "ids", value_name = "TIME")]
    pub until: Option<Moment>,
    /// Expired ones as well
    #[arg(long, conflicts_with = "ids")]
    pub expired: bool,
    /// How to go about it: a discard of more than single messages asks
    #[command(flatten)]
    pub consent: Consent,
}
