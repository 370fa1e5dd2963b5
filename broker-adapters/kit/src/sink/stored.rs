//! Presents [`Sink::stored_ids`] as the records that a reconciliation reads.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{Record, Source, SourceError, Stretch, TopicPartition, TopicPattern};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use uuid::Uuid;

use super::broker::guarded;
use super::{SendError, Sink};
use crate::ConnectError;
use crate::shelf::seek_time;

/// Records for each fetch.
const PAGE_RECORDS: usize = 10_000;

const LISTING_TIMEOUT: Duration = Duration::from_secs(300);

/// One partition, whatever the topics. Its records have no time, so none counts as unexpected.
pub(super) struct Stored<S> {
    sink: Arc<S>,
    since: OnceLock<DateTime<Utc>>,
    ids: OnceCell<Vec<Uuid>>,
}

impl<S: Sink> Stored<S> {
    /// Asks for the ids from now on, to learn whether the sink lists any. An error recurs later.
    pub async fn open(sink: Arc<S>) -> Result<Self, ConnectError> {
        match list(&*sink, Utc::now(), sink.timeout()).await {
            Ok(None) => Err(ConnectError::ListsNothing),
            _ => Ok(Self {
                sink,
                since: OnceLock::new(),
                ids: OnceCell::new(),
            }),
        }
    }

    async fn ids(&self) -> Result<&Vec<Uuid>, SourceError> {
        let since = self.since.get().copied().unwrap_or_default();
        let read = async || match list(&*self.sink, since, LISTING_TIMEOUT).await {
            Ok(Some(ids)) => Ok(ids),
            Ok(None) => Err(SourceError::Permanent(
                ConnectError::ListsNothing.to_string(),
            )),
            Err(error) => Err(SourceError::Outage(error.to_string())),
        };
        self.ids.get_or_try_init(read).await
    }
}

async fn list(
    sink: &impl Sink,
    since: DateTime<Utc>,
    limit: Duration,
) -> Result<Option<Vec<Uuid>>, SendError> {
    let listed = timeout(limit, guarded(async { sink.stored_ids(since).await })).await;
    listed.unwrap_or_else(|_| Err(format!("stored_ids did not return within {limit:?}").into()))
}

#[async_trait]
impl<S: Sink> Source for Stored<S> {
    async fn partitions(&self, _: &[TopicPattern]) -> Result<Vec<TopicPartition>, SourceError> {
        let (topic, partition) = (Arc::default(), 0);
        Ok(vec![TopicPartition { topic, partition }])
    }

    async fn committed(&self, _: &str, _: &TopicPartition) -> Result<i64, SourceError> {
        Ok(0)
    }

    async fn fetch(
        &self,
        from: &TopicPartition,
        offset: i64,
        _: usize,
    ) -> Result<Stretch, SourceError> {
        let ids = self.ids().await?;
        let page = ids.iter().skip(offset as usize).take(PAGE_RECORDS);
        let records = (offset..).zip(page).map(|(offset, id)| Record {
            partition: from.clone(),
            offset,
            id: Some(*id),
            key: None,
            payload: Default::default(),
            content_type: None,
            headers: Default::default(),
            timestamp: DateTime::<Utc>::MIN_UTC,
        });
        let mut stretch = Stretch::new(offset, records.collect());
        stretch.ended = stretch.next as usize >= ids.len();
        Ok(stretch)
    }

    async fn changed(&self) {}

    async fn commit(&self, _: &str, _: &[(TopicPartition, i64)]) -> Result<(), SourceError> {
        Ok(())
    }

    fn skip_before(&self, since: DateTime<Utc>) {
        self.since.get_or_init(|| seek_time(since));
    }
}
