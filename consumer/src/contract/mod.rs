//! The runtime for an inbox whose database counts attempts. `README.md` has its rules.
//!
//! - `access`: the check before a subscription.
//! - `queue`: fetches from the queue in the database.
//! - `listener`, `traffic`: the notifications that cause a fetch, and the pause without them.
//! - `worker`: takes jobs from the scheduler, and acts on the result of each attempt.
//! - `delivery`, `completer`: an attempt without a transaction, and the calls that those share.
//! - `attempt`: an attempt in one transaction.
//! - `claim`, `verdict`: what precedes a handler, and what the claim returns.

pub(crate) mod access;
mod attempt;
mod claim;
pub(crate) mod completer;
mod delivery;
pub(crate) mod listener;
pub(crate) mod queue;
mod traffic;
mod verdict;
pub(crate) mod worker;

/// Returns one of the tables that the runtimes of all languages share.
#[cfg(test)]
fn policy_vectors(table: &str) -> Vec<serde_json::Value> {
    let path = "/../clients/conformance/vectors/policy.json";
    let text = std::fs::read(env!("CARGO_MANIFEST_DIR").to_owned() + path).expect("read");
    let all: serde_json::Value = serde_json::from_slice(&text).expect("JSON");
    all[table].as_array().expect("a table").clone()
}
