//! The built-in checks: the verdict of `outbox doctor`.
//!
//! They leave out the brokers, which the relay sees when it publishes, and the configuration, which
//! the relay has declared.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use outbox_core::{Admin, AlertKind, Counting, Finding, Severity};
use outbox_operations::disk;
use outbox_operations::locks::{blocked_finding, unless_blocked};
use outbox_operations::verdict::{
    Check, ObservedInbox, State, advance_landmarks, judge, observe_reading, unread,
};

use super::checks::{Examiner, Round};
use super::inboxes;
use crate::leadership::scope::Scope;
use crate::leadership::store_relay::StoreRelay;
use crate::logger;
use crate::options::{TextAdapter, Watching};

/// How long an inbox may take to respond.
const INBOX_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks whose problems have an alert of their own, which fires sooner.
const ALERTED_ELSEWHERE: [&str; 7] = [
    "status",
    "relays",
    "waiting",
    "reconciliation",
    "consumers",
    "alerts",
    "maintenance",
];

/// Returns the caller's checks, or else the built-in ones if the store has an operator's port.
pub(crate) fn checks(relay: &StoreRelay, scope: &Scope) -> Option<Arc<dyn Examiner>> {
    if let Some(checks) = &relay.checks {
        return Some(Arc::new(checks.clone()));
    }
    let retention = relay.options.maintenance.as_ref().map(|of| of.retention);
    Some(Arc::new(Doctor {
        admin: relay.store.admin_port()?,
        inboxes: inboxes::checked(relay, scope),
        keeps_landmarks: !scope.is_one_of_many,
        size_limit: retention.zip(relay.max_bytes),
        adapt_text: relay.store_options.adapt_text.clone(),
    }))
}

struct Doctor {
    admin: Arc<dyn Admin>,
    inboxes: Vec<Watching>,
    /// The retention and the most bytes. A forecast costs the most, and fails only against a limit.
    size_limit: Option<(Duration, u64)>,
    adapt_text: TextAdapter,
    /// One of many stores checks only its own inbox, which a restore takes back with its landmarks.
    keeps_landmarks: bool,
}

#[async_trait]
impl Examiner for Doctor {
    async fn examine(&self) -> Round {
        let read = async {
            (
                self.findings().await,
                self.admin.reading(Counting::Bounded).await,
            )
        };
        let (examined, reading) = match unless_blocked(&*self.admin, read).await {
            Ok((examined, reading)) => (examined, reading.map_err(|error| error.to_string())),
            Err(error) => (
                Vec::from_iter(blocked_finding(&error)),
                Err(error.to_string()),
            ),
        };
        let is_blocked = examined
            .iter()
            .any(|f| f.check == "locks" && f.severity == Severity::Error);
        let inboxes = self.inboxes.iter();
        let inboxes = join_all(inboxes.map(|inbox| inbox.consumers.observe(INBOX_TIMEOUT))).await;
        if self.keeps_landmarks && reading.is_ok() {
            self.advance_landmarks(&inboxes).await;
        }
        let mut letters = BTreeMap::<String, u64>::new();
        for failures in inboxes.iter().flat_map(|inbox| &inbox.failures) {
            *letters.entry(failures.consumer.clone()).or_default() += failures.dead_letters;
        }
        let observed = observe_reading(&*self.admin, reading, inboxes).await;
        let verdict = judge(&observed, &examined);
        // The store's outage has its own alert.
        let is_down = is_blocked || verdict.problems().any(|c| c.finding.check == "status");
        let mut round = Round::default();
        round.is_blind = is_down;
        for check in &verdict.checks {
            let (name, Finding { text, cure, .. }) = (&*check.finding.check, &check.finding);
            round.set_level(name, level(check.state));
            if let Some(kind) = kind(check, is_down) {
                let text = (self.adapt_text)(&format!("{text}. Hint: {cure}"));
                let letters = check
                    .consumer
                    .as_ref()
                    .filter(|_| name == "dead_letters")
                    .and_then(|name| letters.get(name));
                round.add(
                    (name, kind, cause(check)),
                    text,
                    letters.copied().unwrap_or(1),
                );
            }
        }
        round
    }
}

impl Doctor {
    async fn advance_landmarks(&self, observed: &[ObservedInbox]) {
        // A landmark may be in the inbox that could not be read.
        if observed
            .iter()
            .any(|inbox| inbox.error.is_some() && !inbox.is_partial)
        {
            return;
        }
        let mut consumers = BTreeMap::<_, Vec<_>>::new();
        for (watching, inbox) in self.inboxes.iter().zip(observed) {
            let Some(port) = watching.consumers.port().await else {
                continue;
            };
            for status in &inbox.standings {
                consumers
                    .entry(status.consumer.clone())
                    .or_default()
                    .push(port.clone());
            }
        }
        let advance = advance_landmarks(&*self.admin, &consumers);
        if !consumers.is_empty()
            && let Ok(Err(error)) = tokio::time::timeout(INBOX_TIMEOUT, advance).await
        {
            tracing::warn!(target: logger::CONSUMERS, %error, "cannot check for a restored inbox");
        }
    }

    async fn findings(&self) -> Vec<Finding> {
        let mut findings = self.admin.doctor().await.unwrap_or_else(|error| {
            let hint = "check the store's server and login";
            vec![unread("store", &error.to_string(), hint)]
        });
        if let Some((retention, max_bytes)) = self.size_limit {
            findings.extend(disk::size_limit(&*self.admin, retention, max_bytes).await);
        }
        findings
    }
}

/// Returns the kind of a finding's alert, if it requires one.
fn kind(check: &Check, is_down: bool) -> Option<AlertKind> {
    match (check.finding.check.as_str(), check.state) {
        (_, State::Ok) => None,
        ("consumers", State::Unknown) if !is_down => Some(AlertKind::Unapplied),
        (name, _) if ALERTED_ELSEWHERE.contains(&name) => None,
        ("dead_letters" | "restored", _) => Some(AlertKind::Unapplied),
        ("skipped", _) => Some(AlertKind::Unrouted),
        ("rollback", _) => Some(AlertKind::Losses),
        ("disk", State::Warning) | (_, State::Error) => Some(AlertKind::Stopped),
        (_, State::Unknown) if !is_down => Some(AlertKind::Stopped),
        _ => None,
    }
}

/// Returns what tells a finding from the others of its check. An error needs nothing else.
fn cause(check: &Check) -> Option<&str> {
    let named = check.consumer.as_deref().or(check.destination.as_deref());
    let table = check.finding.text.strip_prefix("capture of ");
    let table = table.and_then(|text| Some(text.split_once(": ")?.0));
    named.or(table).or(match check.state {
        State::Warning => Some("warning"),
        State::Unknown => Some("unknown"),
        _ => None,
    })
}

fn level(state: State) -> u8 {
    match state {
        State::Ok => 0,
        State::Warning => 1,
        State::Error => 3,
        _ => 2,
    }
}
