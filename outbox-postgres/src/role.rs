//! Which role a login lacks. The server only says what was denied, and that is a table or a function of ours.

use outbox_core::StoreError;
use outbox_migrations::quote_identifier;

use crate::pool::Pool;

/// What the server's refusal comes with until somebody knows which of the roles it takes.
pub(crate) const ANY_ROLE: &str = "grant this login outbox_relay (to run a relay), outbox_operator \
     (to declare destinations, resend, adopt or send files), outbox_writer (to enqueue) or \
     outbox_reader (to read)";

/// A role, and what it is for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Role {
    name: &'static str,
    may: &'static str,
}

pub(crate) const READER: Role = Role {
    name: "outbox_reader",
    may: "read the outbox",
};
pub(crate) const RELAY: Role = Role {
    name: "outbox_relay",
    may: "relay messages",
};
pub(crate) const OPERATOR: Role = Role {
    name: "outbox_operator",
    may: "manage messages and destinations",
};
/// A relay that starts does this when its configuration says something new.
pub(crate) const DECLARER: Role = Role {
    name: "outbox_operator",
    may: "declare destinations, which is required because this configuration adds or changes one",
};

/// For calls of which it is known which role they take.
pub(crate) trait Takes: Sized {
    /// Names `role` to a login that was denied something.
    fn takes(self, role: Role, pool: &Pool) -> Self {
        self.takes_as(role, pool.connect_options().get_username())
    }

    /// Names `role` to `login`, if it was denied something.
    fn takes_as(self, role: Role, login: &str) -> Self;
}

impl<T> Takes for Result<T, StoreError> {
    fn takes_as(self, role: Role, login: &str) -> Self {
        self.map_err(|error| match error {
            StoreError::Refused { problem, cure } if cure == ANY_ROLE => StoreError::Refused {
                problem: format!(
                    "login {login:?} lacks the privilege to {} ({problem})",
                    role.may
                ),
                cure: format!(
                    "as a superuser, run `grant {} to {}`. If the login already has that \
                         role, run `outbox migrate`, which grants each role its missing \
                         privileges",
                    role.name,
                    quote_identifier(login)
                ),
            },
            error => error,
        })
    }
}
