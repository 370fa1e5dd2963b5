//! Users who were made through Kafka's protocol. The log keeps what their passwords are checked with.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use outbox_log_broker::Log;

use super::options::{SecurityError, User};
use super::users::random;
use super::{Hash, Verifier};

/// Where the log keeps them. Behind it stand the mechanism and the name.
const KEY: &str = "user/";

/// The key under which the log keeps how a user logs in.
pub(crate) fn key(name: &str, hash: Hash) -> Arc<str> {
    format!("{KEY}{}/{name}", hash.mechanism()).into()
}

/// Where it keeps what salts are made with.
const SECRET_KEY: &str = "salts";

/// Has the log keep a secret for salts, where somebody logs in: they say nothing then of who is there, whatever changes.
pub(crate) async fn keep_secret(log: &Log) {
    if !log.notes(SECRET_KEY).is_empty() {
        return;
    }
    if let Ok(secret) = random::<32>() {
        let text = STANDARD.encode(secret);
        // A log that takes nothing now does so after the next start.
        let _ = log.note(vec![(SECRET_KEY.into(), Some(text.into()))]).await;
    }
}

/// Has the log forget how these users logged in before they were configured. Otherwise an old password would be right again
/// as soon as they are not.
pub(crate) async fn forget_replaced(log: &Log, users: &[User]) {
    let keys = users.iter().flat_map(|user| {
        let hashes = [Hash::Sha256, Hash::Sha512].into_iter();
        hashes.map(|hash| key(&user.name, hash))
    });
    let is_kept = |key: &Arc<str>| log.notes(key).iter().any(|(held, _)| held == key);
    let kept: Vec<_> = keys.filter(is_kept).collect();
    if kept.is_empty() {
        return;
    }
    tracing::info!(
        forgotten = kept.len(),
        "configured users replaced users of the same name that were created through the Kafka \
         protocol; their old passwords were deleted"
    );
    // A log that takes nothing now does so after the next start.
    let _ = log
        .note(kept.into_iter().map(|key| (key, None)).collect())
        .await;
}

/// That secret; another one each time when the log has none.
pub(super) fn secret(log: &Log) -> Result<Arc<[u8]>, SecurityError> {
    let kept = log.notes(SECRET_KEY).into_iter().next();
    let kept = kept.and_then(|(_, text)| STANDARD.decode(&*text).ok());
    match kept {
        Some(secret) => Ok(secret.into()),
        None => Ok(Arc::new(random::<32>()?)),
    }
}

/// All that the log keeps: each user once for each mechanism.
pub(super) fn load(log: &Log) -> Vec<(Arc<str>, Verifier)> {
    let notes = log.notes(KEY).into_iter();
    let users = notes.filter_map(|(key, text)| {
        let (_, name) = key[KEY.len()..].split_once('/')?;
        Some((name.into(), text.parse().ok()?))
    });
    users.collect()
}
