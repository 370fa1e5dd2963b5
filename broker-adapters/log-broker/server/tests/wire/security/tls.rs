//! Encrypted connections.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use outbox_broker::client::{Admin, ClientCertificate, ClientError, ClientOptions, ClientTls};
use outbox_broker::limits::STOP_TIME_MAX;
use outbox_broker::{
    AuditOptions, Broker, Operation, Pattern, Rule, SecurityOptions, StartError, TlsOptions,
};
use proto_kafka::messages::{ApiVersionsRequest, MetadataRequest};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::rig::*;
use crate::rig::{Client, Rig, TOPIC, batch, options, values};

/// A CA, and its certificates for the broker and for clients.
struct Certificates {
    dir: tempfile::TempDir,
}

impl Certificates {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        // Two CAs with the same name would be confused.
        let name = uuid::Uuid::now_v7().to_string();
        params.distinguished_name.push(DnType::CommonName, name);
        let authority = CertifiedIssuer::self_signed(params, key).expect("an authority");
        let certificates = Self {
            dir: tempfile::tempdir().expect("a folder"),
        };
        certificates.write("ca.pem", &authority.pem());
        for name in ["broker", "client", "expired", "early"] {
            let key = KeyPair::generate().expect("a key");
            let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("params");
            if name == "expired" {
                params.not_after = rcgen::date_time_ymd(2001, 1, 1);
            }
            if name == "early" {
                params.not_before = rcgen::date_time_ymd(2101, 1, 1);
            }
            params.distinguished_name.push(DnType::CommonName, name);
            let certificate = params.signed_by(&key, &authority).expect("signed");
            certificates.write(&format!("{name}.pem"), &certificate.pem());
            certificates.write(&format!("{name}.key"), &key.serialize_pem());
        }
        certificates
    }

    fn write(&self, name: &str, pem: &str) {
        std::fs::write(self.path(name), pem).expect("written");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn options(&self, client_ca: bool) -> TlsOptions {
        TlsOptions {
            certificate: self.path("broker.pem"),
            key: self.path("broker.key"),
            client_ca: client_ca.then(|| self.path("ca.pem")),
            common_name_is_user: false,
        }
    }

    fn connector(&self, certified: bool) -> TlsConnector {
        let mut roots = RootCertStore::empty();
        let authority = CertificateDer::from_pem_file(self.path("ca.pem")).expect("a certificate");
        roots.add(authority).expect("a root");
        #[allow(deprecated, reason = "ring is our one crypto library")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots);
        let config = match certified {
            false => config.with_no_client_auth(),
            true => {
                let own = CertificateDer::from_pem_file(self.path("client.pem")).expect("own");
                let key = PrivateKeyDer::from_pem_file(self.path("client.key")).expect("a key");
                config
                    .with_client_auth_cert(vec![own], key)
                    .expect("a pair")
            }
        };
        TlsConnector::from(Arc::new(config))
    }

    /// Starts a proxy that forwards plaintext connections to the broker over TLS.
    async fn tunnel(&self, broker: SocketAddr, certified: bool) -> SocketAddr {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a tunnel");
        let addr = listener.local_addr().expect("an address");
        let connector = self.connector(certified);
        tokio::spawn(async move {
            while let Ok((mut plain, _)) = listener.accept().await {
                let connector = connector.clone();
                tokio::spawn(async move {
                    let stream = TcpStream::connect(broker).await.expect("a connection");
                    let name = ServerName::try_from("localhost").expect("a name");
                    let mut encrypted = connector.connect(name, stream).await?;
                    copy_bidirectional(&mut plain, &mut encrypted).await
                });
            }
        });
        addr
    }
}

#[tokio::test]
async fn an_encrypted_connection_carries_everything() {
    let certificates = Certificates::new();
    let rig = guarded(|options| options.security.tls = Some(certificates.options(false))).await;
    rig.create_topic(TOPIC, 1).await;
    let tunnel = certificates.tunnel(rig.broker.local_addr(), false).await;
    let mut client = Client::connect(tunnel).await;
    assert_eq!(plain(&mut client, "shop", PASSWORD).await, 0);
    let large = "x".repeat(900_000);
    for _ in 0..3 {
        assert_eq!(client.produce(0, batch(&[&large, "y"])).await.error_code, 0);
    }
    let read = values(&client.fetch(0, 2).await);
    assert_eq!(read[0], (2, large));
    assert_eq!(read[1], (3, "y".to_owned()));
}

#[tokio::test]
async fn a_plaintext_client_is_closed_without_affecting_others() {
    let certificates = Certificates::new();
    let tls = certificates.options(false);
    let rig = Rig::start_with(|options| options.security.tls = Some(tls)).await;
    let mut rude = rig.connect().await;
    rude.send(9, &MetadataRequest::default()).await;
    let mut rest = Vec::new();
    use tokio::io::AsyncReadExt;
    let _ = rude.stream.read_to_end(&mut rest).await;
    assert!(rest.len() < 16, "an alert of TLS at most: {rest:?}");
    let tunnel = certificates.tunnel(rig.broker.local_addr(), false).await;
    let mut client = Client::connect(tunnel).await;
    client.call(3, &ApiVersionsRequest::default()).await;
}

#[tokio::test]
async fn a_client_without_a_required_certificate_is_rejected() {
    let certificates = Certificates::new();
    let tls = certificates.options(true);
    let rig = Rig::start_with(|options| options.security.tls = Some(tls)).await;
    let addr = rig.broker.local_addr();
    let mut stranger = Client::connect(certificates.tunnel(addr, false).await).await;
    stranger.send(3, &ApiVersionsRequest::default()).await;
    stranger.expect_closed().await;
    let mut client = Client::connect(certificates.tunnel(addr, true).await).await;
    let answer = client.call(9, &MetadataRequest::default()).await;
    assert_eq!(answer.brokers.len(), 1);

    let mut ours = ClientOptions::new(format!("localhost:{}", addr.port()));
    let mut connect = async |own| {
        let ca = Some(certificates.path("ca.pem"));
        ours.tls = Some(ClientTls { ca, own });
        Admin::connect(&ours).await
    };
    connect(None).await.expect_err("our own client neither");
    let own = ClientCertificate {
        certificate: certificates.path("client.pem"),
        private_key: certificates.path("client.key"),
    };
    connect(Some(own)).await.expect("it is shown");
}

#[tokio::test]
async fn whose_certificate_is_of_no_use_hears_what_to_do() {
    let (certificates, others) = (Certificates::new(), Certificates::new());
    let tls = certificates.options(true);
    let rig = Rig::start_with(|options| options.security.tls = Some(tls)).await;
    let own = |certificate: &str, key: &str| {
        Some(ClientCertificate {
            certificate: certificates.path(certificate),
            private_key: certificates.path(key),
        })
    };
    for (trusted, own, cure) in [
        (&certificates, None, "Hint: pass --certificate"),
        (
            &certificates,
            own("expired.pem", "expired.key"),
            "Hint: renew it",
        ),
        (
            &certificates,
            own("client.pem", "broker.key"),
            "Hint: use the key",
        ),
        (
            &certificates,
            own("client.pem", "client.pem"),
            "check for swapped paths",
        ),
        (&others, None, "Hint: trust the one"),
    ] {
        let mut options =
            ClientOptions::new(format!("localhost:{}", rig.broker.local_addr().port()));
        let ca = Some(trusted.path("ca.pem"));
        options.tls = Some(ClientTls { ca, own });
        let refused = Admin::connect(&options).await.expect_err(cure);
        assert!(matches!(refused, ClientError::Tls { .. }), "{refused}");
        assert!(refused.to_string().contains(cure), "{refused}");
    }
    let mut by_number = ClientOptions::new(rig.broker.local_addr().to_string());
    let ca = Some(certificates.path("ca.pem"));
    by_number.tls = Some(ClientTls { ca, own: None });
    let refused = Admin::connect(&by_number).await.expect_err("another name");
    assert!(refused.to_string().contains("subjectAltName"), "{refused}");
}

#[tokio::test]
async fn a_rejected_certificate_is_audited() {
    let certificates = Certificates::new();
    let path = certificates.path("audit.log");
    let rig = Rig::start_with(|options| {
        options.security.tls = Some(certificates.options(true));
        let path = path.clone();
        options.audit = Some(AuditOptions { path, json: false });
    })
    .await;
    let mut stranger =
        Client::connect(certificates.tunnel(rig.broker.local_addr(), false).await).await;
    stranger.send(3, &ApiVersionsRequest::default()).await;
    stranger.expect_closed().await;
    rig.broker.stop().await;
    let written = std::fs::read_to_string(&path).expect("written");
    assert!(written.contains("login_failed"), "{written}");
}

#[tokio::test]
async fn the_common_name_identifies_the_user_when_configured() {
    let certificates = Certificates::new();
    let rule = |user: &str, topic: &str| Rule {
        users: vec![user.to_owned()],
        allow: vec![Operation::Write],
        topics: vec![Pattern::from(topic)],
        ..Rule::default()
    };
    let rig = Rig::start_with(|options| {
        options.security.tls = Some(TlsOptions {
            common_name_is_user: true,
            ..certificates.options(true)
        });
        options.security.rules = vec![rule("client", TOPIC), rule("broker", "other")];
    })
    .await;
    rig.create_topic(TOPIC, 1).await;
    rig.create_topic("other", 1).await;
    let addr = rig.broker.local_addr();
    let mut client = Client::connect(certificates.tunnel(addr, true).await).await;
    assert_eq!(client.produce(0, batch(&["x"])).await.error_code, 0);
    let all = MetadataRequest::default().with_topics(None);
    let seen = client.call(9, &all).await.topics;
    assert_eq!(seen.len(), 1, "{seen:?}");
}

#[tokio::test]
async fn an_invalid_certificate_never_replaces_a_valid_one() {
    let certificates = Certificates::new();
    let mut options = certificates.options(false);
    let security = |tls: &TlsOptions| SecurityOptions {
        tls: Some(tls.clone()),
        ..SecurityOptions::default()
    };
    let rig = Rig::start_with(|broker| broker.security = security(&options)).await;
    for (name, why) in [
        ("early", "not valid before 2101-01-01"),
        ("expired", "expired at 2001-01-01"),
    ] {
        options.certificate = certificates.path(&format!("{name}.pem"));
        options.key = certificates.path(&format!("{name}.key"));
        let refused = rig.broker.reload(security(&options)).await;
        let refused = refused.expect_err("refused").to_string();
        assert!(refused.contains(why), "{refused}");
    }
    // At startup this is only a warning, since the operator may have no other certificate.
    let rig = Rig::start_with(|broker| broker.security = security(&options)).await;
    let same = rig.broker.reload(security(&options)).await;
    same.expect("no worse than before");
}

#[tokio::test]
async fn a_reload_cannot_stop_requiring_client_certificates() {
    let certificates = Certificates::new();
    let security = |client_ca| SecurityOptions {
        users: vec![super::rig::user("shop")],
        tls: Some(certificates.options(client_ca)),
        ..SecurityOptions::default()
    };
    let rig = Rig::start_with(|broker| broker.security = security(true)).await;
    let refused = rig.broker.reload(security(false)).await;
    let refused = refused.expect_err("refused").to_string();
    assert!(refused.contains("certificate"), "{refused}");
}

#[tokio::test]
async fn a_reload_cannot_stop_identifying_users_by_certificate() {
    let certificates = Certificates::new();
    let security = |common_name_is_user| SecurityOptions {
        tls: Some(TlsOptions {
            common_name_is_user,
            ..certificates.options(true)
        }),
        ..SecurityOptions::default()
    };
    let rig = Rig::start_with(|broker| broker.security = security(true)).await;
    let refused = rig.broker.reload(security(false)).await;
    let refused = refused.expect_err("refused").to_string();
    assert!(
        refused.contains("identified by their certificates"),
        "{refused}"
    );
}

#[tokio::test]
async fn removing_a_ca_disconnects_clients_but_adding_one_does_not() {
    let (certificates, others) = (Certificates::new(), Certificates::new());
    let security = SecurityOptions {
        tls: Some(TlsOptions {
            client_ca: Some(certificates.path("trusted.pem")),
            ..certificates.options(true)
        }),
        ..SecurityOptions::default()
    };
    let trust = |authorities: &[&Certificates]| {
        let read = |of: &&Certificates| std::fs::read_to_string(of.path("ca.pem")).expect("there");
        let pems: String = authorities.iter().map(read).collect();
        certificates.write("trusted.pem", &pems);
        security.clone()
    };
    let rig = Rig::start_with(|broker| broker.security = trust(&[&certificates])).await;
    let tunnel = certificates.tunnel(rig.broker.local_addr(), true).await;
    let (mut client, ask) = (Client::connect(tunnel).await, MetadataRequest::default());
    client.call(9, &ask).await;
    let both = rig.broker.reload(trust(&[&others, &certificates])).await;
    both.expect("taken over");
    client.call(9, &ask).await;
    let own = rig.broker.reload(trust(&[&certificates])).await;
    own.expect("taken over");
    // The broker does not record a connection's CA, so the client must reconnect.
    client.send(9, &ask).await;
    client.expect_closed().await;
    Client::connect(tunnel).await.call(9, &ask).await;
}

#[tokio::test]
async fn a_name_in_certificates_that_would_not_count_is_refused() {
    let certificates = Certificates::new();
    for (client_ca, users) in [(false, vec![]), (true, vec![super::rig::user("shop")])] {
        let dir = tempfile::tempdir().expect("a folder");
        let mut options = options(&dir);
        options.security.users = users;
        options.security.tls = Some(TlsOptions {
            common_name_is_user: true,
            ..certificates.options(client_ca)
        });
        let refused = Broker::start(options).await.expect_err("refused");
        assert!(
            refused.to_string().contains("common_name_is_user"),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn files_that_are_of_no_use_are_named_without_a_word_of_what_is_in_them() {
    let certificates = Certificates::new();
    certificates.write("odd.pem", "hunter2");
    let refuse = async |tls: TlsOptions, path: &Path| {
        let dir = tempfile::tempdir().expect("a folder");
        let mut options = options(&dir);
        options.security.tls = Some(tls);
        let refused = Broker::start(options).await.expect_err("refused");
        assert!(matches!(refused, StartError::Security(_)));
        let text = refused.to_string();
        assert!(text.contains(&*path.to_string_lossy()), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    };
    let good = certificates.options(true);
    for name in ["odd.pem", "missing.pem"] {
        let path = certificates.path(name);
        let certificate = TlsOptions {
            certificate: path.clone(),
            ..good.clone()
        };
        refuse(certificate, &path).await;
        refuse(
            TlsOptions {
                key: path.clone(),
                ..good.clone()
            },
            &path,
        )
        .await;
        let client_ca = TlsOptions {
            client_ca: Some(path.clone()),
            ..good.clone()
        };
        refuse(client_ca, &path).await;
    }
}

#[tokio::test]
async fn a_handshake_that_is_never_ended_holds_up_no_stop() {
    let certificates = Certificates::new();
    let rig =
        Rig::start_with(|options| options.security.tls = Some(certificates.options(false))).await;
    let mut slow = rig.connect().await;
    slow.send_raw(&[0x16]).await;
    let mut later =
        Client::connect(certificates.tunnel(rig.broker.local_addr(), false).await).await;
    later.call(3, &ApiVersionsRequest::default()).await;
    let stopped = timeout(STOP_TIME_MAX * 9 / 10, rig.broker.stop()).await;
    stopped.expect("nothing is under way");
}
