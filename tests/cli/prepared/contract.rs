//! The OpenAPI document and the server agree.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sqlx::AssertSqlSafe;
use uuid::Uuid;

use super::world::{MAIL, SHOP, World, answer, order_of};

/// Each request's operation, as the document names it, and its response's status.
type Seen = BTreeSet<(String, String, u16)>;

/// Sends requests and records their statuses. An error's text must contain `expected`.
struct RecordingClient<'a> {
    world: &'a World,
    document: &'a Value,
    seen: Seen,
}

impl RecordingClient<'_> {
    #[track_caller]
    fn ask(&mut self, token: &str, method: &str, path: &str, body: &str, expected: &str) {
        let answer = self.world.ask(token, method, path, body);
        self.note(method, path, answer, expected);
    }

    #[track_caller]
    fn note(&mut self, method: &str, path: &str, (status, told): (u16, Value), expected: &str) {
        assert!(
            told.to_string().contains(expected),
            "{path}: {status} {told}"
        );
        let name = |path: &str| match path.split('/').collect::<Vec<_>>()[..] {
            ["", version, what, _, verdict] => format!("/{version}/{what}/{{id}}/{verdict}"),
            _ => path.to_owned(),
        };
        let (path, method) = (name(path), method.to_lowercase());
        self.seen.insert((path.clone(), method.clone(), status));
        if path.contains("openapi") && status == 200 {
            return;
        }
        let schema = if status < 300 { "Prepared" } else { "Error" };
        let fields = &self.document["components"]["schemas"][schema]["properties"];
        assert_eq!(keys(&told), keys(fields), "{method} {path}: {status}");
    }
}

fn keys(object: &Value) -> BTreeSet<String> {
    object
        .as_object()
        .expect("an object")
        .keys()
        .cloned()
        .collect()
}

/// Every operation of the document with every status that it names.
fn documented(document: &Value) -> Seen {
    let mut all = Seen::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for (method, operation) in item.as_object().expect("operations") {
            for status in operation["responses"].as_object().into_iter().flatten() {
                all.insert((
                    path.clone(),
                    method.clone(),
                    status.0.parse().expect("a status"),
                ));
            }
        }
    }
    all
}

async fn run(world: &World, sql: &'static str) {
    let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(world.database.pool());
    done.await.expect(sql);
}

#[tokio::test]
async fn the_openapi_document_is_what_the_server_does() {
    let document: Value =
        serde_json::from_str(include_str!("../../../docs/openapi/prepared.json")).expect("JSON");
    let world = World::new(2).await;
    assert_eq!(
        world.ask(SHOP, "GET", "/v1/openapi.json", ""),
        (200, document.clone())
    );

    // The server names the fields that it knows.
    let (_, told) = world.post(
        SHOP,
        "/v1/prepared",
        &json!({ "check_url": "http://localhost:1" }),
    );
    let known = told["error"]
        .as_str()
        .and_then(|text| text.split_once("expected one of "));
    let known: BTreeSet<String> = known
        .expect("a list")
        .1
        .split('`')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect();
    assert_eq!(
        known,
        keys(&document["components"]["schemas"]["Prepare"]["properties"])
    );

    let mut asker = RecordingClient {
        world: &world,
        document: &document,
        seen: Seen::new(),
    };
    let (mut order, id) = (order_of(1), Uuid::now_v7());
    order["id"] = json!(id);
    order["check_after"] = json!(3_600);
    let order = order.to_string();
    let prepare = "/v1/prepared";
    let decide = |id: Uuid, verdict: &str| format!("/v1/prepared/{id}/{verdict}");
    for wrong in ["", "the-token-of-the-sho", "the-token-of-the-shoP"] {
        asker.ask(wrong, "POST", prepare, &order, "missing or unknown token");
        asker.ask(
            wrong,
            "POST",
            &decide(id, "commit"),
            "",
            "missing or unknown token",
        );
        asker.ask(
            wrong,
            "POST",
            &decide(id, "rollback"),
            "",
            "missing or unknown token",
        );
        asker.ask(
            wrong,
            "GET",
            "/v1/openapi.json",
            "",
            "missing or unknown token",
        );
    }
    asker.ask(SHOP, "GET", "/v1/openapi.json", "", "3.1.0");
    let invoice = order.replace("orders.placed", "invoices");
    asker.ask(
        SHOP,
        "POST",
        prepare,
        &invoice,
        "prepared.client.topics allows only orders.*",
    );
    let key = order.replace("ann", "");
    asker.ask(SHOP, "POST", prepare, &key, "key is empty");
    let long = json!({ "topic": "orders.placed", "payload": "x".repeat(1 << 20) }).to_string();
    asker.ask(
        SHOP,
        "POST",
        prepare,
        &long,
        "payload is 1048578 bytes long, the limit is 1048576",
    );
    asker.ask(SHOP, "POST", prepare, &order, "prepared");
    asker.ask(SHOP, "POST", prepare, &order, "prepared");
    asker.ask(
        SHOP,
        "POST",
        prepare,
        &order.replace("ann", "bob"),
        "a different message already has the id",
    );
    asker.ask(SHOP, "POST", prepare, &order_of(2).to_string(), "prepared");
    asker.ask(
        SHOP,
        "POST",
        prepare,
        &order_of(3).to_string(),
        "has reached the limit of 2 undecided messages",
    );

    // A client cannot see another client's messages.
    for verdict in ["commit", "rollback"] {
        asker.ask(
            MAIL,
            "POST",
            &decide(id, verdict),
            "",
            "has no prepared message",
        );
    }
    asker.ask(SHOP, "POST", &decide(id, "commit"), "", "committed");
    asker.ask(
        SHOP,
        "POST",
        &decide(id, "rollback"),
        "",
        "is already committed",
    );
    run(&world, "update outbox.prepared set state = 'prepared'").await;
    asker.ask(SHOP, "POST", &decide(id, "rollback"), "", "rolled_back");
    asker.ask(
        SHOP,
        "POST",
        &decide(id, "commit"),
        "",
        "is already rolled_back",
    );

    run(&world, "alter table outbox.prepared rename to elsewhere").await;
    asker.ask(SHOP, "POST", prepare, &order, "send the request again");
    asker.ask(
        SHOP,
        "POST",
        &decide(id, "commit"),
        "",
        "send the request again",
    );
    asker.ask(
        SHOP,
        "POST",
        &decide(id, "rollback"),
        "",
        "send the request again",
    );
    // Rejected before its body is read or stored.
    let (status, _) = world.ask(SHOP, "POST", prepare, &" ".repeat(3 << 20));
    assert_eq!(status, 413);

    let first = world.begin_request(SHOP);
    // The server is reading that request by now. One that is still queued may be closed before its
    // own timeout.
    let (status, _) = world.ask(SHOP, "GET", "/v1/openapi.json", "");
    assert_eq!(status, 200);
    let _others: Vec<_> = (0..200).map(|_| world.begin_request(SHOP)).collect();
    for (method, path) in [
        ("POST", prepare),
        ("POST", &decide(id, "commit")),
        ("POST", &decide(id, "rollback")),
        ("GET", "/v1/openapi.json"),
    ] {
        asker.ask(SHOP, method, path, "", "64 requests in progress");
    }
    asker.note("POST", prepare, answer(first), "did not arrive within 10s");
    assert_eq!(asker.seen, documented(&document));
}
