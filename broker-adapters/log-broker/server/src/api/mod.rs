//! The request handlers, one file per API, and the table of supported versions.
//!
//! To add an API, add a line to the table, and a module with
//! `pub async fn handle(call: &Call<'_>, request: XRequest) -> XResponse`. A handler calls
//! [`Call::authorize`] first, and reports errors in the response's fields. It runs alone on its
//! connection, and may be dropped at any `await` when the broker stops. If the client disconnects,
//! it runs to completion unless [`Api::is_cancelled_on_disconnect`].

pub(crate) mod error;
pub(crate) mod produce;
pub(crate) mod publish;

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_user_scram_credentials;
mod api_versions;
mod authorized;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_acls;
mod create_partitions;
mod create_topics;
mod dedup;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod fetch;
mod find_coordinator;
mod group;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod publishers;
mod records;
mod sasl_authenticate;
mod sasl_handshake;
mod sync_group;
mod topic_owner;
mod transaction;
mod txn_offset_commit;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::audit::Event;
use crate::blocking::block_in_place_if;
use crate::codec::{self, ApiKey, ErrorCode, IntoReply, Reply, RequestHeader, messages};
use crate::error::ConnectionError;
use crate::limits::{PARTITIONS_WITHOUT_TURN, SILENCE_MAX};
use crate::scheduler::Turn;
use crate::security::{Operation, Principal, Resource};
use crate::session::Session;
use crate::shared::Shared;
use crate::tenant::Permit;
use error::Refusal;

/// A Kafka API and its supported versions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Api {
    pub key: ApiKey,
    pub name: &'static str,
    pub min: i16,
    pub max: i16,
    /// Maps an API version to its request header version.
    header_version: fn(i16) -> i16,
}

impl Api {
    /// Whether the API is allowed before authentication.
    fn is_allowed_before_login(self) -> bool {
        use ApiKey::{ApiVersions, SaslAuthenticate, SaslHandshake};
        matches!(self.key, ApiVersions | SaslHandshake | SaslAuthenticate)
    }

    /// Whether this is a describe request: it returns broker state, which can be large.
    pub fn is_describe(self) -> bool {
        use ApiKey::{
            ConsumerGroupDescribe, DescribeConfigs, DescribeGroups, DescribeLogDirs,
            DescribeProducers, DescribeTransactions, ListConfigResources, ListGroups,
            ListTransactions, Metadata, OffsetFetch,
        };
        matches!(
            self.key,
            ConsumerGroupDescribe
                | DescribeConfigs
                | DescribeGroups
                | DescribeLogDirs
                | DescribeProducers
                | DescribeTransactions
                | ListConfigResources
                | ListGroups
                | ListTransactions
                | Metadata
                | OffsetFetch
        )
    }

    /// Whether the request can wait minutes for other clients. It holds no part of its frame
    /// meanwhile.
    pub fn waits(self) -> bool {
        self.is_cancelled_on_disconnect()
    }

    /// Whether the request is cancelled when its client disconnects.
    pub fn is_cancelled_on_disconnect(self) -> bool {
        matches!(
            self.key,
            ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup
        )
    }
}

/// The context of one request, passed to its handler.
pub(crate) struct Call<'a> {
    pub shared: &'a Shared,
    pub session: &'a Session,
    pub head: &'a RequestHeader,
    /// The API version of the request and its response.
    pub version: i16,
    began: Instant,
    /// The CPU turn held for the request as a whole.
    own_turn: Mutex<Option<Turn>>,
}

impl<'a> Call<'a> {
    pub fn new(shared: &'a Shared, session: &'a Session, head: &'a RequestHeader) -> Self {
        let version = head.version;
        shared.meters.request(head.api_key);
        tracing::trace!(
            peer = %session.peer,
            client = head.client_id.as_deref(),
            api = head.api_key,
            version,
            "request"
        );
        Self {
            shared,
            session,
            head,
            version,
            began: Instant::now(),
            own_turn: Mutex::default(),
        }
    }

    /// Waits for the user's quota, then takes a CPU turn for the request as a whole.
    pub async fn begin_turn(&self) {
        let turn = self.take_turn(self.session.wait_for_cpu_quota()).await;
        *self.own_turn() = Some(turn);
    }

    /// Like [`Call::begin_turn`], for a request that already waited for the quota when it took its
    /// permit from [`Shared::describes`].
    pub async fn resume_turn(&self) {
        let turn = self.take_turn(async {}).await;
        *self.own_turn() = Some(turn);
    }

    async fn take_turn(&self, pause: impl Future<Output = ()>) -> Turn {
        let turn = self
            .shared
            .scheduler
            .take(self.session.tenant(), pause)
            .await;
        turn.charged_to(self.session.meter().cloned())
    }

    /// Releases the CPU turn early. A turn must not be held while waiting for the disk.
    pub fn end_turn(&self) {
        let turn = self.own_turn().take();
        drop(turn);
    }

    fn own_turn(&self) -> MutexGuard<'_, Option<Turn>> {
        self.own_turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The owner of resources that this client creates, or `None` if it has no user name.
    pub fn user(&self) -> Option<Arc<str>> {
        self.session.principal().and_then(Principal::owner)
    }

    /// Waits for a CPU turn if the request covers enough partitions to be expensive.
    pub async fn turn(&self, partitions: usize) -> Option<Turn> {
        if partitions <= PARTITIONS_WITHOUT_TURN {
            return None;
        }
        Some(self.take_turn(self.session.wait_for_cpu_quota()).await)
    }

    /// Waits for the tenant's other turns, and takes a thread slot only if one is free.
    pub async fn turn_or_own(&self) -> Turn {
        let turns = &self.shared.scheduler;
        turns.take_own(self.session.tenant()).await
    }

    /// Runs a search. A search can be slow, and one request can contain thousands, so it holds no
    /// CPU turn. It delays only other searches, and each tenant runs one at a time. Its time is
    /// charged to the quota like a turn.
    pub async fn search<T>(&self, find: impl FnOnce() -> T) -> T {
        self.end_turn();
        let searches = self.shared.searches.of(self.session.tenant());
        let _permit = searches.take_after(self.session.wait_for_cpu_quota()).await;
        let began = Instant::now();
        let found = block_in_place_if(true, find);
        if let Some(meter) = self.session.meter() {
            meter.charge_turn(began.elapsed());
        }
        found
    }

    /// Waits for a permit to make a change that needs its own disk sync.
    pub async fn turn_to_change(&self) -> Option<Permit> {
        self.shared.changes.of(self.session.tenant()).take().await
    }

    /// Waits until the user's quota allows creating or deleting `partitions`, then for a change
    /// permit.
    ///
    /// # Errors
    /// When the request would take too long.
    pub async fn turn_to_mutate(&self, partitions: u32) -> Result<Option<Permit>, Refusal> {
        let time_limit = SILENCE_MAX.saturating_sub(self.began.elapsed());
        let wait = self.session.mutates(partitions, time_limit);
        sleep(wait.map_err(too_many_mutations)?).await;
        Ok(self.turn_to_change().await)
    }

    /// Records an action of this client in the audit log.
    pub fn record(&self, event: &'static str, on: &str, detail: &str) {
        self.shared.audit.record(&self.event(event, on, detail));
    }

    /// Audits a frequent action, at most once a minute.
    pub fn record_repeated(&self, event: &'static str, on: &str) {
        self.shared
            .audit
            .record_repeated(&self.event(event, on, ""));
    }

    /// Builds an audit event for this client.
    fn event<'b>(&'b self, event: &'static str, on: &'b str, detail: &'b str) -> Event<'b> {
        Event {
            user: self.session.principal().map_or("", Principal::name),
            peer: self.session.peer,
            event,
            on,
            detail,
        }
    }

    /// Returns whether the client may perform the operation, and audits a denial.
    pub fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let allowed = self.may(operation, resource);
        if !allowed {
            self.record_denied(operation, resource);
        }
        allowed
    }

    /// Audits a denied operation.
    pub fn record_denied(&self, operation: Operation, resource: Resource<'_>) {
        let (on, detail) = (resource.to_string(), operation.name());
        let refused = self.event("refused", &on, detail);
        self.shared.audit.record_repeated(&refused);
    }

    /// Like [`Call::authorize`] without auditing, for resources that the client did not name, such
    /// as the entries of a listing.
    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let who = self.session.principal();
        let ip = self.session.peer.ip();
        let (security, since) = (&self.shared.security, self.session.since);
        who.is_some_and(|who| security.allows(who, since, ip, operation, resource))
    }
}

/// The error for a user who must `wait` before creating or deleting more partitions.
fn too_many_mutations(wait: Duration) -> Refusal {
    let wait = wait.as_secs() + 1;
    let text = format!(
        "this user exceeded the controller_mutation_rate quota for creating and deleting \
         partitions. Hint: retry in {wait} s"
    );
    (ErrorCode::ThrottlingQuotaExceeded, text)
}

/// How a request is dispatched.
pub(crate) enum Opened {
    /// Starts now, and gets its response later.
    Produce(RequestHeader, Bytes),
    /// Runs to completion.
    Other(Api, RequestHeader, Bytes),
    /// Is rejected with this response.
    Refused(Reply),
}

/// Parses a frame's header, and decides how to dispatch it.
///
/// # Errors
/// When the header is malformed, the API or version is unsupported, or the client must log in
/// first.
pub(crate) fn open(frame: Bytes, session: &Session) -> Result<Opened, ConnectionError> {
    let opened = RequestHeader::open(frame)?;
    let (key, version) = (opened.api_key, opened.version);
    let api = APIS.iter().find(|api| api.key as i16 == key);
    let api = *api.ok_or(ConnectionError::UnknownApi { key })?;
    if !(api.min..=api.max).contains(&version) {
        if api.key == ApiKey::ApiVersions {
            let answer = api_versions::unsupported().reply(opened.correlation_id, 0)?;
            return Ok(Opened::Refused(answer));
        }
        return Err(ConnectionError::UnknownVersion {
            api: api.name,
            version,
            min: api.min,
            max: api.max,
        });
    }
    if session.principal().is_none() && !api.is_allowed_before_login() {
        return Err(ConnectionError::NotLoggedIn { api: api.name });
    }
    let (head, body) = opened.finish((api.header_version)(version))?;
    Ok(match api.key {
        ApiKey::Produce => Opened::Produce(head, body),
        _ => Opened::Other(api, head, body),
    })
}

macro_rules! apis {
    ($($key:ident $request:ident $min:literal ..= $max:literal $(=> $module:ident)?;)*) => {
        /// All supported APIs.
        pub(crate) const APIS: &[Api] = &[$(Api {
            key: ApiKey::$key,
            name: stringify!($key),
            min: $min,
            max: $max,
            header_version: <messages::$request as codec::HeaderVersion>::header_version,
        },)*];

        /// Decodes a request, runs its handler, and encodes the response.
        pub(crate) async fn answer(
            call: &Call<'_>,
            api: Api,
            body: Bytes,
        ) -> Result<Reply, ConnectionError> {
            let (id, version) = (call.head.correlation_id, call.version);
            match api.key {
                $($(ApiKey::$key => {
                    let request = codec::decode::<messages::$request>(body, api.key, version)?;
                    Ok($module::handle(call, request).await.reply(id, version)?)
                })?)*
                key => Err(ConnectionError::UnknownApi { key: key as i16 }),
            }
        }

        /// Whether the body of a request can be read.
        #[cfg(fuzzing)]
        pub(crate) fn reads(api: Api, version: i16, body: &Bytes) -> bool {
            match api.key {
                ApiKey::Produce => codec::ProduceRequest::decode(body.clone(), version).is_ok(),
                $($(ApiKey::$key => {
                    let _ = stringify!($module);
                    codec::decode::<messages::$request>(body.clone(), api.key, version).is_ok()
                })?)*
                _ => false,
            }
        }
    };
}

apis! {
    // Versions 0 to 2 get error 35 (UNSUPPORTED_VERSION). They are advertised because many
    // librdkafka versions otherwise silently disable compression.
    Produce ProduceRequest 0..=9;
    Fetch FetchRequest 4..=13 => fetch;
    ListOffsets ListOffsetsRequest 1..=7 => list_offsets;
    Metadata MetadataRequest 0..=12 => metadata;
    OffsetCommit OffsetCommitRequest 2..=9 => offset_commit;
    OffsetFetch OffsetFetchRequest 1..=9 => offset_fetch;
    FindCoordinator FindCoordinatorRequest 0..=4 => find_coordinator;
    JoinGroup JoinGroupRequest 0..=9 => join_group;
    Heartbeat HeartbeatRequest 0..=4 => heartbeat;
    LeaveGroup LeaveGroupRequest 0..=4 => leave_group;
    SyncGroup SyncGroupRequest 0..=5 => sync_group;
    DescribeGroups DescribeGroupsRequest 0..=5 => describe_groups;
    ListGroups ListGroupsRequest 0..=5 => list_groups;
    // Version 0 is rejected, but librdkafka requires it to be advertised.
    SaslHandshake SaslHandshakeRequest 0..=1 => sasl_handshake;
    ApiVersions ApiVersionsRequest 0..=4 => api_versions;
    InitProducerId InitProducerIdRequest 0..=4 => init_producer_id;
    AddPartitionsToTxn AddPartitionsToTxnRequest 0..=3 => add_partitions_to_txn;
    AddOffsetsToTxn AddOffsetsToTxnRequest 0..=3 => add_offsets_to_txn;
    EndTxn EndTxnRequest 0..=3 => end_txn;
    TxnOffsetCommit TxnOffsetCommitRequest 0..=3 => txn_offset_commit;
    SaslAuthenticate SaslAuthenticateRequest 0..=2 => sasl_authenticate;
    DeleteGroups DeleteGroupsRequest 0..=2 => delete_groups;
    OffsetDelete OffsetDeleteRequest 0..=0 => offset_delete;
    CreateTopics CreateTopicsRequest 2..=7 => create_topics;
    DeleteTopics DeleteTopicsRequest 1..=6 => delete_topics;
    DeleteRecords DeleteRecordsRequest 0..=2 => delete_records;
    OffsetForLeaderEpoch OffsetForLeaderEpochRequest 2..=4 => offset_for_leader_epoch;
    DescribeAcls DescribeAclsRequest 1..=3 => describe_acls;
    CreateAcls CreateAclsRequest 1..=3 => create_acls;
    DeleteAcls DeleteAclsRequest 1..=3 => delete_acls;
    DescribeConfigs DescribeConfigsRequest 1..=4 => describe_configs;
    AlterConfigs AlterConfigsRequest 0..=2 => alter_configs;
    DescribeLogDirs DescribeLogDirsRequest 1..=4 => describe_log_dirs;
    CreatePartitions CreatePartitionsRequest 0..=3 => create_partitions;
    IncrementalAlterConfigs IncrementalAlterConfigsRequest 0..=1 => incremental_alter_configs;
    ElectLeaders ElectLeadersRequest 0..=2 => elect_leaders;
    AlterPartitionReassignments AlterPartitionReassignmentsRequest 0..=1
        => alter_partition_reassignments;
    ListPartitionReassignments ListPartitionReassignmentsRequest 0..=0
        => list_partition_reassignments;
    DescribeClientQuotas DescribeClientQuotasRequest 0..=1 => describe_client_quotas;
    AlterClientQuotas AlterClientQuotasRequest 0..=1 => alter_client_quotas;
    DescribeUserScramCredentials DescribeUserScramCredentialsRequest 0..=0
        => describe_user_scram_credentials;
    AlterUserScramCredentials AlterUserScramCredentialsRequest 0..=0
        => alter_user_scram_credentials;
    DescribeQuorum DescribeQuorumRequest 0..=2 => describe_quorum;
    DescribeCluster DescribeClusterRequest 0..=1 => describe_cluster;
    DescribeProducers DescribeProducersRequest 0..=0 => describe_producers;
    DescribeTransactions DescribeTransactionsRequest 0..=0 => describe_transactions;
    ListTransactions ListTransactionsRequest 0..=1 => list_transactions;
    ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest 0..=1 => consumer_group_heartbeat;
    ConsumerGroupDescribe ConsumerGroupDescribeRequest 0..=1 => consumer_group_describe;
    ListConfigResources ListConfigResourcesRequest 0..=1 => list_config_resources;
}
