//! Reads streams with the plain client.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use outbox_broker_kit::Opened;
use outbox_redis::entry::opened;
use redis::aio::MultiplexedConnection;
use redis::cmd;

const LOOK_EVERY: Duration = Duration::from_millis(20);
/// What is not there by then is lost.
const THERE_WITHIN: Duration = Duration::from_secs(30);

pub async fn connect(url: &str) -> MultiplexedConnection {
    let client = redis::Client::open(url).expect("an address");
    client
        .get_multiplexed_async_connection()
        .await
        .expect("the server lets us in")
}

/// Runs a command, whose arguments contain no spaces.
pub async fn tell(url: &str, command: &str) {
    let (name, arguments) = command.split_once(' ').expect("a command with arguments");
    let mut told = cmd(name);
    told.arg(arguments.split(' ').collect::<Vec<_>>());
    let done = told.exec_async(&mut connect(url).await).await;
    done.unwrap_or_else(|error| panic!("{command}: {error}"));
}

type Entry = (String, Vec<(Vec<u8>, Vec<u8>)>);

/// Everything in a stream, once there are `count` different messages, or should be.
pub async fn read(url: &str, stream: &str, count: usize) -> Vec<Opened> {
    let began = Instant::now();
    loop {
        let mut connection = connect(url).await;
        connection.set_response_timeout(Duration::from_secs(30));
        let entries = cmd("XRANGE")
            .arg(stream)
            .arg("-")
            .arg("+")
            .query_async(&mut connection)
            .await;
        let entries: Vec<Entry> = entries.expect("a stream");
        let read: Vec<_> = entries
            .into_iter()
            .map(|(_, fields)| opened(fields))
            .collect();
        let different: HashSet<_> = read.iter().map(|message| message.id).collect();
        if different.len() >= count || began.elapsed() > THERE_WITHIN {
            return read;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
