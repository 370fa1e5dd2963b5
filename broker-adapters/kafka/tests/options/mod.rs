//! Compression, partitioners, SCRAM and client certificates, against Apache Kafka.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::time::Duration;

use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::rsa::Rsa;
use openssl::x509::{X509, X509Name};
use outbox_broker_kit::Address;
use outbox_broker_kit::conformance::looking::look;
use outbox_broker_kit::conformance::{Stand, judge};
use outbox_broker_kit::testing::pending;
use outbox_core::Pending;
use outbox_test_servers::free_port;
use outbox_test_servers::kafka::{self, Listener};
use proto_kafka::messages::AlterUserScramCredentialsRequest;
use proto_kafka::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use rdkafka::admin::{NewTopic, TopicReplication};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use ring::pbkdf2;
use tokio::task::block_in_place;

use crate::formats::{address, read, send};
use crate::stand::Kafka;
use crate::{GROUND, limits, raw};

#[test]
fn each_codec_makes_a_record_fit() {
    GROUND.run_among_others(async |stand: &Kafka<false>| {
        for codec in ["gzip", "snappy", "lz4", "zstd"] {
            stand.create(codec).await;
            stand.set(codec, "max.message.bytes", "50000").await;
            let message = |seq: i64| Pending {
                payload: vec![b'x'; if seq == 7 { 300_000 } else { 10 }].into(),
                ..pending(seq, codec, Some(&format!("k{}", seq % 9)))
            };
            let sent: Vec<_> = (1..=100).map(message).collect();
            let failed = send(&address(stand, &[("compression", codec)]), sent.clone()).await;
            assert_eq!(failed, []);
            let stored = stand.read(codec, sent.len()).await;
            judge(&sent, &stored, true);
            assert!(
                stored
                    .iter()
                    .any(|record| record.payload == sent[6].payload)
            );
        }
    });
}

/// librdkafka has all three: its own, the Java client's and Sarama's.
#[test]
fn each_partitioner_agrees_with_librdkafka() {
    GROUND.run_among_others(async |stand: &Kafka<false>| {
        let keys: Vec<_> = (0..200).map(|n| format!("order-{}-é", n * 7_919)).collect();
        for (ours, theirs) in [
            ("murmur2", "murmur2"),
            ("crc32", "consistent"),
            ("fnv1a", "fnv1a"),
        ] {
            // With a power of two, the sign of a hash would not matter.
            let replicas = [&[1][..]; 3];
            let topic = NewTopic::new(ours, 3, TopicReplication::Variable(&replicas));
            let created = stand
                .admin()
                .create_topics([&topic], &Default::default())
                .await;
            created.expect("a response")[0].as_ref().expect("a topic");
            let mut config = stand.client();
            let producer: BaseProducer = config.set("partitioner", theirs).create().expect("made");
            for key in &keys {
                let headers = rdkafka::message::OwnedHeaders::new();
                let headers = headers.insert(rdkafka::message::Header {
                    key: "a",
                    value: Some("b"),
                });
                let record = BaseRecord::to(ours).key(key).payload("").headers(headers);
                producer.send(record).expect("queued");
            }
            block_in_place(|| producer.flush(Duration::from_secs(60))).expect("sent");
            let messages = (1..)
                .zip(&keys)
                .map(|(seq, key)| pending(seq, ours, Some(key)));
            assert_eq!(
                send(
                    &address(stand, &[("partitioner", ours)]),
                    messages.collect()
                )
                .await,
                []
            );
            let mut partitions = HashMap::new();
            for record in read(stand, ours, 2 * keys.len()) {
                let first = partitions
                    .entry(record.key.clone())
                    .or_insert(record.partition);
                assert_eq!(*first, record.partition, "{ours}: {:?}", record.key);
            }
        }
    });
}

/// Returns a certificate and its key, as Kafka's security guide makes them: version 1, with the
/// host name only in the subject.
fn plain_certificate() -> Result<[Vec<u8>; 2], openssl::error::ErrorStack> {
    let key = PKey::from_rsa(Rsa::generate(2048)?)?;
    let mut name = X509Name::builder()?;
    name.append_entry_by_text("CN", "localhost")?;
    let (name, mut certificate) = (name.build(), X509::builder()?);
    certificate.set_subject_name(&name)?;
    certificate.set_issuer_name(&name)?;
    certificate.set_not_before(&*Asn1Time::from_unix(1_700_000_000)?)?;
    certificate.set_not_after(&*Asn1Time::days_from_now(2)?)?;
    certificate.set_pubkey(&key)?;
    certificate.sign(&key, MessageDigest::sha256())?;
    Ok([
        certificate.build().to_pem()?,
        key.private_key_to_pem_pkcs8()?,
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn long_scram_and_mutual_tls_work_with_a_certificate_without_extensions() {
    let directory = tempfile::tempdir().expect("a directory");
    let [certificate, key] = plain_certificate().expect("a certificate");
    let file = |name: &str, bytes: &[u8]| {
        let path = directory.path().join(name);
        std::fs::write(&path, bytes).expect("written");
        path.display().to_string()
    };
    let both = file("both.pem", &[&key[..], &certificate].concat());
    let (certificate, key) = (file("certificate.pem", &certificate), file("key.pem", &key));
    let host = format!("localhost:{}", free_port().expect("a port"));
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
    let settings = [
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512"),
        ("listener.name.tls.scram-sha-256.sasl.jaas.config", module),
        ("listener.name.tls.scram-sha-512.sasl.jaas.config", module),
        ("listener.name.tls.ssl.client.auth", "required"),
        ("listener.name.tls.ssl.keystore.type", "PEM"),
        ("listener.name.tls.ssl.keystore.location", &both),
        ("listener.name.tls.ssl.truststore.type", "PEM"),
        ("listener.name.tls.ssl.truststore.location", &certificate),
    ];
    let listener = Listener {
        name: "TLS",
        address: &host,
        advertised: &host,
    };
    let server = block_in_place(|| kafka::start_behind(&[listener], &settings));
    let server = server.expect("Kafka starts");
    limits::create(
        &server,
        NewTopic::new("orders", 1, TopicReplication::Fixed(1)),
    )
    .await;

    let own = format!("&certificate={certificate}&private_key={key}");
    for (number, mechanism, algorithm, length) in [
        (1, "SCRAM-SHA-256", pbkdf2::PBKDF2_HMAC_SHA256, 32),
        (2, "SCRAM-SHA-512", pbkdf2::PBKDF2_HMAC_SHA512, 64),
    ] {
        let (iterations, mut salted) = (NonZeroU32::new(4_096).expect("not 0"), vec![0; length]);
        pbkdf2::derive(algorithm, iterations, b"salt", b"hush", &mut salted);
        let user = ScramCredentialUpsertion::default()
            .with_name("shop".into())
            .with_mechanism(number)
            .with_iterations(4_096)
            .with_salt("salt".into())
            .with_salted_password(salted.into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![user]);
        assert_eq!(
            raw::call(&server.address(), 0, &request).await.results[0].error_code,
            0
        );

        let address = |password: &str, options: &str| -> Address {
            let query = format!("sasl_mechanism={mechanism}&ca={certificate}{options}");
            let text = format!("kafkas://shop:{password}@{host}?{query}");
            text.parse().expect("an address")
        };
        let message = pending(number.into(), "orders", None);
        assert_eq!(send(&address("hush", &own), vec![message]).await, []);
        let seen = look(&outbox_kafka::ADAPTER, &address("hush", &own), &["orders"]).await;
        assert_eq!(
            seen.expect("librdkafka logs in too").times.len(),
            number as usize
        );
        for wrong in [address("other", &own), address("hush", "")] {
            let endpoint = (outbox_kafka::ADAPTER.configure)(&wrong).expect("a valid address");
            let checked = endpoint.broker().await.expect("a broker").check().await;
            assert!(checked.is_err(), "{wrong}");
        }
    }
}
