//! The private key of a host's tunnel.

use boringtun::x25519::{self, StaticSecret};
use rand::TryRng as _;
use shoal_common::tunnel::PublicKey;
use std::{fmt, io};

/// A private key of Curve25519. Both implementations of WireGuard clamp it themselves.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKey(pub [u8; 32]);

impl PrivateKey {
    pub fn generate() -> io::Result<Self> {
        let mut drawn = [0; 32];
        rand::rngs::SysRng.try_fill_bytes(&mut drawn).map_err(io::Error::other)?;
        Ok(Self(drawn))
    }

    pub fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&StaticSecret::from(self.0)).to_bytes())
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrivateKey({})", self.public())
    }
}
