//! A minimal client of the protocol that brokers have used since RocketMQ 3.

use std::collections::HashMap;

use bytes::{Buf, Bytes};
use outbox_broker_kit::Opened;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const PULL: u32 = 11;
const UPDATE_TOPIC: u32 = 17;
const END_OF_QUEUE: u32 = 30;

/// A connection to a broker that asks for no login.
pub struct Broker(TcpStream);

impl Broker {
    pub async fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).await;
        Self(stream.expect("the broker is there"))
    }

    /// Everything that is in a queue, in its order.
    pub async fn read(&mut self, topic: &str, queue: u32) -> Vec<Opened> {
        let place = format!("\"topic\":\"{topic}\",\"queueId\":\"{queue}\"");
        let (head, _) = self.ask(END_OF_QUEUE, &place).await;
        let end: usize = field(&head, "offset").parse().expect("a number");
        let mut stored = Vec::new();
        while stored.len() < end {
            let from = stored.len();
            let asked = format!(
                "{place},\"consumerGroup\":\"reader\",\"queueOffset\":\"{from}\",\"maxMsgNums\":\"32\",\
                 \"sysFlag\":\"4\",\"commitOffset\":\"0\",\"suspendTimeoutMillis\":\"0\",\
                 \"subscription\":\"*\",\"subVersion\":\"0\",\"expressionType\":\"TAG\""
            );
            let (_, mut body) = self.ask(PULL, &asked).await;
            while body.has_remaining() {
                stored.push(opened(&mut body));
            }
        }
        stored
    }

    /// Makes a topic writable or read-only.
    pub async fn set_writable(&mut self, topic: &str, may: bool) {
        let rights = if may { 6 } else { 4 };
        let asked = format!(
            "\"topic\":\"{topic}\",\"defaultTopic\":\"TBW102\",\"readQueueNums\":\"4\",\
             \"writeQueueNums\":\"4\",\"perm\":\"{rights}\",\"topicFilterType\":\"SINGLE_TAG\",\
             \"topicSysFlag\":\"0\",\"order\":\"false\",\"attributes\":\"+message.type=FIFO\""
        );
        let (head, _) = self.ask(UPDATE_TOPIC, &asked).await;
        assert!(head.contains("\"code\":0,"), "{head}");
    }

    /// The head of the response, in JSON, and its body.
    async fn ask(&mut self, code: u32, fields: &str) -> (String, Bytes) {
        let head = format!(
            "{{\"code\":{code},\"flag\":0,\"language\":\"JAVA\",\"opaque\":1,\
             \"serializeTypeCurrentRPC\":\"JSON\",\"version\":495,\"extFields\":{{{fields}}}}}"
        );
        let length = head.len() as u32;
        let lengths = [(length + 4).to_be_bytes(), length.to_be_bytes()].concat();
        let said = [&lengths[..], head.as_bytes()].concat();
        self.0.write_all(&said).await.expect("the broker listens");
        let length = self.0.read_u32().await.expect("the broker answers");
        let mut answer = vec![0; length as usize];
        self.0.read_exact(&mut answer).await.expect("all of it");
        let mut answer = Bytes::from(answer);
        // The first byte gives the header's encoding.
        let head = answer.get_u32() & 0x00ff_ffff;
        let head = answer.split_to(head as usize).to_vec();
        (String::from_utf8(head).expect("JSON"), answer)
    }
}

fn field<'a>(head: &'a str, name: &str) -> &'a str {
    let (_, value) = head
        .split_once(&format!("\"{name}\":\""))
        .unwrap_or_else(|| panic!("{name} is missing in {head}"));
    value.split('"').next().expect("there is always a first")
}

/// The next message, as it lies in the broker's log.
fn opened(log: &mut Bytes) -> Opened {
    // Sizes, a checksum, the queue, where it lies, times, hosts.
    log.advance(4 + 4 + 4 + 4 + 4 + 8 + 8 + 4 + 8 + 8 + 8 + 8 + 4 + 8);
    let length = log.get_u32() as usize;
    let body = log.split_to(length);
    let length = log.get_u8() as usize;
    log.advance(length);
    let length = log.get_u16() as usize;
    let properties = log.split_to(length).to_vec();
    let properties = String::from_utf8(properties).expect("text");
    let properties = properties.split('\u{2}').filter(|pair| !pair.is_empty());
    let properties = properties.map(|pair| pair.split_once('\u{1}').expect("name and value"));
    let id = properties.clone().find(|(name, _)| *name == "UNIQ_KEY");
    let id = id.and_then(|(_, id)| id.parse().ok());
    // Those in capitals are RocketMQ's own.
    let own =
        |name: &str| name.starts_with("__") || !name.contains(|c: char| c.is_ascii_lowercase());
    let properties = properties.filter(|(name, _)| !own(name));
    let owned = properties.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut headers: HashMap<_, _> = owned.collect();
    let content_type = headers.remove("CE_contenttype");
    let body = match headers.remove("content-length") {
        Some(_) => Bytes::new(),
        None => body,
    };
    let mut opened = Opened::of(headers, content_type, body, "CE_");
    // The raw format has only the native message id.
    if opened.topic.is_none() {
        assert_eq!((opened.id, &opened.content_type), (None, &None));
        opened.id = id;
    }
    opened
}
