//! Estimates disk use from samples, for stores whose messages share one table, and names what holds
//! retention back.

use crate::admin::{DiskSlice, DiskUse};

/// Slices of an estimate. A size limit deletes at most one slice too many.
const SLICES: i64 = 32;

/// Returns the first row number of each slice, for a table whose rows are numbered `first` to
/// `last`.
pub fn slice_starts(first: i64, last: i64) -> Vec<i64> {
    let width = (last - first) / SLICES + 1;
    let starts = (0..SLICES).map(|slice| first + slice * width);
    starts.take_while(|start| *start <= last).collect()
}

/// Estimates the slice from `start` to before `end`. `sample` holds its first rows, each with its
/// number, bytes and age in seconds, and `is_all` is whether it has no others. `newest` is the age
/// of its last row.
pub fn sampled_slice(
    (start, end): (i64, i64),
    sample: &[(i64, u64, f64)],
    is_all: bool,
    newest: f64,
) -> Option<DiskSlice> {
    let ((first, _, oldest), (last, ..)) = (sample.first()?, sample.last()?);
    let bytes: u64 = sample.iter().map(|row| row.1).sum();
    let scale = match is_all {
        true => 1.0,
        false => (end - start.max(*first)) as f64 / (last - first + 1) as f64,
    };
    let bytes = (bytes as f64 * scale) as u64;
    Some(DiskSlice::new(bytes, *oldest, newest))
}

/// Returns the disk use of `slices`.
pub fn disk_use(slices: Vec<DiskSlice>) -> DiskUse {
    DiskUse {
        slices,
        ..DiskUse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_cover_every_row_once() {
        assert_eq!(slice_starts(7, 9), [7, 8, 9]);
        let starts = slice_starts(1, 3_200);
        assert_eq!((starts.len(), starts[1], starts[31]), (32, 101, 3_101));
    }

    #[test]
    fn a_sample_is_scaled_by_its_density() {
        let bytes = |sample: &[_], is_all| {
            sampled_slice((1, 101), sample, is_all, 0.0).map(|slice| slice.bytes)
        };
        assert_eq!(bytes(&[(1, 10, 9.0), (2, 30, 8.0)], false), Some(2_000));
        assert_eq!(bytes(&[(1, 10, 9.0), (50, 30, 8.0)], false), Some(80));
        assert_eq!(bytes(&[(51, 10, 9.0), (52, 30, 8.0)], false), Some(1_000));
        assert_eq!(bytes(&[(1, 10, 9.0), (2, 30, 8.0)], true), Some(40));
        assert_eq!(bytes(&[], true), None);
    }
}
