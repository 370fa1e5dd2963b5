//! Certificates for a server's TLS listener.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;

/// An authority, `ca.pem`, and what it has signed for `localhost` and no other name: `server.pem`,
/// with its key in `server.key`. For servers that want one file, `all.pem` has the key, the
/// certificate and the authority.
pub fn certificates() -> TempDir {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // A certificate with its issuer's name would look self-signed.
    params
        .distinguished_name
        .push(DnType::CommonName, "authority");
    let key = KeyPair::generate().expect("a key");
    let authority = CertifiedIssuer::self_signed(params, key).expect("an authority");
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    let signed = params.signed_by(&key, &authority).expect("signed");
    let (authority, signed, key) = (authority.pem(), signed.pem(), key.serialize_pem());

    let folder = tempfile::tempdir().expect("a folder");
    write(
        folder.path(),
        "all.pem",
        &format!("{key}{signed}{authority}"),
    );
    write(folder.path(), "ca.pem", &authority);
    write(folder.path(), "server.pem", &signed);
    write(folder.path(), "server.key", &key);
    folder
}

fn write(folder: &Path, name: &str, pem: &str) {
    std::fs::write(folder.join(name), pem).expect("written");
}
