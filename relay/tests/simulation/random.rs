//! Draws a plan from a seed.

use outbox_core::{OnDead, Order, RequestAction};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::plan::{
    Condition, Division, HEALED, Incident, Millis, Nature, Plan, Planned, REPAIRED, Route, Spell,
};

/// Keys from this number on belong to one message each.
const UNIQUE_KEYS: usize = 1_000;

pub fn plan(seed: u64) -> Plan {
    let rng = &mut StdRng::seed_from_u64(seed);
    let routes = (0..pick(rng, &[1, 1, 2, 3])).map(|n| route(rng, n));
    let mut plan = Plan {
        seed,
        routes: routes.collect(),
        relays: pick(rng, &[1, 1, 2, 3]),
        page_rows: pick(rng, &[7, 64, 8_192]),
        targets: rng.random_range(1..=4),
        messages: Vec::new(),
        spells: Vec::new(),
        incidents: Vec::new(),
        has_good_traffic: rng.random_bool(0.6),
    };
    plan.messages = messages(rng, &plan);
    plan.spells = (0..rng.random_range(0..5))
        .map(|_| spell(rng, &plan))
        .collect();
    plan.spells
        .sort_by_key(|s| s.condition != Condition::Unreachable);
    // An incident suspends the time bounds for a while, so half of the plans have none.
    plan.incidents = (0..pick(rng, &[0, 0, 0, 1, 3, 8]))
        .map(|_| (rng.random_range(0..HEALED - 8_000), incident(rng, &plan)))
        .collect();
    plan
}

pub fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

fn route(rng: &mut StdRng, number: usize) -> Route {
    use Division::{ByKey, ByTopic, One};
    let division = pick(rng, &[One, ByTopic, ByTopic, ByKey, ByKey]);
    Route {
        division,
        is_independent: division != One && rng.random_bool(0.6),
        fences: rng.random(),
        order: pick(rng, &[Order::Key, Order::Key, Order::None]),
        on_dead: pick(rng, &[OnDead::BlockKey, OnDead::Skip]),
        is_narrow: number == 2 && division != ByKey,
    }
}

fn messages(rng: &mut StdRng, plan: &Plan) -> Vec<Planned> {
    let keys = pick(rng, &[3, 20, UNIQUE_KEYS]);
    let bad_share = pick(rng, &[0.0, 0.0, 0.02, 0.1, 0.5]);
    let mut messages = Vec::new();
    for _ in 0..rng.random_range(1..40) {
        let at = rng.random_range(0..HEALED);
        for _ in 0..pick(rng, &[1, 1, 1, 1, 2, 5, 30]) {
            let (topic, key) = (rng.random_range(0..plan.targets), rng.random_range(0..keys));
            messages.push(vary(rng, Planned::good(at, topic, key), bad_share));
        }
    }
    for at in (HEALED..REPAIRED).step_by(2_000) {
        for target in (0..plan.targets).filter(|_| plan.has_good_traffic) {
            let key = (UNIQUE_KEYS + messages.len()) * plan.targets + target;
            messages.push(Planned::good(at, target, key));
        }
    }
    messages.sort_by_key(|m| m.begins);
    // The store finds the gap of a rollback only when a later message commits.
    messages.last_mut().expect("at least one").commits = true;
    messages
}

fn vary(rng: &mut StdRng, mut message: Planned, bad_share: f64) -> Planned {
    use Nature::{Bad, Invalid, Poison, Rejected};
    if rng.random_bool(0.05) {
        message.ends += rng.random_range(1..4_000);
        message.commits = rng.random_bool(0.7);
    }
    if rng.random_bool(0.05) {
        message.key = None;
    }
    if rng.random_bool(0.05) {
        message.bytes = pick(rng, &[2_000, 50_000]);
    }
    if rng.random_bool(0.03) {
        message.due = Some(message.begins + rng.random_range(0..10_000));
    }
    if rng.random_bool(0.03) {
        message.expires = Some(message.begins + rng.random_range(0..15_000));
    }
    if rng.random_bool(bad_share) {
        message.nature = match bad_share > 0.2 {
            true => Bad,
            false => pick(rng, &[Bad, Bad, Invalid, Rejected, Poison]),
        };
    }
    message
}

fn spell(rng: &mut StdRng, plan: &Plan) -> Spell {
    use Condition::{Down, Failing, LosingAcks, Resetting, Silent, Slow, Throttling, Unreachable};
    let throttling = Throttling(rng.random_range(200..4_000));
    let slow = Slow(rng.random_range(200..=5_000));
    let conditions = [
        Unreachable,
        Down,
        throttling,
        Failing,
        Resetting,
        LosingAcks,
        slow,
        Silent,
    ];
    let condition = pick(rng, &conditions);
    let route = rng.random_range(0..plan.routes.len());
    let is_whole = condition == Unreachable || plan.routes[route].division == Division::One;
    let from = rng.random_range(0..HEALED - 1_000);
    let length: Millis = pick(rng, &[500, 3_000, 15_000, HEALED]);
    Spell {
        route,
        target: (!is_whole).then(|| rng.random_range(0..plan.targets)),
        from,
        until: HEALED.min(from + length),
        condition,
    }
}

fn incident(rng: &mut StdRng, plan: &Plan) -> Incident {
    use RequestAction::{Discard, Resend, Unblock};
    let relay = rng.random_range(0..plan.relays);
    let route = rng.random_range(0..plan.routes.len());
    let time = rng.random_range(100..8_000);
    match rng.random_range(0..13) {
        0 => Incident::Kill(relay),
        1 => Incident::Restart(relay),
        2 => Incident::Jump(relay, time),
        3 => Incident::Freeze(relay, time),
        4 => Incident::StoreDown(time),
        5 => Incident::StoreError,
        6 => Incident::Pause(route, time),
        7 => Incident::RelayClockBack(relay),
        8 => Incident::StoreClockBack(time),
        9 => Incident::LostSettleAck,
        _ => Incident::Request(route, pick(rng, &[Resend, Discard, Unblock]), time as usize),
    }
}
