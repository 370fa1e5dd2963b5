//! Operators' requests, as the leader reads them.

use std::collections::HashSet;

use outbox_core::limits::REQUEST_MESSAGES_MAX;
use outbox_core::{Request, RequestAction, Requested, Seq, StoreError};

use crate::connect::pool::Db;
use crate::error::corrupt;
use crate::schema::runs;
use crate::sql::row::{DELIVERY, exception, get};
use crate::sql::{Sql, sql};

/// Returns whole requests up to the limit: oldest first, and those with a rate last.
pub(crate) async fn requests(
    db: &mut Db,
    destination: &str,
    cursor: Seq,
) -> Result<Vec<Request>, StoreError> {
    let oldest = sql!(
        "select id, action, messages, rate, unsent_only from outbox_request \
          where destination = {destination} order by rate is not null, id limit {REQUEST_MESSAGES_MAX}",
        destination,
        REQUEST_MESSAGES_MAX
    );
    let (mut requests, mut named) = (Vec::new(), 0);
    let mut retries = Vec::new();
    let oldest: Vec<(i64, String, u32, _, bool)> = db.all(oldest).await?;
    for (id, action, messages, rate, unsent_only) in oldest {
        named += messages as usize;
        if named > REQUEST_MESSAGES_MAX && !requests.is_empty() {
            break;
        }
        retries.extend(unsent_only.then_some(id));
        requests.push(Request {
            id,
            action: RequestAction::from_word(&action).ok_or_else(|| corrupt("request action"))?,
            messages: Vec::new(),
            rate,
        });
    }
    if requests.is_empty() {
        return Ok(requests);
    }
    // A request that is cancelled meanwhile comes without messages, and its settle is rejected.
    let messages = sql!(
        "select q.request, q.seq, m.topic, m.message_key, m.deliver_after is not null, {DELIVERY} \
           from outbox_request_message q {message} \
                left join outbox_delivery d on d.destination = {destination} and d.seq = q.seq \
          where q.request in ({ids}) order by q.request, q.seq",
        DELIVERY,
        message = runs::at("q.seq"),
        destination,
        ids = Sql::list(requests.iter().map(|request| request.id))
    );
    let messages = db.map(messages, |row| {
        let message = Requested {
            seq: get(row, 1)?,
            topic: get(row, 2)?,
            key: get(row, 3)?,
            exception: exception(row, 5)?,
        };
        Ok((get::<i64>(row, 0)?, message, get::<bool>(row, 4)?))
    });
    let mut with_due_time = HashSet::new();
    for (id, message, has_due_time) in messages.await? {
        with_due_time.extend(has_due_time.then_some(message.seq));
        if let Some(request) = requests.iter_mut().find(|request| request.id == id)
            && (message.is_unsent() || !retries.contains(&id))
        {
            request.messages.push(message);
        }
    }
    for request in &mut requests {
        request.mark_sent(&with_due_time, cursor);
    }
    Ok(requests)
}
