//! Options of an address that take one of a few values.

use outbox_broker_kit::{Address, AddressError};

/// Returns the value that the option names, or the first of `known`.
pub(crate) fn one_of<T: Copy>(
    address: &Address,
    option: &str,
    known: &[(&str, T)],
) -> Result<T, AddressError> {
    let value = address.option(option).unwrap_or(known[0].0);
    let found = known.iter().find(|(name, _)| *name == value);
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        let names = names.join(", ");
        address.error(format!("{option} must be one of {names}, not {value:?}"))
    })
}
