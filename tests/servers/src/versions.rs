//! What is downloaded, in its one version.

/// Apache Kafka: the server, its tools, and the clients with Streams.
pub(crate) const KAFKA: &[&str] = &[
    "org.apache.kafka:kafka_2.13:4.1.1",
    "org.apache.kafka:kafka-tools:4.1.1",
    "org.apache.kafka:kafka-streams:4.1.1",
    "org.slf4j:slf4j-simple:1.7.36",
];

/// NATS, from the Go module proxy.
pub(crate) const NATS: &str = "github.com/nats-io/nats-server/v2@v2.15.3";

/// Valkey, from conda-forge.
pub(crate) const VALKEY: &str = "9.1.0";

/// ElasticMQ: Amazon's SQS.
pub(crate) const ELASTICMQ: &[&str] = &["org.elasticmq:elasticmq-server_2.13:1.7.1"];

/// Moto: Amazon's SQS and SNS, from PyPI.
pub(crate) const MOTO: &[&str] = &["moto==5.2.7", "flask", "flask-cors"];

/// ActiveMQ Artemis with the protocols that tests speak.
pub(crate) const ARTEMIS: &[&str] = &[
    "org.apache.artemis:artemis-server:2.57.0",
    "org.apache.artemis:artemis-amqp-protocol:2.57.0",
    "org.apache.artemis:artemis-stomp-protocol:2.57.0",
    "org.apache.artemis:artemis-mqtt-protocol:2.57.0",
    "org.slf4j:slf4j-simple:2.0.17",
];

/// ActiveMQ Classic with the same.
pub(crate) const ACTIVEMQ: &[&str] = &[
    "org.apache.activemq:activemq-broker:6.3.3",
    "org.apache.activemq:activemq-amqp:6.3.3",
    "org.apache.activemq:activemq-stomp:6.3.3",
    "org.apache.activemq:activemq-mqtt:6.3.3",
    "org.apache.activemq:activemq-kahadb-store:6.3.3",
    "org.slf4j:slf4j-simple:2.0.17",
];

/// ZooKeeper, with what it counts and compresses by.
pub(crate) const ZOOKEEPER: &[&str] = &[
    "org.apache.zookeeper:zookeeper:3.9.5",
    "io.dropwizard.metrics:metrics-core:4.2.30",
    "org.xerial.snappy:snappy-java:1.1.10.7",
];

/// RocketMQ: name server, broker and gRPC proxy.
pub(crate) const ROCKETMQ: &[&str] = &[
    "org.apache.rocketmq:rocketmq-namesrv:5.5.0",
    "org.apache.rocketmq:rocketmq-broker:5.5.0",
    "org.apache.rocketmq:rocketmq-proxy:5.5.0",
];

/// Kafka Connect with Debezium's PostgreSQL connector.
pub(crate) const DEBEZIUM: &[&str] = &[
    "org.apache.kafka:connect-runtime:4.4.0",
    "org.apache.kafka:connect-json:4.4.0",
    "org.apache.kafka:connect-transforms:4.4.0",
    "io.debezium:debezium-connector-postgres:3.7.1.Final",
    "org.slf4j:slf4j-simple:1.7.36",
];

/// Kafka Connect with Debezium's MySQL connector.
pub(crate) const DEBEZIUM_MYSQL: &[&str] = &[
    "org.apache.kafka:connect-runtime:4.4.0",
    "org.apache.kafka:connect-json:4.4.0",
    "org.apache.kafka:connect-transforms:4.4.0",
    "io.debezium:debezium-connector-mysql:3.7.1.Final",
    "org.slf4j:slf4j-simple:1.7.36",
];

/// Apicurio Registry, from Maven Central.
pub(crate) const APICURIO: &str = "2.3.1.Final";

/// Confluent's Python client with its Avro deserializer.
pub(crate) const CONFLUENT_AVRO: &[&str] = &["confluent-kafka[avro]==2.16.2"];

/// RabbitMQ 4, from conda-forge.
pub(crate) const RABBITMQ_NEWEST: &str = "4.2.5";

/// MySQL, from conda-forge.
pub(crate) const MYSQL: &str = "8.4.2";
pub(crate) const MYSQL_OLDEST: &str = "8.0.33";
pub(crate) const MYSQL_NEWEST: &str = "9.6.0";
