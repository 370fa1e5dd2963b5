//! The client of one RocketMQ proxy: authentication, and a method for each RPC.

use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use http::Request;
use outbox_broker_kit::{deadline, stranger};
use prost::Message as Encoded;
use ring::hmac::{HMAC_SHA1_FOR_LEGACY_USE_ONLY, Key, sign};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use uuid::Uuid;

use crate::classify::{Refusal, Scope, done};
use crate::grpc::{Call, Connection, Fault, Unanswered};
use crate::options::Options;
use crate::proto::{
    Address, Answer, Endpoints, HeartbeatRequest, Message, MessageQueue, PRODUCER,
    QueryRouteRequest, QueryRouteResponse, Resource, SendMessageRequest,
};

/// The total timeout for connecting and authenticating, across all servers.
const CONNECTED_WITHIN: Duration = Duration::from_secs(5);
/// Longest wait for a response. The proxy gives its broker two or three seconds.
pub const ANSWERED_WITHIN: Duration = Duration::from_secs(5);
/// `AddressScheme` of a host's name.
const DOMAIN_NAME: i32 = 3;

/// An authenticated connection to one proxy.
pub struct Client {
    options: Arc<Options>,
    connection: Connection,
    /// `https://host:port`.
    origin: String,
    /// The client id of this connection.
    id: String,
}

impl Client {
    /// Connects to the first server that accepts the login.
    ///
    /// # Errors
    /// Each server's error, without secrets.
    pub async fn connect(
        options: &Arc<Options>,
        tls: Option<&TlsConnector>,
    ) -> Result<Self, String> {
        let count = u32::try_from(options.servers.len()).unwrap_or(u32::MAX);
        let each = CONNECTED_WITHIN / count.max(1);
        let mut problems = Vec::new();
        for (host, port) in &options.servers {
            let place = format!("{host}:{port}");
            let connecting = timeout(each, Self::connect_to(options, tls, host, &place));
            let problem = tokio::select! {
                connected = connecting => match connected {
                    Ok(Ok(client)) => return Ok(client),
                    Ok(Err(text)) => text,
                    Err(_) => format!("no response within {each:?}"),
                },
                problem = stranger(&place) => problem,
            };
            problems.push(format!("{place}: {problem}"));
        }
        Err(format!(
            "cannot connect to RocketMQ at {}",
            problems.join("; ")
        ))
    }

    async fn connect_to(
        options: &Arc<Options>,
        tls: Option<&TlsConnector>,
        host: &str,
        place: &str,
    ) -> Result<Self, String> {
        let text = |error: std::io::Error| error.to_string();
        let stream = TcpStream::connect(place).await.map_err(text)?;
        stream.set_nodelay(true).map_err(text)?;
        let (connection, scheme) = match tls {
            None => (Connection::open(stream).await, "http"),
            Some(tls) => {
                let name = host.trim_matches(['[', ']']).to_owned();
                let name = ServerName::try_from(name).map_err(|error| error.to_string())?;
                let stream = tls.connect(name, stream).await.map_err(text)?;
                (Connection::open(stream).await, "https")
            }
        };
        let client = Self {
            options: options.clone(),
            connection: connection.map_err(|unanswered| unanswered.text)?,
            origin: format!("{scheme}://{place}"),
            id: format!("outbox@{}", Uuid::now_v7()),
        };
        client.greet().await.map_err(|refusal| refusal.text)?;
        Ok(client)
    }

    /// The proxy responds that it does not know this client yet. That still proves that it is up
    /// and has checked the login.
    async fn greet(&self) -> Result<(), Refusal> {
        let sign_of_life = HeartbeatRequest {
            client_type: PRODUCER,
            group: None,
        };
        let answer: Answer = self.ask("Heartbeat", &sign_of_life).await?;
        match done(answer.status) {
            Err(refusal) if refusal.scope == Scope::AllMessages => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Whether it can be used again.
    pub fn is_open(&self) -> bool {
        self.connection.is_open()
    }

    /// A topic or group, with the namespace that it has at this server.
    pub fn resource(&self, name: &str) -> Option<Resource> {
        Some(Resource {
            resource_namespace: self.options.namespace.clone(),
            name: name.to_owned(),
        })
    }

    /// The queues of a topic, with their brokers and what they take.
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, Refusal> {
        let addresses = self.options.servers.iter().map(|(host, port)| Address {
            host: host.clone(),
            port: i32::from(*port),
        });
        let asked = QueryRouteRequest {
            topic: self.resource(topic),
            endpoints: Some(Endpoints {
                scheme: DOMAIN_NAME,
                addresses: addresses.collect(),
            }),
        };
        let answer: QueryRouteResponse = self.ask("QueryRoute", &asked).await?;
        done(answer.status)?;
        Ok(answer.message_queues)
    }

    /// Sends one message, and waits until it is stored.
    pub async fn send(&self, message: Message) -> Result<(), Refusal> {
        let messages = vec![message];
        let asked = SendMessageRequest { messages };
        let answer: Answer = self.ask("SendMessage", &asked).await?;
        done(answer.status)
    }

    /// Makes a unary call.
    pub async fn ask<A: Encoded + Default>(
        &self,
        method: &str,
        asked: &impl Encoded,
    ) -> Result<A, Refusal> {
        let within = deadline::for_bytes(ANSWERED_WITHIN, asked.encoded_len());
        let answer = async {
            let mut call = self.begin(method, asked, within, true).await?;
            call.next().await
        };
        let answer = timeout(within, answer).await;
        let answer = answer.unwrap_or_else(|_| Err(silent(within)))?;
        Ok(answer.unwrap_or_default())
    }

    /// Begins a call with the deadline `within`. Unless `last` is set, the request stream stays
    /// open.
    pub async fn begin(
        &self,
        method: &str,
        asked: &impl Encoded,
        within: Duration,
        last: bool,
    ) -> Result<Call, Unanswered> {
        let origin = &self.origin;
        let mut request = Request::post(format!(
            "{origin}/apache.rocketmq.v2.MessagingService/{method}"
        ))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("x-mq-client-id", &self.id)
        .header("x-mq-client-version", "5.0.0")
        .header("x-mq-language", "RUST")
        .header("x-mq-protocol", "v2")
        .header("x-mq-request-id", Uuid::now_v7().to_string());
        if last {
            request = request.header("grpc-timeout", format!("{}m", within.as_millis()));
        }
        if !self.options.namespace.is_empty() {
            request = request.header("x-mq-namespace", &self.options.namespace);
        }
        if let Some(login) = &self.options.login {
            let now = Utc::now().format("%Y%m%dT%H%M%SZ").to_string();
            let secret = login.password.as_deref().unwrap_or_default();
            let signature = signature(secret, &now);
            let key = &login.user;
            let proof = format!(
                "MQv2-HMAC-SHA1 Credential={key}, SignedHeaders=x-mq-date-time, Signature={signature}"
            );
            request = request.header("x-mq-date-time", now);
            request = request.header("authorization", proof);
        }
        self.connection.call(request.body(())?, asked, last).await
    }
}

/// The error for a timeout.
pub fn silent(within: Duration) -> Unanswered {
    Unanswered {
        fault: Fault::Connection,
        text: format!("timed out after {within:?}"),
    }
}

/// Signs the timestamp, to prove knowledge of the secret.
fn signature(secret: &str, text: &str) -> String {
    let key = Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    let tag = sign(&key, text.as_bytes());
    tag.as_ref()
        .iter()
        .map(|byte| format!("{byte:02X}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_that_of_rfc_2202() {
        let of = signature("Jefe", "what do ya want for nothing?");
        assert_eq!(of, "EFFCDF6AE5EB2FA2D27416D5F184DF9C259A7C79");
    }
}
