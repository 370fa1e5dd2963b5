//! Sends one request as each of three users, to brokers on which two tenants own one resource of
//! each kind.
//!
//! - A user without permissions changes nothing: the log gets no frame. That user also learns
//!   nothing: the response is byte for byte that of an empty broker.
//! - A tenant with all permissions on its own resources changes nothing of the other tenant's, and
//!   sees none of their names unless it sent them itself.
//! - A user with all permissions cannot crash the broker.
#![no_main]

use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use outbox_broker::{Operation, Pattern, Rule, SecurityOptions, User, UserSecret};
use outbox_fuzz::requests::{Body, NEIGHBOUR, OWNER};
use outbox_fuzz::served::{ADMIN, INPUTS_MAX, Served, empty_log, places, runtime};
use outbox_fuzz::wire::{Heard, PASSWORD, Wire};
use tokio::runtime::Runtime;

/// A user with a password but no permissions.
const NOBODY: &str = "nobody";
/// The response timeout. Later responses are not compared.
const AT_ONCE: Duration = Duration::from_millis(30);
/// The owner's resource names, without the tenant prefix.
const NAMES: [&str; 7] = [
    "orders", "billing", "mailing", "payments", "relay", "member", "reader",
];

static RUNTIME: LazyLock<Runtime> = LazyLock::new(runtime);
static TRIAL: Mutex<Option<Trial>> = Mutex::new(None);

/// One broker per check, each with the connection of the user under test.
struct Trial {
    empty: (Served, Wire),
    locked: (Served, Wire),
    shared: (Served, Wire),
    open: (Served, Wire),
    /// Snapshots of the owner's resources on the `locked` and `shared` brokers.
    pictures: [Vec<Bytes>; 2],
    /// The owner's names that the neighbour has sent. They may come back in the neighbour's own
    /// metadata and records.
    said: Vec<&'static str>,
    inputs: u32,
}

fuzz_target!(
    init: outbox_fuzz::allow_allocations_up_to(64 << 20),
    |data: &[u8]| {
        if let Some(body) = Body::read(data).filter(|body| body.frame().is_some()) {
            let mut trial = TRIAL.lock().expect("no panic");
            *trial = RUNTIME.block_on(try_input(trial.take(), &body));
        }
    }
);

async fn try_input(trial: Option<Trial>, body: &Body) -> Option<Trial> {
    let mut trial = match trial {
        Some(trial) => trial,
        None => Trial::begin().await,
    };
    trial.without_rights(body).await;
    trial.as_neighbour(body).await;
    send(&mut trial.open, body).await;
    trial.inputs += 1;
    if trial.inputs < INPUTS_MAX {
        return Some(trial);
    }
    for (served, _) in [trial.empty, trial.locked, trial.shared, trial.open] {
        served.broker.stop().await;
    }
    None
}

impl Trial {
    async fn begin() -> Self {
        let log = empty_log();
        let start = async |user, tenants: &[_]| {
            let mut served = Served::start(&log, security()).await;
            for &tenant in tenants {
                served.populate(tenant).await;
            }
            let wire = served.wire(user);
            (served, wire)
        };
        let both = [OWNER, NEIGHBOUR];
        let (mut locked, mut shared) =
            (start(NOBODY, &both).await, start(NEIGHBOUR.0, &both).await);
        expect_seeds(&mut locked.0).await;
        Self {
            pictures: [locked.0.picture(OWNER).await, shared.0.picture(OWNER).await],
            empty: start(NOBODY, &[]).await,
            open: start(ADMIN, &both).await,
            locked,
            shared,
            said: Vec::new(),
            inputs: 0,
        }
    }

    async fn without_rights(&mut self, body: &Body) {
        let mut body = body.clone();
        self.locked.0.fill_in(&mut body.bytes);
        let frames = self.locked.0.broker.log().version();
        let told = self.locked.1.send(&body, AT_ONCE).await;
        let told_of_nothing = self.empty.1.send(&body, AT_ONCE).await;
        if told != Heard::Nothing && told_of_nothing != Heard::Nothing {
            assert_eq!(told, told_of_nothing, "who has no rights learns something");
        }
        let changed = frames.has_changed().expect("the log is open");
        assert!(!changed, "who has no rights has the log write");
        // Group membership is not in the log, so compare snapshots too.
        let picture = self.locked.0.picture(OWNER).await;
        assert_eq!(
            picture, self.pictures[0],
            "who has no rights changes something"
        );
    }

    async fn as_neighbour(&mut self, body: &Body) {
        let has = |bytes: &[u8], name: &str| !places(bytes, OWNER.name(name).as_bytes()).is_empty();
        let said = NAMES.into_iter().filter(|name| has(&body.bytes, name));
        let new: Vec<_> = said.filter(|name| !self.said.contains(name)).collect();
        let version = self.shared.0.broker.log().version();
        let heard = send(&mut self.shared, body).await;
        if let Heard::Answer(answer) = &heard {
            let knows = |name: &&str| self.said.contains(name) || new.contains(name);
            let mut unknown = NAMES.into_iter().filter(|name| !knows(name));
            let learnt = unknown.find(|name| has(answer, name));
            assert_eq!(learnt, None, "a neighbour is told a name: {answer:?}");
        }
        let is_stored = version.has_changed().expect("the log is open");
        if is_stored || heard == Heard::Nothing || is_of_members(body) {
            self.said.extend(new);
        }
        let picture = self.shared.0.picture(OWNER).await;
        assert_eq!(picture, self.pictures[1], "a neighbour changes something");
    }
}

async fn send((served, wire): &mut (Served, Wire), body: &Body) -> Heard {
    let mut body = body.clone();
    served.fill_in(&mut body.bytes);
    wire.send(&body, AT_ONCE).await
}

/// Whether the request can change broker state without writing a log frame.
fn is_of_members(body: &Body) -> bool {
    use proto_kafka::messages::ApiKey::{ConsumerGroupHeartbeat, JoinGroup, SyncGroup};
    [JoinGroup, SyncGroup, ConsumerGroupHeartbeat]
        .map(|key| key as u8)
        .contains(&body.key)
}

/// Asserts that every supported API has a seed. The fuzzer would rarely reach one that has none.
async fn expect_seeds(served: &mut Served) {
    let seeds = OWNER.requests();
    for (key, _, newest) in served.apis().await {
        let is_it = |body: &Body| [body.key, body.version].map(i16::from) == [key, newest];
        assert!(
            seeds.iter().any(is_it),
            "there is no seed for version {newest} of request {key}: add one to `requests`, and run `seeds`"
        );
    }
}

fn security() -> SecurityOptions {
    let user = |name: &str| User {
        name: name.to_owned(),
        secret: UserSecret::Password(PASSWORD.to_owned()),
    };
    let rule = |user: &str, begins: &str| {
        let own = vec![Pattern::Prefix(begins.to_owned())];
        Rule {
            users: vec![user.to_owned()],
            allow: vec![Operation::All],
            topics: own.clone(),
            groups: own.clone(),
            transactional_ids: own.clone(),
            publishers: own,
            cluster: user == ADMIN,
        }
    };
    let own = |name| rule(name, name);
    SecurityOptions {
        users: [ADMIN, OWNER.0, NEIGHBOUR.0, NOBODY].map(user).to_vec(),
        rules: vec![rule(ADMIN, ""), own(OWNER.0), own(NEIGHBOUR.0)],
        tls: None,
    }
}
