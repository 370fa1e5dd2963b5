//! Who may log in, and by which password.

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
    /// Those who are configured.
    users: HashMap<Arc<str>, Vec<Verifier>>,
    /// Those who were made through the protocol.
    made: HashMap<Arc<str>, Vec<Verifier>>,
    /// What salts are made with, and the verifiers of users that are not there.
    secret: Arc<[u8]>,
    /// What [`Users::proof`] makes of the passwords that were right, by user.
    proved: Mutex<HashMap<Arc<str>, Vec<u8>>>,
}

impl Users {
    /// Hashes passwords: some milliseconds for each user. Of one whose password is what it was in `before` the hash stays.
    /// `secret` stays the same for as long as the log is there.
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
            made: HashMap::new(),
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

    /// The same with those who were made through the protocol: names and verifiers. Whoever is configured stays as he is.
    pub fn with(&self, made: impl IntoIterator<Item = (Arc<str>, Verifier)>) -> Self {
        let mut users = Self {
            users: self.users.clone(),
            made: HashMap::new(),
            secret: self.secret.clone(),
            proved: Mutex::default(),
        };
        for (name, verifier) in made {
            if !users.is_configured(&name) {
                users.made.entry(name).or_default().push(verifier);
            }
        }
        users
    }

    /// Whether none is configured: then nobody is asked to log in.
    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Whether a user is configured where the broker is started.
    pub fn is_configured(&self, name: &str) -> bool {
        self.users.contains_key(name)
    }

    /// How a user may log in; `None` if he is not there.
    pub fn get(&self, name: &str) -> Option<&Vec<Verifier>> {
        self.users.get(name).or_else(|| self.made.get(name))
    }

    /// Everybody, by name.
    pub fn names(&self) -> BTreeSet<Arc<str>> {
        self.users.keys().chain(self.made.keys()).cloned().collect()
    }

    fn all(&self) -> impl Iterator<Item = &Vec<Verifier>> {
        self.users.values().chain(self.made.values())
    }

    /// The verifier by which a user logs in with SCRAM. One who is not there, or has a verifier of
    /// the other mechanism only, gets one that no password fits.
    pub fn verifier(&self, name: &str, hash: Hash) -> Verifier {
        let of_hash =
            |verifiers: &Vec<Verifier>| verifiers.iter().find(|v| v.hash == hash).cloned();
        // Made whether it is needed or not: the time would tell.
        let decoy = self.decoy(name, hash, self.all().filter_map(of_hash));
        let known = self.get(name).and_then(of_hash);
        known.unwrap_or(decoy)
    }

    /// Whether this is the user's password. Takes milliseconds, whether the user is there or not; but a password that was
    /// right before is known at once, so that clients who come and go take no processor from others.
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

    /// What tells a password again, and is in this process' memory only.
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

    /// A verifier that no password fits, and that looks like one of those which are there: salted as long and
    /// hashed as often. A name always gets the same one, whoever comes or goes and whatever passwords become, unless nobody
    /// else looks like it. So nothing tells who is there.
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

/// The salt of a name, whether somebody has it or not.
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

/// Bytes that nobody can guess.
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

    /// Users whose hashes were made elsewhere, as often and with a salt as long as one likes.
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
    fn somebody_who_is_not_there_looks_like_one_who_is_also_after_a_restart() {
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
    fn nobody_learns_from_salts_who_comes_and_goes_or_has_another_password() {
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
