//! Hand-encoded requests in each server's protocol. The real clients would dominate the build.

use outbox_test_servers::{hears, hears_once, until};

/// A request on a new connection, and bytes that must occur in the response.
pub struct Exchange {
    say: Vec<u8>,
    hear: Vec<u8>,
}

impl Exchange {
    fn new(say: impl Into<Vec<u8>>, hear: impl Into<Vec<u8>>) -> Self {
        let (say, hear) = (say.into(), hear.into());
        Self { say, hear }
    }

    /// Whether a server on `port` answers as it must.
    pub fn is_answered(&self, port: u16) -> bool {
        hears_once(port, &self.say, &self.hear)
    }

    /// The same with polling, because Kafka confirms a new topic before it can serve it.
    pub fn will_be_answered(&self, port: u16) -> bool {
        let heard = || hears(port, &self.say, &self.hear);
        until("the answer is right", heard).is_ok()
    }
}

/// Requests that check a server's durability and permissions.
pub struct Words {
    /// Writes durable data.
    pub keep: Exchange,
    /// Finds it.
    pub find: Exchange,
    /// Writes as the limited user to what is forbidden, and is refused.
    pub forbidden: Option<Exchange>,
    /// The same, when it is not forbidden any more.
    pub allowed: Option<Exchange>,
}

pub fn redis() -> Words {
    let login = "AUTH outbox secret\r\n";
    Words {
        keep: Exchange::new(format!("{login}SET kept hello\r\n"), "+OK\r\n+OK"),
        find: Exchange::new(format!("{login}GET kept\r\n"), "hello"),
        forbidden: Some(Exchange::new(
            "AUTH limited secret\r\nXADD forbiddes * a b\r\nXADD forbidden * a b\r\n",
            "-0\r\n-NOPERM",
        )),
        allowed: None,
    }
}

pub fn nats() -> Words {
    let request = |user: &str, subject: &str, body: &str| {
        let length = body.len();
        format!(
            "CONNECT {{\"user\":\"{user}\",\"pass\":\"secret\",\"verbose\":false}}\r\n\
             SUB answer 1\r\nPUB {subject} answer {length}\r\n{body}\r\n"
        )
    };
    let stream = "{\"name\":\"kept\",\"subjects\":[\"kept\"]}";
    Words {
        keep: Exchange::new(
            request("outbox", "$JS.API.STREAM.CREATE.kept", stream),
            "did_create",
        ),
        find: Exchange::new(
            request("outbox", "$JS.API.STREAM.INFO.kept", ""),
            "\"state\"",
        ),
        forbidden: Some(Exchange::new(
            request("limited", "forbidden", ""),
            "Permissions Violation for Publish to \"forbidden\"",
        )),
        allowed: None,
    }
}

pub fn rabbitmq() -> Words {
    let passive = 1;
    let durable = 2;
    let declare = |flag: u8| {
        let queue = [&[0, 50, 0, 10, 0, 0, 4][..], b"kept", &[flag, 0, 0, 0, 0]].concat();
        Exchange::new(amqp("outbox", &[(1, 1, queue)]), [0, 50, 0, 11, 4])
    };
    let publish = [&[0, 60, 0, 40, 0, 0, 9][..], b"forbidden", &[0, 0]].concat();
    let header = vec![0, 60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let forbidden = amqp("limited", &[(1, 1, publish), (2, 1, header)]);
    Words {
        keep: declare(durable),
        find: declare(passive),
        forbidden: Some(Exchange::new(forbidden, "ACCESS_REFUSED")),
        allowed: None,
    }
}

/// A login with all that a client says until its first channel is open, and then `frames`: kind, channel and
/// content. The server reads one after another, so that no answer need be waited for.
fn amqp(user: &str, frames: &[(u8, u8, Vec<u8>)]) -> Vec<u8> {
    let mut login = vec![0, 10, 0, 11, 0, 0, 0, 0, 5];
    login.extend(b"PLAIN");
    let response = format!("\0{user}\0secret");
    login.extend((response.len() as u32).to_be_bytes());
    login.extend(response.as_bytes());
    login.extend(b"\x05en_US");
    // 2047 channels, frames of 128 KiB, no heartbeat.
    let tuned = vec![0, 10, 0, 31, 7, 255, 0, 2, 0, 0, 0, 0];
    let open = vec![0, 10, 0, 40, 1, b'/', 0, 0];
    let channel = vec![0, 20, 0, 10, 0];
    let opening = [(1, 0, login), (1, 0, tuned), (1, 0, open), (1, 1, channel)];
    let mut said = b"AMQP\0\0\x09\x01".to_vec();
    for (kind, channel, content) in opening.iter().chain(frames) {
        said.extend([*kind, 0, *channel]);
        said.extend((content.len() as u32).to_be_bytes());
        said.extend(content);
        said.push(0xce);
    }
    said
}

pub fn kafka() -> Words {
    let topic = |name: &str| [&[0, 0, 0, 1][..], &string(name)].concat();
    // One partition with one replica, and 30 s for it.
    let created = [
        &topic("kept")[..],
        &[0, 0, 0, 1, 0, 1],
        &[0; 8],
        &[0, 0, 0x75, 0x30, 0],
    ]
    .concat();
    let all_topics = [0xff; 4];
    let produced = [
        &[0xff, 0xff, 0xff, 0xff, 0, 0, 0x75, 0x30][..],
        &topic("forbidden"),
        &[0, 0, 0, 1, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff],
    ];
    let login = b"\0\0\0\x0f\0limited\0secret";
    let forbidden = [
        request(17, 1, &string("PLAIN")),
        request(36, 0, login),
        request(0, 3, &produced.concat()),
    ];
    let refused = [&topic("forbidden")[..], &[0, 0, 0, 1, 0, 0, 0, 0, 0, 29]].concat();
    Words {
        keep: Exchange::new(
            request(19, 2, &created),
            [&string("kept")[..], &[0, 0]].concat(),
        ),
        find: Exchange::new(request(3, 1, &all_topics), "kept"),
        forbidden: Some(Exchange::new(forbidden.concat(), refused)),
        allowed: None,
    }
}

/// A request of Kafka's protocol, with correlation id 1 and without a client id.
fn request(kind: u8, version: u8, body: &[u8]) -> Vec<u8> {
    let header = [0, kind, 0, version, 0, 0, 0, 1, 0xff, 0xff];
    let length = (header.len() + body.len()) as u32;
    [&length.to_be_bytes()[..], &header, body].concat()
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes()[..], text.as_bytes()].concat()
}

pub fn mosquitto() -> Words {
    let login = b"\x10\x1c\0\x04MQTT\x04\xc2\0\x3c\0\0\0\x06outbox\0\x06secret";
    let limited = b"\x10\x1e\0\x04MQTT\x05\xc2\0\x3c\0\0\0\0\x07limited\0\x06secret";
    let forbidden = [&limited[..], b"\x32\x0e\0\x09forbidden\0\x01\0"].concat();
    Words {
        keep: Exchange::new(
            [&login[..], b"\x33\x0d\0\x04kept\0\x01hello"].concat(),
            b"\x40\x02\0\x01",
        ),
        find: Exchange::new(
            [&login[..], b"\x82\x09\0\x01\0\x04kept\0"].concat(),
            "kepthello",
        ),
        // Version 5 has an answer for it: not authorized.
        forbidden: Some(Exchange::new(&*forbidden, b"\0\x01\x87")),
        // The reason code for "no matching subscribers".
        allowed: Some(Exchange::new(forbidden, b"\0\x01\x10")),
    }
}

/// For all that speak STOMP on their port: Artemis and ActiveMQ Classic.
pub fn stomp() -> Words {
    let login = |user: &str| {
        format!("CONNECT\naccept-version:1.2\nhost:test\nlogin:{user}\npasscode:secret\n\n\0")
    };
    let (login, limited) = (login("outbox"), login("limited"));
    let queue = "destination:/queue/kept\n";
    let send = "SEND\nreceipt:1\npersistent:true\n";
    let forbidden = format!("{limited}{send}destination:/queue/forbidden\n\nhello\0");
    let subscribe = "SUBSCRIBE\nid:1\nack:client\n";
    Words {
        keep: Exchange::new(format!("{login}{send}{queue}\nhello\0"), "RECEIPT"),
        find: Exchange::new(format!("{login}{subscribe}{queue}\n\0"), "hello"),
        forbidden: Some(Exchange::new(&*forbidden, "ERROR")),
        allowed: Some(Exchange::new(forbidden, "RECEIPT")),
    }
}

pub fn elasticmq() -> Words {
    let get = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n");
    let create = get("/?Action=CreateQueue&QueueName=kept");
    let send = get("/000000000000/kept?Action=SendMessage&MessageBody=hello");
    let receive = "/000000000000/kept?Action=ReceiveMessage&VisibilityTimeout=0";
    Words {
        keep: Exchange::new(create + &send, "SendMessageResponse"),
        find: Exchange::new(get(receive), "hello"),
        forbidden: None,
        allowed: None,
    }
}

/// Asks RocketMQ's name server where a topic is.
pub fn route(topic: &str) -> Exchange {
    let header = format!(
        "{{\"code\":105,\"flag\":0,\"language\":\"JAVA\",\"opaque\":1,\"version\":495,\
         \"serializeTypeCurrentRPC\":\"JSON\",\"extFields\":{{\"topic\":\"{topic}\"}}}}"
    );
    let length = header.len() as u32;
    let lengths = [(length + 4).to_be_bytes(), length.to_be_bytes()].concat();
    Exchange::new([&lengths, header.as_bytes()].concat(), "brokerDatas")
}
