//! How the process ends: one enum, one mapping from every error, one table in
//! `docs/reference/cli.md`.

use outbox_broker_adapters::ConnectError;
use outbox_core::{InboxAdminError, StoreError};
use outbox_operations::{Error, ErrorKind};
use outbox_reconcile::ReconcileError;
use outbox_relay::{HttpError, RelayError};
use serde::Serialize;

use crate::redact::redact;

/// Exit status of the process. A test compares this list with the table in `docs/reference/cli.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
pub enum Exit {
    /// It did what was asked.
    Ok = 0,
    /// A check failed, for example because the demo lost a message or the doctor found an error.
    /// Also any unexpected failure.
    Failed = 1,
    /// Unknown flag, missing argument. Nothing was read.
    Usage = 2,
    /// `outbox.toml`, an `OUTBOX_*` variable or a flag's value is wrong.
    Config = 3,
    /// The input of `outbox send` is invalid, and the valid records before the error are enqueued.
    /// Also a ledger that cannot be read.
    Input = 4,
    /// The store or a broker cannot be reached, or the address to listen at is taken: the same
    /// command may pass later.
    Unreachable = 5,
    /// The schema is missing, older or newer than this program.
    Schema = 6,
    /// The store or the broker rejects the command, and an operator must decide. The store may be a
    /// copy, be in recovery, or have a sequence that is behind. The broker may report a corrupt
    /// log, a group with members, an existing topic, or a wrong password.
    Refused = 7,
    /// No such destination, message, topic, group or log.
    NotFound = 8,
    /// `outbox relay --once` has ended, and due messages remain undelivered.
    Backlog = 9,
    /// Ended by SIGINT or SIGTERM before it was done. What was reported is done.
    Interrupted = 130,
}

impl Exit {
    /// All of them, in the order of the table.
    #[cfg(test)]
    pub const ALL: [Self; 11] = [
        Self::Ok,
        Self::Failed,
        Self::Usage,
        Self::Config,
        Self::Input,
        Self::Unreachable,
        Self::Schema,
        Self::Refused,
        Self::NotFound,
        Self::Backlog,
        Self::Interrupted,
    ];

    /// The status the shell sees.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// The word used in `--json`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Usage => "usage",
            Self::Config => "config",
            Self::Input => "input",
            Self::Unreachable => "unreachable",
            Self::Schema => "schema",
            Self::Refused => "refused",
            Self::NotFound => "not_found",
            Self::Backlog => "backlog",
            Self::Interrupted => "interrupted",
        }
    }
}

/// Why a command ended early. Its text completes "outbox: failed to …".
#[derive(Debug, PartialEq, Eq)]
pub struct Problem {
    /// How the process ends.
    pub exit: Exit,
    /// What failed and why, with a hint. Every password is masked.
    pub text: String,
}

impl Problem {
    /// A problem with `text`; passwords in URLs are masked here, for all commands alike.
    pub fn new(exit: Exit, text: impl AsRef<str>) -> Self {
        Self {
            exit,
            text: redact(text.as_ref()),
        }
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let exit = match error.kind() {
            ErrorKind::InvalidArgument => Exit::Config,
            ErrorKind::InvalidData => Exit::Input,
            ErrorKind::Unavailable => Exit::Unreachable,
            ErrorKind::Schema => Exit::Schema,
            ErrorKind::Rejected => Exit::Refused,
            ErrorKind::NotFound => Exit::NotFound,
            ErrorKind::Interrupted => Exit::Interrupted,
            _ => Exit::Failed,
        };
        Self::new(exit, error.to_string())
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        Error::from(error).into()
    }
}

impl From<InboxAdminError> for Problem {
    fn from(error: InboxAdminError) -> Self {
        Error::from(error).into()
    }
}

impl From<ReconcileError> for Problem {
    fn from(error: ReconcileError) -> Self {
        Error::from(error).into()
    }
}

impl From<RelayError> for Problem {
    fn from(error: RelayError) -> Self {
        let exit = match error {
            RelayError::Store(error) => return error.into(),
            RelayError::Http(ref error) => error.into(),
            RelayError::Option { .. } | RelayError::Unfit(_) => Exit::Config,
            RelayError::Renamed { .. } => Exit::Refused,
            _ => Exit::Failed,
        };
        Self::new(exit, error.to_string())
    }
}

/// An address that is in use counts as unreachable: the user can wait, or find the process that has
/// it.
impl From<&HttpError> for Exit {
    fn from(error: &HttpError) -> Self {
        match error {
            HttpError::NotLoopback { .. } | HttpError::InTheClear { .. } => Self::Config,
            _ => Self::Unreachable,
        }
    }
}

impl From<&ConnectError> for Exit {
    fn from(error: &ConnectError) -> Self {
        match error {
            ConnectError::Local(_) => Self::Unreachable,
            // An error in the configuration file, or in a file that it names.
            _ => Self::Config,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_in_the_manual_lists_every_exit_status() {
        let manual = include_str!("cli.md");
        for exit in Exit::ALL {
            let row = format!("| {} | `{}` |", exit.code(), exit.word());
            assert!(
                manual.contains(&row),
                "docs/reference/cli.md lacks the row {row:?}"
            );
        }
    }

    #[test]
    fn a_password_in_any_error_text_is_masked() {
        let error = StoreError::Outage("connect to postgres://app:hunter2@db/x failed".into());
        let problem = Problem::from(error);
        assert_eq!(problem.exit, Exit::Unreachable);
        assert!(!problem.text.contains("hunter2"), "{}", problem.text);
    }
}
