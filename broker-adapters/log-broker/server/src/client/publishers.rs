//! Publisher administration.

use serde::Serialize;

use super::{Admin, ClientError};
use crate::codec::messages::DescribeClusterRequest;
use crate::codec::{ErrorCode, PUBLISHERS, PublishersRequest, PublishersResponse};

/// One publisher: a relay's destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PublisherSummary {
    /// Its id.
    pub publisher: String,
    /// The user that owns it, if any.
    pub owner: Option<String>,
    /// The newest epoch that has published: older ones are fenced.
    pub epoch: i64,
}

impl Admin {
    /// Every publisher, by id.
    ///
    /// # Errors
    /// [`ClientError`] if the request fails.
    pub async fn publishers(&mut self) -> Result<Vec<PublisherSummary>, ClientError> {
        let answer = self.ask("list publishers", &PublishersRequest::List);
        let publishers = answer.await?.publishers.into_iter();
        let publishers = publishers.map(|p| PublisherSummary {
            publisher: p.publisher,
            owner: p.owner,
            epoch: p.epoch,
        });
        Ok(publishers.collect())
    }

    /// Clears a publisher's epoch fence and owner. The next user to publish becomes its owner.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if the request fails.
    pub async fn release_publisher(&mut self, publisher: &str) -> Result<(), ClientError> {
        let what = format!("release publisher {publisher:?}");
        let question = PublishersRequest::Release(publisher.to_owned());
        self.ask(&what, &question).await.map(drop)
    }

    /// Deletes a publisher and its deduplication state. Records that it resends are stored again.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if the request fails.
    pub async fn forget_publisher(&mut self, publisher: &str) -> Result<(), ClientError> {
        let what = format!("forget publisher {publisher:?}");
        let question = PublishersRequest::Forget(publisher.to_owned());
        self.ask(&what, &question).await.map(drop)
    }

    async fn ask(
        &mut self,
        what: &str,
        question: &PublishersRequest,
    ) -> Result<PublishersResponse, ClientError> {
        let request = DescribeClusterRequest::default()
            .with_unknown_tagged_field(PUBLISHERS, question.write());
        let mut answer = self.connection.call(0, &request).await?;
        let Some(field) = answer.unknown_tagged_fields.remove(&PUBLISHERS) else {
            let reason =
                "it does not support publishers, so it is not the bundled log broker".to_owned();
            return Err(self.connection.protocol_error(reason));
        };
        let answer = PublishersResponse::read(field);
        let answer = answer.map_err(|error| self.connection.protocol_error(error.to_string()))?;
        if answer.error_code == ErrorCode::ResourceNotFound.code() {
            let what = what.to_owned();
            return Err(ClientError::NotFound { what });
        }
        ClientError::check(what, answer.error_code, Some(&answer.error_message))?;
        Ok(answer)
    }
}
