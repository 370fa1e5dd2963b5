//! The tests' Docker client, which only the feature `docker` builds.

use axum::http::StatusCode;
use outbox_tests::postgres::{BIN_VARIABLE, URL_VARIABLE};

/// The engine is a mock, which responds to a ping and fails every other request.
#[tokio::test]
async fn engine_that_cannot_start_a_container_gives_a_local_server() {
    let engine = axum::Router::new().fallback(async |uri: axum::http::Uri| {
        match uri.path().ends_with("/_ping") {
            true => (StatusCode::OK, "OK"),
            false => (
                StatusCode::INTERNAL_SERVER_ERROR,
                r#"{"message": "no cgroups"}"#,
            ),
        }
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = format!("tcp://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, engine).into_future());
    let output = tokio::process::Command::new(env!("CARGO_BIN_EXE_with_postgres"))
        .args(["printenv", URL_VARIABLE])
        .env("DOCKER_HOST", host)
        .env_remove("DOCKER_TLS_VERIFY")
        .env_remove(URL_VARIABLE)
        .env_remove(BIN_VARIABLE)
        .output()
        .await
        .unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.stdout.starts_with(b"postgres://"), "{message}");
    assert!(
        message.contains("use a local server") && message.contains("no cgroups"),
        "{message}"
    );
}
