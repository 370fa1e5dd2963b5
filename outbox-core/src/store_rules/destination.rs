//! Destination names, and the conditions for changing an existing destination.

use uuid::Uuid;

use crate::message::{StoreError, another_log, limits, two_logs};

/// Validates a name that a destination is about to get.
pub(super) fn check_name(name: &str) -> Result<(), StoreError> {
    let (bytes, limit) = (name.len(), limits::NAME_BYTES_MAX);
    if bytes == 0 || bytes > limit {
        return Err(StoreError::Refused {
            problem: format!(
                "destination name {name:?} is {bytes} bytes long, but must be 1 to {limit}"
            ),
            cure: "choose another name".to_owned(),
        });
    }
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_' || b == b'-';
    match name.bytes().position(|b| !allowed(b)) {
        None => Ok(()),
        Some(at) => Err(StoreError::Refused {
            problem: format!("destination name {name:?} has an invalid character at byte {at}"),
            cure: "use a-z 0-9 _ - only".to_owned(),
        }),
    }
}

/// Rejects `name` if it is a former name of the destination `renamed_to`.
pub(super) fn check_not_former(name: &str, renamed_to: Option<&str>) -> Result<(), StoreError> {
    let Some(now) = renamed_to else { return Ok(()) };
    Err(StoreError::Refused {
        problem: format!("destination {name:?} was renamed to {now:?}"),
        cure: format!(
            "use {now:?} in the relay's configuration. For a new destination, choose an unused \
             name"
        ),
    })
}

/// Checks that `name` is among the `existing` destinations.
///
/// # Errors
/// [`StoreError::NotFound`], which lists the existing names.
pub fn check_exists(name: &str, existing: &[String]) -> Result<(), StoreError> {
    if existing.iter().any(|one| one == name) {
        return Ok(());
    }
    let hint = match existing {
        [] => "; no destinations have been declared".to_owned(),
        names => format!("; existing destinations: {}", names.join(", ")),
    };
    Err(StoreError::NotFound {
        what: "destination",
        name: name.to_owned(),
        hint,
    })
}

/// Checks the names of a rename. The store then calls [`check_not_led`] under its lock.
///
/// `renamed_to` is the destination that was formerly called `new`. A destination may take back
/// its own former name. `old` is not validated, so a stored name that is invalid can be replaced.
///
/// # Errors
/// [`StoreError::NotFound`] if `old` does not exist. [`StoreError::Refused`] if `new` is invalid,
/// taken, or a former name of another destination.
pub fn check_rename(
    old: &str,
    new: &str,
    existing: &[String],
    renamed_to: Option<&str>,
) -> Result<(), StoreError> {
    check_name(new)?;
    check_exists(old, existing)?;
    if existing.iter().any(|one| one == new) {
        return Err(StoreError::Refused {
            problem: format!("destination {new:?} already exists"),
            cure: format!("if it was created by mistake, run `outbox destination remove {new}`"),
        });
    }
    check_not_former(new, renamed_to.filter(|&now| now != old))
}

/// Checks that a destination may be removed or renamed. `leader` is the live relay that leads it.
///
/// # Errors
/// [`StoreError::Refused`] if there is one, because that relay would declare it again.
pub fn check_not_led(name: &str, leader: Option<&str>) -> Result<(), StoreError> {
    let Some(relay) = leader else { return Ok(()) };
    Err(StoreError::Refused {
        problem: format!("relay {relay:?} leads destination {name:?}"),
        cure: format!(
            "remove {name:?} from every relay's configuration, restart the relays, and try again"
        ),
    })
}

/// Decides [`Admin::note_log`](crate::Admin::note_log). Returns whether the store must record
/// `log`.
///
/// `recorded` is the broker log that the destination was last delivered to. `same_address` is
/// whether it was recorded under the currently declared address. `leader` is the live relay that
/// leads the destination.
///
/// # Errors
/// [`StoreError::Refused`] if `log` differs from `recorded`, and either the address is the same
/// or there is a leader.
pub fn check_log(
    name: &str,
    log: Uuid,
    recorded: Option<Uuid>,
    same_address: bool,
    leader: Option<&str>,
) -> Result<bool, StoreError> {
    match (recorded, leader) {
        (Some(recorded), _) if recorded == log => Ok(!same_address),
        (Some(recorded), _) if same_address => Err(another_log(name, recorded, log)),
        (Some(_), Some(leader)) => Err(two_logs(name, leader)),
        _ => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text<T: std::fmt::Debug>(result: Result<T, StoreError>) -> String {
        result.expect_err("rejected").to_string()
    }

    #[test]
    fn name_errors_state_the_length_or_the_position() {
        assert!(check_name("a-z_09").is_ok() && check_name(&"d".repeat(63)).is_ok());
        assert!(text(check_name("")).contains("0 bytes long"));
        assert!(text(check_name(&"d".repeat(64))).contains("64 bytes long"));
        assert!(text(check_name("my.Shop")).contains("at byte 2"));
    }

    #[test]
    fn unknown_destination_error_lists_the_existing_ones() {
        let existing = ["a".to_owned(), "b".to_owned()];
        assert!(check_exists("b", &existing).is_ok());
        assert!(text(check_exists("c", &existing)).ends_with("existing destinations: a, b"));
        assert!(text(check_exists("c", &[])).ends_with("no destinations have been declared"));
    }

    #[test]
    fn rename_needs_a_free_name_or_its_own_former_one() {
        let existing = ["a".to_owned(), "b".to_owned()];
        let rename = |old, new, renamed_to| check_rename(old, new, &existing, renamed_to);
        assert!(rename("a", "c", None).is_ok() && rename("a", "c", Some("a")).is_ok());
        assert!(text(rename("a", "c", Some("b"))).contains("renamed to \"b\""));
        assert!(text(rename("a", "b", None)).contains("already"));
        assert!(text(rename("a", "a", None)).contains("already"));
        assert!(text(rename("x", "b", None)).contains("does not exist"));
    }

    #[test]
    fn invalid_stored_name_can_be_renamed() {
        assert!(check_rename("My Shop", "shop", &["My Shop".to_owned()], None).is_ok());
    }

    #[test]
    fn led_destination_error_names_the_relay() {
        assert!(check_not_led("d", None).is_ok());
        assert!(text(check_not_led("d", Some("r1"))).contains("relay \"r1\""));
    }

    #[test]
    fn log_changes_only_with_a_new_address_and_no_leader() {
        let (one, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let check = |recorded, same, leader| check_log("d", one, recorded, same, leader);
        assert!(check(None, true, Some("r1")).expect("first log"));
        assert!(!check(Some(one), true, Some("r1")).expect("same log"));
        assert!(check(Some(one), false, Some("r1")).expect("moved log"));
        assert!(check(Some(other), false, None).expect("new address"));
        assert!(text(check(Some(other), true, None)).contains("same address"));
        assert!(text(check(Some(other), false, Some("r1"))).contains("\"r1\""));
    }
}
