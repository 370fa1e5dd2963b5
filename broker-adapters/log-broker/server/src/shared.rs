//! What all connections of one broker share.

use std::sync::Arc;

use outbox_log_broker::Log;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::api::APIS;
use crate::audit::Audit;
use crate::codec::{StrBytes, frame_room};
use crate::descriptors::Descriptors;
use crate::gate::Gate;
use crate::group::Coordinator;
use crate::limits;
use crate::options::{Advertised, BrokerOptions};
use crate::pace::{KnownAddresses, Pace};
use crate::places::Places;
use crate::quotas::Quotas;
use crate::security::Security;
use crate::telemetry::Meters;
use crate::tenant::Room;
use crate::turns::Turns;

/// One broker.
pub(crate) struct Shared {
    pub log: Arc<Log>,
    pub options: BrokerOptions,
    /// What clients are told to connect to.
    pub advertised: Advertised,
    /// Connections at a time: those configured, as far as the process may open files.
    pub places: Arc<Places>,
    /// Which connections are given one.
    pub gate: Gate,
    /// For connections that may come to nothing; see [`limits::NEWCOMERS_OF_ONE_MAX`].
    pub newcomers: Pace,
    /// Where clients with some right have come from.
    pub known: KnownAddresses,
    /// The log's id: what tells clients this cluster from another.
    pub cluster_id: StrBytes,
    /// What users may take in a second.
    pub quotas: Quotas,
    /// Consumer groups.
    pub groups: Arc<Coordinator>,
    /// Who clients are, and what they may do.
    pub security: Security,
    /// Who did what.
    pub audit: Audit,
    /// Cancelled when the broker is to stop.
    pub stop: CancellationToken,
    /// Room for requests in reception: [`limits::RECEIVE_SHARES`] times what one may have.
    pub receive_room: Room,
    /// Room for partitions of Produce requests that are not answered yet; see [`limits::PIPELINE_PARTITIONS_OF_ONE_MAX`].
    pub pipeline_room: Room,
    /// Room for records on their way out, in bytes; see [`limits::FETCH_BYTES_MAX`].
    pub fetch_room: Room,
    /// Room for partitions that Fetches wait for; see [`limits::WAITING_PARTITIONS_MAX`].
    pub waiting: Room,
    /// Counts the Fetches that were woken for less than they want, and wait on; see [`limits::FETCH_REST`].
    pub woken_in_vain: Room,
    /// Room for batches that are opened to be looked into; see [`limits::OPENING_MIN`].
    pub opening: Room,
    /// Room for searches, of a record by its time or of topics by a pattern; see [`limits::SEARCHES_MAX`].
    pub searches: Room,
    /// Files that may be held open for answers; see [`limits::FETCH_FILES_MAX`].
    pub fetch_files: Room,
    /// Room for requests that are answered with what the broker knows; see [`limits::LOOKS_MAX`].
    pub looks: Room,
    /// Room for large answers to them that are on their way, in bytes; see [`limits::LOOK_UNREAD_BYTES_MAX`].
    pub unread_looks: Room,
    /// And for those of them that are being worked on, which keep a thread busy.
    pub looking: Turns,
    /// Room for answers that are not read yet, in bytes; see [`limits::ANSWER_BYTES_OF_ONE_MAX`].
    pub answer_room: Room,
    /// Room for changes that hold up records; see [`limits::CHANGES_MAX`].
    pub changes: Room,
    pub meters: Meters,
}

/// Threads of the runtime but for one, which is left to everything else.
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
        let receive = frame_room(receive);
        let descriptors = Descriptors::share(log.open_files_max(), options.connections_max);
        let files = descriptors.fetch_files;
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let opening = (processors / 2).max(limits::OPENING_MIN);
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
            gate: Gate::new(descriptors.connections),
            places: Arc::new(Places::new(descriptors.connections)),
            newcomers: Pace::new(limits::NEWCOMERS_UNKNOWN_MAX, limits::NEWCOMERS_OF_ONE_MAX),
            known: KnownAddresses::default(),
            stop: CancellationToken::new(),
            receive_room: Room::new(limits::RECEIVE_SHARES * receive, receive),
            pipeline_room: Room::new(
                Semaphore::MAX_PERMITS,
                limits::PIPELINE_PARTITIONS_OF_ONE_MAX,
            ),
            fetch_room: Room::new(limits::FETCH_BYTES_MAX, limits::FETCH_BYTES_OF_ONE_MAX),
            waiting: Room::new(
                limits::WAITING_PARTITIONS_MAX,
                limits::WAITING_PARTITIONS_MAX / limits::WAITING_PARTITIONS_SHARES,
            ),
            // Each waits for a partition at least: there is room for all.
            woken_in_vain: Room::new(
                limits::WAITING_PARTITIONS_MAX,
                limits::WAITING_PARTITIONS_MAX,
            ),
            opening: Room::new(opening, opening / 2),
            searches: Room::new(limits::SEARCHES_MAX, 1),
            fetch_files: Room::new(files, files.div_ceil(limits::FETCH_FILES_SHARES)),
            looks: Room::new(limits::LOOKS_MAX, limits::LOOKS_OF_ONE_MAX),
            unread_looks: Room::new(
                limits::LOOK_UNREAD_BYTES_MAX,
                limits::LOOK_UNREAD_BYTES_MAX / 4,
            ),
            looking: Turns::new(other_threads()),
            answer_room: Room::new(Semaphore::MAX_PERMITS, limits::ANSWER_BYTES_OF_ONE_MAX),
            changes: Room::new(limits::CHANGES_MAX, 1),
            meters: Meters::new(APIS.iter().map(|api| (api.key as i16, api.name))),
        }
    }
}
