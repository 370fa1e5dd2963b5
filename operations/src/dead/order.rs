//! Whether a resend changes the order of a key.

use outbox_core::{Admin, DeliveryState, ExceptionRow, Order};

use super::{Messages, page, record, state_at};
use crate::Error;

/// Named messages that are examined. Each takes two statements.
const NAMED_MAX: usize = 100;

/// Returns how many of `messages` would arrive after later ones of their keys, if those exist. It
/// examines the first 100 ids, or about 10,000 records.
pub async fn reordered(
    admin: &dyn Admin,
    destination: &str,
    messages: &Messages,
) -> Result<u64, Error> {
    if !is_ordered(admin, destination).await? {
        return Ok(0);
    }
    let (mut rows, mut sent) = (Vec::new(), 0);
    match messages {
        Messages::Matching(filter) => {
            rows = page(admin, destination, filter, 0, usize::MAX).await?.rows;
        }
        Messages::Ids(ids) => {
            for &id in ids.iter().take(NAMED_MAX) {
                if let Some(message) = admin.message(id).await? {
                    let was_sent = state_at(&message, destination) == "sent";
                    sent += u64::from(was_sent && message.key.is_some());
                    rows.extend(record(admin, destination, message.seq).await?);
                }
            }
        }
    }
    Ok(sent + rows.iter().filter(|row| is_overtaken(row)).count() as u64)
}

pub(crate) async fn is_ordered(admin: &dyn Admin, destination: &str) -> Result<bool, Error> {
    let all = admin.declared().await?;
    Ok((all.iter()).any(|d| d.name == destination && d.order == Order::Key))
}

pub(crate) fn is_overtaken(row: &ExceptionRow) -> bool {
    use DeliveryState::{Dead, Discarded, Expired};
    matches!(row.state, Dead | Discarded | Expired) && row.key.is_some() && !row.blocks_key
}
