//! Certificates of X.509 version 1, which the manuals of PostgreSQL and MySQL create.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PublicKeyData,
    SigningKey,
};

use super::{Database, failure, value};

const SEQUENCE: u8 = 0x30;

fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = match u16::try_from(content.len()).expect("small").to_be_bytes() {
        [0, low @ ..0x80] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [vec![tag], length, content].concat()
}

/// Returns the PEM of an authority, of a version 1 certificate for `name`, and of its key. rcgen
/// writes only version 3.
fn version_1(name: &str) -> [String; 3] {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "ca");
    let generate = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let authority = CertifiedIssuer::self_signed(authority, generate()).expect("signed");
    let key = generate();

    let common_name = |name: &str| {
        let text = element(0x0c, &[name.as_bytes()]);
        let pair = element(SEQUENCE, &[b"\x06\x03\x55\x04\x03", &text]);
        element(SEQUENCE, &[&element(0x31, &[&pair])])
    };
    let ecdsa_with_sha256 = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
    let serial = b"\x02\x01\x07";
    let validity = element(SEQUENCE, &[b"\x17\x0d200101000000Z\x18\x0f29990101000000Z"]);
    let (issuer, subject) = (common_name("ca"), common_name(name));
    let public = key.subject_public_key_info();
    let signed = element(
        SEQUENCE,
        &[
            serial,
            ecdsa_with_sha256,
            &issuer,
            &validity,
            &subject,
            &public,
        ],
    );
    let signature = element(
        0x03,
        &[&[0], &authority.key().sign(&signed).expect("signed")],
    );
    let der = element(SEQUENCE, &[&signed, ecdsa_with_sha256, &signature]);
    let body: String = der
        .chunks(48)
        .map(|line| BASE64.encode(line) + "\n")
        .collect();
    let certificate = format!("-----BEGIN CERTIFICATE-----\n{body}-----END CERTIFICATE-----\n");
    [authority.pem(), certificate, key.serialize_pem()]
}

#[tokio::test]
async fn postgres_encrypts_and_logs_in_with_version_1_and_names_what_it_cannot_verify() {
    let (database, [authority, certificate, key]) = (Database::start().await, version_1("client"));
    let authority = database.write("ca.pem", &authority);
    database.write("server.crt", &certificate);
    database.write("server.key", &key);
    let both = database.write("both.pem", &format!("\u{feff}{certificate}{key:?}"));
    database.execute("create role client login").await;
    database.execute("alter system set ssl = on").await;
    database
        .execute("alter system set ssl_ca_file = 'ca.pem'")
        .await;
    database
        .restart_with("hostssl all client 127.0.0.1/32 cert\n")
        .await;

    let url = |user, query: &str| {
        format!(
            "postgres://{user}@127.0.0.1:{}/postgres?{query}",
            database.port
        )
    };
    let version = "select coalesce(version, 'plain') from pg_stat_ssl where pid = pg_backend_pid()";
    for (user, query, expected) in [
        ("postgres", "sslmode=prefer", "TLSv1.3"),
        ("postgres", "sslmode=require", "TLSv1.3"),
        ("postgres", "ssl_max_protocol_version=TLSv1.2", "TLSv1.2"),
        (
            "client",
            &format!("sslcert={both}&sslkey={both}"),
            "TLSv1.3",
        ),
    ] {
        assert_eq!(value(&url(user, query), version).await, expected, "{query}");
    }
    let verified = format!("sslmode=verify-ca&sslrootcert={authority}");
    let error = failure(&url("postgres", &verified)).await;
    assert!(error.contains("X.509 version 1"), "{error}");
}

#[cfg(feature = "mysql")]
#[tokio::test]
async fn mariadb_encrypts_and_logs_in_with_version_1_and_names_what_it_cannot_verify() {
    use outbox_mysql::MySqlStore;
    use outbox_tests::mysql::Flavor;
    use sqlx::Executor;

    let place = crate::harness::Place::new();
    let files = ["ca", "cert", "key"].into_iter().zip(version_1("client"));
    let files = files.map(|(name, pem)| {
        place.write(name, pem);
        format!("--ssl-{name}={}", place.path().join(name).display())
    });
    let options: Vec<String> = files.collect();
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let server = outbox_test_servers::mysql::start(Flavor::MariaDb, &options).expect("a server");
    let port = server.port();
    let connect = async |user: &str, options: &[&str]| {
        let query = options.join("&").replace("--ssl-", "ssl-");
        MySqlStore::connect(&format!("mysql://{user}@127.0.0.1:{port}/mysql?{query}")).await
    };
    let root = connect("root", &[]).await.expect("the default mode");
    let mut root = root.connection().await.expect("a connection");
    let users = "create user tls require ssl; create user x509 require x509; \
                 grant select on mysql.* to tls, x509";
    root.execute(users).await.expect("the users");
    connect("tls", &[]).await.expect("encrypted by default");
    connect("x509", &options[1..])
        .await
        .expect("a client certificate");
    let error = connect("tls", &options[..1]).await.expect_err("unverified");
    assert!(error.to_string().contains("X.509 version 1"), "{error}");
}
