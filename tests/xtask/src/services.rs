//! `cargo xtask services`: starts the tests' servers for manual use.

#![allow(clippy::print_stdout, reason = "the addresses are what this is for")]

use anyhow::{Context, Result};
use outbox_test_servers::{
    Cluster, activemq, apicurio, artemis, elasticmq, kafka, mosquitto, moto, nats, pubsub,
    rabbitmq, redis, rocketmq,
};

/// Each service's name, description and start function.
type Service = (&'static str, &'static str, fn() -> Result<Cluster>);

const SERVICES: [Service; 18] = [
    ("kafka", "Apache Kafka", || Ok(kafka::start()?.into())),
    ("kafka-cluster", "three of them", kafka::cluster),
    ("apicurio", "a schema registry with Confluent's API", || {
        Ok(apicurio::start()?.into())
    }),
    ("rabbitmq", "RabbitMQ", || Ok(rabbitmq::start()?.into())),
    ("rabbitmq-cluster", "three of them", rabbitmq::cluster),
    ("redis", "Redis", || Ok(redis::start()?.into())),
    (
        "redis-cluster",
        "three masters with a replica each",
        redis::cluster,
    ),
    (
        "redis-sentinel",
        "a master, two replicas, three sentinels",
        redis::sentinel,
    ),
    ("valkey", "Valkey", || Ok(redis::valkey()?.into())),
    ("nats", "NATS with JetStream", || Ok(nats::start()?.into())),
    ("nats-cluster", "three of them", nats::cluster),
    ("mosquitto", "MQTT 5", || Ok(mosquitto::start()?.into())),
    ("elasticmq", "Amazon SQS", || Ok(elasticmq::start()?.into())),
    ("moto", "Amazon SQS and SNS, in memory", || {
        Ok(moto::start()?.into())
    }),
    ("artemis", "ActiveMQ Artemis: AMQP 1.0", || {
        Ok(artemis::start()?.into())
    }),
    ("activemq", "ActiveMQ Classic: AMQP 1.0", || {
        Ok(activemq::start()?.into())
    }),
    ("rocketmq", "RocketMQ", || {
        Ok(rocketmq::start()?.server.into())
    }),
    ("pubsub", "Google Pub/Sub, in memory", || {
        Ok(pubsub::start()?.into())
    }),
];

/// Prints what can be started.
pub fn list() -> Result<bool> {
    for (name, about, _) in SERVICES {
        println!("{name:17} {about}");
    }
    Ok(true)
}

/// Starts servers, prints each one's address as a destination's `broker`, and waits for Ctrl-C.
/// They stop with this process, and their data is deleted.
///
/// # Errors
/// When a server is unknown, or cannot be installed.
pub fn up(names: &[&str]) -> Result<bool> {
    let mut running = Vec::new();
    for name in names {
        let service = SERVICES.iter().find(|(known, ..)| known == name);
        let (.., start) = service.with_context(|| {
            let known = SERVICES.map(|(known, ..)| known).join(", ");
            format!("there is no service {name:?}; there are: {known}")
        })?;
        eprintln!("xtask: start {name}");
        let started = start()?;
        println!("{name}: broker = \"{}\"", destination(started.url()));
        running.push(started);
    }
    eprintln!("xtask: Ctrl-C ends them, and removes their data");
    loop {
        std::thread::park();
    }
}

/// The address of an AWS service is a region, so the emulator's endpoint is an option.
fn destination(url: &str) -> String {
    match url.starts_with("http:") {
        true => format!("sqs://key:secret@eu-central-1/{{topic}}.fifo?endpoint={url}"),
        false => url.to_owned(),
    }
}
