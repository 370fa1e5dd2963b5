//! The portable JSON encoder and follow-ups against the vectors that all languages share. The rest
//! is private, so `outbox-consumer` tests it.

use chrono::DateTime;
use commitsend::portable::{Bytes, Decimal, Lossless, Portable, Time};
use commitsend::testing::{FakeOutbox, NoDatabase, run_handler};
use commitsend::{HandlerTx, Handlers, Headers, Message};
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
struct Case {
    r#type: String,
    input: String,
    json: Option<String>,
}

#[derive(Serialize)]
struct Body<T> {
    value: [T; 1],
}

fn encode(value: impl Serialize) -> Option<String> {
    let message = Message::json("t", &Portable(Body { value: [value] })).ok()?;
    Some(String::from_utf8(message.payload.into()).expect("UTF-8"))
}

#[test]
fn portable_json_matches_the_shared_vectors() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read(path.join("../../conformance/vectors/json.json")).expect("read");
    let cases: Vec<Case> = serde_json::from_slice(&text).expect("JSON");
    assert!(!cases.is_empty());
    for case in cases {
        let input = case.input.as_str();
        let byte = |at| u8::from_str_radix(&input[at..at + 2], 16).expect("hex");
        let json = match case.r#type.as_str() {
            "decimal" => encode(Decimal(input)),
            "time" => encode(Time(DateTime::parse_from_rfc3339(input).expect("a time"))),
            "integer" => encode(input.parse::<i64>().expect("an integer")),
            "bytes" => encode(Bytes(Vec::from_iter((0..input.len()).step_by(2).map(byte)))),
            "float" => encode(input.parse::<f64>().expect("a float")),
            "text" => encode(input),
            other => panic!("unknown type {other}"),
        };
        assert_eq!(json, case.json, "{input}");
    }
}

#[test]
fn decimal_loses_its_exponent_and_must_be_a_number() {
    for (input, plain) in [
        ("-1.0E-8", "-0.000000010"),
        ("1.5e+3", "1500"),
        ("0.125e2", "12.5"),
    ] {
        assert_eq!(encode(Decimal(input)), encode(plain));
    }
    for input in ["NaN", "inf", "", "1.2.3", "1e999999999"] {
        assert_eq!(encode(Decimal(input)), None, "{input}");
    }
}

#[test]
fn default_encoding_keeps_large_integers_and_rejects_nan_only_on_request() {
    let message = Message::json("t", &(u64::MAX, None::<f64>)).expect("valid");
    assert_eq!(message.payload, "[18446744073709551615,null]");
    let nested = Body {
        value: [Some(f32::NAN)],
    };
    let message = Message::json("t", &nested).expect("valid");
    assert_eq!(message.payload, r#"{"value":[null]}"#);
    let error = Message::json("t", &Lossless(nested)).expect_err("lossy");
    assert!(error.to_string().contains("Hint:"), "{error}");
}

#[derive(Deserialize)]
struct Policy {
    follow_ups: Vec<FollowUp>,
}

#[derive(Deserialize)]
struct FollowUp {
    name: String,
    handled: Parts,
    follow_up: Parts,
    headers: Headers,
}

#[derive(Clone, Deserialize)]
struct Parts {
    payload: String,
    key: String,
    r#type: Option<String>,
    headers: Headers,
}

impl Parts {
    fn message(self) -> Message {
        let mut message = Message::bytes("t", self.payload).key(self.key);
        if let Some(own) = self.r#type {
            message = message.with_type(own);
        }
        message.headers.extend(self.headers);
        message
    }
}

/// Returns the headers that are stored for what a handler of `handled` builds.
async fn stored_in_handler(
    handled: Message,
    build: impl Fn() -> Message + Send + Sync + 'static,
) -> Headers {
    let mut fake = FakeOutbox::start();
    let outbox = fake.outbox();
    let handlers = Handlers::new().otherwise(move |_, _: HandlerTx<()>| {
        let (outbox, message) = (outbox.clone(), build());
        async move { Ok(outbox.enqueue(&mut NoDatabase, message).await.map(drop)?) }
    });
    run_handler(&handlers, (), handled).await.expect("handled");
    fake.enqueued().remove(0).headers
}

#[tokio::test]
async fn follow_ups_have_the_headers_of_every_language() {
    let policy = include_str!("../../../conformance/vectors/policy.json");
    for case in serde_json::from_str::<Policy>(policy)
        .expect("JSON")
        .follow_ups
    {
        let build = move || case.follow_up.clone().message();
        let stored = stored_in_handler(case.handled.message(), build).await;
        assert_eq!(stored, case.headers, "{}", case.name);
    }
}

#[tokio::test]
async fn a_follow_up_may_choose_the_type_and_the_encoding_of_its_parent() {
    let event = |n: u8| Message::bytes("t", vec![n]).with_type("a").binary_key([n]);
    let stored = stored_in_handler(event(1), move || event(2)).await;
    assert_eq!(stored, event(2).headers);
}
