//! A client that is not the adapter.

use std::time::Duration;

use fe2o3_amqp::connection::ConnectionHandle;
use fe2o3_amqp::sasl_profile::SaslProfile;
use fe2o3_amqp::session::SessionHandle;
use fe2o3_amqp::types::messaging::{
    ApplicationProperties, Body, Message, MessageId, Source, Target,
};
use fe2o3_amqp::types::primitives::{SimpleValue, Symbol, Value};
use fe2o3_amqp::{Connection, Receiver, Sender, Session};
use outbox_broker_kit::Opened;
use outbox_broker_kit::conformance::PASSWORD;
use outbox_test_servers::USER;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longer than any stored message takes to arrive.
const ENOUGH: Duration = Duration::from_secs(30);
/// The body of the sentinel message that is sent last.
const END: &str = "that was all";

pub struct Client {
    session: SessionHandle<()>,
    _connection: ConnectionHandle<()>,
}

impl Client {
    /// As the user who may do everything.
    pub async fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).await;
        let login = SaslProfile::Plain {
            username: USER.to_owned(),
            password: PASSWORD.to_owned(),
        };
        let opening = Connection::builder()
            .container_id(format!("witness-{}", uuid::Uuid::now_v7().simple()))
            .sasl_profile(login);
        let opened = opening.open_with_stream(stream.expect("it listens")).await;
        let mut connection = opened.expect("the server lets us in");
        Self {
            session: Session::begin(&mut connection).await.expect("a session"),
            _connection: connection,
        }
    }

    /// Sends a text, and waits until it is accepted.
    pub async fn say(&mut self, address: &str, properties: &[(&str, &str)], text: &str) {
        let target = Target::builder().address(address).capabilities(queue());
        let link = Sender::builder().name(name()).target(target.build());
        let mut sender = link.attach(&mut self.session).await.expect("a link");
        let properties = properties.iter();
        let properties =
            properties.map(|(name, value)| ((*name).to_owned(), SimpleValue::from(*value)));
        let message = Message::builder()
            .application_properties(ApplicationProperties(properties.collect()))
            .value(text.to_owned())
            .build();
        let outcome = sender.send(message).await.expect("it is answered");
        assert!(outcome.is_accepted(), "{outcome:?}");
        sender.close().await.expect("it ends");
    }

    /// Takes all that is in a queue.
    pub async fn read(&mut self, address: &str) -> Vec<Opened> {
        self.take(address).await.into_iter().map(opened).collect()
    }

    /// Takes all that is in a queue, as AMQP messages.
    pub async fn take(&mut self, address: &str) -> Vec<Message<Body<Value>>> {
        self.say(address, &[], END).await;
        let source = Source::builder().address(address).capabilities(queue());
        let link = Receiver::builder().name(name()).source(source.build());
        let mut receiver = link.attach(&mut self.session).await.expect("a link");
        let mut stored = Vec::new();
        loop {
            let delivery = timeout(ENOUGH, receiver.recv::<Body<Value>>()).await;
            let delivery = delivery.expect("the last one comes").expect("a message");
            receiver.accept(&delivery).await.expect("taken");
            match delivery.into_message() {
                Message {
                    body: Body::Value(text),
                    ..
                } if text.0 == Value::String(END.to_owned()) => break,
                message => stored.push(message),
            }
        }
        receiver.close().await.expect("it ends");
        stored
    }
}

fn name() -> String {
    format!("witness-{}", uuid::Uuid::now_v7().simple())
}

fn queue() -> Vec<Symbol> {
    vec![Symbol::from("queue")]
}

/// Values with a native AMQP field must appear there too.
fn opened(message: Message<Body<Value>>) -> Opened {
    assert!(message.header.expect("a header").durable);
    let properties = message.properties.expect("properties");
    let headers = message.application_properties.unwrap_or_default().0;
    let headers = headers.into_iter().map(|(name, value)| match value {
        SimpleValue::String(text) => (name, text),
        other => panic!("{name} is no text: {other:?}"),
    });
    let data = message.body.try_into_data().expect("bytes");
    let payload: Vec<u8> = data.flat_map(|part| part.into_vec()).collect();
    let content_type = properties.content_type.map(|symbol| symbol.0);
    let mut opened = Opened::of(headers, content_type, payload.into(), "cloudEvents_");
    // The raw format has the id and the key only as properties.
    if let (None, Some(MessageId::String(id))) = (opened.id, &properties.message_id) {
        assert_eq!(properties.subject, None);
        (opened.id, opened.key) = (id.parse().ok(), properties.group_id.clone());
    }
    let id = opened.id.map(|id| MessageId::String(id.to_string()));
    assert_eq!(properties.message_id, id);
    assert_eq!(properties.group_id, opened.key);
    opened
}
