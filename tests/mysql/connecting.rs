//! URLs, TLS, rotated passwords and the bound on connections.

use std::path::Path;

use outbox_core::Admin;
use outbox_mysql::{ConnectionSettings, MySqlStore, check_url};
use outbox_tests::mysql::{Flavor, TestDb};
use outbox_tests::servers::mysql::start;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

on_each_server! {
    tls_options_mean_what_they_do_for_the_mysql_client,
    url_file_is_read_again_and_connections_are_bounded,
    urls_of_other_frameworks_log_in,
}

#[test]
fn invalid_url_is_rejected_without_its_password() {
    for (url, problem) in [
        ("mysql://app:hush@db", "no database"),
        ("mysql://app:12/hush@db/shop", "percent-encode"),
        ("mysql://app:a?hush@db/shop", "percent-encode"),
        ("mysql://app:hush@db:port/shop", "invalid URL"),
        (
            "mysql://app:hush@db/shop?ssl-cipher=x",
            "unknown URL option",
        ),
        ("jdbc:mysql://app:a?hush@db/shop", "percent-encode"),
        ("jdbc:mysql://app:12/a?hush@db/shop", "percent-encode"),
        ("jdbc:mysql://db/shop?user=app&password=a&hush", "%26"),
        ("jdbc:mysql://db/shop?useSSL=true", "ssl-mode"),
        ("mysql://app:hush@db/shop?ssl-mode=on", "VERIFY_IDENTITY"),
        ("mysql://app:hush@db/shop?ssl-mode=VERIFY_CA", "ssl-ca"),
    ] {
        let error = check_url(url).expect_err(url).to_string();
        assert!(
            error.contains(problem) && !error.contains("hush"),
            "{error}"
        );
    }
    check_url("mariadb://app:s@cret@[::1]/shop?sslMode=required&parseTime=true").expect("valid");
}

async fn urls_of_other_frameworks_log_in(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    let name = db.name();
    db.run(&format!(
        "create user {name}@'%' identified by 'p@/&s'; grant select on {name}.* to {name}@'%'"
    ))
    .await;
    let own = db.url();
    let (_, place) = own.rsplit_once('@').expect("a login");
    let place = place.split('?').next().expect("a host");
    let login = format!("{name}:p%40%2F%26s");
    for url in [
        format!("mysql+pymysql://{login}@{place}?charset=utf8mb4"),
        format!(" MYSQL2://{login}@{place}\n"),
        format!("jdbc:mariadb://{login}@{place}"),
        format!(
            "jdbc:mysql://{place}?user={name}&password=p@/%26s&useSSL=false&connectTimeout=30000"
        ),
    ] {
        MySqlStore::connect(&url).await.expect(&url);
    }
    let wrong = format!("jdbc:mysql://{place}?user={name}&password=other");
    let error = MySqlStore::connect(&wrong).await.expect_err("denied");
    assert!(error.to_string().contains("denied"), "{error}");
}

/// Writes an authority as `<name>.pem`, and what it signs as `<name>-cert.pem` and
/// `<name>-key.pem`.
fn certificates(directory: &Path, name: &str) {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, name);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().expect("a key"));
    let (authority, key) = (
        authority.expect("an authority"),
        KeyPair::generate().expect("a key"),
    );
    let leaf = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let leaf = leaf.signed_by(&key, &authority).expect("a certificate");
    for (suffix, pem) in [
        ("", authority.pem()),
        ("-cert", leaf.pem()),
        ("-key", key.serialize_pem()),
    ] {
        std::fs::write(directory.join(format!("{name}{suffix}.pem")), pem).expect("write");
    }
}

async fn tls_options_mean_what_they_do_for_the_mysql_client(flavor: Flavor) {
    let directory = tempfile::tempdir().expect("a directory");
    certificates(directory.path(), "own");
    certificates(directory.path(), "other");
    let at = directory.path().display();
    let options = [("ca", ""), ("cert", "-cert"), ("key", "-key")];
    let options = options.map(|(option, suffix)| format!("--ssl-{option}={at}/own{suffix}.pem"));
    let server = start(flavor, &options.each_ref().map(String::as_str)).expect("a server");
    let db = TestDb::on(flavor, server.url()).await;
    for (user, require) in [("any", "none"), ("tls", "ssl"), ("x509", "x509")] {
        let account = format!("`{user}`@'%'");
        db.run(&format!(
            "create user {account} identified by 'p@ss' require {require}; \
             grant select on {}.* to {account}",
            db.name()
        ))
        .await;
    }
    let (own, other) = (
        format!("ssl-ca={at}/own.pem"),
        format!("ssl-ca={at}/other.pem"),
    );
    let identity = format!("ssl-mode=VERIFY_IDENTITY&{own}");
    let client = format!("{own}&ssl-cert={at}/own-cert.pem&ssl-key={at}/own-key.pem");
    // A user's first login sends its password, and later ones only a hash.
    for (user, host, query, problem) in [
        ("any", "127.0.0.1", "ssl-mode=DISABLED", None),
        ("tls", "127.0.0.1", &own, None),
        ("tls", "127.0.0.1", "", None),
        ("tls", "127.0.0.1", "tls-version=TLSv1.3", None),
        ("tls", "localhost", &identity, None),
        ("x509", "127.0.0.1", &client, None),
        ("x509", "127.0.0.1", &own, Some("Access denied")),
        (
            "tls",
            "127.0.0.1",
            "ssl-mode=DISABLED",
            Some("Access denied"),
        ),
        ("tls", "127.0.0.1", &identity, Some("TLS failed")),
        ("tls", "127.0.0.1", &other, Some("TLS failed")),
        (
            "tls",
            "127.0.0.1",
            "ssl-ca=missing.pem",
            Some("cannot read ssl-ca"),
        ),
    ] {
        let url = format!(
            "mysql://{user}:p%40ss@{host}:{}/{}?{query}",
            server.port(),
            db.name()
        );
        let error = MySqlStore::connect(&url)
            .await
            .err()
            .map(|error| error.to_string());
        let is_expected = match (&error, problem) {
            (Some(error), Some(problem)) => error.contains(problem),
            (error, problem) => error.is_none() && problem.is_none(),
        };
        assert!(is_expected, "{url}: {error:?}");
    }
    if flavor != Flavor::MariaDb {
        db.run("alter user tls identified with sha256_password by 'pay₹100'")
            .await;
        let (port, name) = (server.port(), db.name());
        let url = format!("mysql://tls:pay%E2%82%B9100@127.0.0.1:{port}/{name}?{own}");
        MySqlStore::connect(&url).await.expect("sha256_password");
    }
}

/// The server rejects a connection beyond the limit.
async fn url_file_is_read_again_and_connections_are_bounded(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    db.migrated().await;
    let (name, file) = (db.name(), tempfile::NamedTempFile::new().expect("a file"));
    let url = |password| db.url().replace("root@", &format!("{name}:{password}@"));
    db.run(&format!(
        "create user {name}@'%' identified by 'old' with max_user_connections 6; \
         grant all on {name}.* to {name}@'%'"
    ))
    .await;
    let mut settings = ConnectionSettings::default();
    (settings.url_file, settings.connections_max) = (Some(file.path().to_owned()), 6);
    let store = MySqlStore::connect_with(&url("old"), settings)
        .await
        .expect("connect");
    db.run(&format!("alter user {name}@'%' identified by 'new'"))
        .await;
    std::fs::write(&file, format!("\u{feff}{}\r\n", url("new"))).expect("write");
    for status in futures_util::future::join_all((0..40).map(|_| store.status())).await {
        status.expect("status");
    }
}
