//! Paging through delivery records.

use crate::admin::{ExceptionCursor, ExceptionFilter, ExceptionPage, ExceptionRow};
use crate::message::limits::{EXCEPTIONS_DEFAULT, EXCEPTIONS_MAX};

/// Returns the page size for `filter`. A store reads one more row, to detect a next page.
pub fn exception_limit(filter: &ExceptionFilter) -> usize {
    match filter.limit {
        0 => EXCEPTIONS_DEFAULT,
        limit => limit.min(EXCEPTIONS_MAX),
    }
}

/// Builds a page from `rows`, which are sorted by seq and destination.
///
/// The page holds the first [`exception_limit`] rows, plus any with the same seq and destination
/// as the last one, because the cursor cannot point between those.
pub fn exception_page(filter: &ExceptionFilter, mut rows: Vec<ExceptionRow>) -> ExceptionPage {
    let Some(last) = rows.get(exception_limit(filter) - 1) else {
        return ExceptionPage { rows, next: None };
    };
    let end = rows.partition_point(|r| (r.seq, &r.destination) <= (last.seq, &last.destination));
    let next = (end < rows.len()).then(|| ExceptionCursor {
        seq: last.seq,
        destination: Some(last.destination.clone()),
    });
    rows.truncate(end);
    ExceptionPage { rows, next }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{DeliveryState, Seq};

    fn filter(limit: usize) -> ExceptionFilter {
        ExceptionFilter {
            limit,
            ..ExceptionFilter::default()
        }
    }

    fn row(seq: Seq) -> ExceptionRow {
        ExceptionRow {
            destination: "d".to_owned(),
            seq,
            id: uuid::Uuid::nil(),
            topic: "t".to_owned(),
            key: None,
            state: DeliveryState::Dead,
            attempts: 1,
            next_attempt: None,
            last_error: None,
            blocks_key: false,
            created_at: chrono::DateTime::UNIX_EPOCH,
            updated_at: None,
        }
    }

    #[test]
    fn limit_has_a_default_and_a_maximum() {
        let limits = [0, 7, usize::MAX].map(|limit| exception_limit(&filter(limit)));
        assert_eq!(limits, [100, 7, 2_000]);
    }

    #[test]
    fn page_does_not_end_between_rows_of_one_position() {
        let page = |seqs: &[Seq]| {
            let page = exception_page(&filter(2), seqs.iter().copied().map(row).collect());
            (page.rows.len(), page.next.map(|next| next.seq))
        };
        assert_eq!(page(&[1]), (1, None));
        assert_eq!(page(&[1, 2]), (2, None));
        assert_eq!(page(&[1, 2, 3]), (2, Some(2)));
        assert_eq!(page(&[1, 2, 2, 3]), (3, Some(2)));
    }
}
