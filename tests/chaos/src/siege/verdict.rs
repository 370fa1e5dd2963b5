//! What must hold, and what did.

use std::fmt::Write;
use std::time::Duration;

use serde::Serialize;

use super::attackers::Attacks;
use super::honest::{Ledger, Measured, Service};
use super::limits::{LATENCY_MAX, LOGIN_MAX, MEMORY_MIB_MAX, RATE_KEPT_MIN};

/// Everything that was seen.
#[derive(Debug)]
pub struct Outcome {
    /// Honest users without the siege.
    pub peace: Measured,
    /// With only the attackers that have no permissions.
    pub among_strangers: Measured,
    /// With all attackers.
    pub besieged: Measured,
    /// Most memory of the broker, in MiB; `None` when it had ended.
    pub memory: Option<u64>,
    /// How the broker ended, which it should not have.
    pub ended: Option<String>,
    /// The log, compared with what was acknowledged.
    pub ledger: Ledger,
    /// What the attackers did.
    pub attacks: Vec<Attacks>,
}

/// What is printed.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// Whether everything that is judged held.
    pub kept: bool,
    /// One for each criterion.
    pub lines: Vec<Line>,
    /// The log, compared with what was acknowledged.
    pub ledger: Ledger,
    /// What the attackers did.
    pub attacks: Vec<Attacks>,
}

/// One thing that must hold.
#[derive(Clone, Debug, Serialize)]
pub struct Line {
    /// What was measured, with its unit.
    pub what: &'static str,
    /// The baseline, if one applies.
    pub peace: Option<f64>,
    /// In the siege; `None` when it could not be seen.
    pub siege: Option<f64>,
    /// What must hold of it.
    pub must: String,
    /// Whether it does; `None` when it is only reported.
    pub kept: Option<bool>,
}

impl Verdict {
    /// Judges the outcome. With `lenient`, rates and latencies fail only if users got no service at
    /// all.
    pub fn of(outcome: &Outcome, lenient: bool) -> Self {
        let (peace, siege) = (&outcome.peace, &outcome.besieged);
        let served = |what, then: &Measured, of: fn(&Measured) -> Service| {
            let (before, now) = (of(peace).rate, of(then).rate);
            let least = if lenient { 0.0 } else { RATE_KEPT_MIN };
            Line {
                what,
                peace: Some(before),
                siege: Some(now),
                must: match lenient {
                    true => "> 0".to_owned(),
                    false => format!(">= {RATE_KEPT_MIN} x"),
                },
                kept: Some(now > 0.0 && now >= before * least),
            }
        };
        let late = |what, of: fn(&Measured) -> Service, most| {
            let (before, now) = (of(peace), of(siege));
            Line {
                what,
                peace: Some(millis(before.p99)),
                siege: Some(millis(now.p99)),
                must: format!("<= {}", millis(most)),
                kept: (!lenient).then_some(now.rate > 0.0 && now.p99 <= most),
            }
        };
        let none = |what, found: u64| Line {
            what,
            peace: None,
            siege: Some(found as f64),
            must: "0".to_owned(),
            kept: Some(found == 0),
        };
        let ledger = &outcome.ledger;
        let lines = vec![
            served("calls/s, among strangers", &outcome.among_strangers, |m| {
                m.called
            }),
            served("records written/s", siege, |m| m.written),
            served("records read/s", siege, |m| m.read),
            late("ms until written, p99", |m| m.written, LATENCY_MAX),
            late("ms until read, p99", |m| m.read, LATENCY_MAX),
            late("ms until logged in, p99", |m| m.logged_in, LOGIN_MAX),
            Line {
                what: "memory of the broker, MiB",
                peace: None,
                siege: outcome.memory.map(|mib| mib as f64),
                must: format!("<= {MEMORY_MIB_MAX}"),
                kept: outcome.memory.map(|mib| mib <= MEMORY_MIB_MAX),
            },
            none("ends of the broker", u64::from(outcome.ended.is_some())),
            none("acknowledged and lost", ledger.lost),
            none("doubled", ledger.doubled),
            none("changed", ledger.changed),
            none("out of order", ledger.disordered),
            none("refused", ledger.refused),
        ];
        Self {
            kept: lines.iter().all(|line| line.kept != Some(false)),
            lines,
            ledger: ledger.clone(),
            attacks: outcome.attacks.clone(),
        }
    }

    /// Renders the verdict as a table.
    pub fn table(&self) -> String {
        let mut text = format!(
            "{:<28}{:>12}{:>12}{:>12}  verdict\n",
            "honest users", "peace", "siege", "must be"
        );
        let number = |value: Option<f64>| value.map_or("-".to_owned(), |n| format!("{n:.0}"));
        // Writing to a String cannot fail.
        for line in &self.lines {
            let said = match line.kept {
                Some(true) => "kept",
                Some(false) => "BROKEN",
                None => "not judged",
            };
            let (peace, siege) = (number(line.peace), number(line.siege));
            let _ = writeln!(
                text,
                "{:<28}{peace:>12}{siege:>12}{:>12}  {said}",
                line.what, line.must
            );
        }
        let _ = writeln!(text, "\n{} records acknowledged", self.ledger.acknowledged);
        if let Some(refusal) = &self.ledger.refusal {
            let _ = writeln!(text, "the first refusal: {refusal}");
        }
        let attacks = self.attacks.iter();
        let attacks = attacks.map(|one| format!("{} {}", one.attacker, one.attacks));
        let _ = writeln!(text, "attacks: {}", attacks.collect::<Vec<_>>().join(", "));
        text
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(rate: f64, p99: Duration) -> Outcome {
        let measured = |rate, p99| {
            let service = Service { rate, p99 };
            Measured {
                written: service,
                read: service,
                called: service,
                logged_in: service,
            }
        };
        Outcome {
            peace: measured(1_000.0, Duration::from_millis(2)),
            among_strangers: measured(500.0, p99),
            besieged: measured(rate, p99),
            memory: Some(100),
            ended: None,
            ledger: Ledger::default(),
            attacks: Vec::new(),
        }
    }

    #[test]
    fn slow_service_is_judged_unless_the_machine_may_be_slow_and_a_loss_always() {
        let fast = Duration::from_millis(100);
        let kept = |outcome: &Outcome| [false, true].map(|l| Verdict::of(outcome, l).kept);
        assert_eq!(kept(&outcome(500.0, fast)), [true, true]);
        assert_eq!(kept(&outcome(499.0, fast)), [false, true]);
        assert_eq!(kept(&outcome(500.0, 2 * fast)), [false, true]);
        assert_eq!(kept(&outcome(0.0, fast)), [false, false]);
        let mut slowed = outcome(500.0, fast);
        slowed.among_strangers.called.rate = 499.0;
        assert_eq!(kept(&slowed), [false, true]);
        let mut lost = outcome(500.0, fast);
        lost.ledger.lost = 1;
        assert_eq!(kept(&lost), [false, false]);
        let mut fat = outcome(500.0, fast);
        fat.memory = Some(MEMORY_MIB_MAX + 1);
        assert_eq!(kept(&fat), [false, false]);
    }
}
