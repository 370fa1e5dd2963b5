//! Copies the committed offsets of one consumer group to another. Both functions return the number
//! of partitions.

use std::error::Error;
use std::path::Path;

use outbox_broker::client::{Admin, ClientError, ClientOptions, ResetTo};
use outbox_core::Source;

use super::LogSource;
use super::open::open;

type Copied = Result<usize, Box<dyn Error + Send + Sync>>;

pub(super) async fn copy_in_folder(path: &Path, old: &str, new: &str) -> Copied {
    let source = LogSource::new(open(path).await?);
    let mut offsets = Vec::new();
    for partition in source.partitions(&["*".parse()?]).await? {
        let offset = source.committed(old, &partition).await?;
        offsets.extend((offset > 0).then_some((partition, offset)));
    }
    source.commit(new, &offsets).await?;
    Ok(offsets.len())
}

pub(super) async fn copy_at_server(options: &ClientOptions, old: &str, new: &str) -> Copied {
    let mut admin = Admin::connect(options).await?;
    let offsets = match admin.describe_group(old).await {
        Err(ClientError::NotFound { .. }) => return Ok(0),
        group => group?.offsets,
    };
    for one in offsets.iter().filter(|one| one.end.is_some()) {
        let (partition, to) = (Some(one.partition), ResetTo::Offset(one.committed));
        (admin.reset_offsets(new, &one.topic, partition, to, true)).await?;
    }
    Ok(offsets.len())
}
