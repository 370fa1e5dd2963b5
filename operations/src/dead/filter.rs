//! Selects failures by cause, topic, key, text and time.

use outbox_core::{Admin, ExceptionRow, Seq};
use uuid::Uuid;

use crate::Error;
use crate::repair::detail::Tally;
use crate::repair::select::{Filter, PAGE_ROWS, Page, Records};
use crate::repair::watch::Selected;

/// The messages that an operation applies to.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Messages {
    /// These messages. An empty list selects none.
    Ids(Vec<Uuid>),
    /// The messages that match. The default filter matches all dead ones.
    Matching(Filter),
}

/// Returns the messages at `destination` that match `filter`, by seq, and their causes.
pub(super) async fn picked(
    admin: &dyn Admin,
    destination: &str,
    filter: &Filter,
) -> Result<(Vec<Selected>, Tally), Error> {
    let (mut picked, mut tally) = (Vec::new(), Tally::default());
    let take = |row: ExceptionRow| {
        tally.count(&row.topic, row.last_error.as_deref());
        picked.push(Selected::of(&row));
    };
    filter.each_record(admin, destination, take).await?;
    picked.sort_unstable_by_key(|one| one.seq);
    Ok((picked, tally))
}

/// Returns the causes of the first of `messages`, without reading all of them.
pub(super) async fn sampled(
    admin: &dyn Admin,
    destination: &str,
    messages: &Messages,
) -> Result<Tally, Error> {
    let (rows, is_partial) = match messages {
        Messages::Matching(filter) => {
            let page = page(admin, destination, filter, 0, PAGE_ROWS).await?;
            (page.rows, page.next.is_some() || filter.expired)
        }
        Messages::Ids(ids) => {
            let mut rows = Vec::new();
            if let Some(id) = ids.first()
                && let Some(message) = admin.message(*id).await?
            {
                rows.extend(super::record(admin, destination, message.seq).await?);
            }
            (rows, ids.len() > 1)
        }
    };
    let mut tally = Tally::default();
    tally.is_mixed = is_partial;
    for row in rows {
        tally.count(&row.topic, row.last_error.as_deref());
    }
    Ok(tally)
}

/// Returns up to `limit` messages at `destination` that match `filter` and come after the seq
/// `after`. It examines about 10,000 dead or retrying messages at most.
pub async fn page(
    admin: &dyn Admin,
    destination: &str,
    filter: &Filter,
    after: Seq,
    limit: usize,
) -> Result<Page<ExceptionRow>, Error> {
    let records = Records(admin, destination, Some(filter.state()));
    filter.page(&records, after, limit).await
}
