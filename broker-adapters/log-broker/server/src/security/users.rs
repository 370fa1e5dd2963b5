//! The SASL users and their credentials.

use std::collections::{BTreeSet, HashMap};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::rand::{SecureRandom, SystemRandom};

use super::limits::{ITERATIONS, NONCE_BYTES, SALT_BYTES};
use super::options::{SecurityError, User, UserSecret};
use super::verifier::{Hash, Verifier, is_same};

/// The users of a broker. Passwords are not kept.
pub(crate) struct Users {
    /// Users from the configuration.
    users: HashMap<Arc<str>, Vec<Verifier>>,
    /// Users created through the Kafka protocol.
    stored: HashMap<Arc<str>, Vec<Verifier>>,
    /// The key for deriving salts, and decoy verifiers for nonexistent users.
    secret: Arc<[u8]>,
    /// Caches the [`Users::proof`] of each user's verified password.
    proved: Mutex<HashMap<Arc<str>, Vec<u8>>>,
}

impl Users {
    /// Hashes the passwords, which takes a few milliseconds per user. Reuses a hash from `before`
    /// if the password is unchanged. `secret` is constant for the life of the log.
    pub fn new(
        users: &[User],
        before: Option<&Self>,
        secret: Arc<[u8]>,
    ) -> Result<Self, SecurityError> {
        let mut known = HashMap::with_capacity(users.len());
        for user in users {
            let name: Arc<str> = user.name.as_str().into();
            let same = before.and_then(|before| before.with_same_password(user));
            let verifiers = same.map_or_else(|| verifiers(user, &secret), Ok)?;
            if name.is_empty() {
                return Err(SecurityError::Unnamed);
            }
            if known.insert(name, verifiers).is_some() {
                let user = user.name.clone();
                return Err(SecurityError::Twice { user });
            }
        }
        Ok(Self {
            users: known,
            stored: HashMap::new(),
            secret,
            proved: Mutex::default(),
        })
    }

    fn with_same_password(&self, user: &User) -> Option<Vec<Verifier>> {
        let verifiers = self.users.get(&*user.name)?;
        let UserSecret::Password(password) = &user.secret else {
            return None;
        };
        let same = verifiers.len() == 2 && verifiers[0].is_password(password.as_bytes());
        same.then(|| verifiers.clone())
    }

    /// Returns a copy with these stored users. A configured user of the same name takes precedence.
    pub fn with(&self, stored: impl IntoIterator<Item = (Arc<str>, Verifier)>) -> Self {
        let mut users = Self {
            users: self.users.clone(),
            stored: HashMap::new(),
            secret: self.secret.clone(),
            proved: Mutex::default(),
        };
        for (name, verifier) in stored {
            if !users.is_configured(&name) {
                users.stored.entry(name).or_default().push(verifier);
            }
        }
        users
    }

    /// Whether no user is configured, which disables SASL.
    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Whether the user comes from the broker's configuration.
    pub fn is_configured(&self, name: &str) -> bool {
        self.users.contains_key(name)
    }

    /// Returns a user's verifiers, or `None` if the user does not exist.
    pub fn get(&self, name: &str) -> Option<&Vec<Verifier>> {
        self.users.get(name).or_else(|| self.stored.get(name))
    }

    /// Returns all user names.
    pub fn names(&self) -> BTreeSet<Arc<str>> {
        self.users
            .keys()
            .chain(self.stored.keys())
            .cloned()
            .collect()
    }

    fn all(&self) -> impl Iterator<Item = &Vec<Verifier>> {
        self.users.values().chain(self.stored.values())
    }

    /// Returns a user's SCRAM verifier. If the user does not exist or has none for this mechanism,
    /// returns a decoy that no password matches.
    pub fn verifier(&self, name: &str, hash: Hash) -> Verifier {
        let of_hash =
            |verifiers: &Vec<Verifier>| verifiers.iter().find(|v| v.hash == hash).cloned();
        // Always computed, so that timing does not reveal whether the user exists.
        let decoy = self.decoy(name, hash, self.all().filter_map(of_hash));
        let known = self.get(name).and_then(of_hash);
        known.unwrap_or(decoy)
    }

    /// Checks a password. Takes milliseconds whether or not the user exists. A password that was
    /// verified before is accepted from the cache, so that reconnecting clients use little CPU.
    pub fn is_password(&self, name: &str, password: &[u8]) -> bool {
        let proof = self.proof(password);
        let is_proved = self.proved().get(name).is_some_and(|p| is_same(p, &proof));
        if is_proved {
            return true;
        }
        let is_right = self.is_hashed_password(name, password);
        if is_right {
            self.proved().insert(name.into(), proof);
        }
        is_right
    }

    fn proved(&self) -> MutexGuard<'_, HashMap<Arc<str>, Vec<u8>>> {
        self.proved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a cheap fingerprint of a password, which is kept only in memory.
    fn proof(&self, password: &[u8]) -> Vec<u8> {
        Hash::Sha256.hmac(&self.secret, &[b"proof", password].concat())
    }

    fn is_hashed_password(&self, name: &str, password: &[u8]) -> bool {
        let first = |verifiers: &Vec<Verifier>| verifiers.first().cloned();
        let decoy = self.decoy(name, Hash::Sha256, self.all().filter_map(first));
        let known = self.get(name).and_then(first);
        let is_known = known.is_some();
        known.unwrap_or(decoy).is_password(password) && is_known
    }

    /// Returns a verifier that no password matches, with the salt length and iterations of some
    /// real one. A name keeps its decoy when users or passwords change, as long as a real verifier
    /// has those parameters. Decoys therefore do not reveal which users exist.
    fn decoy(&self, name: &str, hash: Hash, verifiers: impl Iterator<Item = Verifier>) -> Verifier {
        let shapes = verifiers.map(|v| (v.hash, v.iterations, v.salt.len()));
        let choice = |(hash, iterations, salt): &(Hash, NonZeroU32, usize)| {
            let shape = format!("{}/{iterations}/{salt}/{name}", hash.mechanism());
            hash.hmac(&self.secret, shape.as_bytes())
        };
        let like = shapes.max_by_key(choice);
        let (hash, iterations, bytes) = like.unwrap_or((hash, ITERATIONS, SALT_BYTES));
        Verifier {
            hash,
            salt: salt(&self.secret, name, hash, bytes),
            iterations,
            stored_key: hash.hmac(&self.secret, b"nobody's"),
            server_key: hash.hmac(&self.secret, b"nobody"),
        }
    }
}

/// Derives the salt for a name, whether or not the user exists.
fn salt(secret: &[u8], name: &str, hash: Hash, bytes: usize) -> Vec<u8> {
    let mut salt = Vec::with_capacity(bytes);
    while salt.len() < bytes {
        let part = [b"salt", name.as_bytes(), &salt].concat();
        salt.extend(hash.hmac(secret, &part));
    }
    salt.truncate(bytes);
    salt
}

fn verifiers(user: &User, secret: &[u8]) -> Result<Vec<Verifier>, SecurityError> {
    match &user.secret {
        UserSecret::Verifier(text) => {
            let verifier: Verifier = text.parse().map_err(|reason| SecurityError::Verifier {
                user: user.name.clone(),
                reason,
            })?;
            Ok(vec![verifier])
        }
        UserSecret::Password(password) if password.is_empty() => Err(SecurityError::Password {
            user: user.name.clone(),
        }),
        UserSecret::Password(password) => {
            let derive = |hash| {
                let salt = salt(secret, &user.name, hash, SALT_BYTES);
                Verifier::derive(hash, password.as_bytes(), &salt, ITERATIONS)
            };
            Ok(vec![derive(Hash::Sha256), derive(Hash::Sha512)])
        }
    }
}

/// This side's part of a nonce.
pub(crate) fn nonce() -> Result<String, SecurityError> {
    Ok(STANDARD_NO_PAD.encode(random::<NONCE_BYTES>()?))
}

/// Returns cryptographically secure random bytes.
pub(super) fn random<const N: usize>() -> Result<[u8; N], SecurityError> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map(|()| bytes).map_err(|_| SecurityError::Random)
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    const SECRET: [u8; 4] = *b"salt";

    /// Builds users with imported verifiers of the given iterations and salt lengths.
    fn users(shapes: &[(u32, usize)]) -> Users {
        let users = shapes.iter().enumerate().map(|(n, (iterations, salt))| {
            let (salt, key) = (vec![n as u8; *salt], STANDARD.encode([n as u8; 32]));
            let salt = STANDARD.encode(salt);
            let secret = format!("SCRAM-SHA-256${iterations}:{salt}${key}:{key}");
            User {
                name: format!("user-{n}"),
                secret: UserSecret::Verifier(secret),
            }
        });
        Users::new(&users.collect::<Vec<_>>(), None, SECRET.into()).expect("users")
    }

    #[test]
    fn a_decoy_resembles_a_real_user_even_after_a_restart() {
        let shapes = [(20_000, 40), (5_000, 12)];
        let (before, after) = (users(&shapes), users(&shapes));
        let mut seen = std::collections::HashSet::new();
        for n in 0..32 {
            let name = format!("nobody-{n}");
            let [decoy, again] = [&before, &after].map(|u| u.verifier(&name, Hash::Sha256));
            let shape = (decoy.iterations.get(), decoy.salt.len());
            assert!(shapes.contains(&shape), "{shape:?}");
            assert_eq!(
                (&decoy.salt, decoy.iterations),
                (&again.salt, again.iterations)
            );
            seen.insert(shape);
        }
        assert_eq!(
            seen.len(),
            shapes.len(),
            "like one of them, then like another"
        );
    }

    #[test]
    fn salts_do_not_reveal_user_or_password_changes() {
        let users = |passwords: &[(&str, &str)]| {
            let users = passwords.iter().map(|(name, password)| User {
                name: (*name).to_owned(),
                secret: UserSecret::Password((*password).to_owned()),
            });
            Users::new(&users.collect::<Vec<_>>(), None, SECRET.into()).expect("users")
        };
        let all = [
            users(&[("shop", "a")]),
            users(&[("shop", "b"), ("mail", "a")]),
            users(&[("audit", "a")]),
        ];
        for name in ["shop", "mail", "audit", "nobody"] {
            for hash in [Hash::Sha256, Hash::Sha512] {
                let seen = all.each_ref().map(|users| {
                    let verifier = users.verifier(name, hash);
                    (verifier.salt, verifier.iterations)
                });
                assert!(seen.iter().all(|salt| *salt == seen[0]), "{name}: {seen:?}");
            }
        }
    }
}
