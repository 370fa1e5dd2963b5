//! What is particular to webhooks: secrets in URLs, redirects, private networks, receivers that are in a bad
//! way.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use outbox_broker_kit::testing::{batch, expect_manual, pending};
use outbox_broker_kit::{Address, AddressError};
use outbox_core::{Answer, Broker, CheckError, Class, Outcome, Pending, Stopped};
use outbox_http::ADAPTER;

/// As it stands in an address.
const SECRET: &str = "whsec_C2FVsBQIhrscChlQIMV%2Bb5sSYspob7oD";
const SENT: Outcome = Outcome::Sent { duplicate: false };

/// A server, and the paths and headers of what it was asked.
struct Receiver {
    port: u16,
    asked: Arc<Mutex<Vec<(String, HeaderMap)>>>,
}

impl Receiver {
    async fn start<A: IntoResponse>(
        answer: impl Fn(&str, &[u8]) -> A + Clone + Send + Sync + 'static,
    ) -> Self {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let seen = asked.clone();
        let handler = async move |uri: Uri, headers: HeaderMap, body: Bytes| -> Response {
            let path = uri.to_string();
            let answer = answer(&path, &body).into_response();
            seen.lock().expect("no panic").push((path, headers));
            answer
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a port is free");
        let port = listener.local_addr().expect("it listens").port();
        let app = Router::new().fallback(handler);
        tokio::spawn(async move { axum::serve(listener, app).await });
        Self { port, asked }
    }

    fn paths(&self) -> Vec<String> {
        let asked = self.asked.lock().expect("no panic");
        asked.iter().map(|(path, _)| path.clone()).collect()
    }
}

async fn broker(address: &str, rename: &[(&str, String)]) -> Result<Arc<dyn Broker>, AddressError> {
    let rename = rename.iter().map(|(a, b)| ((*a).to_owned(), b.clone()));
    let address: Address = address.parse()?;
    address.expect_options(ADAPTER.options)?;
    let address = address.with_rename(rename.collect::<BTreeMap<_, _>>());
    let endpoint = (ADAPTER.configure)(&address)?;
    Ok(endpoint.broker().await.expect("it connects to nothing"))
}

async fn publish(broker: &Arc<dyn Broker>, messages: Vec<Pending>) -> Answer {
    broker.publish(&batch("webhooks", 1, messages)).await
}

fn class_of(outcome: &Outcome) -> Option<Class> {
    match outcome {
        Outcome::Failed(failure) => Some(failure.class),
        _ => None,
    }
}

#[test]
fn the_manual_has_every_option() {
    expect_manual(&ADAPTER, include_str!("../../../docs/brokers/http.md"));
}

#[tokio::test]
async fn a_redirect_never_shows_another_server_what_is_secret_nor_loses_a_message() {
    let elsewhere = Receiver::start(|_: &str, _: &[u8]| StatusCode::OK).await;
    let away = format!("http://127.0.0.1:{}/stolen", elsewhere.port);
    let receiver = Receiver::start(move |path: &str, _: &[u8]| match path {
        "/308" => (
            StatusCode::PERMANENT_REDIRECT,
            [("location", "/new".to_owned())],
        ),
        "/302" => (StatusCode::FOUND, [("location", "/new".to_owned())]),
        "/away" => (StatusCode::TEMPORARY_REDIRECT, [("location", away.clone())]),
        _ => (StatusCode::OK, [("location", String::new())]),
    })
    .await;
    let address = format!(
        "http://a:b@127.0.0.1:{}/{{topic}}?allow_private=true&secret={SECRET}",
        receiver.port
    );
    for (follow, topic, is_sent) in [
        (false, "308", false),
        (true, "308", true),
        (true, "302", false),
        (true, "away", false),
    ] {
        let broker = broker(&format!("{address}&follow_redirects={follow}"), &[]).await;
        let answer = publish(&broker.expect("an address"), vec![pending(1, topic, None)]).await;
        assert_eq!(answer.outcomes[0] == SENT, is_sent, "{topic}: {answer:?}");
    }
    assert_eq!(receiver.paths(), ["/308", "/308", "/new", "/302", "/away"]);
    assert!(elsewhere.paths().is_empty());
    let asked = receiver.asked.lock().expect("no panic");
    assert!(
        asked
            .iter()
            .all(|(_, headers)| headers.contains_key("webhook-signature"))
    );
}

#[tokio::test]
async fn hanging_retries_leave_half_of_the_concurrency_to_new_messages() {
    let (arrived, mut arrivals) = tokio::sync::mpsc::unbounded_channel();
    let hang = async move |uri: Uri| {
        arrived.send(uri.to_string()).expect("the test runs");
        if uri == "/retry" {
            std::future::pending::<()>().await;
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port is free");
    let server = listener.local_addr().expect("it listens");
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(hang)).await });
    let address = format!("http://{server}/{{topic}}?allow_private=true&concurrency=4");
    let broker = broker(&address, &[]).await.expect("an address");
    assert!(broker.can_overlap());
    let messages = |topic| (1..=9).map(|seq| pending(seq, topic, None)).collect();
    let (retrying, retries) = (broker.clone(), batch("webhooks", 1, messages("retry")));
    tokio::spawn(async move { retrying.publish_overlapping(&retries).await });
    for _ in 0..2 {
        assert_eq!(arrivals.recv().await.as_deref(), Some("/retry"));
    }
    let answer = publish(&broker, messages("new")).await;
    assert_eq!(answer.outcomes, vec![SENT; 9]);
    assert_eq!(arrivals.len(), 9, "no third retry was started");
}

#[tokio::test]
async fn a_receiver_that_asks_for_patience_gets_it_and_others_go_on() {
    let receiver = Receiver::start(|path: &str, _: &[u8]| match path {
        "/busy" => (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "100")]),
        _ => (StatusCode::OK, [("retry-after", "0")]),
    })
    .await;
    let address = format!(
        "http://127.0.0.1:{}/{{topic}}?allow_private=true&concurrency=1",
        receiver.port
    );
    let broker = broker(&address, &[]).await.expect("an address");
    for round in 0..3 {
        let messages = vec![
            pending(1, "busy", None),
            pending(2, "busy", None),
            pending(3, "free", None),
        ];
        let answer = publish(&broker, messages).await;
        assert_eq!(
            class_of(&answer.outcomes[1]),
            Some(Class::Outage),
            "{round}: {answer:?}"
        );
        assert_eq!(answer.outcomes[2], SENT);
    }
    let busy = receiver.paths().into_iter().filter(|path| path == "/busy");
    assert_eq!(busy.count(), 1, "it is not asked again before the time");
}

#[tokio::test]
async fn only_a_size_is_certainly_about_the_message() {
    let status = |path: &str, _: &[u8]| path[1..].parse::<StatusCode>().expect("a status");
    let port = Receiver::start(status).await.port;
    let (unknown, outage) = (Some(Class::Transient), Some(Class::Outage));
    // No class: the batch stops.
    for (status, with_one_url, with_a_url_per_topic) in [
        ("413", Some(Class::Permanent), Some(Class::Permanent)),
        ("400", unknown, unknown),
        ("422", unknown, unknown),
        ("500", unknown, unknown),
        ("403", None, outage),
        ("502", None, outage),
        ("410", None, outage),
        ("429", None, outage),
        ("401", None, None),
    ] {
        for (path, expected) in [(status, with_one_url), ("{topic}", with_a_url_per_topic)] {
            let address = format!("http://127.0.0.1:{port}/{path}?allow_private=true");
            let broker = broker(&address, &[]).await.expect("an address");
            let answer = publish(&broker, vec![pending(1, status, None)]).await;
            assert_eq!(
                class_of(&answer.outcomes[0]),
                expected,
                "{status} at {path}"
            );
            assert_eq!(answer.stopped.is_some(), expected.is_none());
        }
    }
}

#[tokio::test]
async fn unprocessable_trial_of_one_resent_message_is_permanent() {
    let receiver = Receiver::start(|_: &str, _: &[u8]| StatusCode::UNPROCESSABLE_ENTITY);
    let address = format!(
        "http://127.0.0.1:{}/in?allow_private=true",
        receiver.await.port
    );
    let broker = broker(&address, &[]).await.expect("an address");
    for (count, expected) in [(1, Class::Permanent), (2, Class::Transient)] {
        let mut messages: Vec<_> = (1..=count).map(|seq| pending(seq, "t", None)).collect();
        for message in &mut messages {
            message.redelivery = 1;
        }
        let answer = publish(&broker, messages).await;
        assert_eq!(class_of(&answer.outcomes[0]), Some(expected));
    }
}

#[tokio::test]
async fn rejection_at_a_url_that_has_worked_may_be_about_the_message() {
    let receiver = Receiver::start(|_: &str, body: &[u8]| match body {
        b"blocked" => StatusCode::FORBIDDEN,
        _ => StatusCode::OK,
    });
    let port = receiver.await.port;
    let address = format!("http://127.0.0.1:{port}/{{topic}}?allow_private=true");
    let broker = broker(&address, &[]).await.expect("an address");
    let mut messages = vec![pending(1, "a", Some("k")), pending(2, "a", Some("k"))];
    messages[1].payload = "blocked".into();
    let answer = publish(&broker, messages).await;
    let classes: Vec<_> = answer.outcomes.iter().map(class_of).collect();
    assert_eq!(classes, [None, Some(Class::Transient)]);
}

#[tokio::test]
async fn unprocessable_is_permanent_beside_a_success_of_its_topic() {
    let receiver = Receiver::start(|_: &str, body: &[u8]| match body {
        b"bad" => StatusCode::UNPROCESSABLE_ENTITY,
        _ => StatusCode::OK,
    });
    let address = format!(
        "http://127.0.0.1:{}/in?allow_private=true",
        receiver.await.port
    );
    let broker = broker(&address, &[]).await.expect("an address");
    let mut messages = vec![pending(1, "a", None), pending(2, "b", None)];
    for message in &mut messages {
        message.payload = "bad".into();
    }
    messages.push(pending(3, "a", None));
    let answer = publish(&broker, messages).await;
    let classes: Vec<_> = answer.outcomes.iter().map(class_of).collect();
    assert_eq!(
        classes,
        [Some(Class::Permanent), Some(Class::Transient), None]
    );
}

#[tokio::test]
async fn a_server_that_is_away_holds_up_its_own_messages_only() {
    let receiver = Receiver::start(|_: &str, _: &[u8]| StatusCode::OK).await;
    let here = format!("127.0.0.1:{}/hooks/7", receiver.port);
    let rename = [("here", here), ("away", "127.0.0.1:1/in".to_owned())];
    let broker = broker("http://{topic}?allow_private=true", &rename).await;
    let messages = vec![
        pending(1, "away", None),
        pending(2, "here", None),
        pending(3, "away", None),
    ];
    let answer = publish(&broker.expect("an address"), messages).await;
    assert_eq!(answer.stopped, None);
    let classes: Vec<_> = answer.outcomes.iter().map(class_of).collect();
    assert_eq!(classes, [Some(Class::Outage), None, Some(Class::Outage)]);
    assert_eq!(receiver.paths(), ["/hooks/7"]);
}

#[tokio::test]
async fn nothing_private_is_connected_to_unless_somebody_says_so() {
    let receiver = Receiver::start(|_: &str, _: &[u8]| StatusCode::OK).await;
    let port = receiver.port;
    for literal in [
        "127.0.0.1",
        "2130706433",
        "0x7f.1",
        "[::1]",
        "[::ffff:127.0.0.1]",
    ] {
        let Err(error) = broker(&format!("http://{literal}:{port}/in"), &[]).await else {
            panic!("{literal} is private");
        };
        assert!(
            error.to_string().contains("allow_private"),
            "{literal}: {error}"
        );
    }
    let address = format!("http://localhost:{port}/in");
    let refusing = broker(&address, &[])
        .await
        .expect("a name may be anybody's");
    let error = refusing.check().await.expect_err("it is ours");
    assert!(
        matches!(&error, CheckError::Unavailable(text) if text.contains("allow_private")),
        "{error}"
    );
    let answer = publish(&refusing, vec![pending(1, "a", None)]).await;
    assert!(
        matches!(answer.stopped, Some(Stopped::Outage(_))),
        "{answer:?}"
    );
    assert!(receiver.paths().is_empty());
    let allowed = broker(&format!("{address}?allow_private=true"), &[])
        .await
        .expect("an address");
    assert_eq!(
        publish(&allowed, vec![pending(1, "a", None)])
            .await
            .outcomes,
        [SENT]
    );
}

#[tokio::test]
async fn no_error_shows_more_of_a_url_than_its_server() {
    let echo = |path: &str, _: &[u8]| (StatusCode::NOT_FOUND, format!("Cannot POST {path}"));
    let receiver = Receiver::start(echo).await;
    let place = format!("127.0.0.1:{}", receiver.port);
    let options =
        "allow_private=true&secret_query=code%3Dhush-hush&secret_headers=x-key:%20hush-hush";
    let broker = broker(&format!("http://{place}/T0/hush-hush/B0?{options}"), &[]).await;
    let answer = publish(&broker.expect("an address"), vec![pending(1, "a", None)]).await;
    let Some(Stopped::Outage(text)) = answer.stopped else {
        panic!("{answer:?}");
    };
    assert_eq!(text, "the receiver returned HTTP 404 Not Found");
    assert_eq!(receiver.paths(), ["/T0/hush-hush/B0?code=hush-hush"]);
    for wrong in [
        "/hush?code=hush",
        "/hush/{topik}",
        "/hush?timeout=1m",
        "/hush?secret=hush",
        "/hush/{key}",
    ] {
        let Err(error) = broker_of(&format!("https://{place}{wrong}")).await else {
            panic!("{wrong} is wrong");
        };
        assert!(!error.to_string().contains("hush"), "{error}");
    }
}

async fn broker_of(address: &str) -> Result<Arc<dyn Broker>, AddressError> {
    broker(address, &[]).await
}

#[tokio::test]
async fn trace_headers_are_not_encoded_again() {
    let receiver = Receiver::start(|_: &str, _: &[u8]| StatusCode::OK).await;
    let address = format!("http://127.0.0.1:{}/in?allow_private=true", receiver.port);
    let own = [("tracestate", "a=b%2Cc, d=e"), ("baggage", "user=Zo%C3%AB")];
    let headers = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let message = Pending {
        headers: Some(Arc::new(headers.into())),
        ..pending(1, "traced", None)
    };
    publish(
        &broker(&address, &[]).await.expect("an address"),
        vec![message],
    )
    .await;
    let asked = receiver.asked.lock().expect("no panic");
    for (name, value) in own {
        assert_eq!(asked[0].1[name], value);
    }
}
