//! Bounds of who a client may say it is.

use std::num::NonZeroU32;
use std::time::Duration;

use chrono::TimeDelta;

/// How often a password is hashed: Kafka's default. Clients do the same when they log in by SCRAM;
/// a log-in by PLAIN costs the broker so much.
pub(crate) const ITERATIONS: NonZeroU32 = ITERATIONS_MIN;

/// Least that a verifier made elsewhere may have: RFC 7677's. Fewer make guessing cheap.
pub(crate) const ITERATIONS_MIN: NonZeroU32 = NonZeroU32::new(4_096).unwrap();

/// Most: about a second of time for each log-in by PLAIN.
pub(crate) const ITERATIONS_MAX: NonZeroU32 = NonZeroU32::new(1_000_000).unwrap();

/// Bytes of a salt that is made here.
pub(crate) const SALT_BYTES: usize = 16;

/// Longest salt of a verifier made elsewhere, in bytes.
pub(crate) const SALT_BYTES_MAX: usize = 64;

/// Random bytes of this side's part of a nonce.
pub(crate) const NONCE_BYTES: usize = 18;

/// Largest message of a log-in, in bytes. Names and passwords are shorter.
pub(crate) const TOKEN_BYTES_MAX: usize = 8 * 1024;

/// Largest request before a client has logged in, in bytes: so much memory takes somebody who is
/// nobody yet.
pub(crate) const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// Requests of a client that has not logged in, for whom no quota counts: clients need five at most.
pub(crate) const REQUESTS_MAX: usize = 10;

/// Longest name of a user that a certificate may give, in bytes: as long as that of an owner in the log.
pub(crate) const USER_BYTES_MAX: usize = outbox_log_broker::limits::OWNER_BYTES_MAX;

/// A certificate of the broker's that expires within this time is warned of when it is read.
pub(crate) const EXPIRY_WARNED: TimeDelta = TimeDelta::days(14);

/// A client must have logged in after this.
pub(crate) const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a wrong password keeps all who log in as the same user from the same address from being answered:
/// ten guesses a second.
pub(crate) const FAILED_LOGIN_PAUSE: Duration = Duration::from_millis(100);

/// No more than one wrong password is hashed in so many times as long as that takes, or in [`FAILED_LOGIN_PAUSE`]: all who
/// guess have an eighth of a processor together, and half of that unless they have hundreds of addresses.
pub(crate) const FAILED_HASH_REST: u32 = 8;

/// When more than this is to be waited, log-ins come to nothing whether they are right or wrong.
pub(crate) const FAILED_LOGINS_WAIT_MAX: Duration = Duration::from_secs(20);

/// Users and addresses that are told apart for that, 24 bytes each. Those that share a place wait for one another.
pub(crate) const GUESS_SLOTS: usize = 4_096;

/// Passwords that are hashed at a time, for known addresses and again for all others, one for each address; further log-ins wait. Others keep their processors, and
/// whoever guesses on thousands of connections keeps nobody from logging in elsewhere.
pub(crate) const HASHING_MAX: usize = 2;

/// Names in a user's rules that are tried, at each request, for one with which he may do something; some microseconds for each that
/// is forbidden.
pub const GRANTS_TRIED_MAX: usize = 64;

const _: () = assert!(TOKEN_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(FAILED_LOGINS_WAIT_MAX.as_secs() < LOGIN_TIME_MAX.as_secs());
