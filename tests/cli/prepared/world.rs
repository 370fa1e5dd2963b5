//! A relay that takes prepared messages, a service that it can ask, and what arrives.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use outbox_tests::postgres::TestDb;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::broker::logged_in;
use crate::harness::{PATIENCE, Place, Running, wait_for};
use crate::reconcile::ids;

/// Clients of the relay, with their tokens.
pub const SHOP: &str = "the-token-of-the-shop";
pub const MAIL: &str = "the-token-of-the-mail";

const LOG: &str = "relay.log";

/// A service's response to the check of one message.
#[derive(Clone, Copy, Debug)]
pub enum CheckResponse {
    /// Status and body.
    This(u16, &'static str),
    /// Accepts the request, and never responds.
    Nothing,
}

pub const COMMITTED: CheckResponse = CheckResponse::This(200, "{\"state\": \"committed\"}");
pub const ROLLED_BACK: CheckResponse = CheckResponse::This(200, "{\"state\": \"rolled_back\"}");

/// What a service knows of its own transactions, served at its check URL. It knows nothing of the others.
#[derive(Clone, Default)]
pub struct Service(Arc<Mutex<HashMap<Uuid, CheckResponse>>>);

impl Service {
    pub fn respond_with(&self, id: Uuid, says: CheckResponse) {
        self.0.lock().expect("whole").insert(id, says);
    }

    /// Listens until the test ends, and returns its address.
    fn serve(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let service = self.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let service = service.clone();
                std::thread::spawn(move || service.answer(stream));
            }
        });
        address
    }

    fn answer(&self, mut stream: TcpStream) {
        let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let Some(first) = lines.next() else { return };
        for _ in lines.take_while(|line| !line.is_empty()) {}
        let id = first.split(['/', ' ']).find_map(|part| part.parse().ok());
        let says = id.and_then(|id: Uuid| self.0.lock().expect("whole").get(&id).copied());
        match says.unwrap_or(CheckResponse::This(200, "{\"state\": \"unknown\"}")) {
            CheckResponse::This(status, body) => {
                let length = body.len();
                // The relay may have gone meanwhile.
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
                );
            }
            CheckResponse::Nothing => std::thread::park(),
        }
    }
}

pub struct World {
    pub database: TestDb,
    pub service: Service,
    place: Place,
    relay: Option<Running>,
    address: String,
}

impl World {
    /// Sets up a relay with only a relay's privileges, and a limit of `undecided_max` for each
    /// client.
    pub async fn new(undecided_max: usize) -> Self {
        let (place, database) = (Place::new(), TestDb::new().await);
        let migrate = ["migrate", "--store", database.url()];
        place.run(&migrate).ended_with(0);
        let roles = "outbox_relay, outbox_operator";
        let login = database.login(roles).await.expect("a login");
        let service = Service::default();
        let asked = service.serve();
        let client = |name: &str, token: &str, topic: &str| {
            format!(
                "[[prepared.client]]\nname = {name:?}\ntoken = {token:?}\ntopics = [{topic:?}]\n\
                 check_url = \"http://{asked}/{name}/{{id}}\"\n"
            )
        };
        let (shop, mail) = (client("shop", SHOP, "orders.*"), client("mail", MAIL, "*"));
        place.write(
            "outbox.toml",
            format!(
                "[store]\nurl = {login:?}\n[relay]\nlease_ttl = \"300ms\"\n\
                 [[destination]]\nname = \"orders\"\ntopics = [\"orders.*\"]\nbroker = \"log:./log\"\n\
                 [prepared]\nlisten = \"127.0.0.1:0\"\nundecided_max = {undecided_max}\n\
                 retry = {{ initial = \"10ms\", max = \"100ms\", max_attempts = 3 }}\n{shop}{mail}"
            ),
        );
        let mut world = Self {
            database,
            service,
            place,
            relay: None,
            address: String::new(),
        };
        world.start();
        world
    }

    pub fn start(&mut self) {
        self.relay = Some(self.place.start_logging(&["relay"], LOG));
        self.address = logged_in(&self.place, LOG, "serving /v1/prepared addr=");
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.relay.take().expect("it runs").kill();
    }

    /// Sends a client's request, and returns the status and the body.
    pub fn ask(&self, token: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
        request(&self.address, token, method, path, body)
    }

    pub fn post(&self, token: &str, path: &str, body: &Value) -> (u16, Value) {
        self.ask(token, "POST", path, &body.to_string())
    }

    /// Connects, and sends nothing yet.
    pub fn connect(&self) -> TcpStream {
        TcpStream::connect(&self.address).expect("it listens")
    }

    /// Announces a body of which one byte comes.
    pub fn begin_request(&self, token: &str) -> TcpStream {
        let stream = self.connect();
        begin(&stream, token);
        stream
    }

    /// Sends the shop's commit request without waiting for the response.
    pub fn begin_commit(&self, id: Uuid) -> TcpStream {
        let mut stream = self.connect();
        let head = format!(
            "POST /v1/prepared/{id}/commit HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {SHOP}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).expect("sent");
        stream
    }

    /// Prepares an order of the shop, which is asked about after a second.
    pub fn prepare(&self, order: usize) -> Uuid {
        let (status, told) = self.post(SHOP, "/v1/prepared", &order_of(order));
        assert_eq!(
            (status, &told["state"]),
            (201, &json!("prepared")),
            "{told}"
        );
        told["id"]
            .as_str()
            .and_then(|id| id.parse().ok())
            .expect("an id")
    }

    /// `commit` or `rollback`; returns status and state.
    pub fn decide(&self, id: Uuid, verdict: &str) -> (u16, Value) {
        let path = format!("/v1/prepared/{id}/{verdict}");
        let (status, told) = self.ask(SHOP, "POST", &path, "");
        (status, told["state"].clone())
    }

    /// Waits until something is in the relay's log.
    pub fn says(&self, text: &str) -> String {
        logged_in(&self.place, LOG, text)
    }

    /// Stops the relay once `count` orders have arrived, and returns their ids in order.
    pub fn arrived(mut self, count: usize) -> Vec<Uuid> {
        wait_for("the messages", || {
            (ids(&self.place).len() >= count).then_some(())
        });
        self.relay
            .take()
            .expect("it runs")
            .terminate()
            .ended_with(0);
        ids(&self.place)
    }
}

/// Announces a body on a connection, and sends one byte of it.
pub fn begin(mut stream: &TcpStream, token: &str) {
    let head = format!(
        "POST /v1/prepared HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\ncontent-length: 100\r\n\r\n{{"
    );
    // It may be rejected already.
    let _ = stream.write_all(head.as_bytes());
}

pub fn order_of(order: usize) -> Value {
    let payload = json!({ "order": order });
    json!({ "topic": "orders.placed", "key": "ann", "payload": payload, "check_after": 1 })
}

fn request(address: &str, token: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
    let mut stream = TcpStream::connect(address).expect("it listens");
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\nconnection: close\r\n\
         content-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).expect("sent");
    // A body that is too long is rejected before it was read.
    let _ = stream.write_all(body.as_bytes());
    answer(stream)
}

/// Reads a response's status and body.
pub fn answer(mut stream: TcpStream) -> (u16, Value) {
    let patience = stream.set_read_timeout(Some(PATIENCE));
    patience.expect("a time");
    let mut answer = String::new();
    let _ = stream.read_to_string(&mut answer);
    let (head, body) = answer.split_once("\r\n\r\n").expect("an answer");
    let status = head.split(' ').nth(1).and_then(|s| s.parse().ok());
    let body = serde_json::from_str(body).unwrap_or(Value::Null);
    (status.expect("a status"), body)
}
