//! Ownership, limits and removal of publishers.
//!
//! What a publisher remembers of its records is in [`crate::tables::publisher`].

use std::sync::Arc;

use crate::base::error::AppendError;
use crate::limits;
use crate::log::Log;
use crate::log::append::{Append, Submitted};
use crate::wal::Entry;

/// A publisher, as an operator sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublisherDescription {
    /// Its id.
    pub publisher: Arc<str>,
    /// The user who made it; `None` when this process did, or when it was released.
    pub owner: Option<Arc<str>>,
    /// The newest epoch that has published: older ones are fenced.
    pub epoch: i64,
}

impl Log {
    /// As [`Log::submit`], for a user of a server. Only the user that created a publisher may use
    /// it. `None` means this process, which may use any publisher.
    ///
    /// # Errors
    /// As [`Log::submit`]; [`AppendError::NotOwner`] and [`AppendError::TooManyPublishers`] come
    /// from the returned [`Submitted`].
    pub async fn submit_as(
        &self,
        user: Option<Arc<str>>,
        append: Append,
    ) -> Result<Submitted, AppendError> {
        let (bytes, limit) = (
            user.as_ref().map_or(0, |u| u.len()),
            limits::OWNER_BYTES_MAX,
        );
        if bytes > limit {
            let text = format!("the user name has {bytes} bytes, more than the limit of {limit}");
            return Err(AppendError::Invalid(text));
        }
        self.submit_owned(user, append).await
    }

    /// Every publisher, by id.
    pub fn publishers(&self) -> Vec<PublisherDescription> {
        let tables = self.tables();
        let publishers = tables.publishers.iter();
        publishers
            .map(|(id, publisher)| PublisherDescription {
                publisher: id.clone(),
                owner: tables.owners.get(id).cloned(),
                epoch: publisher.epoch(),
            })
            .collect()
    }

    /// The newest epoch that has appended as `publisher`.
    pub fn publisher_epoch(&self, publisher: &str) -> Option<i64> {
        let tables = self.tables();
        tables.publishers.get(publisher).map(|p| p.epoch())
    }

    /// Durably clears a publisher's epoch fence and owner. The next user to publish owns it, with
    /// any epoch. Its deduplication state is kept. Returns whether it exists.
    ///
    /// # Errors
    /// If the log rejects the write.
    pub async fn release_publisher(&self, publisher: &str) -> Result<bool, AppendError> {
        self.give_up(publisher, true).await
    }

    /// Durably deletes a publisher with its deduplication state, so records that it sends again are
    /// stored again. Returns whether it existed.
    ///
    /// # Errors
    /// If the log rejects the write.
    pub async fn forget_publisher(&self, publisher: &str) -> Result<bool, AppendError> {
        self.give_up(publisher, false).await
    }

    async fn give_up(&self, publisher: &str, remembers: bool) -> Result<bool, AppendError> {
        let held = self.publisher_epoch(publisher).is_some();
        if held {
            let id = publisher.into();
            self.change(vec![Entry::PublisherReleased { id, remembers }])
                .await?;
        }
        Ok(held)
    }
}
