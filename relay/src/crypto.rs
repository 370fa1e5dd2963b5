//! The TLS provider of the HTTP clients.

use std::sync::Once;

/// Makes ring the process-wide TLS provider, unless one was chosen. Without it rustls panics at
/// the first connection when two providers are linked. Call it in every main; harmless to repeat.
pub fn ensure_crypto_provider() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // An error means that the application has already chosen a provider.
        #[allow(deprecated, reason = "ring is our one crypto library")]
        let _ = rustls::crypto::ring::default_provider().install_default();
    });
}
