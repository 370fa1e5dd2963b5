//! A simulated cluster on loopback, with one topic and Kafka's rules for sequence numbers.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use outbox_core::Seq;
use outbox_log_broker::batch::Records;
use proto_kafka::ResponseError as Code;
use proto_kafka::messages::api_versions_response::ApiVersion;
use proto_kafka::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use proto_kafka::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use proto_kafka::messages::{
    ApiKey, ApiVersionsResponse, InitProducerIdResponse, MetadataResponse, ProduceRequest,
    ProduceResponse, RequestHeader, ResponseHeader, SaslHandshakeResponse,
};
use proto_kafka::protocol::{Decodable, Encodable, HeaderVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use crate::client::topic_name;

pub const TOPIC: &str = "orders";
pub const PARTITIONS: usize = 6;
const VERSIONS: [(ApiKey, i16); 5] = [
    (ApiKey::Produce, 8),
    (ApiKey::Metadata, 12),
    (ApiKey::InitProducerId, 1),
    (ApiKey::SaslHandshake, 1),
    (ApiKey::SaslAuthenticate, 0),
];
/// `SASL_AUTHENTICATION_FAILED`, a message, and null `auth_bytes`.
const FAILED_LOGIN: &[u8] = b"\0\x3a\0\x09wrong key\xff\xff\xff\xff";

/// The leader and the leader epoch of each partition.
pub type Leaders = [(usize, i32); PARTITIONS];

/// What each broker believes.
pub type Views = Vec<Leaders>;

/// A Produce request that waits for the test. Dropping it closes its connection.
pub struct Produce {
    pub node: usize,
    pub request: ProduceRequest,
    reply: oneshot::Sender<ProduceResponse>,
}

impl Produce {
    pub fn partitions(&self) -> impl Iterator<Item = i32> {
        self.request.topic_data[0]
            .partition_data
            .iter()
            .map(|data| data.index)
    }

    /// Responds with an offset or an error for each partition.
    pub fn respond(self, results: impl IntoIterator<Item = Result<i64, Code>>) {
        let partitions = self.partitions().zip(results).map(|(index, result)| {
            PartitionProduceResponse::default()
                .with_index(index)
                .with_base_offset(result.unwrap_or(-1))
                .with_error_code(result.err().map_or(0, |code| code.code()))
        });
        let topic = TopicProduceResponse::default()
            .with_name(topic_name(TOPIC))
            .with_partition_responses(partitions.collect());
        let _ = self
            .reply
            .send(ProduceResponse::default().with_responses(vec![topic]));
    }

    pub fn fail(self, code: Code) {
        self.respond(std::iter::repeat(Err(code)));
    }
}

/// A partition with one producer. A record's value is its seq.
#[derive(Default)]
pub struct Log {
    pub seqs: Vec<Seq>,
    epoch: i16,
    next: i32,
    /// The offset and the bytes of this epoch's batches, by sequence number.
    batches: HashMap<i32, (i64, Bytes)>,
}

impl Log {
    fn append(&mut self, bytes: &Bytes) -> Result<i64, Code> {
        let records = Records::new(bytes).expect("a batch");
        let (epoch, first) = (
            records.header().producer_epoch,
            records.header().base_sequence,
        );
        if epoch < self.epoch {
            return Err(Code::InvalidProducerEpoch);
        }
        if epoch > self.epoch {
            (self.epoch, self.next, self.batches) = (epoch, 0, HashMap::new());
        }
        if let Some((offset, stored)) = self.batches.get(&first) {
            assert_eq!(stored, bytes, "other records are dropped as a duplicate");
            return Ok(*offset);
        }
        assert_eq!(first, self.next, "a gap in the sequence numbers");
        let offset = self.seqs.len() as i64;
        for record in records {
            let value = record.expect("a record").value.expect("a value");
            self.seqs
                .push(Seq::from_be_bytes(value.try_into().expect("a seq")));
            self.next += 1;
        }
        self.batches.insert(first, (offset, bytes.clone()));
        Ok(offset)
    }
}

pub struct Cluster {
    nodes: Arc<Nodes>,
    requests: mpsc::UnboundedReceiver<Produce>,
    pub logs: [Log; PARTITIONS],
}

struct Nodes {
    ports: Vec<u16>,
    views: Mutex<Views>,
    stopped: Mutex<Option<usize>>,
    requests: mpsc::UnboundedSender<Produce>,
}

impl Cluster {
    /// Starts `count` brokers, of which the first leads every partition. They end with the runtime.
    pub async fn start(count: usize) -> Self {
        let mut listeners = Vec::new();
        for _ in 0..count {
            listeners.push(TcpListener::bind("127.0.0.1:0").await.expect("a port"));
        }
        let port = |listener: &TcpListener| listener.local_addr().expect("bound").port();
        let (sender, requests) = mpsc::unbounded_channel();
        let nodes = Arc::new(Nodes {
            ports: listeners.iter().map(port).collect(),
            views: Mutex::new(vec![Leaders::default(); count]),
            stopped: Mutex::default(),
            requests: sender,
        });
        for (node, listener) in listeners.into_iter().enumerate() {
            let nodes = nodes.clone();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(nodes.clone().serve(node, stream));
                }
            });
        }
        Self {
            nodes,
            requests,
            logs: Default::default(),
        }
    }

    /// Returns the host and port of the first broker.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.nodes.ports[0])
    }

    pub fn views(&self) -> MutexGuard<'_, Views> {
        self.nodes.views.lock().expect("no panic")
    }

    /// Makes this broker close each connection at its next request, and restarts the previous one.
    pub fn set_stopped(&self, node: Option<usize>) {
        *self.nodes.stopped.lock().expect("no panic") = node;
    }

    pub async fn next(&mut self) -> Produce {
        self.requests.recv().await.expect("a request")
    }

    /// Stores the batches of the partitions that the request's broker leads.
    pub fn store(&mut self, produce: &Produce) -> Vec<Result<i64, Code>> {
        let leaders = self.views()[produce.node];
        let results = produce.request.topic_data[0]
            .partition_data
            .iter()
            .map(|data| {
                let index = data.index as usize;
                match leaders[index].0 == produce.node {
                    true => self.logs[index].append(data.records.as_ref().expect("records")),
                    false => Err(Code::NotLeaderOrFollower),
                }
            });
        results.collect()
    }

    pub fn accept(&mut self, produce: Produce) {
        let results = self.store(&produce);
        produce.respond(results);
    }
}

impl Nodes {
    /// Serves one request at a time, as Kafka does.
    async fn serve(self: Arc<Self>, node: usize, mut stream: TcpStream) -> Option<()> {
        loop {
            let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
            stream.read_exact(&mut frame).await.ok()?;
            if *self.stopped.lock().expect("no panic") == Some(node) {
                return None;
            }
            let response = self.respond(node, frame.into()).await?;
            let length = (response.len() as u32).to_be_bytes();
            stream
                .write_all(&[&length, &response[..]].concat())
                .await
                .ok()?;
        }
    }

    async fn respond(&self, node: usize, mut frame: Bytes) -> Option<Vec<u8>> {
        let [key, version] = [0, 2].map(|at| i16::from_be_bytes([frame[at], frame[at + 1]]));
        let key = ApiKey::try_from(key).ok()?;
        let header = RequestHeader::decode(&mut frame, key.request_header_version(version)).ok()?;
        Some(match key {
            ApiKey::ApiVersions => {
                let api = |(key, newest)| {
                    ApiVersion::default()
                        .with_api_key(key as i16)
                        .with_max_version(newest)
                };
                encode(
                    &header,
                    ApiVersionsResponse::default().with_api_keys(VERSIONS.map(api).into()),
                )
            }
            ApiKey::Metadata => encode(&header, self.metadata(node)),
            ApiKey::InitProducerId => encode(
                &header,
                InitProducerIdResponse::default().with_producer_id(7.into()),
            ),
            ApiKey::SaslHandshake => encode(&header, SaslHandshakeResponse::default()),
            ApiKey::SaslAuthenticate => {
                [&header.correlation_id.to_be_bytes(), FAILED_LOGIN].concat()
            }
            _ => {
                let request = ProduceRequest::decode(&mut frame, version).ok()?;
                let (reply, response) = oneshot::channel();
                self.requests
                    .send(Produce {
                        node,
                        request,
                        reply,
                    })
                    .ok()?;
                encode(&header, response.await.ok()?)
            }
        })
    }

    fn metadata(&self, node: usize) -> MetadataResponse {
        let brokers = (0..).zip(&self.ports).map(|(id, &port): (i32, _)| {
            MetadataResponseBroker::default()
                .with_node_id(id.into())
                .with_host("127.0.0.1".into())
                .with_port(port.into())
        });
        let leaders = self.views.lock().expect("no panic")[node];
        let partitions = (0..).zip(leaders).map(|(index, (leader, epoch))| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id((leader as i32).into())
                .with_leader_epoch(epoch)
        });
        let topic = MetadataResponseTopic::default()
            .with_name(Some(topic_name(TOPIC)))
            .with_topic_id(Uuid::max())
            .with_partitions(partitions.collect());
        MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_topics(vec![topic])
    }
}

fn encode<R: Encodable + HeaderVersion>(request: &RequestHeader, response: R) -> Vec<u8> {
    let (mut frame, version) = (BytesMut::new(), request.request_api_version);
    let header = ResponseHeader::default().with_correlation_id(request.correlation_id);
    header
        .encode(&mut frame, R::header_version(version))
        .expect("a header");
    response.encode(&mut frame, version).expect("a response");
    frame.into()
}
