//! Each server starts, answers, is killed, comes back with its data, and is gone after the drop.

mod owner;
mod words;

use std::net::TcpStream;

use anyhow::Result;
use outbox_test_servers::{
    Cluster, FORBIDDEN, Server, activemq, artemis, elasticmq, kafka, mosquitto, nats, rabbitmq,
    redis, rocketmq,
};
use words::Words;

/// What must hold for every kind of server that keeps anything.
fn keeps_its_word(mut server: Server, words: &Words) {
    let port = server.port();
    if let Some(forbidden) = &words.forbidden {
        let login = server.limited_url().rsplit(':').next();
        let login = login.and_then(|port| port.parse().ok());
        assert!(forbidden.is_answered(login.expect("a port")), "rights");
    }
    assert!(words.keep.is_answered(port), "it takes something");
    assert!(words.find.will_be_answered(port), "it has taken it");
    server.restart().expect("it starts again");
    assert!(words.find.will_be_answered(port), "it has kept it");
    lives_and_dies(server);
}

/// Granting and revoking a permission take effect at once.
fn changes_rights(server: &Server, words: &Words, forbid: fn(&Server, &[&str]) -> Result<()>) {
    let allowed = words.allowed.as_ref().expect("words for it");
    forbid(server, &["elsewhere"]).expect("a right is given back");
    assert!(allowed.is_answered(server.port()), "it may write again");
    forbid(server, &[FORBIDDEN]).expect("a right is taken");
}

/// What must hold for every server.
fn lives_and_dies(mut server: Server) {
    let (folder, address) = (server.folder().to_owned(), server.address());
    assert!(TcpStream::connect(&address).is_ok(), "it listens");
    server.pause().expect("frozen");
    server.resume().expect("it goes on");
    server.kill().expect("killed");
    assert!(TcpStream::connect(&address).is_err(), "killed is gone");
    assert!(folder.exists(), "its folder is still there");
    drop(server);
    assert!(!folder.exists(), "dropped is gone with its folder");
}

/// A node may go, and come back.
fn loses_a_node(mut cluster: Cluster) {
    cluster.nodes[0].kill().expect("killed");
    cluster.nodes[0].restart().expect("it comes back");
}

#[test]
fn kafka_keeps_its_word() {
    keeps_its_word(kafka::start().expect("Kafka starts"), &words::kafka());
}

#[test]
fn rabbitmq_keeps_its_word() {
    keeps_its_word(
        rabbitmq::start().expect("RabbitMQ starts"),
        &words::rabbitmq(),
    );
}

#[test]
fn redis_keeps_its_word() {
    keeps_its_word(redis::start().expect("Redis starts"), &words::redis());
}

#[test]
fn valkey_keeps_its_word() {
    keeps_its_word(redis::valkey().expect("Valkey starts"), &words::redis());
}

#[test]
fn nats_keeps_its_word() {
    keeps_its_word(nats::start().expect("NATS starts"), &words::nats());
}

#[test]
fn mosquitto_keeps_its_word() {
    let (server, words) = (mosquitto::start().expect("it starts"), words::mosquitto());
    changes_rights(&server, &words, mosquitto::forbid);
    keeps_its_word(server, &words);
}

#[test]
fn elasticmq_keeps_its_word() {
    keeps_its_word(
        elasticmq::start().expect("ElasticMQ starts"),
        &words::elasticmq(),
    );
}

#[test]
fn artemis_keeps_its_word() {
    let (server, words) = (artemis::start().expect("it starts"), words::stomp());
    changes_rights(&server, &words, artemis::forbid);
    keeps_its_word(server, &words);
}

#[test]
fn activemq_keeps_its_word() {
    let (server, words) = (activemq::start().expect("it starts"), words::stomp());
    changes_rights(&server, &words, activemq::forbid);
    keeps_its_word(server, &words);
}

#[test]
fn rocketmq_keeps_its_word() {
    let mut rocketmq = rocketmq::start().expect("RocketMQ starts");
    rocketmq.create_topic("orders", "FIFO").expect("a topic");
    rocketmq
        .create_group("shop", true)
        .expect("a consumer group");
    rocketmq.server.restart().expect("it starts again");
    let names = rocketmq
        .name_server
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok());
    assert!(
        words::route("orders").is_answered(names.expect("a port")),
        "it has kept it"
    );
    lives_and_dies(rocketmq.server);
}

#[test]
fn a_cluster_of_kafka_loses_a_node() {
    loses_a_node(kafka::cluster().expect("three nodes start"));
}

#[test]
fn a_cluster_of_rabbitmq_loses_a_node() {
    loses_a_node(rabbitmq::cluster().expect("three nodes start"));
}

#[test]
fn a_cluster_of_redis_loses_a_node() {
    loses_a_node(redis::cluster().expect("six nodes start"));
}

#[test]
fn redis_with_sentinels_loses_a_node() {
    loses_a_node(redis::sentinel().expect("six nodes start"));
}

#[test]
fn a_cluster_of_nats_loses_a_node() {
    loses_a_node(nats::cluster().expect("three nodes start"));
}
