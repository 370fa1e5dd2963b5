//! Runs the checks of `outbox doctor` from time to time, and alerts on those that fail.
//!
//! One relay does so for all. The other alerts follow from what a relay does; these cover what no
//! delivery would reveal, such as a capture trigger that is gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::AlertKind;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::alerts::{Identity, SUBJECT_PREFIX, has_same_words};
use crate::jobs::quiet::Quiet;
use crate::leadership::scope::Scope;
use crate::limits;
use crate::monitoring::telemetry;
use crate::monitoring::text::cut;
use crate::options::Checks;

pub(crate) const INTERVAL: Duration = Duration::from_secs(30);
const INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The pause is this many times a round, which bounds the load on the store.
const PAUSE_FACTOR: u32 = 50;

/// A new problem is checked again after this, because a relay repairs some by itself.
const CONFIRM_AFTER: Duration = Duration::from_secs(5);

/// Problems of one check that have alerts of their own. The others share one.
const CAUSES_MAX: usize = 20;

/// Runs the checks.
#[async_trait]
pub(crate) trait Examiner: Send + Sync {
    async fn examine(&self) -> Round;
}

/// The caller's checks have one problem for each name.
#[async_trait]
impl Examiner for Arc<dyn Checks> {
    async fn examine(&self) -> Round {
        let mut round = Round::default();
        for (name, result) in self.run().await {
            round.set_level(&name, result.level);
            if let Some((kind, text)) = result.alert {
                round.add((&name, kind, None), text, 1);
            }
        }
        round
    }
}

/// What one run of the checks has found.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The worst level of each check.
    levels: BTreeMap<String, u8>,
    problems: Vec<Problem>,
    /// The store was unavailable, so a problem that was not found may still be there.
    pub is_blind: bool,
}

#[derive(Debug)]
struct Problem {
    id: Identity,
    text: String,
    /// How much is wrong. The alert fires again when this grows.
    size: u64,
}

impl Problem {
    /// Returns whether more is wrong than `before`, or something that needs another repair.
    fn adds_to(&self, before: &Self) -> bool {
        let is_same_repair = || has_same_words(self.hint(), before.hint());
        self.size > before.size || (self.size == before.size && !is_same_repair())
    }

    fn hint(&self) -> &str {
        self.text.split_once("Hint: ").map_or("", |(_, hint)| hint)
    }
}

impl Round {
    pub(crate) fn set_level(&mut self, check: &str, level: u8) {
        let worst = self.levels.entry(check.to_owned()).or_default();
        *worst = level.max(*worst);
    }

    /// Adds a problem of a check, with the kind and the cause of its alert.
    pub(crate) fn add(
        &mut self,
        (check, kind, cause): (&str, AlertKind, Option<&str>),
        text: String,
        size: u64,
    ) {
        let others = self.problems.iter().filter(|p| p.id.check() == Some(check));
        let cause = (others.count() >= CAUSES_MAX).then_some("others").or(cause);
        let id = Identity {
            kind,
            subject: Some(format!("{SUBJECT_PREFIX}{check}")),
            cause: cause.map(Arc::from),
        };
        match self.problems.iter_mut().find(|problem| problem.id == id) {
            Some(problem) => {
                problem.size = problem.size.saturating_add(size);
                problem.text = cut(&format!("{text}. Also: {}", problem.text));
            }
            None => self.problems.push(Problem { id, text, size }),
        }
    }

    fn find(&self, id: &Identity) -> Option<&Problem> {
        self.problems.iter().find(|problem| problem.id == *id)
    }
}

pub(crate) struct Checker {
    scope: Scope,
    last: Round,
    /// A problem is alerted only when two rounds in a row find it.
    confirms: bool,
}

impl Checker {
    pub(crate) fn new(scope: &Scope) -> Self {
        Self {
            scope: scope.clone(),
            last: Round::default(),
            confirms: true,
        }
    }

    /// Checks until `stop`. The next round repeats one that is dropped then.
    pub(crate) async fn run(
        mut self,
        checks: Arc<dyn Examiner>,
        mut quiet: Quiet,
        stop: CancellationToken,
    ) {
        let rounds = async {
            let (mut must_confirm, mut is_new) = (false, false);
            loop {
                let began = Instant::now();
                let pause = if !self.scope.health.is_coordinator() {
                    self.hand_over();
                    limits::BEAT_INTERVAL_MAX
                } else if is_new || quiet.is_over(&self.scope.health) {
                    let results = checks.examine().await;
                    // What a confirming round finds first is confirmed by the next regular one,
                    // which a quiet store must then not skip.
                    is_new = self.report(results);
                    must_confirm = is_new && !must_confirm;
                    match must_confirm {
                        true => CONFIRM_AFTER,
                        false => (began.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, INTERVAL_MAX),
                    }
                } else {
                    INTERVAL
                };
                tokio::time::sleep(pause).await;
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    /// Runs the checks, and again to confirm a new problem.
    pub(crate) async fn round(&mut self, checks: &dyn Examiner) {
        if self.report(checks.examine().await) {
            tokio::time::sleep(CONFIRM_AFTER).await;
            self.report(checks.examine().await);
        }
    }

    /// Alerts on a problem at once, because this relay has finished and repairs nothing more.
    pub(crate) fn skip_confirmation(&mut self) {
        self.confirms = false;
    }

    /// Returns whether the last round has found a problem that requires an alert.
    pub(crate) fn has_problems(&self) -> bool {
        !self.last.problems.is_empty()
    }

    /// Fires what two rounds in a row require. Returns whether something was seen only once.
    fn report(&mut self, mut round: Round) -> bool {
        for name in self.last.levels.keys() {
            round.levels.entry(name.clone()).or_default();
        }
        for (name, level) in &round.levels {
            self.show(name, *level);
        }
        self.scope.alerts.resolve_where(|id| {
            let name = id
                .check()
                .filter(|_| !round.is_blind && round.find(id).is_none())?;
            let cause = id.cause.as_ref().map(|cause| format!(" ({cause})"));
            let cause = cause.unwrap_or_default();
            Some(format!(
                "check {name} no longer reports this problem{cause}"
            ))
        });
        let mut is_new = false;
        for problem in &round.problems {
            let before = self.last.find(&problem.id);
            if before.is_none() && self.confirms {
                is_new = true;
                continue;
            }
            let (kind, subject) = (problem.id.kind, problem.id.subject.as_deref());
            let alerts = self.scope.alerts.with_cause(problem.id.cause.clone());
            match before.is_some_and(|before| problem.adds_to(before)) {
                true => alerts.fire_again(kind, subject, cut(&problem.text)),
                false => alerts.fire(kind, subject, || cut(&problem.text)),
            }
        }
        self.last = round;
        is_new
    }

    /// Leaves gauges and alerts to the relay that checks from now on.
    fn hand_over(&mut self) {
        for name in std::mem::take(&mut self.last).levels.keys() {
            self.show(name, 0);
        }
        self.scope.alerts.leave_where(|id| id.check().is_some());
    }

    fn show(&self, name: &str, level: u8) {
        let gauges = &self.scope.gauges;
        gauges
            .get(telemetry::CHECK_STATE, Some(("check", name)))
            .set(level);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(findings: &[(Option<&str>, &str, u64)]) -> Round {
        let mut round = Round::default();
        for (cause, text, size) in findings {
            round.add(
                ("check", AlertKind::Stopped, *cause),
                (*text).to_owned(),
                *size,
            );
        }
        round
    }

    #[test]
    fn findings_with_one_cause_share_an_alert_that_names_them_all() {
        let round = round(&[(None, "a", 1), (Some("x"), "b", 1), (None, "c", 1)]);
        let texts: Vec<_> = round.problems.iter().map(|p| (&*p.text, p.size)).collect();
        assert_eq!(texts, [("c. Also: a", 2), ("b", 1)]);
    }

    #[test]
    fn a_problem_fires_again_if_it_grows_or_needs_another_repair() {
        let before = round(&[(None, "2 letters. Hint: redrive 2", 2)]);
        for (text, size, fires) in [
            ("3 letters. Hint: redrive 3", 3, true),
            ("1 letter. Hint: redrive 1", 1, false),
            ("2 old letters. Hint: redrive 7", 2, false),
            ("2 letters. Hint: grant select", 2, true),
        ] {
            let now = round(&[(None, text, size)]);
            assert_eq!(
                now.problems[0].adds_to(&before.problems[0]),
                fires,
                "{text}"
            );
        }
    }
}
