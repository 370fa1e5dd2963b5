//! Judges a trace by the plan and the documented guarantees. It uses no code of the relay.
//!
//! Every bound and every exception here is one that `docs/reference/guarantees.md` or
//! `relay/tests/simulation/README.md` states.

mod alerts;
mod attempts;
mod duplicates;
mod leadership;
mod load;
mod order;
mod resources;
mod safety;
mod schedule;
mod status;
mod timing;

use std::cell::RefCell;
use std::collections::BTreeMap;

use outbox_core::{DeliveryState, RequestAction, Seq};

use crate::plan::{Millis, Plan};
use crate::spans::Spans;
use crate::trace::{Call, Fate, History, Trace};

/// A call that takes this long makes its target a slow one.
const SLOW: Millis = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    Lost,
    Invented,
    OutOfOrder,
    Duplicated,
    /// An operator's request had no effect.
    IgnoredRequest,
    /// A route was without a leader for too long, or lost it without a cause.
    Leaderless,
    StaleEpoch,
    NotDrained,
    /// A message was sent before it was due or after it had expired, or it expired early.
    Untimely,
    /// A message used an attempt or died, and the failure was not its own.
    WronglyBlamed,
    /// A bad message among good traffic did not die.
    NeverBlamed,
    /// A message's first attempt came too late.
    Delayed,
    /// The relay made calls that the broker's `Targets` do not allow.
    BrokenContract,
    TooManyRequests,
    IgnoredRetryAfter,
    TooMuchMemory,
    TooManyRecords,
    FalseStatus,
    FalseGauge,
    MissingAlert,
    FalseAlert,
}

/// The first violation of each rule.
pub type Violations = BTreeMap<Rule, String>;

/// The evidence about one route.
struct Case<'a> {
    plan: &'a Plan,
    route: usize,
    history: &'a History,
    /// The histories of all routes.
    trace: &'a Trace,
    /// By seq: the calls that contained a message.
    tries: Vec<Vec<(&'a Call, Fate)>>,
    /// By seq: the states that the store has had for a message. `None` is sent.
    states: Vec<Vec<(Millis, Option<DeliveryState>)>>,
    /// See [`History::failures`].
    failures: Spans,
    /// When the route had no working leader.
    interruptions: Spans,
    violations: &'a RefCell<Violations>,
}

pub fn judge(plan: &Plan, trace: &Trace) -> Violations {
    let violations = RefCell::default();
    for route in 0..trace.len() {
        let case = Case::new(plan, route, trace, &violations);
        safety::check(&case);
        order::check(&case);
        duplicates::check(&case);
        attempts::check(&case);
        leadership::check(&case);
        timing::check(&case);
        schedule::check(&case);
        load::check(&case);
        resources::check(&case);
        let troubles = status::troubles(&case);
        status::check(&case, &troubles);
        alerts::check(&case, &troubles);
    }
    violations.into_inner()
}

/// Returns whether only an operator's resend sends a message in this state.
fn is_final(state: Option<DeliveryState>) -> bool {
    use DeliveryState::{Dead, Discarded, Expired};
    matches!(state, None | Some(Dead | Discarded | Expired))
}

impl<'a> Case<'a> {
    fn new(
        plan: &'a Plan,
        route: usize,
        trace: &'a Trace,
        violations: &'a RefCell<Violations>,
    ) -> Self {
        let history = &trace[route];
        let mut tries = vec![Vec::new(); plan.messages.len() + 1];
        for call in &history.calls {
            for &(seq, fate) in &call.messages {
                tries[seq as usize].push((call, fate));
            }
        }
        let mut states = vec![Vec::new(); tries.len()];
        for settle in &history.settles {
            for &(seq, state, _) in &settle.records {
                states[seq as usize].push((settle.at, Some(state)));
            }
            for &seq in &settle.sent {
                states[seq as usize].push((settle.at, None));
            }
        }
        Self {
            plan,
            route,
            history,
            trace,
            tries,
            states,
            failures: history.failures.iter().copied().collect(),
            interruptions: leadership::interruptions(plan, history),
            violations,
        }
    }

    fn report(&self, rule: Rule, text: String) {
        let text = format!("route {}: {text}", self.route);
        self.violations.borrow_mut().entry(rule).or_insert(text);
    }

    fn seqs(&self) -> impl Iterator<Item = Seq> + use<> {
        1..=self.plan.messages.len() as Seq
    }

    fn tries(&self, seq: Seq) -> &[(&'a Call, Fate)] {
        &self.tries[seq as usize]
    }

    fn states(&self, seq: Seq) -> &[(Millis, Option<DeliveryState>)] {
        &self.states[seq as usize]
    }

    /// Returns when `seq` first had `state` in the store.
    fn became(&self, seq: Seq, state: DeliveryState) -> Option<Millis> {
        let first = self.states(seq).iter().find(|s| s.1 == Some(state));
        first.map(|(at, _)| *at)
    }

    fn target(&self, seq: Seq) -> usize {
        self.plan.target(self.route, seq)
    }

    /// Returns the calls in which a message for `target` had a wanted fate.
    fn calls_at(
        &self,
        target: usize,
        wanted: impl Fn(Fate) -> bool,
    ) -> impl Iterator<Item = &'a Call> {
        self.history.calls.iter().filter(move |call| {
            let mut messages = call.messages.iter();
            messages.any(|&(seq, fate)| wanted(fate) && self.target(seq) == target)
        })
    }

    fn was_requested(&self, seq: Seq, action: RequestAction, by: Millis) -> bool {
        let mut requests = self.history.requests.iter();
        requests.any(|r| r.at <= by && r.action == action && r.seq == seq)
    }

    /// Returns whether a relay's clock can have shown `time` by `at`. It can go back afterwards.
    fn may_have_seen(&self, time: Millis, at: Millis) -> bool {
        let incidents = self.plan.incidents.iter();
        let peaks = incidents.flat_map(|(since, _)| [*since, self.plan.next_heartbeat(*since)]);
        let mut times = peaks.filter(|peak| *peak < at).chain([at]);
        times.any(|at| self.plan.latest_time(at) >= time)
    }
}
