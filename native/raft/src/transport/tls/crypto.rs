//! The cryptography behind TLS.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// ring has no post-quantum key exchange, for which rustls deprecates it. It stays because the engine needs it anyway,
/// for hashes, and it builds for every platform with nothing but a C compiler.
#[expect(deprecated)]
pub(in crate::transport) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
