//! The conformance suite, which every adapter runs against its real server.
//!
//! An adapter's test binary implements [`Stand`], the fixture that starts the server, reads it with
//! an independent client, and makes it reject messages. [`conformance!`](crate::conformance!) turns
//! the [`cases`] into tests. A case that a broker cannot pass must be excluded by name with a
//! reason, or the suite fails.
//!
//! ```text
//! outbox_broker_kit::conformance! {
//!     RabbitStand {
//!         bytes_headers_and_id_arrive_unchanged,
//!         messages_of_a_key_keep_their_order,
//!     }
//!     except {
//!         a_forbidden_place_holds_up_its_own_messages_only: "the server has no rights for single queues",
//!     }
//! }
//! ```

pub mod cases;
mod certificates;
pub mod consuming;
mod ground;
mod judge;
mod logs;
pub mod looking;
mod process;
mod proxy;
mod relay;

use async_trait::async_trait;

use crate::{Adapter, Address, Opened};

pub use certificates::certificates;
pub use ground::{Ground, expect_every_case};
pub use judge::judge;
pub use process::Process;
pub use proxy::{MARKER, Proxy, Weather};
pub use relay::{Progress, Relay};

/// The password of the fixture's user. No log line may contain it.
pub const PASSWORD: &str = "hush-5f1c9e";

/// A test fixture: an adapter and its real server.
///
/// One is started for each test binary, and used by many tests at a time, each with topics of its
/// own; those that stop the server have it for themselves. All calls come from one runtime.
#[async_trait]
pub trait Stand: Send + Sync + Sized + 'static {
    /// A payload that the server must take.
    const LARGEST: usize = 1 << 20;
    /// A payload that the server rejects, as it is set up here.
    const TOO_LARGE: usize = 4 << 20;

    /// Whether a timeout, a dropped connection or a missing target can also be the fault of one
    /// message, as with HTTP. The adapter then reports [`outbox_core::Class::Transient`], and the
    /// cases retry that like an outage.
    const HAS_AMBIGUOUS_FAILURES: bool = false;

    /// Whether the server keeps the messages of a key in order when some of them are redelivered.
    const CONSUMED_IN_ORDER: bool = true;

    /// Starts the server behind a [`Proxy`].
    async fn start() -> Self;

    /// The adapter under test.
    fn adapter(&self) -> &'static Adapter;

    /// The proxy for all of the adapter's connections.
    fn proxy(&self) -> &Proxy;

    /// The server's process.
    fn server(&self) -> &dyn Server;

    /// The address through the proxy, of a user whose right password is [`PASSWORD`].
    fn address(&self, password: &str) -> Address;

    /// The address of the server's TLS listener under a name, with the authority that signed its
    /// certificate for `localhost`, and for no other name.
    async fn tls_address(&self, host: &str) -> Address {
        unreachable!("nobody made a TLS listener for {host}: leave the case out, with the reason")
    }

    /// Creates the target of `topic`: a topic, a queue with its binding, or a stream.
    async fn create(&self, topic: &str);

    /// Creates the target for consumers that need per-key order.
    async fn create_for_consumers(&self, topic: &str) {
        self.create(topic).await;
    }

    /// Where [`Self::address`]'s user consumes `topic`.
    fn source_address(&self, topic: &str) -> Address {
        unreachable!("nobody consumes {topic}: leave the case out, with the reason")
    }

    /// Reads the target of `topic` in the server's order, with an independent client. Waits for at
    /// least `count` distinct messages, and returns all that it has. Called once per topic.
    async fn read(&self, topic: &str, count: usize) -> Vec<Opened>;

    /// Makes the target of `topic` reject messages. For [`Refusal::Missing`], it has not been
    /// created.
    async fn spoil(&self, topic: &str, refusal: Refusal) {
        unreachable!("{topic} cannot be made {refusal:?}: leave the case out, with the reason")
    }

    /// Makes the target accept messages.
    async fn mend(&self, topic: &str, refusal: Refusal) {
        unreachable!("{topic} cannot be {refusal:?}: leave the case out, with the reason")
    }
}

/// Why one target rejects messages while others accept them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It does not exist.
    Missing,
    /// Our user may not write there.
    Forbidden,
    /// It is full, or has no leader.
    Full,
}

/// A server's process. Blocking calls.
pub trait Server: Send + Sync {
    /// `kill -9`; what it has stored stays.
    fn kill(&self);
    /// Starts it again at the same port, and waits until it serves. Does nothing when it runs.
    fn restart(&self);
    /// SIGSTOP: connections stay open, but the server does not respond.
    fn pause(&self);
    /// SIGCONT.
    fn resume(&self);
}

/// Makes a test of each case, all against one server. The cases under `with_relay` are in the crate
/// `outbox-test-pipeline`.
#[macro_export]
macro_rules! conformance {
    (
        $stand:ty { $($case:ident),* $(,)? }
        $(with_relay { $($relayed:ident),* $(,)? })?
        $(except { $($left_out:ident: $reason:literal),* $(,)? })?
    ) => {
        static GROUND: $crate::conformance::Ground<$stand> = $crate::conformance::Ground::new();

        $(
            #[test]
            fn $case() {
                GROUND.run(stringify!($case), async |stand: &$stand| {
                    $crate::conformance::cases::$case(stand).await
                });
            }
        )*

        $($(
            #[test]
            fn $relayed() {
                GROUND.run(stringify!($relayed), async |stand: &$stand| {
                    outbox_test_pipeline::$relayed(stand).await
                });
            }
        )*)?

        #[test]
        fn every_case_is_run_or_left_out_with_a_reason() {
            $crate::conformance::expect_every_case(
                &[$(stringify!($case),)* $($(stringify!($relayed),)*)?],
                &[$($((stringify!($left_out), $reason)),*)?],
            );
        }
    };
}
