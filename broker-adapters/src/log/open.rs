//! The logs that this process has open, by directory.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use outbox_broker_kit::{Address, ConnectError};
use outbox_log_broker::{Log, LogOptions};
use tokio::sync::Mutex;

use super::folder;

/// A directory can be opened once only, and several destinations and consumers may use it.
static OPEN_LOGS: Mutex<Option<HashMap<PathBuf, Weak<Log>>>> = Mutex::const_new(None);

/// The log in the directory that `address` names, opened if this process does not have it open: for
/// tools that inspect it.
///
/// # Errors
/// When it names none, or the log cannot be opened.
pub async fn open_log(address: &Address) -> Result<Arc<Log>, ConnectError> {
    match folder(address)? {
        Some(path) => open(&path).await,
        None => Err(address
            .error("missing directory. Hint: use log:./path")
            .into()),
    }
}

pub(super) async fn open(path: &Path) -> Result<Arc<Log>, ConnectError> {
    let key = absolute(path)?;
    let mut open_logs = OPEN_LOGS.lock().await;
    let open_logs = open_logs.get_or_insert_default();
    if let Some(log) = open_logs.get(&key).and_then(Weak::upgrade) {
        return Ok(log);
    }
    let options = LogOptions::new(&key);
    let opened = tokio::task::spawn_blocking(move || Log::open(options)).await;
    let log = opened.map_err(|error| ConnectError::Local(Box::new(error)))?;
    let log = log.map_err(|error| ConnectError::Local(Box::new(error)))?;
    open_logs.retain(|_, log| log.strong_count() > 0);
    open_logs.insert(key, Arc::downgrade(&log));
    Ok(log)
}

/// Canonicalizes a directory's path, resolving symlinks in the part that exists.
fn absolute(path: &Path) -> Result<PathBuf, ConnectError> {
    let path = std::path::absolute(path).map_err(|error| ConnectError::File {
        path: path.to_owned(),
        problem: error.to_string(),
    })?;
    let mut existing = path.as_path();
    let mut rest = Vec::new();
    loop {
        if let Ok(real) = existing.canonicalize() {
            return Ok(rest.iter().rev().fold(real, |at, name| at.join(name)));
        }
        match (existing.file_name(), existing.parent()) {
            (Some(name), Some(parent)) => {
                rest.push(name);
                existing = parent;
            }
            _ => return Ok(path),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn two_addresses_of_one_folder_share_one_log_and_a_closed_one_opens_again() {
        let dir = tempfile::tempdir().expect("a folder");
        let address = |path: &str| {
            let text = format!("log:{}/{path}", dir.path().display());
            text.parse::<Address>().expect("an address")
        };
        let first = open_log(&address("a/log")).await.expect("opens");
        let second = open_log(&address("a/../a/log")).await.expect("opens");
        assert!(Arc::ptr_eq(&first, &second));
        drop((first, second));
        open_log(&address("a/log")).await.expect("opens again");
    }
}
