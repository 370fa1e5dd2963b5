//! Import positions.

use crate::message::StoreError;

/// Converts an import position to the SQL `bigint` that a store keeps.
///
/// # Errors
/// [`StoreError::Refused`] if it does not fit.
pub fn import_position(position: u64) -> Result<i64, StoreError> {
    i64::try_from(position).map_err(|_| StoreError::Refused {
        problem: format!("position {position} exceeds the limit of {}", i64::MAX),
        cure: "split the file".to_owned(),
    })
}

/// Returns the error for an import that starts at `from` while `source` is at `found`.
pub fn import_conflict(source: &str, from: u64, found: u64) -> StoreError {
    StoreError::Refused {
        problem: format!("{source:?} was imported up to position {found}, not {from}"),
        cure: "wait for the other import of this source to finish, then run this one again. It \
             resumes from that position"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_must_fit_a_bigint() {
        let last = i64::MAX.unsigned_abs();
        assert_eq!(import_position(last).expect("fits"), i64::MAX);
        assert!(import_position(last + 1).is_err());
    }

    #[test]
    fn conflict_states_both_positions() {
        let text = import_conflict("a.jsonl", 5, 10).to_string();
        assert!(text.contains("up to position 10, not 5"), "{text}");
    }
}
