//! Defines how an overlay is marked as encrypted, and which addresses need encryption.
//!
//! The VXLAN packets of encrypted overlays travel through WireGuard. Each node has its own key pair. The private key
//! stays in the node's kernel, and only the public key passes through the agent and the store.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// The network option that controls encryption.
pub const OPTION: &str = "encrypted";

/// The network plugin that a node reports if it can encrypt.
pub const PLUGIN: &str = "overlay-encrypted";

/// The bit that is set in the stored VNI of an encrypted network. It lies just above the 24 bits of a valid VNI. An
/// older release that does not know about encryption passes the whole value to the kernel, which rejects it. The older
/// release therefore fails to create the tunnel, instead of sending the traffic unencrypted.
pub const MARK: u32 = 1 << 24;

/// The public keys of other nodes in hexadecimal, by their data path addresses.
pub type PublicKeys = BTreeMap<IpAddr, String>;

/// Whether a stored VNI is that of an encrypted network.
pub fn is_encrypted(vni: u32) -> bool {
    vni & MARK != 0
}

/// Whether packets to this address may cross the internet.
pub fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            // 100.64.0.0/10 is used by carrier-grade NAT and VPNs, and 198.18.0.0/15 is reserved for benchmarks.
            let is_shared = matches!(v4.octets(), [100, 64..=127, ..] | [198, 18 | 19, ..]);
            !(v4.is_private() || v4.is_loopback() || v4.is_link_local() || v4.is_unspecified() || is_shared)
        }
        IpAddr::V6(v6) => v6.segments()[0] & 0xe000 == 0x2000,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_routable_addresses_are_public() {
        for address in ["203.0.113.7", "172.32.0.1", "100.128.0.1", "2a01:4f8::1", "::ffff:8.8.8.8"] {
            assert!(is_public(address.parse().unwrap()), "{address}");
        }
        for address in
            ["10.1.2.3", "172.31.0.1", "192.168.0.1", "100.64.0.1", "127.0.0.1", "fd00::1", "fe80::1"]
        {
            assert!(!is_public(address.parse().unwrap()), "{address}");
        }
    }
}
