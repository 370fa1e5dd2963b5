//! The server's limits, and what it costs to raise them.
//!
//! The [crate documentation](crate#terms) defines tenant, CPU turn, describe request, unprivileged
//! and known address.

use std::time::Duration;

/// Default maximum request size, in bytes. A Produce request holds at least one complete batch per
/// partition. Each request being received can use this much memory.
pub const REQUEST_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Lowest configurable maximum request size.
pub const REQUEST_BYTES_MIN: usize = 64 * 1024;

/// Highest configurable maximum request size. A request's length is an `i32` on the wire.
pub const REQUEST_BYTES_LIMIT: usize = i32::MAX as usize;

/// Maximum size of a request with per-partition data, other than Produce, in bytes. Decoding can
/// expand a request a hundredfold, because an array element can be one byte on the wire.
pub const CONTROL_BYTES_MAX: usize = 1024 * 1024;

/// Maximum size of a request that is a list of names, in bytes. A name can be three bytes on the
/// wire and use about 500 bytes of memory in the response.
pub const NAMES_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of a Metadata request, in which a client lists every topic that it uses. The
/// response covers at most as many topics as can exist.
pub const METADATA_BYTES_MAX: usize = 2 * 1024 * 1024;

/// An oversized Produce request still gets an error response up to this size, in bytes, which is
/// Kafka's request limit. Its records are discarded as they arrive.
pub const SKIMMED_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Maximum resources described per DescribeConfigs request. A topic has about 30 settings, and uses
/// 13 KiB of memory until the response is written.
pub const DESCRIBED_CONFIGS_MAX: usize = 1_000;

/// Maximum bytes of a response about several groups, excluding their members. What does not fit
/// gets an error. All offsets of one group fit, even with the longest metadata.
pub const GROUPS_ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum concurrent describe requests. Further ones wait. A response can be about 100 MiB.
pub const LOOKS_MAX: usize = 8;

/// One tenant's share of [`LOOKS_MAX`]. Only one of its requests uses the CPU at a time, and all
/// tenants together leave one thread free for other work.
pub const LOOKS_OF_ONE_MAX: usize = 2;

/// Responses up to this size, excluding records, are not accounted for. Larger ones count against
/// [`ANSWER_BYTES_OF_ONE_MAX`] until the client reads them.
pub const ANSWER_BYTES_FREE: usize = 16 * 1024;

/// Maximum bytes of unread responses per tenant. A connection that exceeds it is closed.
pub const ANSWER_BYTES_OF_ONE_MAX: usize = 32 * 1024 * 1024;

/// A describe response larger than this keeps its tenant's permit while it is being sent, for at
/// most [`LOOK_SEND_MAX`].
pub const LOOK_BYTES_FREE: usize = 256 * 1024;

/// See [`LOOK_BYTES_FREE`].
pub const LOOK_SEND_MAX: Duration = Duration::from_secs(60);

/// Bytes of unread describe responses up to which they do not block other tenants. One tenant can
/// use a quarter of this.
pub const LOOK_UNREAD_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum concurrent record deletions and changes to topics, users, rules and quotas. Each needs
/// its own disk sync, which delays other writes. The limit per tenant is one.
pub const CHANGES_MAX: usize = 16;

/// A request that covers more partitions than this needs a CPU turn, so a tenant runs one at a
/// time. Examples are offset commits and ConsumerGroupHeartbeat.
pub const PARTITIONS_WITHOUT_TURN: usize = 1_000;

/// A request of more bytes than this holds a CPU turn until it first waits.
pub const BYTES_WITHOUT_TURN: usize = 16 * 1024;

/// Maximum partitions, and topics, per Produce request. Each uses about 56 bytes of memory, and can
/// be 6 bytes on the wire.
pub const PRODUCE_PARTITIONS_MAX: usize = 16 * 1024;

/// Maximum tagged fields in one section of a header, or of a request that can be very large. Kafka
/// defines none there, and this broker one. Each can be just two bytes but takes time to parse.
pub const TAGS_MAX: usize = 16;

/// Compressed batches that are decompressed for validation concurrently: half the number of CPU
/// cores, but at least this many. Each occupies a core. One tenant can use half of them.
pub const OPENING_MIN: usize = 2;

/// A compressed batch of at most this size, which expands to at most [`OPENED_AT_ONCE_BYTES_MAX`],
/// is validated inline. That takes less than a millisecond.
pub const PACKED_AT_ONCE_BYTES_MAX: usize = 16 * 1024;

/// See [`PACKED_AT_ONCE_BYTES_MAX`].
pub const OPENED_AT_ONCE_BYTES_MAX: usize = 128 * 1024;

/// Maximum records of a batch that is validated without first yielding to other tasks.
pub const RECORDS_WITHOUT_TURN: i32 = 10_000;

/// Maximum decompressed bytes per request, not counting its last batch. This is sixteen times the
/// maximum request size.
pub const OPENED_REQUEST_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum concurrent timestamp lookups and topic regex matches. The limit per tenant is one. Each
/// occupies a CPU core, and the memory of one decompressed batch.
pub const SEARCHES_MAX: usize = 2;

/// CPU time limit for matching a subscription regex. An ordinary regex needs a twentieth of this
/// for the maximum number of topics. A malicious one needs milliseconds per name.
pub const PATTERN_TIME_MAX: Duration = Duration::from_secs(1);

/// Maximum bytes received, copied or encoded while other tasks of the thread wait, for about
/// 0.1 ms. Larger amounts are split into chunks or run as blocking work.
pub const BYTES_AT_ONCE_MAX: usize = 256 * 1024;

/// Size of each thread's socket read buffer. A connection keeps only the bytes that arrived. A
/// larger buffer saves system calls for clients that pipeline small requests.
pub const READ_BYTES: usize = 64 * 1024;

/// Maximum bytes of requests larger than [`READ_BYTES`] being received from one tenant, across its
/// connections. Further requests wait. Raised to the maximum request size if that is larger.
pub const RECEIVE_BYTES_OF_ONE_MAX: usize = 16 * 1024 * 1024;

/// Maximum bytes of large requests being received on all connections, with the default request
/// size.
pub const RECEIVE_BYTES_MAX: usize = RECEIVE_SHARES * RECEIVE_BYTES_OF_ONE_MAX;

/// The global receive budget, as a multiple of one tenant's. A request counts against it once a
/// quarter of the request has arrived.
pub const RECEIVE_SHARES: usize = 4;

/// Maximum Produce requests per connection that await their disk sync. At the limit, the broker
/// stops reading the connection.
pub const PIPELINE_REQUESTS_MAX: usize = 128;

/// Maximum bytes of those requests. The log limits the total across connections.
pub const PIPELINE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// In-flight Produce partitions per connection that are exempt from the tenant's budget. Each uses
/// about 200 bytes of memory until the response, even if it is rejected.
pub const PIPELINE_PARTITIONS_FREE: usize = PIPELINE_REQUESTS_MAX;

/// One tenant's budget for further in-flight partitions. At the limit, its requests wait for
/// earlier responses.
pub const PIPELINE_PARTITIONS_OF_ONE_MAX: usize = 4 * PRODUCE_PARTITIONS_MAX;

/// Maximum bytes of records per Fetch response, unless a single batch is larger. A consumer that
/// does not read its response pins this much memory.
pub const FETCH_ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum bytes of records in memory across all unsent Fetch responses. Beyond it, a response has
/// at most [`FETCH_LEAN_BYTES`], so that stalled consumers do not block others.
pub const FETCH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// One tenant's share of [`FETCH_BYTES_MAX`].
pub const FETCH_BYTES_OF_ONE_MAX: usize = FETCH_BYTES_MAX / 4;

/// See [`FETCH_BYTES_MAX`].
pub const FETCH_LEAN_BYTES: usize = 64 * 1024;

/// Maximum files held open by unsent Fetch responses, if the open-file limit allows. Beyond it,
/// records are read into memory, so that stalled consumers cannot exhaust file descriptors.
pub const FETCH_FILES_MAX: usize = 256;

/// One tenant's share of those files is the total divided by this.
pub const FETCH_FILES_SHARES: usize = 4;

/// Maximum bytes per `sendfile` call, so that other tasks get to run.
pub const SEND_FILE_BYTES: usize = 1024 * 1024;

/// Bytes read from a file at a time for a connection that cannot use `sendfile`.
pub const SEND_READ_BYTES: usize = 128 * 1024;

/// Upper bound on a Fetch request's `max_wait_ms`.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);

/// A Fetch that waits for `min_bytes` scans its partitions again when records arrive. To limit its
/// CPU use, it first backs off for this multiple of its last scan's duration.
pub const FETCH_REST: u32 = 8;

/// The minimum cost assumed for waking a Fetch and scanning, however short the scan.
pub const FETCH_WAKING: Duration = Duration::from_micros(50);

/// A Fetch whose last scan took longer than this needs a CPU turn for the next. All such Fetches of
/// one tenant then share one core.
pub const FETCH_LOOK_ALONE: Duration = Duration::from_micros(100);

/// An empty scan of at most this many partitions is exempt from [`FETCH_LOOK_ALONE`]. Only the
/// machine can have made it slow, and a caught-up consumer should not queue for that.
pub const FETCH_PARTITIONS_FEW: usize = 64;

/// Maximum partitions watched, summed over all waiting Fetches. Each uses about 130 bytes of
/// memory. A Fetch beyond the limit returns immediately, and its connection is throttled for
/// [`FETCH_REST_WITHOUT_ROOM`].
pub const WAITING_PARTITIONS_MAX: usize = 262_144;

/// One tenant's share is [`WAITING_PARTITIONS_MAX`] divided by this.
pub const WAITING_PARTITIONS_SHARES: usize = 4;

/// See [`WAITING_PARTITIONS_MAX`].
pub const FETCH_REST_WITHOUT_ROOM: Duration = Duration::from_millis(100);

/// A shorter Fetch backoff is not worth a timer.
pub const FETCH_REST_MIN: Duration = Duration::from_millis(1);

/// Maximum `request_percentage` of an unprivileged user, even if no quota is set. Such a user can
/// spend it only on denied requests.
pub const POWERLESS_PERCENTAGE: f64 = 2.0;

/// Time charged to an unprivileged user per request, on top of the measured time. It is also
/// charged per socket read, because bytes that never form a request still cost time.
pub const POWERLESS_STEP_TIME: Duration = Duration::from_micros(100);

/// Unused quota accumulates for up to this long, and can be spent in a burst.
pub const QUOTA_BURST: Duration = Duration::from_secs(1);

/// Maximum throttle time. Any remaining debt carries over to the next request. Clients time out a
/// request after 30 s.
pub const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How often a request that waits for its user's quota rechecks it, since the quota can change.
pub const QUOTA_LOOK: Duration = Duration::from_secs(1);

/// Maximum throttle time for the `request_percentage` quota, as in Kafka. This throttle affects
/// every connection, and a group member must get several heartbeats through per session timeout.
pub const SILENCE_FOR_WORK_MAX: Duration = Duration::from_secs(1);

/// Maximum characters of a name or detail in an audit line. Names are untrusted, and could be
/// crafted to fill the audit log.
pub const AUDIT_TEXT_MAX: usize = 300;

/// Maximum audit lines queued for the disk. Further lines are dropped and counted.
pub const AUDIT_QUEUE: usize = 8 * 1024;

/// The size at which the audit log is rotated, in bytes. One previous file is kept.
pub const AUDIT_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// A client's identical logins or denials are audited once per this interval.
pub const AUDIT_REPEATED_EVERY: Duration = Duration::from_secs(60);

/// Maximum distinct logins and denials audited per client in that interval.
pub const AUDIT_REPEATED_MAX: usize = 100;

/// Maximum changes per client and hour in the main audit file. The rest go to a separate file.
pub const AUDIT_CHANGES_MAX: usize = 10_000;

/// See [`AUDIT_CHANGES_MAX`].
pub const AUDIT_CHANGES_EVERY: Duration = Duration::from_secs(3600);

/// Hash buckets for rate-limiting audit events and clients, at 48 bytes each.
pub const AUDIT_PLACES: usize = 4_096;

/// Default connection limit. An idle connection uses a few KiB and a file descriptor. One user or
/// address can have at most half of the connections.
pub const CONNECTIONS_MAX: usize = 4_096;

/// Highest configurable connection limit. The open-file limit is reached long before it.
pub const CONNECTIONS_LIMIT: usize = 1_000_000;

/// File descriptors reserved for everything but clients and the log: the listener, the runtime,
/// health and metrics endpoints, and whatever else the process opens.
pub const DESCRIPTORS_RESERVED: usize = 128;

/// Connections allowed however low the open-file limit is. Also the minimum share of one user or
/// address.
pub const CONNECTIONS_LEAST: usize = 16;

/// A request must arrive completely within this time of its first byte, even if bytes keep
/// trickling in.
pub const RECEIVE_TIME_MAX: Duration = Duration::from_secs(60);

/// A client that reads nothing of its response for this long is disconnected.
pub const SEND_STALL_MAX: Duration = Duration::from_secs(30);

/// Default idle timeout of a connection, the same as Kafka's.
pub const IDLE_TIME: Duration = Duration::from_secs(600);

/// Timeout for a connection's first request. Real clients send one immediately, and an unused
/// connection wastes a slot.
pub const FIRST_REQUEST_MAX: Duration = Duration::from_secs(30);

/// Admission tokens per known address. A connection holds one from its first byte until its client
/// proves to have a permission or the cooldown ends. Connections without a token are not read. More
/// tokens let more clients behind one proxy log in at once, but prolong floods.
pub const NEWCOMERS_OF_ONE_MAX: usize = 16;

/// Admission tokens shared by all unknown addresses. Each such address can hold one.
pub const NEWCOMERS_UNKNOWN_MAX: usize = 32;

/// Maximum known addresses, at about 36 bytes each.
pub const KNOWN_ADDRESSES_MAX: usize = 65_536;

/// Of the connections that never prove a permission, at most one is read per this interval. It is
/// about ten times the cost of such a connection.
pub const NEWCOMER_PACE: Duration = Duration::from_millis(2);

/// Like [`NEWCOMER_PACE`], for a connection that starts a TLS handshake, which takes up to 2 ms
/// with an RSA key.
pub const NEWCOMER_PACE_TLS: Duration = Duration::from_millis(16);

/// Maximum cooldown of an admission token, however many other addresses are failing too.
pub const TICKET_REST_MAX: Duration = Duration::from_secs(20);

/// Of the connections that never prove a permission, one is admitted per this interval. It is about
/// fifteen times the cost of admitting and evicting one. A higher rate is a flood.
pub const FLOOD_PACE: Duration = Duration::from_millis(1);

/// The burst of connections allowed before a flood is assumed, on top of the connection limit.
pub const FLOOD_BURST: usize = 8_192;

/// Extra connections per second for a known address during a flood. An unknown address gets one.
pub const FLOOD_OF_KNOWN_MAX: u32 = 64;

/// Maximum addresses per second that get this extra connection. Also the maximum addresses in the
/// socket filter, each of which uses up to 64 bytes of kernel memory.
pub const FLOOD_ADDRESSES_MAX: usize = 512;

/// After rejecting this many connections, the accept loop pauses for [`CLOSED_REST`]. That allows
/// about 20,000 rejections per second. Beyond that, the kernel drops connections from any source.
pub const CLOSED_WITHOUT_REST: usize = 128;

/// See [`CLOSED_WITHOUT_REST`].
pub const CLOSED_REST: Duration = Duration::from_millis(3);

/// How often to check for a disconnect while a client's socket has unread data.
pub const CLOSE_LOOK: Duration = Duration::from_secs(1);

/// TCP keepalive: both the idle time and the probe interval.
pub const KEEPALIVE: Duration = Duration::from_secs(60);

/// How long a shutdown waits for in-flight responses.
pub const STOP_TIME_MAX: Duration = Duration::from_secs(10);

/// Minimum interval between warnings about rejected connections.
pub const REFUSALS_SAID_EVERY: Duration = Duration::from_secs(60);

/// The listen backlog. The kernel caps it at `net.core.somaxconn`.
pub const ACCEPT_QUEUE: u32 = 4_096;

/// Pause after a failed accept, which would otherwise fail again at once (no file descriptors).
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum response size that the project's own client accepts, in bytes.
pub const CLIENT_ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum bytes kept of a client id.
pub const CLIENT_ID_BYTES_MAX: usize = 255;

const _: () = assert!(READ_BYTES <= REQUEST_BYTES_MIN);
const _: () = assert!(CONTROL_BYTES_MAX <= RECEIVE_BYTES_OF_ONE_MAX);
const _: () = assert!(FETCH_LEAN_BYTES <= FETCH_ANSWER_BYTES_MAX);
const _: () = assert!(FETCH_ANSWER_BYTES_MAX <= FETCH_BYTES_OF_ONE_MAX);
