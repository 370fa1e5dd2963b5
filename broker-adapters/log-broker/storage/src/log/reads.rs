//! Reads of record batches and offsets, and notifications of new data.

use std::sync::Arc;

use tokio::sync::watch;

use crate::base::error::FetchError;
use crate::log::Log;
use crate::log::watch::Watch;
use crate::segment::fetch::{self, FetchBytes, FetchRequest, Fetched, Isolation};
use crate::segment::range::Batches;
use crate::segment::time::{self, OffsetAtTime};

impl Log {
    /// Record batches from the one that holds `offset` on, as they were appended: at most
    /// `max_bytes`, but at least one batch if there is one. Their checksums have been verified.
    ///
    /// Blocks on the disk when the range is not in the page cache.
    ///
    /// # Errors
    /// [`FetchError`]; nothing that is damaged is ever returned.
    pub fn fetch(
        &self,
        topic: &str,
        partition: u32,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Fetched, FetchError> {
        let all = Isolation::Uncommitted;
        self.fetch_isolated(topic, partition, offset, max_bytes, all)
    }

    /// As [`Log::fetch`], with an isolation level. A committed read stops at the last stable
    /// offset, and lists the aborted transactions among its batches.
    ///
    /// # Errors
    /// As [`Log::fetch`].
    pub fn fetch_isolated(
        &self,
        topic: &str,
        partition: u32,
        offset: i64,
        max_bytes: usize,
        isolation: Isolation,
    ) -> Result<Fetched, FetchError> {
        let request = FetchRequest::new(topic, partition, offset, isolation);
        request.fetch(&self.shared, max_bytes, None)
    }

    /// As [`Log::fetch_isolated`], for a server. A large result that this process has already
    /// verified is returned as a file range.
    ///
    /// This call then blocks less on the disk, but sending the range may block.
    ///
    /// # Errors
    /// As [`Log::fetch`].
    pub fn fetch_in_file(
        &self,
        topic: &str,
        partition: u32,
        offset: i64,
        bytes: FetchBytes,
        isolation: Isolation,
    ) -> Result<Fetched<Batches>, FetchError> {
        let mut request = FetchRequest::new(topic, partition, offset, isolation);
        request.read_max = bytes.read_max;
        request.fetch(&self.shared, bytes.most, Some(Batches::InFile))
    }

    /// The offset before which no transaction is open: the end for readers of committed records.
    ///
    /// # Errors
    /// When the partition does not exist.
    pub fn last_stable_offset(&self, topic: &str, partition: u32) -> Result<i64, FetchError> {
        fetch::last_stable_offset(&self.shared, topic, partition)
    }

    /// The first record that is not older than `timestamp` (ms), if there is one. It decompresses a
    /// batch, and may read a whole segment in which a record with a later time was trimmed.
    ///
    /// # Errors
    /// As [`Log::fetch`].
    pub fn offset_at_time(
        &self,
        topic: &str,
        partition: u32,
        timestamp: i64,
    ) -> Result<Option<OffsetAtTime>, FetchError> {
        time::offset_at_time(&self.shared, topic, partition, timestamp)
    }

    /// Returns the latest timestamp in a partition, in ms, or `None` if it is empty.
    ///
    /// # Errors
    /// As [`Log::fetch`].
    pub fn latest_timestamp(&self, topic: &str, partition: u32) -> Result<Option<i64>, FetchError> {
        let latest = self.offset_of_latest(topic, partition)?;
        Ok(latest.map(|found| found.timestamp))
    }

    /// The first record with the latest timestamp; `None` when the partition is empty. It reads as
    /// [`Log::offset_at_time`] does.
    ///
    /// # Errors
    /// As [`Log::fetch`].
    pub fn offset_of_latest(
        &self,
        topic: &str,
        partition: u32,
    ) -> Result<Option<OffsetAtTime>, FetchError> {
        time::offset_of_latest(&self.shared, topic, partition)
    }

    /// Counts sync groups: it changes whenever something new has become visible.
    pub fn version(&self) -> watch::Receiver<u64> {
        self.shared.version.subscribe()
    }

    /// Watches some partitions, which need not exist. Unlike [`Log::version`] it ignores the
    /// others.
    pub fn watch(&self, partitions: Vec<(Arc<str>, u32)>) -> Watch {
        self.shared.watchers.watch(partitions)
    }
}
