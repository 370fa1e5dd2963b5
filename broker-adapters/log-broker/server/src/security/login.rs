//! The SASL state machine, from mechanism selection to the proof. Pure except for the nonce.

use std::sync::Arc;

use super::limits::TOKEN_BYTES_MAX;
use super::scram::{Challenge, First};
use super::users::{Users, nonce};
use super::verifier::Hash;

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mechanism {
    /// The password itself.
    Plain,
    /// A proof that the client knows the password.
    Scram(Hash),
}

/// The state of a SASL exchange.
#[derive(Default)]
pub(crate) enum Login {
    /// No mechanism has been chosen.
    #[default]
    Idle,
    /// The first message is awaited.
    Chosen(Mechanism),
    /// The proof is awaited.
    Challenged(Arc<str>, Box<Challenge>),
    /// The exchange has succeeded or failed.
    Over,
}

/// The result of processing a SASL message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Send this, and wait for more.
    Continue(Vec<u8>),
    /// The client is authenticated as this user. Send the final message.
    Done(Arc<str>, Vec<u8>),
}

/// Why authentication failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoginError {
    /// The message is not valid in the current state.
    #[error("the message does not belong here")]
    State,
    /// The message is malformed. Its content is not reported, because it may be a password.
    #[error("the message cannot be read: {0}")]
    Malformed(&'static str),
    /// The user does not exist, or the password is wrong. The text does not reveal which. It also
    /// omits the name, which may be a mistyped password.
    #[error("the user name or the password is wrong")]
    Wrong(Arc<str>),
    /// The user has no credential for this mechanism. The text does not reveal that the user
    /// exists.
    #[error("the user name or the password is wrong")]
    OtherMechanism(Arc<str>),
    /// Too many logins have failed, so this one's result is withheld. The connection is closed
    /// without a response, which makes clients retry automatically.
    #[error("too many log-ins as this user have failed from this address: try again later")]
    TooManyFailed(Arc<str>),
    /// The user has reached the per-user connection limit.
    #[error("this user has {0} connections, which is the most that one may have")]
    TooManyConnections(usize),
    /// The system's random number generator failed.
    #[error("the system gives no random numbers")]
    Random,
}

impl Mechanism {
    /// All mechanisms, the strongest first.
    pub const ALL: [Self; 3] = [
        Self::Scram(Hash::Sha512),
        Self::Scram(Hash::Sha256),
        Self::Plain,
    ];

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(hash) => hash.mechanism(),
        }
    }
}

impl Login {
    /// Selects the mechanism.
    pub fn choose(&mut self, mechanism: Mechanism) -> Result<(), LoginError> {
        match self {
            Self::Idle => {
                *self = Self::Chosen(mechanism);
                Ok(())
            }
            _ => Err(LoginError::State),
        }
    }

    /// Processes a SASL message. PLAIN deliberately takes milliseconds. An error ends the exchange.
    pub fn step(&mut self, users: &Users, message: &[u8]) -> Result<Step, LoginError> {
        let state = std::mem::replace(self, Self::Over);
        if message.len() > TOKEN_BYTES_MAX {
            return Err(LoginError::Malformed("it is too long"));
        }
        match state {
            Self::Idle | Self::Over => Err(LoginError::State),
            Self::Chosen(Mechanism::Plain) => plain(users, message),
            Self::Chosen(Mechanism::Scram(hash)) => {
                let first = First::read(message).map_err(LoginError::Malformed)?;
                let verifier = users.verifier(&first.user, hash);
                let user: Arc<str> = first.user.as_str().into();
                let nonce = nonce().map_err(|_| LoginError::Random)?;
                let (answer, challenge) = first.challenge(verifier, &nonce);
                *self = Self::Challenged(user, Box::new(challenge));
                Ok(Step::Continue(answer.into_bytes()))
            }
            Self::Challenged(user, challenge) => {
                let hash = challenge.hash();
                let proof = challenge.check(message).map_err(LoginError::Malformed)?;
                let known = users.get(&user);
                let lacks = known.is_some_and(|known| known.iter().all(|v| v.hash != hash));
                match proof {
                    Some(proof) => Ok(Step::Done(user, proof.into_bytes())),
                    None if lacks => Err(LoginError::OtherMechanism(user)),
                    None => Err(LoginError::Wrong(user)),
                }
            }
        }
    }
}

/// RFC 4616: `authzid NUL user NUL password`.
fn plain(users: &Users, message: &[u8]) -> Result<Step, LoginError> {
    let text = str::from_utf8(message).map_err(|_| LoginError::Malformed("it is not UTF-8"))?;
    let mut parts = text.split('\0');
    let (Some(acts_as), Some(user), Some(password), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(LoginError::Malformed("it has not three parts"));
    };
    if !acts_as.is_empty() && acts_as != user {
        return Err(LoginError::Malformed("a user may act as itself only"));
    }
    match users.is_password(user, password.as_bytes()) {
        true => Ok(Step::Done(user.into(), Vec::new())),
        false => Err(LoginError::Wrong(user.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::super::options::{User, UserSecret};
    use super::*;

    fn users() -> Users {
        let user = |name: &str, password: &str| User {
            name: name.to_owned(),
            secret: UserSecret::Password(password.to_owned()),
        };
        Users::new(
            &[user("shop", "secret"), user("mail", "other")],
            None,
            Arc::new([]),
        )
        .expect("users")
    }

    fn plain_step(message: &str) -> Result<Step, LoginError> {
        let mut login = Login::default();
        login.choose(Mechanism::Plain).expect("a choice");
        login.step(&users(), message.as_bytes())
    }

    #[test]
    fn a_user_logs_in_by_its_own_password_only() {
        let done = Ok(Step::Done("shop".into(), Vec::new()));
        assert_eq!(plain_step("\0shop\0secret"), done);
        assert_eq!(plain_step("shop\0shop\0secret"), done);
        for wrong in ["\0shop\0other", "\0nobody\0secret", "\0\0", "\0shop\0"] {
            let step = plain_step(wrong);
            assert!(matches!(step, Err(LoginError::Wrong(_))), "{wrong:?}");
        }
        for bad in ["", "shop", "\0shop", "mail\0shop\0secret", "\0a\0b\0c"] {
            assert!(
                matches!(plain_step(bad), Err(LoginError::Malformed(_))),
                "{bad:?}"
            );
        }
    }

    #[test]
    fn messages_come_in_their_order_or_not_at_all() {
        let users = users();
        let mut login = Login::default();
        assert_eq!(
            login.step(&users, b"\0shop\0secret"),
            Err(LoginError::State)
        );
        assert_eq!(
            login.choose(Mechanism::Plain),
            Err(LoginError::State),
            "it is over"
        );
        let mut login = Login::default();
        login
            .choose(Mechanism::Scram(Hash::Sha256))
            .expect("a choice");
        assert_eq!(login.choose(Mechanism::Plain), Err(LoginError::State));
        assert!(matches!(
            login.step(&users, b"n,,n=shop,r=x"),
            Ok(Step::Continue(_))
        ));
        assert!(matches!(
            login.step(&users, b"n,,n=shop,r=x"),
            Err(LoginError::Malformed(_))
        ));
        assert_eq!(login.step(&users, b"c=biws"), Err(LoginError::State));
    }

    #[test]
    fn a_challenge_does_not_reveal_whether_a_user_exists() {
        let users = users();
        let salt = |name: &str| {
            let mut login = Login::default();
            login
                .choose(Mechanism::Scram(Hash::Sha512))
                .expect("a choice");
            let step = login.step(&users, format!("n,,n={name},r=x").as_bytes());
            let Ok(Step::Continue(answer)) = step else {
                panic!("no challenge for {name}")
            };
            let answer = String::from_utf8(answer).expect("text");
            answer.split_once(",s=").expect("a salt").1.to_owned()
        };
        assert_eq!(salt("shop"), salt("shop"));
        assert_eq!(
            salt("nobody"),
            salt("nobody"),
            "as that of somebody who is there"
        );
        assert_eq!(salt("shop").len(), salt("nobody").len());
        assert_ne!(salt("nobody"), salt("anybody"));
    }
}
