//! A running broker on an in-memory disk, on which tenants own one resource of each kind.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use outbox_broker::{Broker, BrokerOptions, SecurityOptions};
use outbox_log_broker::{Log, LogOptions};
use proto_kafka::messages::{
    ApiVersionsRequest, DescribeClientQuotasRequest, MetadataRequest, ProduceRequest,
};
use proto_kafka::protocol::Request;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::fixture::{DIR, WAL_FILE_BYTES, seal_segment};
use crate::memory::Memory;
use crate::requests::{Body, Tenant, admin, groups, records};
use crate::wire::{Heard, PATIENCE, Wire};

/// The user with all permissions, if authentication is enabled.
pub const ADMIN: &str = "admin";
/// A broker is replaced after this many inputs, which by then have deleted its resources and filled
/// it with others.
pub const INPUTS_MAX: u32 = 500;

pub struct Served {
    pub broker: Broker,
    has_users: bool,
    admin: Wire,
    /// Each placeholder, with the id that the broker assigned.
    chosen: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Builds the runtime for a broker and its clients.
pub fn runtime() -> Runtime {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    // Rust ignores SIGPIPE only under its own `main`, so a disconnect would kill this process. The
    // handler stays installed after the drop.
    runtime.block_on(async { drop(signal(SignalKind::pipe()).expect("a handler")) });
    runtime
}

/// Returns an empty log. Brokers on copies of it report the same cluster id.
pub fn empty_log() -> Memory {
    let memory = Memory::default();
    let log = Log::open_on(Arc::new(memory.clone()), log_options());
    log.expect("it opens").close();
    memory
}

fn log_options() -> LogOptions {
    LogOptions {
        wal_file_bytes: WAL_FILE_BYTES,
        ..LogOptions::new(DIR)
    }
}

/// Boxed, or the whole broker would be compiled again for each target: minutes.
#[inline(never)]
fn serve(log: Arc<Log>, options: BrokerOptions) -> Pin<Box<dyn Future<Output = Broker>>> {
    Box::pin(async { Broker::start_on(log, options).await.expect("a broker") })
}

impl Served {
    /// Starts a broker on a copy of `log`.
    pub async fn start(log: &Memory, security: SecurityOptions) -> Self {
        let log = Log::open_on(Arc::new(Memory::with(log.files())), log_options());
        let addr = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut options = BrokerOptions::new(log_options(), addr);
        options.advertised = Some("broker:9092".parse().expect("an address"));
        options.connections_max = 20_000;
        options.topic.partitions = 1;
        options.groups.initial_rebalance_delay_ms = 0;
        options.groups.session_timeout_ms = groups::SESSION_MS as u64;
        let has_users = !security.users.is_empty();
        options.security = security;
        let broker = serve(log.expect("it opens"), options).await;
        Self {
            admin: Wire::new(broker.local_addr(), has_users.then_some(ADMIN)),
            chosen: Vec::new(),
            has_users,
            broker,
        }
    }

    /// Returns a connection for `user`.
    pub fn wire(&self, user: &'static str) -> Wire {
        Wire::new(self.broker.local_addr(), self.has_users.then_some(user))
    }

    /// Gives a tenant a topic with records, an open transaction, a publisher, and a one-member
    /// group of each protocol. With authentication, also adds a user, an ACL and a quota.
    pub async fn populate(&mut self, of: Tenant) {
        let own = self.wire(of.0);
        let admin = std::mem::replace(&mut self.admin, own);
        self.write(of).await;
        self.read(of).await;
        self.admin = admin;
        if self.has_users {
            let user = self.call(0, &admin::create_user(of)).await;
            let rule = self.call(3, &admin::create_rule(of)).await;
            let quota = self.call(1, &admin::set_quota(of)).await;
            let (user, rule) = (user.results[0].error_code, rule.results[0].error_code);
            assert_eq!([user, rule, quota.entries[0].error_code], [0; 3]);
        }
    }

    async fn write(&mut self, of: Tenant) {
        let made = self.call(7, &admin::create_topic(of.topic())).await;
        self.choose(of.topic_id().as_bytes(), made.topics[0].topic_id.as_bytes());
        self.produce(&records::produce(of, None)).await;
        self.produce(&records::publish(of, 1)).await;
        let producer = self.call(4, &records::init_producer(of)).await.producer_id;
        self.choose(&of.producer_id().to_be_bytes(), &producer.to_be_bytes());
        self.call(3, &records::add_partitions(of)).await;
        assert_eq!(self.call(3, &records::add_offsets(of)).await.error_code, 0);
        self.produce(&records::produce(of, Some(0))).await;
    }

    async fn produce(&mut self, request: &ProduceRequest) {
        let answer = self.call(9, request).await;
        let stored = &answer.responses[0].partition_responses[0];
        assert_eq!(stored.error_code, 0, "{stored:?}");
    }

    async fn read(&mut self, of: Tenant) {
        let member = self.call(3, &groups::join(of)).await.member_id;
        self.choose(of.member_id().as_bytes(), member.as_bytes());
        assert_eq!(self.call(3, &groups::sync(of)).await.error_code, 0);
        let committed = self.call(8, &groups::commit(of)).await;
        assert_eq!(committed.topics[0].partitions[0].error_code, 0);
        assert_eq!(self.call(1, &groups::join_new(of)).await.error_code, 0);
    }

    fn choose(&mut self, placeholder: &[u8], chosen: &[u8]) {
        assert_eq!(placeholder.len(), chosen.len(), "{chosen:?}");
        self.chosen.push((placeholder.to_vec(), chosen.to_vec()));
    }

    /// Replaces placeholders with the broker's ids, and recomputes batch checksums. A fuzzer would
    /// guess neither.
    pub fn fill_in(&self, bytes: &mut [u8]) {
        for (placeholder, chosen) in &self.chosen {
            for at in places(bytes, placeholder) {
                bytes[at..at + chosen.len()].copy_from_slice(chosen);
            }
        }
        for at in places(bytes, records::SEAL) {
            if let Some(batch) = at.checked_sub(12) {
                seal_segment(&mut bytes[batch..]);
            }
        }
    }

    /// Returns an administrator's snapshot of a tenant's resources, and of users, ACLs and quotas.
    pub async fn picture(&mut self, of: Tenant) -> Vec<Bytes> {
        let looks = [
            Body::of(&admin::metadata(of), 12),
            Body::of(&admin::describe_settings(of), 4),
            Body::of(&records::fetch(of), 13),
            Body::of(&records::describe_producers(of), 0),
            Body::of(&records::describe_transaction(of), 0),
            Body::of(&groups::committed(of).with_require_stable(true), 7),
            Body::of(&groups::describe(of), 5),
            Body::of(&groups::describe_new(of), 1),
            Body::of(&admin::describe_rules(), 3),
            Body::of(&admin::describe_users(), 0),
            Body::of(&DescribeClientQuotasRequest::default(), 1),
        ];
        let mut picture = Vec::new();
        for look in looks {
            match self.ask(look.expect("a request")).await {
                Heard::Answer(answer) => picture.push(answer),
                other => panic!("an administrator is answered: {other:?}"),
            }
        }
        let all = MetadataRequest::default().with_topics(None);
        let topics = self.call(12, &all).await.topics.into_iter();
        let topics = topics.filter_map(|topic| Some(topic.name?.0.into_bytes()));
        picture.extend(topics.filter(|name| name.starts_with(of.0.as_bytes())));
        let log = self.broker.log();
        picture.push(format!("{:?}", log.publisher_epoch(&of.name("relay"))).into());
        picture
    }

    /// Key, and first and last version, of each request that is served.
    pub async fn apis(&mut self) -> Vec<(i16, i16, i16)> {
        let apis = self.call(0, &ApiVersionsRequest::default()).await.api_keys;
        let apis = apis.iter();
        apis.map(|api| (api.api_key, api.min_version, api.max_version))
            .collect()
    }

    async fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let body = Body::of(request, version).expect("a request");
        self.ask(body).await.answer::<R>(version)
    }

    async fn ask(&mut self, mut body: Body) -> Heard {
        self.fill_in(&mut body.bytes);
        self.admin.send(&body, PATIENCE).await
    }
}

/// Returns every position of `what` in `bytes`.
pub fn places(bytes: &[u8], what: &[u8]) -> Vec<usize> {
    let windows = bytes.windows(what.len()).enumerate();
    windows
        .filter_map(|(at, window)| (window == what).then_some(at))
        .collect()
}
