//! Selects the cryptography of rustls by the crate's features.
//!
//! The provider is always passed to rustls, and never installed as the default of the process: that
//! choice is the application's.

use rustls::crypto::CryptoProvider;
#[cfg(not(feature = "tls"))]
use rustls::crypto::aws_lc_rs as backend;
#[cfg(feature = "tls")]
use rustls::crypto::ring as backend;

#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; the others take much longer to build"
)]
pub(super) fn provider() -> CryptoProvider {
    backend::default_provider()
}

/// A server picks P-384 whenever both sides have it. In ring, that group takes longer than all the
/// rest of the handshake, which is too slow when a whole fleet reconnects. aws-lc-rs gets the same
/// groups, so that its hello stays as small: `lockd` has no use for a post-quantum key share.
pub(super) fn provider_without_p384() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![backend::kx_group::X25519, backend::kx_group::SECP256R1],
        ..provider()
    }
}

/// Hashes with the SHA-256 of a cipher suite, because rustls exports no other.
pub(super) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let suite = backend::cipher_suite::TLS13_AES_128_GCM_SHA256;
    let suite = suite.tls13().expect("it is a suite of TLS 1.3");
    let digest = suite.common.hash_provider.hash(bytes);
    digest.as_ref().try_into().expect("it has 32 bytes")
}
