//! The users file: users with Argon2id hashes of their passwords, and SHA-256 hashes of API tokens.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use argon2::{Argon2, Params};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::hiding::hex;

/// Lets secret scanners and this server recognize a token.
pub(super) const TOKEN_PREFIX: &str = "outbox_";
pub(super) const NAME_BYTES_MAX: usize = 128;
const PASSWORD_CHARACTERS: std::ops::RangeInclusive<usize> = 8..=1_024;
const VERSION: u32 = 1;
/// About 25,000 users.
const FILE_BYTES_MAX: u64 = 4 << 20;
const TOO_LARGE: &str = "it is larger than 4 MiB. Hint: check that ui.users_file names the right \
     file. For more users, use ui.trusted_header";
/// The most memory, in KiB, and passes that a hash may ask for. Every login attempt pays them.
const HASH_COST_MAX: (u32, u32) = (256 << 10, 32);

/// What a user may do. A viewer reads and reconciles. An operator also changes things.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Role {
    /// Reads everything that is not hidden, and runs reconciliations.
    Viewer,
    /// Also resends, edits and discards messages, and pauses destinations.
    Operator,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
        })
    }
}

/// The two lists of a [`UsersFile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AccountKind {
    /// People, who log in with a password.
    User,
    /// Programs, which send an API token.
    Token,
}

/// A user or a token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Account {
    /// Its name.
    pub name: String,
    /// Its role.
    pub role: Role,
}

/// Why the users file cannot be read or changed. The text completes "failed to …".
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UsersError {
    /// The file is missing, unreadable, unwritable or invalid.
    #[error("use the users file {}: {}", .0.display(), .1)]
    File(PathBuf, String),
    /// A name or a password is not allowed.
    #[error("add {0:?}: {1}")]
    Invalid(String, String),
    /// The name is not in the file.
    #[error("remove {0:?}: the users file has no such entry")]
    Unknown(String),
}

/// The content of `ui.users_file`. A running dashboard notices changes with the next request.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UsersFile {
    #[serde(default)]
    version: u32,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    users: BTreeMap<String, Entry>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    tokens: BTreeMap<String, Entry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    role: Role,
    hash: String,
}

impl UsersFile {
    /// Reads and validates the file.
    ///
    /// # Errors
    /// [`UsersError::File`], which never quotes a hash.
    pub fn read(path: &Path) -> Result<Self, UsersError> {
        let failed = |problem| UsersError::File(path.to_owned(), problem);
        let text = read_text(path).map_err(failed)?;
        let text = text.trim_start_matches('\u{feff}');
        let file: Self = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            failed(format!(
                "line {line} is invalid. Each entry has a `role` and a `hash`"
            ))
        })?;
        if file.version > VERSION {
            return Err(failed("a newer release of outbox wrote it".to_owned()));
        }
        let mut users = file.users.iter();
        match users.find(|(_, user)| !is_usable(&user.hash)) {
            Some((name, _)) => Err(failed(format!(
                "the hash of user {name:?} is not an Argon2 hash of at most 256 MiB and 32 passes. \
                 Hint: delete the entry, and add the user with `outbox ui user add`"
            ))),
            None => Ok(file),
        }
    }

    /// Reads the file, or starts an empty one, applies `change`, and replaces the file atomically.
    /// A new file is readable only by its owner.
    ///
    /// # Errors
    /// Those of [`UsersFile::read`] and of `change`. The file is then unchanged.
    pub fn update<T>(
        path: &Path,
        change: impl FnOnce(&mut Self) -> Result<T, UsersError>,
    ) -> Result<T, UsersError> {
        let failed = |error: std::io::Error| UsersError::File(path.to_owned(), error.to_string());
        let real = path.canonicalize().or_else(|_| std::path::absolute(path));
        let real = real.map_err(failed)?;
        let directory = real.parent().unwrap_or(&real);
        std::fs::create_dir_all(directory).map_err(failed)?;
        // Two commands at once must not lose one of the changes.
        let turn = std::fs::File::open(directory).map_err(failed)?;
        turn.lock().map_err(failed)?;
        let before = real.metadata().ok();
        let file = before.as_ref().map(|_| Self::read(path)).transpose()?;
        let mut file = file.unwrap_or_default();
        let result = change(&mut file)?;
        file.version = VERSION;
        let write = || {
            let mut new = tempfile::NamedTempFile::new_in(directory)?;
            let text = toml::to_string(&file).map_err(std::io::Error::other)?;
            if text.len() as u64 > FILE_BYTES_MAX {
                return Err(std::io::Error::other(TOO_LARGE));
            }
            new.write_all(text.as_bytes())?;
            if let Some(before) = before {
                use std::os::unix::fs::{MetadataExt, fchown};
                // Root may add a user for a service that runs as another user.
                fchown(new.as_file(), Some(before.uid()), Some(before.gid()))?;
                new.as_file().set_permissions(before.permissions())?;
            }
            new.as_file().sync_all()?;
            new.persist(&real).map(drop).map_err(|error| error.error)
        };
        write().map_err(failed).map(|()| result)
    }

    /// Adds a user, or replaces the password and role of one. Returns whether the user existed.
    ///
    /// # Errors
    /// [`UsersError::Invalid`] for a bad name, or a password of fewer than 8 characters.
    pub fn set_user(&mut self, name: &str, role: Role, password: &str) -> Result<bool, UsersError> {
        check_name(name)?;
        let invalid = |problem: String| UsersError::Invalid(name.to_owned(), problem);
        if !PASSWORD_CHARACTERS.contains(&password.chars().count()) {
            return Err(invalid(
                "a password must have 8 to 1024 characters".to_owned(),
            ));
        }
        let hash = Argon2::default().hash_password(password.as_bytes());
        let hash = hash
            .map_err(|error| invalid(error.to_string()))?
            .to_string();
        Ok(self
            .users
            .insert(name.to_owned(), Entry { role, hash })
            .is_some())
    }

    /// Adds an API token, and returns it. The file keeps only its hash.
    ///
    /// # Errors
    /// [`UsersError::Invalid`] for a bad name, or one that is taken.
    pub fn add_token(&mut self, name: &str, role: Role) -> Result<String, UsersError> {
        check_name(name)?;
        if self.tokens.contains_key(name) {
            let problem = "a token has this name. Hint: remove it first, or use another name";
            return Err(UsersError::Invalid(name.to_owned(), problem.to_owned()));
        }
        let token = format!("{TOKEN_PREFIX}{}", hex(&rand::random::<[u8; 32]>()));
        let hash = token_hash(&token);
        self.tokens.insert(name.to_owned(), Entry { role, hash });
        Ok(token)
    }

    /// Removes a user or a token.
    ///
    /// # Errors
    /// [`UsersError::Unknown`].
    pub fn remove(&mut self, kind: AccountKind, name: &str) -> Result<(), UsersError> {
        let removed = match kind {
            AccountKind::User => self.users.remove(name),
            AccountKind::Token => self.tokens.remove(name),
        };
        removed
            .map(drop)
            .ok_or_else(|| UsersError::Unknown(name.to_owned()))
    }

    /// Returns the users or the tokens, by name.
    pub fn list(&self, kind: AccountKind) -> Vec<Account> {
        let entries = match kind {
            AccountKind::User => &self.users,
            AccountKind::Token => &self.tokens,
        };
        let account = |(name, entry): (&String, &Entry)| Account {
            name: name.clone(),
            role: entry.role,
        };
        entries.iter().map(account).collect()
    }

    /// Returns a user's hash and role.
    pub(super) fn password(&self, name: &str) -> Option<(&str, Role)> {
        self.users.get(name).map(|user| (&*user.hash, user.role))
    }

    /// Returns a token's name and role. Only hashes are compared, so the time reveals no token.
    pub(super) fn token(&self, token: &str) -> Option<(&str, Role)> {
        let (hash, mut tokens) = (token_hash(token), self.tokens.iter());
        let found = tokens.find(|(_, entry)| entry.hash == hash);
        found.map(|(name, entry)| (&**name, entry.role))
    }
}

/// Reads at most [`FILE_BYTES_MAX`].
fn read_text(path: &Path) -> Result<String, String> {
    let failed = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound => {
            "it does not exist. Hint: run `outbox ui user add NAME --role operator`".to_owned()
        }
        _ => error.to_string(),
    };
    // Opening a pipe would block every request, and a pipe cannot be read again.
    if !path.metadata().map_err(failed)?.is_file() {
        return Err("it is not a regular file".to_owned());
    }
    let (file, mut bytes) = (std::fs::File::open(path).map_err(failed)?, Vec::new());
    let read = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
    if read.map_err(failed)? as u64 > FILE_BYTES_MAX {
        return Err(TOO_LARGE.to_owned());
    }
    String::from_utf8(bytes).map_err(|_| "it is not UTF-8. Hint: save it as UTF-8".to_owned())
}

fn is_usable(hash: &str) -> bool {
    let hash = PasswordHash::new(hash).ok();
    let params = hash.and_then(|hash| Params::try_from(&hash).ok());
    params.is_some_and(|p| p.m_cost() <= HASH_COST_MAX.0 && p.t_cost() <= HASH_COST_MAX.1)
}

/// Takes as long without a hash as with one, so that the time does not reveal which users exist.
pub(super) fn verify(password: &str, hash: Option<&str>) -> bool {
    let (argon2, password) = (Argon2::default(), password.as_bytes());
    match hash.and_then(|hash| PasswordHash::new(hash).ok()) {
        Some(hash) => argon2.verify_password(password, &hash).is_ok(),
        None => {
            let _: Result<PasswordHash, _> = std::hint::black_box(argon2.hash_password(password));
            false
        }
    }
}

/// A token has 256 random bits, so a fast hash is enough.
fn token_hash(token: &str) -> String {
    format!("sha256:{}", hex(digest(&SHA256, token.as_bytes()).as_ref()))
}

/// Without a colon, no user can be mistaken for a token in the audit log.
fn check_name(name: &str) -> Result<(), UsersError> {
    let is_allowed = |c: char| c.is_alphanumeric() || "._-@+".contains(c);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    let problem =
        format!("a name has 1 to {NAME_BYTES_MAX} bytes of letters, digits and . _ - @ +");
    Err(UsersError::Invalid(name.to_owned(), problem))
}
