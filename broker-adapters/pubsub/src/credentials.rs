//! Finds Google's Application Default Credentials.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use outbox_broker_kit::ConnectError;
use outbox_credentials::{Pem, read_text};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use serde::Deserialize;
use serde_json::json;

use crate::options::Options;

/// Names the file, unless the option does.
const VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
/// Where `gcloud auth application-default login` puts it, in the user's directory.
const OF_GCLOUD: &str = ".config/gcloud/application_default_credentials.json";
/// Overrides the address of the metadata server.
const MACHINE: &str = "GCE_METADATA_HOST";
/// The OAuth scope.
const SCOPE: &str = "https://www.googleapis.com/auth/pubsub";
/// The longest lifetime that Google allows for a signed assertion.
const SIGNED_FOR_SECONDS: u64 = 3_600;

/// The identity that requests tokens.
pub enum Credentials {
    /// A service account whose key is ours.
    Account(Box<Account>),
    /// An authorized user: the form with the refresh token, and the token endpoint.
    Person { form: String, token_uri: String },
    /// The machine's or container's service account, with tokens from the metadata server at
    /// `host`.
    Machine { host: String },
}

/// A service account.
pub struct Account {
    email: String,
    key: RsaKeyPair,
    key_id: String,
    pub token_uri: String,
}

/// A credentials file from Google.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum File {
    ServiceAccount {
        client_email: String,
        private_key: String,
        private_key_id: String,
        #[serde(default = "google")]
        token_uri: String,
    },
    AuthorizedUser {
        client_id: String,
        client_secret: String,
        refresh_token: String,
        #[serde(default = "google")]
        token_uri: String,
    },
    #[serde(other)]
    Other,
}

fn google() -> String {
    "https://oauth2.googleapis.com/token".to_owned()
}

/// serde quotes a value of the wrong type, which may be a whole key file in a JSON string.
fn malformed(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match error.is_data() && !text.starts_with("missing field") {
        true => "it is not a JSON object of strings. Hint: use the file as Google issues it".into(),
        false => text,
    }
}

impl Credentials {
    /// Those that `options` name, or else the environment; without any, those of this machine.
    pub fn find(options: &Options) -> Result<Self, ConnectError> {
        let of_variable = || std::env::var_os(VARIABLE).map(PathBuf::from);
        let of_gcloud = || {
            let file = Path::new(&std::env::var_os("HOME")?).join(OF_GCLOUD);
            file.exists().then_some(file)
        };
        let path = options.credentials.clone();
        match path.or_else(of_variable).or_else(of_gcloud) {
            None => {
                let host = std::env::var(MACHINE);
                let host = host.unwrap_or_else(|_| "metadata.google.internal".to_owned());
                Ok(Self::Machine { host })
            }
            Some(path) => Self::read(&path).map_err(|problem| ConnectError::File { path, problem }),
        }
    }

    fn read(path: &Path) -> Result<Self, String> {
        let text = read_text(path).map_err(|error| error.to_string())?;
        match serde_json::from_str(&text).map_err(|error| malformed(&error))? {
            File::ServiceAccount {
                client_email,
                private_key,
                private_key_id,
                token_uri,
            } => {
                let key = Pem::parse(private_key.as_bytes()).and_then(|pem| pem.private_key());
                let key = key.map_err(|error| format!("private_key: {error}"))?;
                let key = RsaKeyPair::from_pkcs8(key.secret_der());
                Ok(Self::Account(Box::new(Account {
                    email: client_email,
                    key: key.map_err(|error| format!("private_key: {error}"))?,
                    key_id: private_key_id,
                    token_uri,
                })))
            }
            File::AuthorizedUser {
                client_id,
                client_secret,
                refresh_token,
                token_uri,
            } => {
                let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
                let (id, secret) = (encoded(&client_id), encoded(&client_secret));
                let token = encoded(&refresh_token);
                let login = format!("client_id={id}&client_secret={secret}&refresh_token={token}");
                Ok(Self::Person {
                    form: format!("grant_type=refresh_token&{login}"),
                    token_uri,
                })
            }
            File::Other => Err(
                "unsupported credentials type: expected a service account key or user \
                     credentials"
                    .to_owned(),
            ),
        }
    }
}

impl Account {
    /// The form that asks for a token, signed for one hour.
    pub fn form(&self) -> Result<String, String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs();
        let header = json!({"alg": "RS256", "typ": "JWT", "kid": self.key_id});
        let claims = json!({
            "iss": self.email,
            "scope": SCOPE,
            "aud": self.token_uri,
            "iat": now,
            "exp": now + SIGNED_FOR_SECONDS,
        });
        let [header, claims] = [header, claims].map(|part| BASE64.encode(part.to_string()));
        let said = format!("{header}.{claims}");
        let mut signature = vec![0; self.key.public().modulus_len()];
        let random = SystemRandom::new();
        self.key
            .sign(&RSA_PKCS1_SHA256, &random, said.as_bytes(), &mut signature)
            .map_err(|_| "cannot sign with the service account key".to_owned())?;
        let grant = "urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer";
        let signature = BASE64.encode(signature);
        Ok(format!("grant_type={grant}&assertion={said}.{signature}"))
    }
}
