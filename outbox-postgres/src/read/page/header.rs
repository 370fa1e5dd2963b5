//! The last row of a page's statement, which describes its snapshot.

use std::sync::Arc;

use outbox_core::{Seq, StoreError};

use super::DOING;
use crate::error::corrupt;
use crate::paging::snapshot::Snapshot;
use crate::read::session::PostgresSession;
use crate::sql::{POLL, text};

/// Facts about a statement's snapshot.
#[derive(Debug)]
pub(crate) struct Header {
    /// The columns of `poll.sql`, read after the snapshot.
    pub(crate) taken: Seq,
    sequence_file: i64,
    pub(crate) snapshot: Snapshot,
    /// Read after the snapshot, so it follows every commit that the snapshot shows.
    pub(crate) insert_lsn: i64,
    pub(crate) flush_lsn: i64,
    row_security: bool,
    session_holds: bool,
    /// Where the limit ended each part of the statement. The range of new seqs is last.
    cuts: Vec<Option<Seq>>,
}

impl Header {
    /// Returns SQL for the first two words. A statement must name the message table before it, so
    /// that it locks the table and the sequence in the order of a TRUNCATE.
    pub(crate) fn sequence_sql(schema: &str) -> String {
        let poll = text(POLL, schema);
        format!(
            "(select concat_ws(' ', taken, file) from ({}) polled (taken, file))",
            poll.as_str()
        )
    }

    /// Fails if `session` must not use the statement's rows.
    pub(crate) fn read(
        words: Option<Arc<str>>,
        session: &PostgresSession,
    ) -> Result<Self, StoreError> {
        let header = Self::parse(&words.unwrap_or_default())
            .filter(|header| !header.cuts.is_empty())
            .ok_or_else(|| corrupt(DOING, "the header is malformed"))?;
        session.resets.check(
            header.taken,
            Some(header.sequence_file),
            session.sequence.taken,
        )?;
        header.check()?;
        Ok(header)
    }

    /// Returns where the limit ended the statement's first part.
    pub(crate) fn first_cut(&self) -> Option<Seq> {
        self.cuts.first().copied().flatten()
    }

    /// Returns whether the limit ended the statement's last part.
    pub(crate) fn last_is_cut(&self) -> bool {
        self.cuts.last().is_some_and(Option::is_some)
    }

    fn parse(words: &str) -> Option<Self> {
        let mut words = words.split(' ');
        Some(Self {
            taken: words.next()?.parse().ok()?,
            sequence_file: words.next()?.parse().ok()?,
            snapshot: words.next()?.parse().ok()?,
            insert_lsn: words.next()?.parse().ok()?,
            flush_lsn: words.next()?.parse().ok()?,
            row_security: words.next()? == "1",
            session_holds: words.next()? == "1",
            cuts: words
                .map(|word| match word {
                    "-" => Some(None),
                    seq => seq.parse().ok().map(Some),
                })
                .collect::<Option<_>>()?,
        })
    }

    fn check(&self) -> Result<(), StoreError> {
        if self.row_security {
            return Err(StoreError::Refused {
                problem: "row-level security hides messages from this login, so they would be lost"
                    .to_owned(),
                cure:
                    "run `alter role … bypassrls`, or remove the policies from the outbox's tables"
                        .to_owned(),
            });
        }
        if !self.session_holds {
            return Err(StoreError::Outage(
                "the server crashed or was promoted after this session opened, or another \
                 session replaced this one"
                    .into(),
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_names_its_snapshot_and_where_it_was_cut() {
        let header = Header::parse("20 9 812:815:813 4096 2048 0 1 - 17").expect("well-formed");
        assert_eq!(header.snapshot.to_string(), "812:815:813");
        assert_eq!((header.insert_lsn, header.flush_lsn), (4096, 2048));
        assert!(!header.row_security && header.session_holds);
        assert_eq!(header.cuts, [None, Some(17)]);
        assert!(header.check().is_ok());
        assert!(Header::parse("20 9 812:815: 4096").is_none());
    }

    #[test]
    fn a_page_from_before_a_crash_or_under_row_security_is_refused() {
        let crashed = Header::parse("20 9 812:812: 1 1 0 0 -").expect("well-formed");
        assert!(matches!(crashed.check(), Err(StoreError::Outage(_))));
        let hidden = Header::parse("20 9 812:812: 1 1 1 1 -").expect("well-formed");
        assert!(matches!(hidden.check(), Err(StoreError::Refused { .. })));
    }
}
