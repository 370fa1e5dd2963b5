//! Every bound of the server, with what it costs to raise it.

use std::time::Duration;

/// Default for the largest request, in bytes. A Produce request holds at least one whole batch for
/// each partition it names; each one being received takes so much memory.
pub const REQUEST_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Smallest value that may be configured for it.
pub const REQUEST_BYTES_MIN: usize = 64 * 1024;

/// Largest value that may be configured for it: a request says its length as an i32.
pub const REQUEST_BYTES_LIMIT: usize = i32::MAX as usize;

/// Largest request other than Produce that says something about each partition, in bytes. The decoded form of a request may take a hundred
/// times its bytes, for an element of an array may be one byte on the wire.
pub const CONTROL_BYTES_MAX: usize = 1024 * 1024;

/// Largest request that is a list of names, in bytes: each name may be three bytes on the wire and some 500 of
/// memory in its answer.
pub const NAMES_BYTES_MAX: usize = 256 * 1024;

/// The same of Metadata, in which a client names every topic that it has to do with. No more than there can be are
/// answered.
pub const METADATA_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Largest Produce request that is answered, in bytes, though it is too large to be taken: Kafka's largest. Its records
/// are dropped as they come.
pub const SKIMMED_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Resources whose configuration one request is told: a topic has some 30 settings, and takes 13 KiB of memory
/// until its answer is written.
pub const DESCRIBED_CONFIGS_MAX: usize = 1_000;

/// Most bytes of an answer about several groups, but for their members; what does not fit is answered with an
/// error. All offsets of one group fit, with the longest texts.
pub const GROUPS_ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Requests that are answered with what the broker knows, and that are being worked on at a time;
/// further ones wait. Such an answer may have some 100 MiB.
pub const LOOKS_MAX: usize = 8;

/// What one user (one address, where nobody logs in) may have of them. He has one of them worked on at a time, and all
/// users together leave one thread to everything else.
pub const LOOKS_OF_ONE_MAX: usize = 2;

/// Answers with no more bytes, but for records, are sent without a thought. Larger ones take room of their user's until they
/// are read.
pub const ANSWER_BYTES_FREE: usize = 16 * 1024;

/// The room for those that one user has, or one address, where nobody logs in. Who needs more is cut off.
pub const ANSWER_BYTES_OF_ONE_MAX: usize = 32 * 1024 * 1024;

/// Such an answer keeps its user's place only if it has more bytes than this when it is sent, and for no longer than
/// [`LOOK_SEND_MAX`].
pub const LOOK_BYTES_FREE: usize = 256 * 1024;

/// See [`LOOK_BYTES_FREE`].
pub const LOOK_SEND_MAX: Duration = Duration::from_secs(60);

/// While those that are on their way have no more bytes than this, nobody else waits for them; of one user no more than
/// a quarter of it counts.
pub const LOOK_UNREAD_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Changes of topics, users, rules and quotas, and deletions of records, that are made at a time: each is synced for itself,
/// while others wait. One user (one address, where nobody logs in) has one of them.
pub const CHANGES_MAX: usize = 16;

/// Requests of one user that are about more partitions are worked on one at a time too: commits, and heartbeats of groups that
/// share them.
pub const PARTITIONS_WITHOUT_TURN: usize = 1_000;

/// And so are all of more bytes, until they wait for something.
pub const BYTES_WITHOUT_TURN: usize = 16 * 1024;

/// Most partitions, and topics, of one Produce request: some 56 bytes of memory for each, which may be 6 bytes on
/// the wire.
pub const PRODUCE_PARTITIONS_MAX: usize = 16 * 1024;

/// Most tagged fields in one place of a head, or of a request that may be very large. Kafka has none there and we have one; each may be
/// two bytes, and takes its time.
pub const TAGS_MAX: usize = 16;

/// Compressed batches that are looked through at a time, to see whether each record can be read: so many on a machine with few
/// processors, and half as many as there are on others. A user has half of them. Each takes a processor.
pub const OPENING_MIN: usize = 2;

/// One that is not larger, and does not open to more, is looked through at once: it takes less than a millisecond.
pub const PACKED_AT_ONCE_BYTES_MAX: usize = 16 * 1024;

/// See [`PACKED_AT_ONCE_BYTES_MAX`].
pub const OPENED_AT_ONCE_BYTES_MAX: usize = 128 * 1024;

/// Records of a batch that are looked through without others' having a turn before.
pub const RECORDS_WITHOUT_TURN: i32 = 10_000;

/// What those of one request may open to together, in bytes, but for the last one: sixteen times the largest request.
pub const OPENED_REQUEST_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Searches for a record by its time, and for topics by a pattern, that go on at once, one of each user (of each address, where nobody logs in). Each takes a
/// processor, and the memory of a batch that is opened.
pub const SEARCHES_MAX: usize = 2;

/// Time of a processor after which a search for topics by a pattern is given up. An ordinary one takes a twentieth of it for all
/// topics that there can be; one that is made for it takes milliseconds for each name.
pub const PATTERN_TIME_MAX: Duration = Duration::from_secs(1);

/// Bytes that are received, copied or written out while others of the same thread wait, some 0.1 ms. What is more is done
/// in parts, or aside.
pub const BYTES_AT_ONCE_MAX: usize = 256 * 1024;

/// Room for what one read of a socket brings. Each thread has it, and a connection only what has arrived; more means
/// fewer system calls for a client that pipelines small requests.
pub const READ_BYTES: usize = 64 * 1024;

/// Bytes of requests larger than [`READ_BYTES`] that one user (one address, where nobody logs in) may have in
/// reception at a time, on all connections together; further ones wait. Raised to the largest request if that is
/// more.
pub const RECEIVE_BYTES_OF_ONE_MAX: usize = 16 * 1024 * 1024;

/// Bytes of large requests that all connections together may have in reception, with the default
/// request size.
pub const RECEIVE_BYTES_MAX: usize = RECEIVE_SHARES * RECEIVE_BYTES_OF_ONE_MAX;

/// So many may have as much at a time. A request counts here when a quarter of it has arrived.
pub const RECEIVE_SHARES: usize = 4;

/// Produce requests of one connection that may wait for their sync; then it is read no further.
pub const PIPELINE_REQUESTS_MAX: usize = 128;

/// Bytes of those requests. The log bounds those of all connections together.
pub const PIPELINE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Partitions of those requests that need no room: some 200 bytes of memory each until they are answered, also when they are refused.
pub const PIPELINE_PARTITIONS_FREE: usize = PIPELINE_REQUESTS_MAX;

/// The room for further ones that one user has, or one address, where nobody logs in. Who needs more waits for his answers.
pub const PIPELINE_PARTITIONS_OF_ONE_MAX: usize = 4 * PRODUCE_PARTITIONS_MAX;

/// Most bytes of records in one answer to Fetch, but for a single larger batch. A reader that does
/// not take its answer holds so much memory.
pub const FETCH_ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Bytes of records in memory, of all answers to Fetch that are not yet written to their sockets. Beyond it
/// an answer has at most [`FETCH_LEAN_BYTES`], so that readers who do not read slow nobody down.
pub const FETCH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The same of the answers to one user (to one address, where nobody logs in).
pub const FETCH_BYTES_OF_ONE_MAX: usize = FETCH_BYTES_MAX / 4;

/// See [`FETCH_BYTES_MAX`].
pub const FETCH_LEAN_BYTES: usize = 64 * 1024;

/// Files that answers to Fetch hold open until they are sent, where the process may open enough. Beyond it
/// the records are read into memory, so that readers who do not read do not use up the process'
/// descriptors.
pub const FETCH_FILES_MAX: usize = 256;

/// One user (one address, where nobody logs in) has so many-th part of them.
pub const FETCH_FILES_SHARES: usize = 4;

/// Most bytes that one call sends of a file, so that others get their turn.
pub const SEND_FILE_BYTES: usize = 1024 * 1024;

/// Bytes of a file that are read at a time when a connection needs to have them in memory.
pub const SEND_READ_BYTES: usize = 128 * 1024;

/// Longest wait of a Fetch for records, whatever the client asks for.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);

/// A Fetch that waits for more than there is looks again when something has come, but not before so many times as long
/// as its last look took: the processors are for others.
pub const FETCH_REST: u32 = 8;

/// What it takes at least to wake a Fetch and have it look, however little the look itself took.
pub const FETCH_WAKING: Duration = Duration::from_micros(50);

/// A Fetch whose last look took longer looks again in its user's turn: who has many of them takes one processor with all.
pub const FETCH_LOOK_ALONE: Duration = Duration::from_micros(100);

/// Unless it has found nothing in no more partitions than this: that was the machine's fault, and a reader who has caught up is not to
/// stand behind others for it.
pub const FETCH_PARTITIONS_FEW: usize = 64;

/// Partitions that all Fetches together may wait for, each counted in each: some 130 bytes of memory. One that finds no room is
/// answered at once, and its connection not heard for [`FETCH_REST_WITHOUT_ROOM`].
pub const WAITING_PARTITIONS_MAX: usize = 262_144;

/// One user (one address, where nobody logs in) has so many-th part of them.
pub const WAITING_PARTITIONS_SHARES: usize = 4;

/// See [`WAITING_PARTITIONS_MAX`].
pub const FETCH_REST_WITHOUT_ROOM: Duration = Duration::from_millis(100);

/// Shorter rests are not worth a timer.
pub const FETCH_REST_MIN: Duration = Duration::from_millis(1);

/// The `request_percentage` that a user has at most whom no rule allows anything, also where no quota is set: all that he can
/// do with it is to be refused.
pub const POWERLESS_PERCENTAGE: f64 = 2.0;

/// What each of his requests counts for beside the time that is measured, and each read of his sockets: what never becomes a request
/// is received all the same.
pub const POWERLESS_STEP_TIME: Duration = Duration::from_micros(100);

/// What a user has not taken of his quota for so long he may take at once.
pub const QUOTA_BURST: Duration = Duration::from_secs(1);

/// The longest time that a client whose user exceeds his quota is told to be silent for; what is left counts for his next
/// request. Clients give a request up after 30 s.
pub const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How often a request that waits for its user's quota looks whether there is room: the quota may be changed meanwhile.
pub const QUOTA_LOOK: Duration = Duration::from_secs(1);

/// As [`SILENCE_MAX`], for the time that his requests take, as Kafka has it: it is paid for on every connection, and one on which a member
/// of a group says that it lives must be heard several times in its session.
pub const SILENCE_FOR_WORK_MAX: Duration = Duration::from_secs(1);

/// Characters of a name or a detail in a line of the audit log: names come from outside, and some are made to fill it.
pub const AUDIT_TEXT_MAX: usize = 300;

/// Lines of the audit log that may wait for its disk; what comes beyond them is counted alone.
pub const AUDIT_QUEUE: usize = 8 * 1024;

/// Bytes after which a new file of the audit log is begun. The one before is kept.
pub const AUDIT_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// The same log-in, or refusal, of the same client is written so often.
pub const AUDIT_REPEATED_EVERY: Duration = Duration::from_secs(60);

/// Different ones that are written of one client in that time.
pub const AUDIT_REPEATED_MAX: usize = 100;

/// Changes of one client that have a line in an hour; what he does beyond them stands in a file of its own.
pub const AUDIT_CHANGES_MAX: usize = 10_000;

/// See [`AUDIT_CHANGES_MAX`].
pub const AUDIT_CHANGES_EVERY: Duration = Duration::from_secs(3600);

/// Of those, and of clients, so many are told apart, 48 bytes for each.
pub const AUDIT_PLACES: usize = 4_096;

/// Default for the number of connections. An idle one takes a few KiB and a file descriptor. One user, and one
/// address, has half of them at most.
pub const CONNECTIONS_MAX: usize = 4_096;

/// Largest value that may be configured for it; the operating system's own bound on open files is
/// met long before.
pub const CONNECTIONS_LIMIT: usize = 1_000_000;

/// Descriptors that neither clients nor the log take: the listener, the runtime's, health and metrics, and
/// whatever else the process opens.
pub const DESCRIPTORS_RESERVED: usize = 128;

/// Connections that are taken however few files the process may open, and that one may have of however few.
pub const CONNECTIONS_LEAST: usize = 16;

/// A request that has begun to arrive must be whole after this, however often something of it comes.
pub const RECEIVE_TIME_MAX: Duration = Duration::from_secs(60);

/// A client that takes nothing of its answer for so long is cut off.
pub const SEND_STALL_MAX: Duration = Duration::from_secs(30);

/// Default time after which a connection without requests is closed: Kafka's.
pub const IDLE_TIME: Duration = Duration::from_secs(600);

/// A connection that has never brought a request is closed after this: clients begin at once, and whoever
/// does not takes somebody's place.
pub const FIRST_REQUEST_MAX: Duration = Duration::from_secs(30);

/// Connections of one known address that have begun to speak, and have not yet shown a client with any right; further ones are not read
/// until one of them has, or its time is over. More let more clients behind one proxy log in at once, and make floods longer.
pub const NEWCOMERS_OF_ONE_MAX: usize = 16;

/// The same of all addresses together that are not known: no client with a right has come from there yet. Each of them has one.
pub const NEWCOMERS_UNKNOWN_MAX: usize = 32;

/// Addresses that are remembered as known, some 36 bytes for each.
pub const KNOWN_ADDRESSES_MAX: usize = 65_536;

/// No more than one connection that never shows such a client is read in this time: some ten times what it costs.
pub const NEWCOMER_PACE: Duration = Duration::from_millis(2);

/// The same of one that begins with a handshake of TLS, for which a key of RSA takes up to 2 ms.
pub const NEWCOMER_PACE_TLS: Duration = Duration::from_millis(16);

/// An address waits no longer for what it has had done in vain, however many others do the same.
pub const TICKET_REST_MAX: Duration = Duration::from_secs(20);

/// Of connections that never show a client with any right one is taken up in this time, some fifteen times what it costs until it has
/// given way. Where more come there is a flood.
pub const FLOOD_PACE: Duration = Duration::from_millis(1);

/// So many may come at once before that, beyond as many as there are places.
pub const FLOOD_BURST: usize = 8_192;

/// In a flood a known address has so many more in a second, and any other has one.
pub const FLOOD_OF_KNOWN_MAX: u32 = 64;

/// Addresses that get this one in a second. A filter names no more, and takes up to 64 bytes of the system for each.
pub const FLOOD_ADDRESSES_MAX: usize = 512;

/// When so many connections have been closed as they came, none is accepted for [`CLOSED_REST`]. Some 20,000 are closed in a second
/// then; of more the system drops some, whoever sends them.
pub const CLOSED_WITHOUT_REST: usize = 128;

/// See [`CLOSED_WITHOUT_REST`].
pub const CLOSED_REST: Duration = Duration::from_millis(3);

/// How often it is looked whether a client is gone that has sent more than it has been answered.
pub const CLOSE_LOOK: Duration = Duration::from_secs(1);

/// Silence after which the system probes whether the other side is still there, and how often.
pub const KEEPALIVE: Duration = Duration::from_secs(60);

/// How long a stop waits for answers that are under way.
pub const STOP_TIME_MAX: Duration = Duration::from_secs(10);

/// It is said so often that connections are refused, however many are.
pub const REFUSALS_SAID_EVERY: Duration = Duration::from_secs(60);

/// Connections that the system holds until they are accepted, as far as it allows (`net.core.somaxconn`).
pub const ACCEPT_QUEUE: u32 = 4_096;

/// Pause after a failed accept, which would otherwise fail again at once (no file descriptors).
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Largest answer that the project's own client takes, in bytes.
pub const CLIENT_ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Longest name of a client that is kept, in bytes.
pub const CLIENT_ID_BYTES_MAX: usize = 255;

const _: () = assert!(READ_BYTES <= REQUEST_BYTES_MIN);
const _: () = assert!(CONTROL_BYTES_MAX <= RECEIVE_BYTES_OF_ONE_MAX);
const _: () = assert!(FETCH_LEAN_BYTES <= FETCH_ANSWER_BYTES_MAX);
const _: () = assert!(FETCH_ANSWER_BYTES_MAX <= FETCH_BYTES_OF_ONE_MAX);
