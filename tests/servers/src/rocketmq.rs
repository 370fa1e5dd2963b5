//! RocketMQ in one process: name server, broker, and the proxy that speaks gRPC.

use std::path::Path;

use anyhow::Result;

use crate::net::{GRPC, free_port, hears, until};
use crate::{Jars, LIMITED, Server, USER, versions};

/// Codes of the remoting protocol.
const UPDATE_TOPIC: u32 = 17;
const FIND_TOPIC: u32 = 105;
const UPDATE_GROUP: u32 = 200;
const CREATE_USER: u32 = 3001;
const UPDATE_RIGHTS: u32 = 3007;

const SOURCES: &[(&str, &str)] = &[
    ("RocketMq.java", include_str!("../java/RocketMq.java")),
    (
        "NoReplication.java",
        include_str!("../java/NoReplication.java"),
    ),
    // RocketMQ's own word for the folder, not Java's `services`.
    (
        "META-INF/service/org.apache.rocketmq.store.ha.HAService",
        "NoReplication",
    ),
];

/// One server that keeps what it has acknowledged.
#[derive(Debug)]
pub struct RocketMq {
    /// Its address is where gRPC clients go. It is ready, after a restart too, when its topics can be found.
    pub server: Server,
    /// `127.0.0.1:port` of the name server, which remoting clients ask.
    pub name_server: String,
    /// The broker's loopback port. It speaks the remoting protocol, without access control.
    pub broker: u16,
}

/// Starts a server without access control.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<RocketMq> {
    launch("", "")
}

/// Starts a server with TLS on the same port. [`USER`] may do everything, and so may [`LIMITED`]
/// until [`RocketMq::permit`] restricts it. The certificate and the key are PEM files.
///
/// # Errors
/// As [`start`].
pub fn start_guarded(password: &str, certificate: &Path, key: &Path) -> Result<RocketMq> {
    let local = "MetadataProvider=org.apache.rocketmq.auth";
    let users = format!(
        "authentication{local}.authentication.provider.LocalAuthenticationMetadataProvider\n\
         authorization{local}.authorization.provider.LocalAuthorizationMetadataProvider\n\
         initAuthenticationUser={{\"username\":\"{USER}\",\"password\":\"{password}\"}}\n"
    );
    let asks = "org.apache.rocketmq.proxy.auth.Proxy";
    let settings = format!(
        ",\"authenticationEnabled\":true,\"authorizationEnabled\":true,\
         \"authenticationMetadataProvider\":\"{asks}AuthenticationMetadataProvider\",\
         \"authorizationMetadataProvider\":\"{asks}AuthorizationMetadataProvider\",\
         \"tlsTestModeEnable\":false,\"tlsCertPath\":{certificate:?},\"tlsKeyPath\":{key:?}"
    );
    let rocketmq = launch(&users, &settings)?;
    let limited = format!("{{\"password\":\"{password}\",\"userType\":\"Normal\"}}");
    let name = format!("\"username\":\"{LIMITED}\"");
    rocketmq.request(CREATE_USER, &name, &limited)?;
    rocketmq.decide("*", "Allow")?;
    Ok(rocketmq)
}

fn launch(broker_settings: &str, proxy_settings: &str) -> Result<RocketMq> {
    let mut server = Server::empty("rocketmq", GRPC)?;
    let (names, broker) = (free_port()?, broker_port()?);
    let name_server = format!("127.0.0.1:{names}");
    configure(&server, names, broker, broker_settings, proxy_settings)?;
    let jars = Jars::fetch("rocketmq", versions::ROCKETMQ)?;
    let classes = jars.compile("rocketmq-main", SOURCES)?;
    let mut command = jars.java_with(&classes, "org.apache.rocketmq.proxy.RocketMq");
    command.args(["names.conf", "broker.conf", "proxy.json", &name_server]);
    let home = server.folder().display();
    command.env(
        "JDK_JAVA_OPTIONS",
        format!("-Duser.home={home} -Drocketmq.home.dir={home}"),
    );
    server.spawn(command)?;
    Ok(RocketMq {
        server,
        name_server,
        broker,
    })
}

/// The broker takes the second port below its own as well.
fn broker_port() -> Result<u16> {
    loop {
        let (below, _, port) = (free_port()?, free_port()?, free_port()?);
        if below + 2 == port {
            return Ok(port);
        }
    }
}

fn configure(
    server: &Server,
    names: u16,
    broker: u16,
    broker_settings: &str,
    proxy_settings: &str,
) -> Result<()> {
    let folder = server.folder();
    let name_server = format!("listenPort={names}\nbindAddress=127.0.0.1\n");
    std::fs::write(folder.join("names.conf"), name_server)?;
    let settings = format!(
        "brokerClusterName=DefaultCluster\nbrokerName=test\nbrokerId=0\nbrokerRole=ASYNC_MASTER\n\
         namesrvAddr=127.0.0.1:{names}\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\n\
         bindAddress=127.0.0.1\nlistenPort={broker}\nstorePathRootDir={}\n\
         mappedFileSizeCommitLog=67108864\ntransactionTimeOut=2000\ntransactionCheckInterval=3000\n\
         {broker_settings}",
        folder.join("store").display()
    );
    std::fs::write(folder.join("broker.conf"), settings)?;
    // How many seconds the proxy caches the absence of a topic.
    let proxy = format!(
        "{{\"rocketMQClusterName\":\"DefaultCluster\",\"grpcServerPort\":{},\
         \"localServeAddr\":\"127.0.0.1\",\"topicRouteServiceCacheRefreshSeconds\":1{proxy_settings}}}",
        server.port()
    );
    std::fs::write(folder.join("proxy.json"), proxy)?;
    Ok(())
}

impl RocketMq {
    /// Makes a topic with four queues; `kind` is `NORMAL`, `FIFO`, `DELAY` or `TRANSACTION`.
    ///
    /// # Errors
    /// When the broker does not take it, or the name server does not learn of it.
    pub fn create_topic(&self, name: &str, kind: &str) -> Result<()> {
        let fields = format!(
            "\"topic\":\"{name}\",\"defaultTopic\":\"TBW102\",\"readQueueNums\":\"4\",\
             \"writeQueueNums\":\"4\",\"perm\":\"6\",\"topicFilterType\":\"SINGLE_TAG\",\
             \"topicSysFlag\":\"0\",\"order\":\"false\",\"attributes\":\"+message.type={kind}\""
        );
        self.request(UPDATE_TOPIC, &fields, "")?;
        let names = self.name_server.rsplit(':').next().unwrap_or_default();
        let (names, asked) = (names.parse()?, format!("\"topic\":\"{name}\""));
        let asked = frame(FIND_TOPIC, &asked, "");
        until("RocketMQ finds a topic", || {
            hears(names, &asked, b"brokerDatas")
        })
    }

    /// Makes a consumer group; gRPC clients need one that exists. With `in_order`, what follows in a queue waits
    /// until a consumer is done with what it has.
    ///
    /// # Errors
    /// When the broker does not take it.
    pub fn create_group(&self, name: &str, in_order: bool) -> Result<()> {
        let group = format!("{{\"groupName\":\"{name}\",\"consumeMessageOrderly\":{in_order}}}");
        self.request(UPDATE_GROUP, "", &group)
    }

    /// Whether [`LIMITED`] may use a topic; for servers with users.
    ///
    /// # Errors
    /// When the broker does not take it.
    pub fn permit(&self, topic: &str, may: bool) -> Result<()> {
        let decision = if may { "Allow" } else { "Deny" };
        self.decide(&format!("Topic:{topic}"), decision)
    }

    fn decide(&self, resource: &str, decision: &str) -> Result<()> {
        let rights = format!(
            "{{\"policies\":[{{\"entries\":[{{\"resource\":\"{resource}\",\"actions\":[\"All\"],\
             \"decision\":\"{decision}\"}}]}}]}}"
        );
        let subject = format!("\"subject\":\"User:{LIMITED}\"");
        self.request(UPDATE_RIGHTS, &subject, &rights)
    }

    fn request(&self, code: u32, fields: &str, body: &str) -> Result<()> {
        let frame = frame(code, fields, body);
        until("RocketMQ takes a topic, a group, a user or a right", || {
            hears(self.broker, &frame, b"\"code\":0,")
        })
    }
}

/// Its length, the length of its header, the header in JSON, and a body.
fn frame(code: u32, fields: &str, body: &str) -> Vec<u8> {
    let header = format!(
        "{{\"code\":{code},\"flag\":0,\"language\":\"JAVA\",\"opaque\":1,\
         \"serializeTypeCurrentRPC\":\"JSON\",\"version\":495,\"extFields\":{{{fields}}}}}"
    );
    let length = (4 + header.len() + body.len()) as u32;
    let header_length = (header.len() as u32).to_be_bytes();
    let frame = [
        &length.to_be_bytes()[..],
        &header_length,
        header.as_bytes(),
        body.as_bytes(),
    ];
    frame.concat()
}
