//! Prepared messages: sent once and only when the service has committed, whichever process dies in
//! between.

mod contract;
pub mod world;

use std::collections::{BTreeSet, HashSet};
use std::io::ErrorKind;

use outbox_tests::condition::until;
use outbox_tests::seed::Seed;
use rand::RngExt;
use serde_json::json;
use uuid::Uuid;

use crate::harness::PATIENCE;
use world::{COMMITTED, CheckResponse, MAIL, ROLLED_BACK, SHOP, World, begin, order_of};

#[tokio::test]
async fn a_prepared_message_is_sent_once_and_only_when_it_is_committed() {
    let world = World::new(10).await;
    let (sent, given_up, open) = (world.prepare(1), world.prepare(2), world.prepare(3));
    for _ in 0..2 {
        assert_eq!(world.decide(sent, "commit"), (200, json!("committed")));
        assert_eq!(
            world.decide(given_up, "rollback"),
            (200, json!("rolled_back"))
        );
    }
    assert_eq!(world.decide(sent, "rollback").0, 409);
    assert_eq!(world.decide(given_up, "commit").0, 409);
    assert_ne!(open, sent);
    assert_eq!(world.arrived(1), [sent]);
}

#[tokio::test]
async fn the_same_request_prepares_one_message() {
    let world = World::new(1).await;
    let mut order = order_of(1);
    let id = Uuid::now_v7();
    order["id"] = json!(id);
    let prepare = |token: &str, order| world.post(token, "/v1/prepared", order);
    assert_eq!(prepare(SHOP, &order).0, 201);
    // Also when there is no room for another one.
    let again = prepare(SHOP, &order);
    assert_eq!(again, (200, json!({ "id": id, "state": "prepared" })));
    assert_eq!(prepare(MAIL, &order).0, 409, "it is another's");
    let mut other = order.clone();
    other["payload"] = json!({ "order": 2 });
    assert_eq!(prepare(SHOP, &other).0, 409, "it says something else");
    assert_eq!(world.decide(id, "commit").0, 200);
    let decided = prepare(SHOP, &order);
    assert_eq!(decided, (200, json!({ "id": id, "state": "committed" })));
    assert_eq!(prepare(SHOP, &other).0, 409, "it still says something else");
    assert_eq!(world.arrived(1), [id]);
}

/// A service that commits or rolls back as fast as it can stores no more than its undecided
/// messages.
#[tokio::test]
async fn the_payload_of_a_decided_message_is_not_kept() {
    let world = World::new(1).await;
    for verdict in ["commit", "rollback"] {
        let mut order = order_of(1);
        order["payload"] = json!("x".repeat(100_000));
        order["headers"] = json!({ "note": "x".repeat(1_000) });
        let (_, told) = world.post(SHOP, "/v1/prepared", &order);
        let id = told["id"].as_str().and_then(|id| id.parse().ok());
        assert_eq!(world.decide(id.expect("an id"), verdict).0, 200);
    }
    let kept = "select sum(pg_column_size(p.*)) from outbox.prepared p";
    let kept = sqlx::query_scalar::<_, i64>(kept).fetch_one(world.database.pool());
    let kept = kept.await.expect("read");
    assert!(kept < 1_000, "{kept} bytes");
}

/// A client with a token can begin any number of requests without finishing them.
#[tokio::test]
async fn one_client_with_half_sent_requests_shuts_out_no_other() {
    let world = World::new(10).await;
    let began: Vec<_> = (0..400).map(|_| world.begin_request(SHOP)).collect();
    let (status, told) = world.post(MAIL, "/v1/prepared", &order_of(1));
    assert_eq!(status, 201, "{told}");
    drop(began);
    // Its own are done as soon as the server has seen those connections close.
    let is_prepared = async || Ok(world.post(SHOP, "/v1/prepared", &order_of(2)).0 == 201);
    until("the client is served again", PATIENCE, is_prepared)
        .await
        .expect("served");
}

/// Connections with queued requests are not read, and so cannot be evicted. Idle ones can.
#[tokio::test]
async fn connections_that_cannot_give_way_shut_out_nobody() {
    let world = World::new(10).await;
    let connect = |count| -> Vec<_> { (0..count).map(|_| world.connect()).collect() };
    let (waiting, _silent) = (connect(62), connect(191));
    let worked_on = [world.begin_request(SHOP), world.begin_request(SHOP)];
    // This response proves that all earlier connections were accepted.
    assert_eq!(world.ask(MAIL, "GET", "/v1/openapi.json", "").0, 200);
    for stream in &waiting {
        begin(stream, SHOP);
    }
    let _last = world.connect();
    let (status, told) = world.post(MAIL, "/v1/prepared", &order_of(1));
    assert_eq!(status, 201, "{told}");
    for stream in worked_on {
        stream.set_nonblocking(true).expect("a socket");
        let answer = stream.peek(&mut [0]).map_err(|error| error.kind());
        assert_eq!(answer, Err(ErrorKind::WouldBlock), "it was waited for");
    }
}

/// Another open transaction holds a key, and a client disconnects and retries, as it should.
#[tokio::test]
async fn one_client_whose_commits_are_blocked_shuts_out_no_other() {
    let world = World::new(10).await;
    let pool = world.database.pool();
    let strict = "insert into outbox.topic (name, strict) values ('orders.placed', true)";
    sqlx::query(strict).execute(pool).await.expect("declared");
    let mut order = order_of(1);
    order["check_after"] = json!(3_600);
    let (_, told) = world.post(SHOP, "/v1/prepared", &order);
    let id = told["id"].as_str().and_then(|id| id.parse().ok());
    let id: Uuid = id.expect("an id");

    let mut holder = pool.begin().await.expect("a transaction");
    let hold = "select outbox.lock_outgoing('orders.placed', 'ann')";
    let held = sqlx::query(hold).execute(&mut *holder).await;
    held.expect("held");
    for _ in 0..4 {
        let now = "select clock_timestamp()::text";
        let now: String = sqlx::query_scalar(now).fetch_one(pool).await.expect("read");
        let commit = world.begin_commit(id);
        let blocked = async || {
            let blocked = "select count(*), count(*) filter (where query_start > $1::timestamptz)
                             from pg_stat_activity
                            where datname = current_database() and wait_event_type = 'Lock' and query like '%decide%'";
            let blocked = sqlx::query_as(blocked).bind(&now).fetch_one(pool);
            let (all, new): (i64, i64) = blocked.await?;
            assert!(all <= 2, "one client has {all} connections of the store");
            Ok(new > 0)
        };
        until("the commit is blocked", PATIENCE, blocked)
            .await
            .expect("in time");
        drop(commit);
    }
    let (status, told) = world.post(MAIL, "/v1/prepared", &order_of(2));
    assert_eq!(status, 201, "{told}");
    assert_eq!(world.decide(id, "commit").0, 503, "it is told to ask again");
    world.says("Hint: end the transaction that holds the lock");
    holder.rollback().await.expect("let go");
    assert_eq!(world.decide(id, "commit"), (200, json!("committed")));
}

#[tokio::test]
async fn a_service_that_says_nothing_is_asked() {
    let world = World::new(10).await;
    let (committed, rolled_back) = (world.prepare(1), world.prepare(2));
    world.service.respond_with(committed, COMMITTED);
    world.service.respond_with(rolled_back, ROLLED_BACK);
    world.says(&format!("id={rolled_back} answer="));
    assert_eq!(world.decide(rolled_back, "commit").0, 409);
    assert_eq!(world.arrived(1), [committed]);
}

#[tokio::test]
async fn a_relay_that_is_killed_between_the_calls_forgets_nothing() {
    let mut world = World::new(10).await;
    let (told, silent) = (world.prepare(1), world.prepare(2));
    world.kill();
    world.service.respond_with(silent, COMMITTED);
    world.start();
    assert_eq!(world.decide(told, "commit").0, 200);
    let arrived: BTreeSet<Uuid> = world.arrived(2).into_iter().collect();
    assert_eq!(arrived, [told, silent].into());
}

/// The service does not know, fails, returns garbage, redirects or hangs. Only a verdict decides a
/// message.
#[tokio::test]
async fn a_check_url_that_gives_no_verdict_decides_nothing_and_somebody_is_told() {
    let world = World::new(10).await;
    let answers = [
        CheckResponse::This(500, "{\"state\": \"committed\"}"),
        CheckResponse::This(404, "{\"state\": \"rolled_back\"}"),
        CheckResponse::This(302, "{\"state\": \"committed\"}"),
        CheckResponse::This(200, "{\"state\": \"COMMITTED\"}"),
        CheckResponse::This(200, "committed"),
        CheckResponse::Nothing,
    ];
    let orders: Vec<Uuid> = (0..answers.len()).map(|n| world.prepare(n)).collect();
    for (id, says) in orders.iter().zip(answers) {
        world.service.respond_with(*id, says);
    }
    world.says("are still undecided, the oldest for ");
    let undecided = "select count(*) from outbox.prepared where state = 'prepared'";
    let undecided: i64 = sqlx::query_scalar(undecided)
        .fetch_one(world.database.pool())
        .await
        .expect("read");
    assert_eq!(undecided, 6);
    for id in &orders {
        world.service.respond_with(*id, COMMITTED);
    }
    world.says("client \"shop\" no longer has overdue");
    let arrived: HashSet<Uuid> = world.arrived(orders.len()).into_iter().collect();
    assert_eq!(arrived, orders.into_iter().collect());
}

#[tokio::test]
async fn decided_messages_are_forgotten_after_three_days() {
    let world = World::new(10).await;
    let (old, new, open) = (world.prepare(1), world.prepare(2), world.prepare(3));
    assert_eq!(world.decide(old, "rollback").0, 200);
    assert_eq!(world.decide(new, "rollback").0, 200);
    let age = "update outbox.prepared set prepared_at = now() - interval '9 days',
                      decided_at = decided_at - case id when $1 then interval '73 hours' else '0' end";
    let aged = sqlx::query(age).bind(old).execute(world.database.pool());
    aged.await.expect("written");
    // The relay also runs maintenance, and only one process can at a time.
    let swept = async || {
        let pool = world.database.pool();
        let sweep = "select outbox.maintain_sweep('1 hour')";
        sqlx::query(sweep).execute(pool).await?;
        let left = "select count(*) from outbox.prepared";
        Ok(sqlx::query_scalar::<_, i64>(left).fetch_one(pool).await? == 2)
    };
    until("the old one is gone", PATIENCE, swept)
        .await
        .expect("in time");
    assert_eq!(world.decide(old, "rollback").0, 404);
    assert_eq!(world.decide(new, "rollback").0, 200);
    assert_eq!(world.decide(open, "commit").0, 200);
}

/// What a service does about a message that it has prepared, and the outcome of its transaction.
#[derive(Clone, Copy)]
struct Plan {
    committed: bool,
    silent: bool,
}

#[tokio::test]
async fn of_a_thousand_exactly_the_committed_ones_arrive_once() {
    const CLIENTS: usize = 4;
    const EACH: usize = 250;
    let mut world = World::new(1_000).await;
    let mut random = Seed::from_environment();
    let plans: Vec<Plan> = (0..CLIENTS * EACH)
        .map(|_| Plan {
            committed: random.random(),
            silent: random.random_ratio(1, 4),
        })
        .collect();
    let mut committed = HashSet::new();
    // The relay dies twice, while it asks about the silent ones.
    for half in plans.chunks(CLIENTS * EACH / 2) {
        let world_now = &world;
        std::thread::scope(|scope| {
            let clients = half.chunks(half.len() / CLIENTS);
            let clients: Vec<_> = clients
                .map(|plans| scope.spawn(move || work(world_now, plans)))
                .collect();
            for client in clients {
                committed.extend(client.join().expect("no panic"));
            }
        });
        world.kill();
        world.start();
    }
    let undecided = "select count(*) from outbox.prepared where state = 'prepared'";
    let pool = world.database.pool().clone();
    let none = async || {
        Ok(sqlx::query_scalar::<_, i64>(undecided)
            .fetch_one(&pool)
            .await?
            == 0)
    };
    until("all are decided", PATIENCE * 2, none)
        .await
        .expect("in time");
    let arrived = world.arrived(committed.len());
    assert_eq!(arrived.len(), committed.len(), "each once; {random}");
    let arrived: HashSet<Uuid> = arrived.into_iter().collect();
    assert_eq!(arrived, committed, "{random}");
}

/// Prepares and decides as planned, and returns the ids of what was committed.
fn work(world: &World, plans: &[Plan]) -> Vec<Uuid> {
    let mut committed = Vec::new();
    for (order, plan) in plans.iter().enumerate() {
        let id = world.prepare(order);
        let (says, verdict) = match plan.committed {
            true => (COMMITTED, "commit"),
            false => (ROLLED_BACK, "rollback"),
        };
        // This stands for the service's own transaction, after which it knows the verdict.
        world.service.respond_with(id, says);
        if plan.committed {
            committed.push(id);
        }
        if !plan.silent {
            assert_eq!(world.decide(id, verdict).0, 200);
        }
    }
    committed
}
