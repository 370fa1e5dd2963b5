//! Converts the errors of sqlx and the server to [`StoreError`].

use outbox_core::StoreError;
use outbox_core::store_rules::NO_DATABASE_HINT;

/// The hint for a privilege error, until a caller replaces it with the role that it needs.
pub(crate) const ANY_ROLE: &str = "grant this login outbox_relay (to run a relay), outbox_operator \
     (to declare destinations, resend, adopt or send files), outbox_writer (to enqueue) or \
     outbox_reader (to read)";

const READ_ONLY: &str = "connect to the primary: this server is read-only. A logical subscriber \
     is read-only to the outbox until its subscription is disabled";

/// Converts `error`. `context` completes "failed to …".
pub(crate) fn store_error(context: &str, error: sqlx::Error) -> StoreError {
    match &error {
        sqlx::Error::Io(_)
        | sqlx::Error::Tls(_)
        | sqlx::Error::Protocol(_)
        | sqlx::Error::PoolTimedOut
        | sqlx::Error::PoolClosed
        | sqlx::Error::WorkerCrashed => StoreError::Outage(Box::new(error)),
        sqlx::Error::Database(database) => {
            let code = database.code().unwrap_or_default().into_owned();
            let message = database.message().to_owned();
            from_sqlstate(context, &code, &message, error)
        }
        _ => other(context, error),
    }
}

/// Classifies by SQLSTATE; Appendix A of the PostgreSQL manual lists them.
fn from_sqlstate(context: &str, code: &str, message: &str, error: sqlx::Error) -> StoreError {
    let refused = |cure: &str| StoreError::Refused {
        problem: message.to_owned(),
        cure: cure.to_owned(),
    };
    match code {
        // Connection exceptions, shutdown and start-up, too many connections, a lost sync.
        "57P01" | "57P02" | "57P03" | "57P05" | "53300" => StoreError::Outage(Box::new(error)),
        _ if code.starts_with("08") => StoreError::Outage(Box::new(error)),
        "3D000" => refused(&format!("{NO_DATABASE_HINT} in store.url")),
        // The first connection has succeeded by now, so a password is being rotated.
        _ if code.starts_with("28") => StoreError::Outage(Box::new(error)),
        "42501" if message.contains("row-level security") => refused(
            "let the relay's role see every row: run `alter table … no force row level security` \
             or `alter role … bypassrls`",
        ),
        "42501" => refused(ANY_ROLE),
        "22P05" => refused(
            "use only characters that the database's encoding supports, for example in \
             relay.instance",
        ),
        "25006" => refused(READ_ONLY),
        "3F000" | "42P01" | "42703" | "42883" => StoreError::Schema {
            problem: message.to_owned(),
            cure: "run `outbox migrate`".to_owned(),
        },
        _ => other(context, error),
    }
}

/// Returns whether the server rejected a write because it is read-only.
pub(crate) fn is_read_only(error: &StoreError) -> bool {
    matches!(error, StoreError::Refused { cure, .. } if cure == READ_ONLY)
}

fn other(context: &str, error: sqlx::Error) -> StoreError {
    StoreError::Other {
        context: context.to_owned(),
        source: Box::new(error),
    }
}

/// Returns the error for stored data that is invalid.
pub(crate) fn corrupt(context: &str, what: impl Into<String>) -> StoreError {
    StoreError::Other {
        context: context.to_owned(),
        source: what.into().into(),
    }
}

/// How often a read is tried whose snapshot turns out to be older than a rewrite of its tables.
pub(crate) const SNAPSHOTS_MAX: usize = 16;

/// The error after that many attempts.
pub(crate) fn rewritten(context: &str) -> StoreError {
    let text = format!(
        "failed to {context}: a table was rewritten or truncated during each of {SNAPSHOTS_MAX} \
         attempts"
    );
    StoreError::Outage(text.into())
}

/// Converts a sqlx error to a [`StoreError`] that names the failed operation.
pub(crate) trait OrStoreError<T> {
    /// `context` completes "failed to …".
    fn or_store(self, context: &str) -> Result<T, StoreError>;
}

impl<T> OrStoreError<T> for Result<T, sqlx::Error> {
    fn or_store(self, context: &str) -> Result<T, StoreError> {
        self.map_err(|error| store_error(context, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use outbox_core::Class;

    #[test]
    fn broken_connection_is_an_outage() {
        let broken = sqlx::Error::Io(std::io::ErrorKind::ConnectionReset.into());
        assert_eq!(store_error("poll", broken).class(), Class::Outage);
    }

    #[test]
    fn a_missing_table_says_how_to_make_it() {
        let error = from_sqlstate(
            "poll",
            "42P01",
            "relation \"x\" does not exist",
            sqlx::Error::RowNotFound,
        );
        assert!(
            error.to_string().ends_with("Hint: run `outbox migrate`"),
            "{error}"
        );
    }
}
