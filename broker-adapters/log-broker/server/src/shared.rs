//! What all connections of one broker share.

use std::sync::Arc;

use outbox_log_broker::Log;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::admission::{KnownAddresses, TokenPool};
use crate::api::APIS;
use crate::audit::Audit;
use crate::codec::{StrBytes, frame_permits};
use crate::descriptors::Descriptors;
use crate::flood::FloodGuard;
use crate::group::Coordinator;
use crate::limits;
use crate::options::{Advertised, BrokerOptions};
use crate::quotas::Quotas;
use crate::scheduler::Scheduler;
use crate::security::Security;
use crate::slots::Slots;
use crate::telemetry::Meters;
use crate::tenant::Budget;

/// The state of one broker.
pub(crate) struct Shared {
    pub log: Arc<Log>,
    pub options: BrokerOptions,
    /// The address advertised to clients.
    pub advertised: Advertised,
    /// Connection slots: the configured number, capped by the open-file limit.
    pub slots: Arc<Slots>,
    /// Rate-limits new connections before they get a slot.
    pub flood_guard: FloodGuard,
    /// Admission tokens for new connections; see [`limits::NEWCOMERS_OF_ONE_MAX`].
    pub admission: TokenPool,
    /// The addresses from which a client with some permission has connected.
    pub known: KnownAddresses,
    /// The log's id, by which clients distinguish this cluster from others.
    pub cluster_id: StrBytes,
    /// Per-user rate quotas.
    pub quotas: Quotas,
    /// Consumer groups.
    pub groups: Arc<Coordinator>,
    /// Authentication and authorization.
    pub security: Security,
    /// The audit log.
    pub audit: Audit,
    /// Cancelled when the broker is to stop.
    pub stop: CancellationToken,
    /// Bytes of requests being received: [`limits::RECEIVE_SHARES`] times one tenant's share.
    pub receive_budget: Budget,
    /// Partitions of in-flight Produce requests; see [`limits::PIPELINE_PARTITIONS_OF_ONE_MAX`].
    pub pipeline_budget: Budget,
    /// Bytes of records in unsent Fetch responses; see [`limits::FETCH_BYTES_MAX`].
    pub fetch_budget: Budget,
    /// Partitions that waiting Fetches watch; see [`limits::WAITING_PARTITIONS_MAX`].
    pub waiting: Budget,
    /// Counts the Fetches that woke up with less than `min_bytes` and are still waiting; see
    /// [`limits::FETCH_REST`].
    pub spurious_wakeups: Budget,
    /// Batches being decompressed for validation; see [`limits::OPENING_MIN`].
    pub decompressions: Budget,
    /// Timestamp lookups and topic regex matches; see [`limits::SEARCHES_MAX`].
    pub searches: Budget,
    /// Files held open by Fetch responses; see [`limits::FETCH_FILES_MAX`].
    pub fetch_files: Budget,
    /// Describe requests in progress; see [`limits::LOOKS_MAX`].
    pub describes: Budget,
    /// Bytes of large describe responses being sent; see [`limits::LOOK_UNREAD_BYTES_MAX`].
    pub unread_describes: Budget,
    /// Grants CPU turns to expensive requests.
    pub scheduler: Scheduler,
    /// Bytes of unread responses; see [`limits::ANSWER_BYTES_OF_ONE_MAX`].
    pub response_budget: Budget,
    /// Metadata changes, which delay appends; see [`limits::CHANGES_MAX`].
    pub changes: Budget,
    pub meters: Meters,
}

/// The runtime's worker threads minus one, which stays free for other work. At least 1.
fn other_threads() -> usize {
    let threads = tokio::runtime::Handle::try_current();
    let threads = threads.map_or(1, |runtime| runtime.metrics().num_workers());
    (threads - 1).max(1)
}

impl Shared {
    pub fn new(
        log: Arc<Log>,
        security: Security,
        audit: Audit,
        options: BrokerOptions,
        advertised: Advertised,
    ) -> Self {
        let receive = limits::RECEIVE_BYTES_OF_ONE_MAX.max(options.request_bytes_max);
        let receive = frame_permits(receive);
        let descriptors = Descriptors::share(log.open_files_max(), options.connections_max);
        let files = descriptors.fetch_files;
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let decompressions = (processors / 2).max(limits::OPENING_MIN);
        let cluster_id = StrBytes::from_string(log.id().simple().to_string());
        Self {
            quotas: Quotas::load(&log),
            log,
            cluster_id,
            security,
            audit,
            groups: Arc::new(Coordinator::new(options.groups.clone())),
            options,
            advertised,
            flood_guard: FloodGuard::new(descriptors.connections),
            slots: Arc::new(Slots::new(descriptors.connections)),
            admission: TokenPool::new(limits::NEWCOMERS_UNKNOWN_MAX, limits::NEWCOMERS_OF_ONE_MAX),
            known: KnownAddresses::default(),
            stop: CancellationToken::new(),
            receive_budget: Budget::new(limits::RECEIVE_SHARES * receive, receive),
            pipeline_budget: Budget::new(
                Semaphore::MAX_PERMITS,
                limits::PIPELINE_PARTITIONS_OF_ONE_MAX,
            ),
            fetch_budget: Budget::new(limits::FETCH_BYTES_MAX, limits::FETCH_BYTES_OF_ONE_MAX),
            waiting: Budget::new(
                limits::WAITING_PARTITIONS_MAX,
                limits::WAITING_PARTITIONS_MAX / limits::WAITING_PARTITIONS_SHARES,
            ),
            // Never exhausted, because each waiting Fetch watches at least one partition.
            spurious_wakeups: Budget::new(
                limits::WAITING_PARTITIONS_MAX,
                limits::WAITING_PARTITIONS_MAX,
            ),
            decompressions: Budget::new(decompressions, decompressions / 2),
            searches: Budget::new(limits::SEARCHES_MAX, 1),
            fetch_files: Budget::new(files, files.div_ceil(limits::FETCH_FILES_SHARES)),
            describes: Budget::new(limits::LOOKS_MAX, limits::LOOKS_OF_ONE_MAX),
            unread_describes: Budget::new(
                limits::LOOK_UNREAD_BYTES_MAX,
                limits::LOOK_UNREAD_BYTES_MAX / 4,
            ),
            scheduler: Scheduler::new(other_threads()),
            response_budget: Budget::new(Semaphore::MAX_PERMITS, limits::ANSWER_BYTES_OF_ONE_MAX),
            changes: Budget::new(limits::CHANGES_MAX, 1),
            meters: Meters::new(APIS.iter().map(|api| (api.key as i16, api.name))),
        }
    }
}
