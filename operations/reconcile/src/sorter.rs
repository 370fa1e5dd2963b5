//! An external merge sort in bounded memory. It writes sorted runs to one unnamed temporary file,
//! and merges them while reading. The file disappears however the process ends.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use crate::limits::{MERGE_BYTES, RUN_ROWS};
use crate::row::Row;

/// Collects the rows to sort.
pub(crate) struct Sorter<R> {
    rows: Vec<R>,
    rows_max: usize,
    file: Option<File>,
    runs: Vec<Range<u64>>,
}

impl<R: Row> Sorter<R> {
    pub fn new() -> Self {
        Self::with_runs_of(RUN_ROWS)
    }

    /// Runs of another length, for tests.
    pub fn with_runs_of(rows_max: usize) -> Self {
        Self {
            rows: Vec::new(),
            rows_max,
            file: None,
            runs: Vec::new(),
        }
    }

    pub fn push(&mut self, row: R) -> io::Result<()> {
        self.rows.push(row);
        match self.rows.len() >= self.rows_max {
            true => self.spill(),
            false => Ok(()),
        }
    }

    /// Writes what is in memory to the disk, as one more run.
    fn spill(&mut self) -> io::Result<()> {
        self.rows.sort_unstable();
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile()?),
        };
        let start = self.runs.last().map_or(0, |run| run.end);
        let mut writer = io::BufWriter::with_capacity(1 << 18, file);
        let mut bytes = Vec::with_capacity(R::BYTES);
        for row in &self.rows {
            bytes.clear();
            row.write(&mut bytes);
            writer.write_all(&bytes)?;
        }
        writer.flush()?;
        let end = start + (self.rows.len() * R::BYTES) as u64;
        self.runs.push(start..end);
        self.rows.clear();
        Ok(())
    }

    /// Returns all rows in order.
    pub fn sorted(mut self) -> io::Result<Sorted<R>> {
        self.rows.sort_unstable();
        let mut sorted = Sorted {
            file: self.file.map(Arc::new),
            runs: Vec::new(),
            heap: BinaryHeap::new(),
        };
        let rows = (MERGE_BYTES / R::BYTES / self.runs.len().max(1)).max(1);
        for left in self.runs {
            sorted.runs.push(Run {
                rows: Vec::new().into_iter(),
                left,
                bytes: rows * R::BYTES,
            });
        }
        // The last run stays in memory.
        sorted.runs.push(Run {
            rows: self.rows.into_iter(),
            left: 0..0,
            bytes: 0,
        });
        for run in 0..sorted.runs.len() {
            sorted.advance(run)?;
        }
        Ok(sorted)
    }
}

/// Yields the rows in order. A clone continues from the same row.
#[derive(Clone)]
pub(crate) struct Sorted<R> {
    file: Option<Arc<File>>,
    runs: Vec<Run<R>>,
    /// The next row of each run.
    heap: BinaryHeap<Reverse<(R, usize)>>,
}

#[derive(Clone)]
struct Run<R> {
    rows: std::vec::IntoIter<R>,
    /// The part of the file that is still unread.
    left: Range<u64>,
    /// The size of each read.
    bytes: usize,
}

impl<R: Row> Sorted<R> {
    /// Returns the next row without consuming it.
    pub fn peek(&self) -> Option<&R> {
        self.heap.peek().map(|Reverse((row, _))| row)
    }

    /// The next row.
    pub fn next(&mut self) -> io::Result<Option<R>> {
        let Some(Reverse((row, run))) = self.heap.pop() else {
            return Ok(None);
        };
        self.advance(run)?;
        Ok(Some(row))
    }

    /// Puts the next row of `run` on the heap, if there is one.
    fn advance(&mut self, run: usize) -> io::Result<()> {
        let at = &mut self.runs[run];
        let mut next = at.rows.next();
        if next.is_none()
            && !at.left.is_empty()
            && let Some(file) = &self.file
        {
            let length = (at.bytes as u64).min(at.left.end - at.left.start);
            let mut bytes = vec![0; length as usize];
            file.read_exact_at(&mut bytes, at.left.start)?;
            at.left.start += length;
            let mut rest = &bytes[..];
            let rows = std::iter::from_fn(|| (!rest.is_empty()).then(|| R::read(&mut rest)));
            at.rows = rows.collect::<Vec<_>>().into_iter();
            next = at.rows.next();
        }
        self.heap.extend(next.map(|row| Reverse((row, run))));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;
    use crate::row::SightingRow;

    proptest! {
        #[test]
        fn whatever_goes_in_comes_out_in_order(
            rows in prop::collection::vec((0_u8..40, prop::option::of(0_i64..9), any::<bool>()), 0..200),
            run in 1_usize..50,
        ) {
            let mut rows: Vec<_> = rows
                .into_iter()
                .map(|(id, arrived_at, dead)| SightingRow { id: Uuid::from_u128(id.into()), arrived_at, dead, may_be_foreign: !dead })
                .collect();
            let mut sorter = Sorter::with_runs_of(run);
            for row in &rows {
                sorter.push(*row).expect("written");
            }
            let mut sorted = sorter.sorted().expect("sorted");
            let mut out = Vec::new();
            while let Some(row) = sorted.next().expect("read") {
                out.push(row);
            }
            rows.sort_unstable();
            prop_assert_eq!(out, rows);
        }
    }
}
