//! Notes: opaque key-value pairs in which a server stores its quotas, users and ACLs.

use std::sync::Arc;

use crate::base::error::AppendError;
use crate::log::Log;
use crate::wal::Entry;

impl Log {
    /// The notes whose keys start with `prefix`, sorted by key.
    pub fn notes(&self, prefix: &str) -> Vec<(Arc<str>, Arc<str>)> {
        let tables = self.tables();
        let notes = tables.notes.iter(prefix);
        notes
            .map(|(key, text)| (key.clone(), text.clone()))
            .collect()
    }

    /// Sets notes, durably and atomically. `None` removes one.
    ///
    /// # Errors
    /// If the notes exceed their limits, or the log rejects the write.
    pub async fn note(&self, notes: Vec<(Arc<str>, Option<Arc<str>>)>) -> Result<(), AppendError> {
        let entries = notes.into_iter();
        let entries = entries.map(|(key, text)| Entry::Note { key, text });
        self.change(entries.collect()).await
    }
}
