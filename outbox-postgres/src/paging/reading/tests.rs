//! The bounds of a page, and the statements that it costs. The simulation checks its rows.

use super::*;

const OLDER: &str = "10:20:10";
/// Transaction 10 has committed.
const NEWER: &str = "20:20:";
const CURSOR: Seq = 5_000_000;
const ROW_BYTES: usize = 10;

/// A message table with nothing above the cursor.
#[derive(Default)]
struct Table {
    /// The rows of transaction 10.
    late: Vec<Seq>,
    /// The range of each statement for late rows.
    statements: Vec<(Seq, Seq)>,
}

impl MessageTable for Table {
    async fn read_range(&mut self, wanted: &RangeQuery<'_>) -> Result<RangeResult, StoreError> {
        Ok(RangeResult {
            snapshot: NEWER.parse().expect("a snapshot"),
            insert_lsn: 0,
            flush_lsn: 0,
            looked_up: None,
            messages: Vec::new(),
            missing: Vec::new(),
            last: wanted.after,
            cut: false,
            foreign: BTreeMap::new(),
        })
    }

    async fn late(&mut self, wanted: &LateQuery<'_>) -> Result<LateResult, StoreError> {
        self.statements.push((wanted.lo, wanted.hi));
        let mut seqs = self.late.clone();
        seqs.retain(|seq| (wanted.lo..=wanted.hi).contains(seq));
        let fitting = wanted.limit.rows.min(wanted.limit.bytes / ROW_BYTES).max(1);
        let row = |&seq| LateRow {
            seq,
            topic: "t".into(),
            message: Some(Pending {
                payload: vec![0; ROW_BYTES].into(),
                ..message(seq)
            }),
        };
        Ok(LateResult {
            rows: seqs.iter().take(fitting).map(row).collect(),
            cut: (seqs.len() > fitting).then(|| seqs[fitting - 1]),
        })
    }
}

struct Reader {
    reading: Reading,
    table: Table,
    limit: PageLimit,
}

impl Reader {
    fn new(gaps: &[(Seq, Seq)], late: &[Seq]) -> Self {
        let stored = Stored {
            cursor: CURSOR,
            snapshot: OLDER.parse().ok(),
            late_scan: None,
            gaps: gaps.to_vec(),
        };
        Self {
            reading: Reading::load(stored),
            table: Table {
                late: late.to_vec(),
                ..Table::default()
            },
            limit: PageLimit::default(),
        }
    }

    /// Reads a page, which must begin right after the previous one.
    async fn page(&mut self, last_taken: Seq, now: Duration) -> PageRows {
        let (before, range) = (self.reading.position(), (0, last_taken, last_taken));
        let part = self.reading.page(&mut self.table, range, self.limit, now);
        let part = part.await.expect("a page");
        assert_eq!(
            (part.from, part.through),
            (before + 1, self.reading.position())
        );
        part
    }

    async fn late(&mut self) -> Vec<Seq> {
        let part = self.page(CURSOR, Duration::ZERO).await;
        part.late.iter().map(|row| row.seq).collect()
    }
}

#[tokio::test]
async fn missing_tail_becomes_a_gap_only_when_it_is_old() {
    let mut reader = Reader::new(&[], &[]);
    for (now, through) in [
        (Duration::ZERO, CURSOR),
        (TAIL_AGE_MAX / 2, CURSOR),
        (TAIL_AGE_MAX, CURSOR + 3),
    ] {
        assert!(reader.reading.wants_a_page(CURSOR + 3, now));
        assert_eq!(reader.page(CURSOR + 3, now).await.through, through);
    }
    assert_eq!(
        reader.reading.settle(CURSOR + 3, &[]).gaps,
        [(CURSOR + 1, CURSOR + 3)]
    );
}

#[tokio::test]
async fn near_gaps_share_a_statement_and_a_long_gap_takes_several() {
    let (near, far) = (100 + NEAR_SEQS, 101 + 2 * NEAR_SEQS);
    let end = far + LATE_SCAN_SEQS;
    let mut reader = Reader::new(&[(90, 100), (near, near), (far, end)], &[]);
    let expected = [(90, near), (far, end - 1), (end, end)];
    reader.late().await;
    assert_eq!(reader.table.statements, expected);
    reader.late().await;
    assert_eq!(
        reader.table.statements, expected,
        "no transaction has ended"
    );
}

#[tokio::test]
async fn late_rows_keep_to_the_limits_of_a_page() {
    for (rows, bytes, seqs) in [
        (2, 1_000, [1, 2, 3]),
        (2, 1_000, [1, 2, 90_000]),
        (9, 2 * ROW_BYTES, [1, 2, 90_000]),
        (9, 2 * ROW_BYTES + 1, [1, 2, 3]),
    ] {
        let mut reader = Reader::new(&[(1, 3), (90_000, 90_000)], &seqs);
        reader.limit = PageLimit { rows, bytes };
        assert_eq!(reader.late().await, seqs[..2], "{:?}", reader.limit);
        assert_eq!(reader.late().await, seqs[2..]);
    }
}

#[tokio::test]
async fn late_row_counts_as_a_gap_until_it_is_settled() {
    let mut reader = Reader::new(&[(1, 3)], &[1, 2, 3]);
    assert!(reader.reading.has_gaps());
    let late = reader.late().await;
    assert!(reader.reading.has_gaps());
    assert_eq!(reader.reading.settle(CURSOR, &[]).gaps, [(1, 3)]);
    assert_eq!(reader.reading.settle(CURSOR, &late).gaps, []);
    assert!(!reader.reading.has_gaps());
}

#[tokio::test]
async fn locks_are_read_only_for_old_gaps_whose_late_rows_are_all_read() {
    let (mut reader, old) = (Reader::new(&[(1, 9)], &[1, 2]), Duration::from_secs(1));
    reader.limit.rows = 1;
    assert!(!reader.reading.wants_locks(Duration::ZERO));
    reader.late().await;
    assert!(!reader.reading.wants_locks(old));
    reader.late().await;
    assert!(reader.reading.wants_locks(old));
}

#[tokio::test]
async fn next_session_repeats_no_settled_row_of_joined_gaps() {
    let firsts = (1..=2 * GAPS_STORED_MAX as Seq).map(|n| n * 10);
    let gaps: Vec<_> = firsts.map(|lo| (lo, lo + 2)).collect();
    let mut reader = Reader::new(&gaps, &[11, 21]);
    reader.limit.rows = 1;
    let late = reader.late().await;
    let stored = reader.reading.settle(CURSOR, &late);
    assert_eq!(stored.gaps.len(), GAPS_STORED_MAX);
    reader.reading = Reading::load(stored);
    assert_eq!(reader.late().await, [21]);
}

#[tokio::test]
async fn page_closes_a_gap_once_every_transaction_below_its_fence_has_ended() {
    for (fence, stays_open) in [(20, false), (21, true)] {
        let mut reader = Reader::new(&[(1, 3)], &[]);
        reader.reading.settled(fence);
        reader.late().await;
        assert_eq!(reader.reading.has_gaps(), stays_open, "fence {fence}");
    }
}
