//! A Kafka-protocol server over the bundled log. Any Kafka client works against it, and an
//! acknowledgement means that the records are on disk. It does not depend on the outbox.
//!
//! # Modules
//!
//! - [`Broker`] is the handle of a running server, and [`BrokerOptions`] configures it.
//! - `server`: the accept loop. A new connection passes `flood` (with the kernel `filter`), takes
//!   one of the `slots`, and waits for an `admission` token. `descriptors` derives the number of
//!   slots from the open-file limit.
//! - `connection`: the request loop of one client, over a `transport`. Produce requests overlap in
//!   the `pipeline`, and all others run one at a time. Responses are sent in request order.
//! - `session` holds the state of one connection, and `shared` that of the whole broker.
//! - `api`: one handler per Kafka API, and the table of supported versions.
//! - `group`: the group coordinator, a pure state machine driven by a timer task.
//! - `codec`: the wire format. It bounds every length and count before it allocates.
//! - `security`: authentication and authorization. `audit`: the audit log.
//! - `quotas`, `tenant`, `scheduler` and `blocking` keep one client from starving the others.
//! - `topic_config`: topic options under Kafka's config names.
//! - [`client`]: a Kafka client for the project's own tools.
//! - [`limits`]: the broker's limits.
//!
//! # Terms
//!
//! - The *log* is the broker log, which stores records, offsets and metadata.
//! - A *tenant* is the unit of resource accounting: a user, or an IP address where clients have no
//!   user name.
//! - A *budget* caps a resource in total and per tenant.
//! - A *CPU turn* allows a tenant to occupy a runtime thread with an expensive request.
//! - A *describe request* returns broker state, which can be large: Metadata, OffsetFetch,
//!   ListGroups, DescribeConfigs and the like.
//! - A client is *unprivileged* if no rule or ACL allows it anything.
//! - An IP address is *known* once a client with some permission has connected from it.

pub mod client;
pub mod limits;

#[cfg(fuzzing)]
pub mod fuzzing;

mod admission;
mod api;
mod audit;
mod blocking;
mod broker;
mod codec;
mod connection;
mod descriptors;
mod error;
mod filter;
mod flood;
mod group;
mod options;
mod pipeline;
mod quotas;
mod scheduler;
mod security;
mod server;
mod session;
mod shared;
mod slots;
mod telemetry;
mod tenant;
mod topic_config;
mod transport;

pub use audit::AuditOptions;
pub use broker::Broker;
pub use error::StartError;
pub use group::GroupOptions;
pub use options::{Advertised, BrokerOptions};
pub use security::options::{
    Operation, Pattern, Rule, SecurityError, SecurityOptions, TlsOptions, User, UserSecret,
};
pub use telemetry::{METRICS, Metric};
