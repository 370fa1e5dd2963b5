//! Admin requests about publishers, carried in a tagged field of DescribeCluster.

use outbox_log_broker::{AppendError, PublisherDescription};

use super::Call;
use super::error::{Refusal, append_error, append_text};
use crate::codec::{ErrorCode, PublisherListed, PublishersRequest, PublishersResponse};
use crate::security::{Operation, Resource};

pub(super) async fn answer(call: &Call<'_>, question: bytes::Bytes) -> bytes::Bytes {
    let question = PublishersRequest::read(question);
    let answered = match question {
        Ok(PublishersRequest::List) => Ok(list(call)),
        Ok(PublishersRequest::Release(publisher)) => {
            let done = call.shared.log.release_publisher(&publisher);
            change(call, Operation::Alter, &publisher, done).await
        }
        Ok(PublishersRequest::Forget(publisher)) => {
            let done = call.shared.log.forget_publisher(&publisher);
            change(call, Operation::Delete, &publisher, done).await
        }
        Err(error) => Err((ErrorCode::InvalidRequest, error.to_string())),
    };
    let answer = match answered {
        Ok(publishers) => PublishersResponse::listed(publishers),
        Err((error, text)) => PublishersResponse::refused(error.code(), text),
    };
    answer.write()
}

/// Lists the publishers that the client may describe.
fn list(call: &Call<'_>) -> Vec<PublisherListed> {
    let seen = |found: &PublisherDescription| {
        call.may(Operation::Describe, Resource::Publisher(&found.publisher))
    };
    let publishers = call.shared.log.publishers().into_iter().filter(seen);
    publishers
        .map(|found| PublisherListed {
            publisher: found.publisher.to_string(),
            owner: found.owner.map(|owner| owner.to_string()),
            epoch: found.epoch,
        })
        .collect()
}

/// Runs `done` only after the client is authorized.
async fn change(
    call: &Call<'_>,
    operation: Operation,
    publisher: &str,
    done: impl Future<Output = Result<bool, AppendError>>,
) -> Result<Vec<PublisherListed>, Refusal> {
    if !call.authorize(operation, Resource::Publisher(publisher)) {
        let text = format!("no permission to change publisher {publisher:?}");
        return Err((ErrorCode::ClusterAuthorizationFailed, text));
    }
    match done.await {
        Ok(true) => {
            tracing::info!(publisher, ?operation, "released or deleted a publisher");
            call.record("publisher_given_up", publisher, "");
            Ok(Vec::new())
        }
        Ok(false) => {
            let text = format!("publisher {publisher:?} does not exist");
            Err((ErrorCode::ResourceNotFound, text))
        }
        Err(error) => Err((append_error(&error), append_text(&error))),
    }
}
