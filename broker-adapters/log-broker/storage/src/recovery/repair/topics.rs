//! Recovers, from their directories, the topics and partitions that lost WAL frames created. The
//! checkpoint does not list them, so the next start would remove them with their intact records.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use uuid::Uuid;

use super::id_of;
use super::segments::{partitions_in, unconfigured};
use crate::base::error::{Context, DiskError};
use crate::base::layout::Layout;
use crate::base::storage::Storage;
use crate::tables::Tables;
use crate::tables::topic::TopicOptions;
use crate::wal::{Entry, WalScan};

/// The topics that intact frames describe, which need no recovery from directories.
#[derive(Default)]
pub(super) struct WalTopics {
    /// The highest partition count of each topic.
    partitions: HashMap<Uuid, u32>,
    deleted: HashSet<Uuid>,
}

impl WalTopics {
    /// Reads all frames from the position of `scan`.
    pub fn of(mut scan: WalScan<'_>) -> Result<Self, DiskError> {
        let mut wal_topics = Self::default();
        loop {
            while let Some(frame) = scan.next()? {
                let entries = frame.entries().unwrap_or_default();
                entries.iter().for_each(|entry| wal_topics.note(entry));
            }
            if scan.damage()?.is_none() || !scan.skip_damage()? {
                return Ok(wal_topics);
            }
        }
    }

    fn note(&mut self, entry: &Entry) {
        match entry {
            Entry::Topic { id, options, .. } => {
                self.partitions.insert(*id, options.partitions);
            }
            Entry::TopicDeleted { id, .. } => {
                self.deleted.insert(*id);
            }
            _ => {}
        }
    }

    /// Creates the topics and partitions that have a directory but appear in neither the tables nor
    /// a frame.
    pub fn adopt(
        &self,
        storage: &dyn Storage,
        layout: &Layout,
        tables: &mut Tables,
        lost: &mut Vec<String>,
    ) -> Result<(), DiskError> {
        let all = layout.topics();
        let mut folders = storage.list(&all).during("list", &all)?;
        // For each name, the oldest topic comes first.
        folders.sort_unstable();
        for folder in folders {
            let (Some(id), Some((name, _))) = (id_of(&folder), folder.rsplit_once('.')) else {
                continue;
            };
            let name = tables
                .names
                .get(&id)
                .cloned()
                .unwrap_or_else(|| name.into());
            let held = partitions_in(storage, &all.join(&folder))?;
            if self.deleted.contains(&id) || self.partitions.get(&id) >= Some(&held) {
                continue;
            }
            let options = match tables.topics.get(&name) {
                Some(known) if known.id == id && known.options.partitions < held => {
                    lost.push(format!(
                        "that topic {name} got more partitions: it has {held}, as far as they hold records. If it had more, add \
                         them before anybody writes, or keys move: outbox topic alter --partitions"
                    ));
                    TopicOptions {
                        partitions: held,
                        ..known.options.clone()
                    }
                }
                // This is the known topic, an older one with its name, or a newer one whose
                // predecessor a later frame deletes.
                Some(known) if known.id >= id || self.deleted.contains(&known.id) => continue,
                _ => unconfigured(&folder, held, lost),
            };
            delete_predecessor(layout, tables, &name, id);
            apply(layout, tables, Entry::Topic { name, id, options });
        }
        Ok(())
    }
}

/// Deletes an older topic with this name, in case the frame that deleted it is lost.
pub(super) fn delete_predecessor(layout: &Layout, tables: &mut Tables, name: &Arc<str>, to: Uuid) {
    let known = tables.topics.get(name).map(|topic| topic.id);
    if let Some(id) = known.filter(|id| *id < to) {
        let name = name.clone();
        apply(layout, tables, Entry::TopicDeleted { name, id });
    }
}

/// Applies an entry that is lost.
pub(super) fn apply(layout: &Layout, tables: &mut Tables, entry: Entry) {
    let (now_ms, position) = (crate::wall_ms(), tables.position);
    tables.apply(layout, &[entry], &[], now_ms, position);
}
