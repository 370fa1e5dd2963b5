//! The one reader of certificates, keys and other files with secrets.
//!
//! - [`Pem`] reads certificates, keys and revocation lists as people save them.
//! - [`read_secret`] reads a file that is one URL, password or token, and [`read_text`] one with
//!   several entries.
//! - [`shown`] names a file in an error, even if a secret was given in place of its path.
//! - [`Verifier`] and [`identity`] accept the certificates that libpq and `mysql` accept, as far
//!   as rustls can. [`tls_hint`] names the differences.
//!
//! No error of this crate quotes the content of a file. Every function that reads a file blocks.

mod der;
mod error;
mod file;
mod handshake;
mod pem;
mod secret;
mod trust;

pub use error::Unusable;
pub use file::{read_text, shown};
pub use handshake::{Verifier, identity, is_about_certificate, tls_hint};
pub use pem::Pem;
pub use secret::read_secret;
pub use trust::{directory_certificates, system_certificates, trust_store};
