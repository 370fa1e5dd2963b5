//! Ranges of seqs in the text format of `int8multirange`.

use outbox_core::Seq;

/// Parses an `int8multirange`, such as `{[1,6),[7,8)}`, into inclusive ranges.
pub(crate) fn read_ranges(text: &str) -> Option<Vec<(Seq, Seq)>> {
    let inner = text.strip_prefix('{')?.strip_suffix('}')?;
    let ranges = inner.split_terminator(')').map(|range| {
        let (lo, end) = range
            .trim_start_matches(',')
            .strip_prefix('[')?
            .split_once(',')?;
        Some((lo.parse().ok()?, end.parse::<Seq>().ok()? - 1))
    });
    ranges.collect()
}

/// Formats inclusive ranges as an `int8multirange`.
pub(crate) fn write_ranges(ranges: &[(Seq, Seq)]) -> String {
    let ranges: Vec<String> = ranges
        .iter()
        .map(|(lo, hi)| format!("[{lo},{hi}]"))
        .collect();
    format!("{{{}}}", ranges.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_the_server_writes_them() {
        assert_eq!(read_ranges("{}"), Some(Vec::new()));
        assert_eq!(read_ranges("{[1,6),[7,8)}"), Some(vec![(1, 5), (7, 7)]));
        assert_eq!(read_ranges("{(,5)}"), None);
        assert_eq!(write_ranges(&[(1, 5), (7, 7)]), "{[1,5],[7,7]}");
        assert_eq!(write_ranges(&[]), "{}");
    }
}
