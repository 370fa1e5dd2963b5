//! Validates topics, trims, compacted segments and publishers against the current tables.

use std::sync::Arc;

use crate::base::error::{AppendError, TopicError};
use crate::limits;
use crate::tables::Tables;
use crate::tables::shares::share_of;
use crate::tables::topic::TopicOptions;
use crate::wal::Entry;

/// Whether a partition can start at `offset`.
pub(crate) fn check_trim(
    tables: &Tables,
    topic: &Arc<str>,
    partition: u32,
    offset: i64,
) -> Result<(), AppendError> {
    let p = tables.partition(topic, partition);
    let p = p.ok_or_else(|| AppendError::Unknown {
        topic: topic.clone(),
        partition,
    })?;
    if !(0..=p.end).contains(&offset) {
        return Err(AppendError::OffsetOutOfRange {
            topic: topic.clone(),
            partition,
            offset,
            first: p.start,
            end: p.end,
        });
    }
    Ok(())
}

/// Whether the sources of a compacted segment still exist.
pub(crate) fn check_compacted(tables: &Tables, entry: &Entry) -> Result<(), AppendError> {
    let Entry::Compacted {
        topic,
        id,
        partition,
        segment,
    } = entry
    else {
        return Ok(());
    };
    let held = tables.topics.get(topic).filter(|t| t.id == *id);
    let held = held.and_then(|t| t.partitions.get(*partition as usize));
    match held.and_then(|p| p.compacted(segment)) {
        Some(_) => Ok(()),
        None => Err(AppendError::Invalid(format!(
            "the segments of {topic}-{partition} from offset {} were removed during compaction",
            segment.base
        ))),
    }
}

/// Whether a topic can be created (`new`), changed or deleted now, by its entry.
pub(crate) fn check_change(tables: &Tables, entry: &Entry, new: bool) -> Result<(), TopicError> {
    let (Entry::Topic { name, id, .. } | Entry::TopicDeleted { name, id }) = entry else {
        return Ok(());
    };
    let held = match tables.topics.get(name) {
        Some(_) if new => return Err(TopicError::Exists { name: name.clone() }),
        // The topic may have been deleted, and even recreated, since the request was made.
        Some(topic) if topic.id == *id => topic.options.partitions,
        None if new => 0,
        _ => return Err(TopicError::Unknown { name: name.clone() }),
    };
    let Entry::Topic { options, .. } = entry else {
        return Ok(());
    };
    if options.partitions < held {
        return Err(TopicError::Partitions {
            name: name.clone(),
            partitions: held,
            wanted: options.partitions,
        });
    }
    check_room(tables, name, options)
}

/// Whether there is room for a topic, new or not, to have the partitions of these options.
pub(crate) fn check_room(
    tables: &Tables,
    name: &str,
    options: &TopicOptions,
) -> Result<(), TopicError> {
    let held = tables.topics.get(name).map_or(0, |t| t.options.partitions);
    let wanted = options.partitions.saturating_sub(held);
    let partitions = tables.topics.values().map(|t| t.options.partitions).sum();
    let limit = limits::PARTITIONS_MAX;
    if partitions + wanted > limit {
        return Err(TopicError::Full {
            partitions,
            wanted,
            limit,
        });
    }
    match &options.made_for {
        Some(made_for) if wanted > 0 => check_room_for(tables, made_for, name, options.partitions),
        _ => Ok(()),
    }
}

/// Whether the partitions fit the share of `made_for`, the user for which the topic is auto-created
/// or grown.
fn check_room_for(
    tables: &Tables,
    made_for: &Arc<str>,
    name: &str,
    wanted: u32,
) -> Result<(), TopicError> {
    let others = tables.topics.iter().filter(|(other, _)| ***other != *name);
    let (mut partitions, mut of_others) = (0, 0);
    for topic in others.map(|(_, topic)| &topic.options) {
        match topic.made_for.as_ref() == Some(made_for) {
            true => partitions += topic.partitions,
            false => of_others += topic.partitions,
        }
    }
    let (max, share) = (limits::PARTITIONS_MAX, limits::PARTITIONS_SHARES);
    let limit = share_of(max as usize, of_others as usize, share) as u32;
    if partitions + wanted <= limit {
        return Ok(());
    }
    Err(TopicError::FullFor {
        made_for: made_for.clone(),
        partitions,
        wanted,
        limit,
    })
}

/// Whether `user` may publish as `publisher` now.
pub(crate) fn check_owner(
    tables: &Tables,
    user: Option<&Arc<str>>,
    publisher: &Arc<str>,
) -> Result<(), AppendError> {
    let owner = tables.owners.get(publisher);
    if user.is_some() && owner.is_some() && owner != user {
        return Err(AppendError::NotOwner {
            publisher: publisher.clone(),
        });
    }
    if tables.publishers.contains_key(publisher) {
        return Ok(());
    }
    let own = |user| tables.owners.values().filter(|o| *o == user).count();
    let bounds = [
        (tables.publishers.len(), limits::PUBLISHERS_MAX),
        (user.map_or(0, own), limits::PUBLISHERS_OF_USER_MAX),
    ];
    match bounds.into_iter().find(|(held, limit)| held >= limit) {
        Some((_, limit)) => Err(AppendError::TooManyPublishers { limit }),
        None => Ok(()),
    }
}
