//! Reads schemas through the REST API of Confluent Schema Registry. It sends only `GET` requests.

use std::collections::HashSet;
use std::num::NonZeroU32;

use outbox_broker_kit::Tls;
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderValue};
use reqwest::{Client, Response, StatusCode, Url, redirect};
use serde::Deserialize;

use super::codec::Codec;
use crate::http::{describe, is_loopback};

const MEDIA_TYPES: &str = "application/vnd.schemaregistry.v1+json, application/json";
/// The largest response that is read.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The most schemas that one schema may refer to, directly or not.
const REFERENCES_MAX: usize = 256;
const URL_HINT: &str = "Hint: check that schema_registry is the base URL of a Confluent-compatible \
                        API";

/// A registry, and which version of its subjects is used.
#[derive(PartialEq)]
pub(super) struct Registry {
    /// Without the login.
    pub url: Url,
    pub authorization: Option<HeaderValue>,
    pub tls: Tls,
    /// `None` for the latest.
    pub version: Option<NonZeroU32>,
}

/// Why a subject could not be read. The text contains no secrets.
pub(super) enum Problem {
    /// The registry gave no answer about the subject, so a schema read earlier still applies.
    Unavailable(String),
    /// The registry has no usable schema for the subject.
    NoSchema(String),
}

/// One version of a subject.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    id: u32,
    version: i64,
    schema: String,
    /// Absent for Avro.
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, Deserialize, PartialEq, Eq, Hash)]
struct Reference {
    subject: String,
    version: i64,
}

#[derive(Deserialize)]
struct ErrorBody {
    error_code: u32,
}

impl Registry {
    /// Checks that a registry responds and accepts the login.
    pub async fn check(&self) -> Result<(), String> {
        let mut url = self.url_of(&["subjects"]);
        url.set_query(Some("limit=1"));
        let mut response = self.get(&self.client()?, url).await?;
        let start = response.chunk().await.map_err(|e| self.unreachable(e))?;
        let is_list = start.is_some_and(|start| start.trim_ascii_start().starts_with(b"["));
        match response.status().is_success() && is_list {
            true => Ok(()),
            false => Err(self.unexpected(response.status())),
        }
    }

    /// Returns the schema of `subject`, with the schemas that it refers to.
    pub async fn read(&self, subject: &str) -> Result<Codec, Problem> {
        let client = self.client().map_err(Problem::Unavailable)?;
        let version = self.version.map(|version| version.get().into());
        let root = self.version(&client, subject, version).await?;
        let (id, version) = (root.id, root.version);
        let unusable = |problem: &str| {
            Problem::NoSchema(self.text(&format!(
                "version {version} of subject {subject:?} is no usable Avro schema: \
                 {problem:.300}. Hint: register a valid one, or set schema_version to another"
            )))
        };
        if let Some(kind) = root.schema_type.as_ref().filter(|kind| *kind != "AVRO") {
            return Err(unusable(&format!("its type is {kind:?}")));
        }
        // Depth first, so that each schema follows those that it refers to.
        let (mut path, mut seen, mut schemas) = (vec![root], HashSet::new(), Vec::new());
        while let Some(current) = path.last() {
            let mut references = current.references.iter().flatten();
            match references.find(|r| !seen.contains(*r)).cloned() {
                None => schemas.extend(path.pop().map(|version| version.schema)),
                Some(_) if seen.len() == REFERENCES_MAX => {
                    return Err(unusable(&format!(
                        "it has over {REFERENCES_MAX} references"
                    )));
                }
                Some(next) => {
                    let version = Some(next.version).filter(|version| *version > 0);
                    path.push(self.version(&client, &next.subject, version).await?);
                    seen.insert(next);
                }
            }
        }
        Codec::new(id, version, &schemas).map_err(|problem| unusable(&problem))
    }

    /// Returns the error for a request that has taken too long.
    pub fn silence(&self) -> String {
        self.text("no response. Hint: check that it is running and reachable")
    }

    async fn version(
        &self,
        client: &Client,
        subject: &str,
        version: Option<i64>,
    ) -> Result<Version, Problem> {
        let name = version.map_or("latest".to_owned(), |version| version.to_string());
        let url = self.url_of(&["subjects", subject, "versions", &name]);
        let response = self.get(client, url).await.map_err(Problem::Unavailable)?;
        let status = response.status();
        let body = self.body(response).await.map_err(Problem::Unavailable)?;
        if let (true, Ok(version)) = (status.is_success(), serde_json::from_slice(&body)) {
            return Ok(version);
        }
        // A 404 without one of these codes comes from a proxy, or from a wrong base URL.
        let code = serde_json::from_slice(&body).map(|body: ErrorBody| body.error_code);
        Err(match (code, version) {
            (Ok(40402), Some(version)) => Problem::NoSchema(self.text(&format!(
                "subject {subject:?} has no version {version}. Hint: register it, or change \
                 schema_version"
            ))),
            (Ok(40401 | 40402), _) => Problem::NoSchema(self.text(&format!(
                "subject {subject:?} does not exist. Hint: register its schema, or set \
                 schema_subject"
            ))),
            _ => Problem::Unavailable(self.unexpected(status)),
        })
    }

    /// Reads are rare, so each has a new client. That follows a changed CA file or DNS record.
    fn client(&self) -> Result<Client, String> {
        let tls = self.tls.client_config();
        let mut client = Client::builder()
            .redirect(redirect::Policy::none())
            .tls_backend_preconfigured(tls.map_err(|error| self.text(&error.to_string()))?);
        if is_loopback(&self.url) {
            client = client.no_proxy();
        }
        client.build().map_err(|error| self.unreachable(error))
    }

    fn url_of(&self, segments: &[&str]) -> Url {
        let mut url = self.url.clone();
        if let Ok(mut path) = url.path_segments_mut() {
            path.pop_if_empty().extend(segments);
        }
        url
    }

    async fn get(&self, client: &Client, url: Url) -> Result<Response, String> {
        let mut request = client.get(url).header(ACCEPT, MEDIA_TYPES);
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        request.send().await.map_err(|e| self.unreachable(e))
    }

    async fn body(&self, mut response: Response) -> Result<Vec<u8>, String> {
        let mut body = Vec::new();
        while body.len() < RESPONSE_BYTES_MAX
            && let Some(chunk) = response.chunk().await.map_err(|e| self.unreachable(e))?
        {
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    fn unreachable(&self, error: reqwest::Error) -> String {
        let hint = match self.url.scheme() {
            "https" => "check that it is running and reachable, and schema_registry_ca",
            _ => "check that it is running and reachable",
        };
        self.text(&format!("{}. Hint: {hint}", describe(error)))
    }

    fn unexpected(&self, status: StatusCode) -> String {
        self.text(&match status.as_u16() {
            401 | 403 => format!(
                "access denied ({status}). Hint: check the login in schema_registry or \
                 schema_registry_token, and its permission to read the subjects"
            ),
            429 | 500.. => format!("it returned {status}. Hint: check the registry's log output"),
            _ => format!("unexpected response ({status}). {URL_HINT}"),
        })
    }

    fn text(&self, problem: &str) -> String {
        format!("schema registry {}: {problem}", self.url)
    }
}
