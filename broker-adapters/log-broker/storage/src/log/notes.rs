//! What a server leaves in its log besides records: quotas, users, rules. The log keeps it, and does not look into it.

use std::sync::Arc;

use crate::base::error::AppendError;
use crate::log::Log;
use crate::wal::Entry;

impl Log {
    /// The notes whose keys begin like this, by key.
    pub fn notes(&self, prefix: &str) -> Vec<(Arc<str>, Arc<str>)> {
        let tables = self.tables();
        let notes = tables.notes.iter(prefix);
        notes
            .map(|(key, text)| (key.clone(), text.clone()))
            .collect()
    }

    /// Notes texts, in the place of those under the same keys, durably and all or none. `None` removes one.
    ///
    /// # Errors
    /// When there is no room for more, or the log does not take it.
    pub async fn note(&self, notes: Vec<(Arc<str>, Option<Arc<str>>)>) -> Result<(), AppendError> {
        let entries = notes.into_iter();
        let entries = entries.map(|(key, text)| Entry::Note { key, text });
        self.change(entries.collect()).await
    }
}
