//! Collects the certificate authorities that a client or a server trusts.

use std::path::Path;
use std::sync::Once;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use crate::{Pem, Unusable};

/// Returns a store with all of `certificates`.
///
/// # Errors
/// If one of them cannot be an authority.
pub fn trust_store(certificates: &[CertificateDer<'_>]) -> Result<RootCertStore, Unusable> {
    let mut store = RootCertStore::empty();
    for (certificate, number) in certificates.iter().zip(1..) {
        store.add(certificate.clone()).map_err(|error| {
            Unusable(format!(
                "certificate {number} is not a usable authority: {error}. Hint: remove it"
            ))
        })?;
    }
    Ok(store)
}

/// Returns the certificates in the PEM files of a directory. Other files are ignored.
///
/// # Errors
/// If there is no certificate, or a PEM file is corrupt.
pub fn directory_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    let mut found = Vec::new();
    for entry in path.read_dir()? {
        let file = entry?.path();
        // The directory may also hold a server's keys, which only the server can read.
        let text = file.is_file().then(|| crate::read_text(&file).ok());
        let Some(text) = text.flatten().filter(|text| text.contains("CERTIFICATE--")) else {
            continue;
        };
        let certificates = Pem::parse(text.as_bytes()).and_then(|pem| pem.any_certificates());
        let named = |error| Unusable(format!("{}: {error}", file.display()));
        found.extend(certificates.map_err(named)?);
    }
    match found.is_empty() {
        true => Err(Unusable("it has no file with a PEM certificate".to_owned())),
        false => Ok(found),
    }
}

/// Returns the system's authorities, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR` if either is
/// set. Logs one warning if that file is unusable.
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    static WARNING: Once = Once::new();
    let mut found = rustls_native_certs::load_native_certs().certs;
    if let Some(path) = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()) {
        match Pem::read(path.as_ref()).and_then(|pem| pem.certificates()) {
            Ok(certificates) => found.extend(certificates),
            Err(error) => WARNING.call_once(|| tracing::warn!("SSL_CERT_FILE: {error}")),
        }
        found.sort_unstable_by(|a, b| a[..].cmp(&b[..]));
        found.dedup();
    }
    found
}
