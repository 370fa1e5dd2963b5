//! What the consumer `shipping` keeps on PostgreSQL and MySQL: attempts, a blocked key and a crash.

use uuid::Uuid;

use super::ledger::Attempts;
use super::rig::{Rig, Store};

const ENVELOPE: &str = r#"{"topic":"orders","headers":{"tenant":"a"}}"#;

pub fn write(rig: &Rig, store: Store) -> Attempts {
    let digits = || Uuid::now_v7().simple().to_string();
    let (retried_lane, blocked_lane) = (digits(), digits());
    let reference = |lane: &str| format!("{}{}{lane}", digits(), digits());
    let attempts = Attempts {
        retrying: reference(&retried_lane),
        follower: reference(&retried_lane),
        dead: reference(&blocked_lane),
        blocked: reference(&blocked_lane),
    };
    // A failure is the earlier attempts, the error and the backoff.
    for (reference, failure, outcome) in [
        (&attempts.retrying, "null, 'no stock', 0", "waiting"),
        (&attempts.retrying, "1, 'no stock', 0", "waiting"),
        (&attempts.follower, "null, null, null", "waiting"),
        (&attempts.dead, "null, 'no stock', null", "dead"),
        (&attempts.blocked, "null, null, null", "waiting"),
    ] {
        let arguments = format!(
            ", '{reference}', 'orders', 0, 0, 'k', '[1]', null, null, '{ENVELOPE}', 0, {failure},
             null, 12, 1000, true"
        );
        assert_eq!(call(rig, store, "defer", &arguments), [outcome]);
    }
    // A second start without a stop is a crash.
    for _ in 0..2 {
        call(rig, store, "heartbeat", ", 'one', 'start', 0");
    }
    attempts
}

pub fn check(rig: &Rig, store: Store, attempts: &Attempts) {
    let restarts = format!("select restarts from {}", store.table("inbox_process"));
    assert_eq!(rig.sql(store, "postgres", &restarts), ["1"]);
    let due = || call(rig, store, "due", "");
    assert_eq!(due(), [attempts.retrying.as_str()]);
    // The verdicts are: waits, is final, and apply.
    for (reference, failures, verdict) in [
        (&attempts.blocked, "0", 'w'),
        (&attempts.dead, "null", 'f'),
        (&attempts.follower, "0", 'w'),
        (&attempts.retrying, "1", 'w'),
        (&attempts.retrying, "2", 'a'),
        (&attempts.follower, "0", 'a'),
    ] {
        let claim = call(
            rig,
            store,
            "claim",
            &format!(", '{reference}', {failures}, false, 0"),
        );
        assert!(claim[0].starts_with(verdict), "{reference}: {claim:?}");
    }
    assert_eq!(due(), [""; 0]);
}

fn call(rig: &Rig, store: Store, function: &str, more: &str) -> Vec<String> {
    call_as("shipping", rig, store, function, more)
}

/// Calls one of the inbox's functions in a transaction. `more` follows the consumer's name.
pub fn call_as(consumer: &str, rig: &Rig, store: Store, function: &str, more: &str) -> Vec<String> {
    let verb = if store == Store::MySql {
        "call"
    } else {
        "select * from"
    };
    let function = store.table(&format!("inbox_{function}"));
    rig.sql(
        store,
        "shop",
        &format!("begin; {verb} {function}('{consumer}'{more}); commit"),
    )
}
