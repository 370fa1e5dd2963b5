//! Where a random test starts, and over how many kills, seeds or messages it repeats its check.

/// Set by the suites that keep such tests short. Another suite repeats them in full.
pub const SHORT_VARIABLE: &str = "OUTBOX_TEST_SHORT";

/// Returns `short` in those suites, and `full` in any other run.
pub fn depth<T>(short: T, full: T) -> T {
    match std::env::var_os(SHORT_VARIABLE) {
        Some(_) => short,
        None => full,
    }
}

/// Replaces the fixed seed of random tests.
pub const SEED_VARIABLE: &str = "OUTBOX_TEST_SEED";

/// Returns the seed in [`SEED_VARIABLE`], or 0.
///
/// # Panics
/// When the variable is not a number.
pub fn seed() -> u64 {
    std::env::var(SEED_VARIABLE).map_or(0, |text| text.parse().expect("the seed is a number"))
}
