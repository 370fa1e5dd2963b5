//! ZooKeeper as a weak inbox.

use std::time::Duration;

use bytes::Bytes;
use chrono::{Days, Utc};
use outbox_consumer::testing::record;
use outbox_core::{Inbox, InboxError};
use outbox_test_servers::{PASSWORD, Server, USER, zookeeper};
use outbox_tests::condition::until;
use outbox_zookeeper::ZookeeperInbox;
use tokio::task::block_in_place;
use uuid::Uuid;
use zookeeper_client::{Acls, Client, CreateMode};

use super::{Kind, NAME};
use crate::world::TIMEOUT;

struct Zookeeper;

impl Kind for Zookeeper {
    type Inbox = ZookeeperInbox;
    fn start() -> anyhow::Result<Server> {
        zookeeper::start()
    }
    async fn open(server: &str) -> ZookeeperInbox {
        let inbox = ZookeeperInbox::new(server).expect("an address");
        // As short as it can be: a test crashes a consumer, and waits for its claims to end.
        inbox.claimed_for(Duration::from_secs(4))
    }
}

super::weak_inbox!(Zookeeper);

/// Another client of the same nodes.
async fn other_client(server: &Server) -> Client {
    let login = format!("{USER}:{PASSWORD}");
    let client = Client::connector().with_auth("digest", login.as_bytes());
    client.connect(&server.address()).await.expect("connected")
}

async fn accept(inbox: &ZookeeperInbox, ids: &[Uuid]) -> Result<Vec<bool>, InboxError> {
    let mut tx = inbox.begin().await?;
    let accepted = inbox.accept_many(&mut tx, NAME, ids).await?;
    inbox.commit(tx).await?;
    Ok(accepted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mark_is_known_on_later_days_and_forgotten_when_its_time_is_over() {
    let server = block_in_place(zookeeper::start).expect("ZooKeeper starts");
    let inbox = Zookeeper::open(server.url()).await;
    let (old, known, fresh) = (Uuid::now_v7(), Uuid::now_v7(), Uuid::now_v7());
    let client = other_client(&server).await;
    let today = Utc::now().date_naive();
    for (id, age) in [(old, 9), (known, 7)] {
        let day = today - Days::new(age);
        let shard = format!("/outbox/{NAME}/applied/{day}/{:02x}", id.as_bytes()[15]);
        let node = CreateMode::Persistent.with_acls(Acls::creator_all());
        client.mkdir(&shard, &node).await.expect("a folder");
        let mark = format!("{shard}/{id}");
        let made = client.create(&mark, &[], &node).await;
        made.expect("a mark");
    }
    let ids = [known, fresh, old, fresh];
    let accepted = accept(&inbox, &ids).await.expect("an answer");
    assert_eq!(accepted, [false, true, true, false]);
    let again = accept(&inbox, &ids).await.expect("an answer");
    assert_eq!(again, [false; 4]);
    let days = format!("/outbox/{NAME}/applied");
    let first = (today - Days::new(7)).to_string();
    let removed = async || {
        let days = client.list_children(&days).await?;
        anyhow::Ok(days.len() == 2 && days.contains(&first))
    };
    let removed = until("the old day is removed", TIMEOUT, removed).await;
    removed.expect("gone, and no other");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_that_ended_while_its_handler_was_at_work_leaves_a_mark_all_the_same() {
    let server = block_in_place(zookeeper::start).expect("ZooKeeper starts");
    let inbox = Zookeeper::open(server.url()).await;
    let id = Uuid::now_v7();
    let mut tx = inbox.begin().await.expect("a transaction");
    let accepted = inbox.accept(&mut tx, NAME, id).await;
    assert!(accepted.expect("an answer"));
    let claim = format!("/outbox/{NAME}/claimed/{id}");
    let ended = other_client(&server).await.delete(&claim, None).await;
    ended.expect("it was there");
    inbox.commit(tx).await.expect("marked");
    assert_eq!(accept(&inbox, &[id]).await.expect("an answer"), [false]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_another_user_are_an_error_that_names_them() {
    let server = block_in_place(zookeeper::start).expect("ZooKeeper starts");
    let inbox = Zookeeper::open(server.url()).await;
    accept(&inbox, &[Uuid::now_v7()]).await.expect("ours");
    let other = format!("zookeeper://other:pw@{}", server.address());
    let refused = accept(&Zookeeper::open(&other).await, &[Uuid::now_v7()]).await;
    let Err(InboxError::Other(problem)) = refused else {
        panic!("{refused:?}");
    };
    let problem = problem.to_string();
    let expected = "the nodes belong to another user";
    assert!(problem.contains("/outbox/mailer/claimed/") && problem.ends_with(expected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_are_json_without_what_a_node_has_no_room_for() {
    let server = block_in_place(zookeeper::start).expect("ZooKeeper starts");
    let inbox = Zookeeper::open(server.url()).await;
    let small = record("orders", "a", "broken");
    let mut large = small.clone();
    large.payload = Bytes::from(vec![b'x'; 1_000_000]);
    let mut tx = inbox.begin().await.expect("a transaction");
    for record in [&small, &large] {
        let kept = inbox.dead_letter(&mut tx, NAME, record, 3, "no such customer");
        kept.await.expect("kept");
    }
    inbox.commit(tx).await.expect("committed");
    let client = other_client(&server).await;
    let folder = format!("/outbox/{NAME}/dead");
    let mut payloads = Vec::new();
    for letter in client.list_children(&folder).await.expect("letters") {
        let letter = client.get_data(&format!("{folder}/{letter}")).await;
        let letter: serde_json::Value =
            serde_json::from_slice(&letter.expect("a letter").0).expect("JSON");
        assert_eq!(letter["error"], "no such customer");
        assert_eq!(letter["message_id"], serde_json::json!(small.id));
        payloads.push(letter["payload"].as_str().map(str::to_owned));
    }
    payloads.sort();
    assert_eq!(payloads, [None, Some("broken".to_owned())]);
}
