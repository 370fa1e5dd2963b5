//! Limits on authentication and on unauthenticated clients.

use std::num::NonZeroU32;
use std::time::Duration;

use chrono::TimeDelta;

/// Password hash iterations, the same as Kafka's default. With SCRAM the client pays this cost at
/// login, and with PLAIN the broker does.
pub(crate) const ITERATIONS: NonZeroU32 = ITERATIONS_MIN;

/// Minimum iterations of an imported verifier, from RFC 7677. Fewer make guessing cheap.
pub(crate) const ITERATIONS_MIN: NonZeroU32 = NonZeroU32::new(4_096).unwrap();

/// Maximum iterations, which cost about a second per PLAIN login.
pub(crate) const ITERATIONS_MAX: NonZeroU32 = NonZeroU32::new(1_000_000).unwrap();

/// Size of a salt that the broker generates, in bytes.
pub(crate) const SALT_BYTES: usize = 16;

/// Maximum salt size of an imported verifier, in bytes.
pub(crate) const SALT_BYTES_MAX: usize = 64;

/// Random bytes in this side's part of a SCRAM nonce.
pub(crate) const NONCE_BYTES: usize = 18;

/// Maximum size of a SASL message, in bytes. Real names and passwords are shorter.
pub(crate) const TOKEN_BYTES_MAX: usize = 8 * 1024;

/// Maximum request size before authentication, in bytes. This bounds the memory of an
/// unauthenticated client.
pub(crate) const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// Maximum requests before authentication, when no quota applies. Clients need at most five.
pub(crate) const REQUESTS_MAX: usize = 10;

/// Maximum length of a user name from a certificate, in bytes. Equals the log's limit for owners.
pub(crate) const USER_BYTES_MAX: usize = outbox_log_broker::limits::OWNER_BYTES_MAX;

/// Loading the broker's certificate logs a warning if it expires within this time.
pub(crate) const EXPIRY_WARNED: TimeDelta = TimeDelta::days(14);

/// The authentication timeout.
pub(crate) const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a wrong password delays all logins of the same user from the same address. This allows
/// ten guesses a second.
pub(crate) const FAILED_LOGIN_PAUSE: Duration = Duration::from_millis(100);

/// The cooldown after hashing a wrong password, as a multiple of the hashing time, up to
/// [`FAILED_LOGIN_PAUSE`]. All attackers together get an eighth of a CPU core, and half of that
/// unless they have hundreds of addresses.
pub(crate) const FAILED_HASH_COOLDOWN: u32 = 8;

/// A login that would wait longer than this fails, whether or not its password is correct.
pub(crate) const FAILED_LOGINS_WAIT_MAX: Duration = Duration::from_secs(20);

/// Hash buckets for pairs of user and address, at 24 bytes each. Pairs that collide delay each
/// other.
pub(crate) const GUESS_SLOTS: usize = 4_096;

/// Maximum concurrent password hashes for known addresses, and again for unknown ones, with one per
/// address. Further logins wait. This leaves CPU for other work, and guessing on thousands of
/// connections does not block logins from other addresses.
pub(crate) const HASHING_MAX: usize = 2;

/// Maximum grants tried per request to find out whether a user has any permission. Each denied
/// grant costs a few microseconds.
pub const GRANTS_TRIED_MAX: usize = 64;

const _: () = assert!(TOKEN_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(FAILED_LOGINS_WAIT_MAX.as_secs() < LOGIN_TIME_MAX.as_secs());
