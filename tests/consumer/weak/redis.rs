//! Redis as a weak inbox.

use std::sync::Arc;
use std::time::Duration;

use outbox_consumer::testing::{MemorySource, record};
use outbox_consumer::{Consumer, HandlerError};
use outbox_core::Inbox;
use outbox_redis::RedisInbox;
use outbox_test_servers::{Server, redis};
use outbox_tests::condition::until;
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::timeout;
use uuid::Uuid;

use super::{Kind, NAME, Running};
use crate::world::{TIMEOUT, settled};

struct Redis;

impl Kind for Redis {
    type Inbox = RedisInbox;
    fn start() -> anyhow::Result<Server> {
        redis::start()
    }
    async fn open(server: &str) -> RedisInbox {
        RedisInbox::new(server).expect("an address")
    }
}

super::weak_inbox!(Redis);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mark_is_forgotten_when_its_time_is_over() {
    let server = block_in_place(redis::start).expect("Redis starts");
    let inbox = RedisInbox::new(server.url()).expect("an address");
    let inbox = inbox.kept_for(Duration::from_secs(1));
    let accept = async |ids: &[Uuid]| {
        let mut tx = inbox.begin().await?;
        let accepted = inbox.accept_many(&mut tx, NAME, ids).await?;
        inbox.commit(tx).await?;
        anyhow::Ok(accepted)
    };
    let (a, b) = (Uuid::now_v7(), Uuid::now_v7());
    let first = accept(&[a, b, a]).await.expect("a first time");
    assert_eq!(first, [true, true, false]);
    let forgotten = async || anyhow::Ok(accept(&[a]).await? == [true]);
    let again = until("it is forgotten", TIMEOUT, forgotten).await;
    again.expect("applied again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_are_a_stream_that_a_consumer_can_read() {
    let server = block_in_place(redis::start).expect("Redis starts");
    let source = MemorySource::new();
    let mut dead = record("orders", "a", "broken");
    dead.headers.insert("tenant".to_owned(), "7".to_owned());
    source.append(dead.clone());
    let inbox = RedisInbox::new(server.url()).expect("an address");
    let refusing = Consumer::new(Arc::new(source.clone()), inbox.clone())
        .name(NAME)
        .on("orders", |_record, _tx| async {
            Err(HandlerError::permanent("no such customer"))
        });
    let running = Running::start(refusing);
    settled(&source, NAME).await;
    running.stop().await;

    let letters = format!("{}?stream=outbox:dead:{NAME}", server.url());
    let letters = outbox_broker_adapters::source(&letters, NAME).await;
    let (mended, mut mending) = watch::channel(None);
    let consumer = Consumer::new(letters.expect("a stream"), inbox);
    let consumer = consumer.name(NAME).on("orders", move |record, _tx| {
        mended.send_replace(Some(record));
        async { Ok(()) }
    });
    let running = Running::start(consumer);
    let letter = timeout(TIMEOUT, mending.wait_for(Option::is_some)).await;
    let letter = letter.expect("it comes in time").expect("it runs").clone();
    running.stop().await;
    let letter = letter.expect("a record");
    assert_eq!(
        (letter.id, &letter.key, &letter.payload),
        (dead.id, &dead.key, &dead.payload)
    );
    for (name, value) in [
        ("tenant", "7"),
        ("outbox-dead-error", "no such customer"),
        ("outbox-dead-attempts", "1"),
        ("outbox-dead-partition", "0"),
        ("outbox-dead-offset", "0"),
    ] {
        assert_eq!(letter.headers[name], value, "{name}");
    }
}
