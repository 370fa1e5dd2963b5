//! Names the role that a login lacks. The server's error names only the denied table or function.

use outbox_core::StoreError;
use outbox_migrations::quote_identifier;

use crate::connect::pool::Pool;
use crate::error::ANY_ROLE;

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
/// A starting relay needs this if its configuration adds or changes a destination.
pub(crate) const DECLARER: Role = Role {
    name: "outbox_operator",
    may: "declare destinations, which is required because this configuration adds or changes one",
};

/// Adds the role that a call needs to its privilege errors.
pub(crate) trait NeedsRole: Sized {
    /// Names `role` in the hint if the pool's login was denied.
    fn needs_role(self, role: Role, pool: &Pool) -> Self {
        self.needs_role_for(role, pool.connect_options().get_username())
    }

    /// Names `role` in the hint if `login` was denied.
    fn needs_role_for(self, role: Role, login: &str) -> Self;
}

impl<T> NeedsRole for Result<T, StoreError> {
    fn needs_role_for(self, role: Role, login: &str) -> Self {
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
