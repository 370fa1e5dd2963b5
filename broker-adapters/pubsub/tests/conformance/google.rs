//! A mock of Google's token endpoint, on loopback.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use percent_encoding::percent_decode_str;
use ring::signature::{KeyPair, RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// A service account's test key, which grants no access.
const KEY: &[u8] = include_bytes!("account.der");
const EMAIL: &str = "relay@shop.iam.gserviceaccount.com";

/// Clones share their state.
#[derive(Clone)]
pub struct Google {
    pub token_uri: String,
    state: Arc<Mutex<TokenState>>,
}

/// The mock's settings and request count.
#[derive(Default)]
pub struct TokenState {
    /// The refresh token that a user must have.
    pub password: String,
    /// Tokens, in their order; the last one again and again.
    pub tokens: Vec<String>,
    /// The lifetime of each token.
    pub seconds: u64,
    /// The number of requests.
    pub asked: usize,
}

impl Google {
    pub async fn start(given: TokenState) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("it listens");
        let google = Self {
            token_uri: format!("http://{address}/token"),
            state: Arc::new(Mutex::new(given)),
        };
        let router = Router::new().route("/token", post(token));
        let router = router.with_state(google.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        google
    }

    pub fn given(&self) -> MutexGuard<'_, TokenState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The key file of a service account.
    pub fn account(&self, folder: &Path) -> PathBuf {
        let key = STANDARD.encode(KEY);
        let key = format!("-----BEGIN PRIVATE KEY-----\n{key}\n-----END PRIVATE KEY-----\n");
        let file = json!({
            "type": "service_account",
            "project_id": "shop",
            "private_key_id": "first",
            "private_key": key,
            "client_email": EMAIL,
            "token_uri": self.token_uri,
        });
        write(folder.join("account.json"), &file)
    }

    /// What `gcloud auth application-default login` leaves for a user.
    pub fn user(&self, folder: &Path, name: &str, password: &str) -> PathBuf {
        let file = json!({
            "type": "authorized_user",
            "client_id": "gcloud",
            "client_secret": "known to all",
            "refresh_token": password,
            "token_uri": self.token_uri,
        });
        write(folder.join(name), &file)
    }
}

fn write(path: PathBuf, file: &Value) -> PathBuf {
    std::fs::write(&path, file.to_string()).expect("written");
    path
}

async fn token(State(google): State<Google>, form: String) -> (StatusCode, Json<Value>) {
    let fields = form.split('&').filter_map(|field| field.split_once('='));
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let fields: HashMap<_, _> = fields.map(|(n, v)| (n, decoded(v))).collect();
    let mut given = google.given();
    given.asked += 1;
    let is_right = match fields["grant_type"].as_str() {
        "refresh_token" => fields["refresh_token"] == given.password,
        "urn:ietf:params:oauth:grant-type:jwt-bearer" => {
            is_signed(&fields["assertion"], &google.token_uri)
        }
        _ => false,
    };
    if !is_right {
        let problem = json!({"error": "invalid_grant", "error_description": "Bad Request"});
        return (StatusCode::BAD_REQUEST, Json(problem));
    }
    let token = match given.tokens.len() {
        1 => given.tokens[0].clone(),
        _ => given.tokens.remove(0),
    };
    let answer =
        json!({"access_token": token, "expires_in": given.seconds, "token_type": "Bearer"});
    (StatusCode::OK, Json(answer))
}

/// By Google's rules: RS256, for this endpoint and one scope, for an hour at most.
fn is_signed(assertion: &str, token_uri: &str) -> bool {
    let (said, signature) = assertion.rsplit_once('.').expect("three parts");
    let (header, claims) = said.split_once('.').expect("three parts");
    let bytes = |part| URL_SAFE_NO_PAD.decode(part).expect("base64");
    let read = |part| serde_json::from_slice::<Value>(&bytes(part)).expect("JSON");
    let (header, claims) = (read(header), read(claims));
    let number = |name: &str| claims[name].as_u64().expect("a number");
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.expect("it is later").as_secs();
    let key = RsaKeyPair::from_pkcs8(KEY).expect("a key");
    let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public_key().as_ref());
    header == json!({"alg": "RS256", "typ": "JWT", "kid": "first"})
        && claims["iss"] == EMAIL
        && claims["aud"] == token_uri
        && claims["scope"] == "https://www.googleapis.com/auth/pubsub"
        && number("iat") <= now
        && now < number("exp")
        && number("exp") - number("iat") <= 3_600
        && key.verify(said.as_bytes(), &bytes(signature)).is_ok()
}
