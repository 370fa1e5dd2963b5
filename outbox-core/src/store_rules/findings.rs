//! The findings of `outbox doctor` that do not depend on the database.

use crate::admin::Served;
use crate::health::{Finding, Severity, finding::finding};

/// Returns the finding of a check that could not be made. `cause` says why.
pub fn unknown_finding(check: &str, cause: &str, hint: &str) -> Finding {
    let text = format!("{}{cause}", Finding::UNKNOWN);
    finding(check, &text, Some((Severity::Warning, hint.to_owned())))
}

/// Reports the number of dead messages.
pub fn dead_finding(count: u64) -> Finding {
    let text = match count {
        1 => "1 message is dead".to_owned(),
        _ => format!("{count} messages are dead"),
    };
    let bad = (count > 0).then(|| {
        let cure = "run `outbox failures`, then retry or discard them";
        (Severity::Warning, cure.to_owned())
    });
    finding("dead", &text, bad)
}

/// Reports the number of messages that no route covered.
pub fn unrouted_finding(count: u64) -> Finding {
    let noun = if count == 1 { "message" } else { "messages" };
    let text = format!("{count} {noun} matched no destination");
    let bad = (count > 0).then(|| {
        let cure = "run `outbox status` to see their topics. Add a matching pattern to a \
             destination, or correct the topic in the code that enqueues it";
        (Severity::Warning, cure.to_owned())
    });
    finding("unrouted", &text, bad)
}

/// Reports whether `outbox protect` guards the unsent messages. That is optional, so the check passes.
pub fn protection_finding(is_protected: bool) -> Finding {
    let text = match is_protected {
        true => "the database rejects a clean-up that would delete unsent messages",
        false => {
            "a clean-up job could delete unsent messages. To have the database reject that, run \
             `outbox protect` once all relays are newer than 1.0"
        }
    };
    finding("protection", text, None)
}

/// Relays hand a destination over within seconds.
const IDLE_SECONDS_MAX: f64 = 60.0;

/// Reports a destination that no relay serves. Its messages wait, and retention keeps them.
pub fn destinations_finding(all: &[Served]) -> Finding {
    let idle = |d: &&Served| !d.paused && d.idle_seconds.is_some_and(|s| s > IDLE_SECONDS_MAX);
    let Some(one) = all.iter().find(idle) else {
        let text = format!("destinations, all served or paused: {}", all.len());
        return finding("destinations", &text, None);
    };
    let name = &one.name;
    let minutes = one.idle_seconds.unwrap_or_default() / 60.0;
    let text = format!(
        "no relay has served destination {name:?} for {minutes:.0} min: no running relay has it \
         in its configuration. Its messages are waiting, and retention cannot delete them"
    );
    let cure = format!(
        "start a relay with {name:?} in its configuration. If it has a new name there, run \
         `outbox destination rename {name} NEW`. If it is no longer needed, run `outbox \
         destination remove {name}`"
    );
    finding("destinations", &text, Some((Severity::Warning, cure)))
}
