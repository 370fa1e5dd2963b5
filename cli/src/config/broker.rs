//! `[broker]`: how `outbox broker` serves the bundled log.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use outbox_broker::limits::{CONNECTIONS_MAX, REQUEST_BYTES_MAX};
use outbox_broker::{Advertised, GroupOptions, SecurityOptions};
use outbox_log_broker::{LogOptions, TopicOptions};
use serde::{Deserialize, Serialize};

use super::DEFAULT_LOG;
use super::access::{self, AllowSection, TlsSection, UserSection};
use super::limits::{self, PARTITIONS_MAX, RETENTION_BYTES_MAX, TRANSACTION_TIMEOUT_MAX};
use super::limits::{REQUEST_BYTES_MIN, TIME_MAX, TIME_MIN};
use super::value::{Address, Size, Span, SpanWithin, Text, Within};

/// How long the first member of a consumer group waits for others by default, as in Kafka.
const GROUP_INITIAL_DELAY: Duration = Duration::from_secs(3);

/// `[broker]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct BrokerSettings {
    /// The log's directory.
    pub data_dir: PathBuf,
    /// Where clients connect.
    pub listen: Address,
    /// The address that is advertised to clients; `None`: `listen`.
    pub advertise: Option<Text<Advertised>>,
    /// Give unauthenticated clients full access, even on a non-loopback address.
    pub allow_anonymous_network: bool,
    /// Create a missing topic when a client requests it.
    pub auto_create_topics: bool,
    /// The default number of partitions of a new topic.
    pub partitions: Within<u32, 1, PARTITIONS_MAX>,
    /// The default retention time of a new topic; `None`: unlimited.
    pub retention: Option<SpanWithin<TIME_MIN, TIME_MAX>>,
    /// How many bytes each of its partitions keeps; `None`: no bound.
    pub retention_bytes: Option<Size<u64, 1, RETENTION_BYTES_MAX>>,
    /// Whether a new topic deletes records that have expired.
    pub expire: bool,
    /// Connections at a time.
    pub connections_max: Within<usize, 1, { limits::CONNECTIONS_MAX }>,
    /// Largest request.
    pub request_bytes_max: Size<usize, REQUEST_BYTES_MIN, { limits::REQUEST_BYTES_MAX }>,
    /// How long the first member of a group waits for others.
    pub group_initial_delay: Span,
    /// The session timeout of consumers with `group.protocol=consumer`.
    pub group_session_timeout: SpanWithin<TIME_MIN, TIME_MAX>,
    /// Address of `/livez`, `/readyz` and `/metrics`; `None`: not served.
    pub http_listen: Option<Address>,
    /// Allow a non-loopback address in `http_listen`.
    pub http_allow_remote: bool,
    /// The file of the audit log; `None`: no audit log.
    pub audit_log: Option<PathBuf>,
    /// Its lines are JSON.
    pub audit_json: bool,
    /// The longest timeout that a transaction may ask for.
    pub transaction_timeout_max: SpanWithin<TIME_MIN, TRANSACTION_TIMEOUT_MAX>,
    /// An idle transactional ID is deleted after this long.
    pub transactional_id_expiry: SpanWithin<TIME_MIN, TIME_MAX>,
    /// An idle producer's state is deleted after this long.
    pub producer_expiry: SpanWithin<TIME_MIN, TIME_MAX>,
    /// The offsets of an unused group are deleted after this long.
    pub group_expiry: SpanWithin<TIME_MIN, TIME_MAX>,
    /// `[broker.tls]`
    #[serde(skip_serializing)]
    tls: Option<TlsSection>,
    /// `[[broker.user]]`
    #[serde(skip_serializing)]
    user: Vec<UserSection>,
    /// `[[broker.allow]]`
    #[serde(skip_serializing)]
    allow: Vec<AllowSection>,
    /// The result of those three sections: authentication and permissions.
    #[serde(skip)]
    pub security: SecurityOptions,
}

impl Default for BrokerSettings {
    fn default() -> Self {
        let (log, topic) = (LogOptions::new(DEFAULT_LOG), TopicOptions::default());
        let retention = topic.retention_ms.map(Duration::from_millis);
        let groups = GroupOptions::default();
        let group_expiry = Duration::from_millis(groups.offsets_expiry_ms);
        let group_session_timeout = Duration::from_millis(groups.session_timeout_ms);
        Self {
            data_dir: log.dir,
            listen: Address(SocketAddr::from(([127, 0, 0, 1], 9092))),
            advertise: None,
            allow_anonymous_network: false,
            auto_create_topics: true,
            partitions: Within(topic.partitions),
            retention: retention.map(SpanWithin),
            retention_bytes: topic.retention_bytes.map(Size),
            expire: topic.expire,
            connections_max: Within(CONNECTIONS_MAX),
            request_bytes_max: Size(REQUEST_BYTES_MAX),
            group_initial_delay: Span(GROUP_INITIAL_DELAY),
            group_session_timeout: SpanWithin(group_session_timeout),
            http_listen: None,
            http_allow_remote: false,
            audit_log: None,
            audit_json: false,
            transaction_timeout_max: SpanWithin(log.transaction_timeout_max),
            transactional_id_expiry: SpanWithin(log.transactional_id_expiry),
            producer_expiry: SpanWithin(log.producer_expiry),
            group_expiry: SpanWithin(group_expiry),
            tls: None,
            user: Vec::new(),
            allow: Vec::new(),
            security: SecurityOptions::default(),
        }
    }
}

impl BrokerSettings {
    /// Returns the password of a user that has one. Reads no other user's secret.
    ///
    /// # Errors
    /// If its variable or file cannot be read.
    pub fn password_of(
        &self,
        name: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<String>, String> {
        let user = self.user.iter().find(|user| user.name == name);
        user.cloned()
            .map_or(Ok(None), |user| user.password(variable))
    }

    /// Sets `security` from its three sections.
    ///
    /// # Errors
    /// As [`access::security`].
    pub(super) fn secure(
        &mut self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<(), String> {
        let (users, rules) = (self.user.clone(), self.allow.clone());
        self.security = access::security(self.tls.clone(), users, rules, variable)?;
        Ok(())
    }
}
