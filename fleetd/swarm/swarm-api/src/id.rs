//! Identifiers and versions of objects.

use serde::{Deserialize, Serialize};

use crate::is_zero;

/// An object's version, which grows with every change. An update names the version that it is based on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Version {
    #[serde(skip_serializing_if = "is_zero")]
    pub index: u64,
}

/// Formats 128 bits as 25 base-36 digits. The least significant digit comes first, so that every prefix is equally
/// likely.
pub fn format_id(mut bits: u128) -> String {
    let digit = |_| {
        let digit = b"0123456789abcdefghijklmnopqrstuvwxyz"[(bits % 36) as usize];
        bits /= 36;
        char::from(digit)
    };
    (0..25).map(digit).collect()
}

/// Returns the node id of a machine. A machine id that is already a node id is returned unchanged. One that consists of
/// 32 hexadecimal digits is converted to base 36. Any other is hashed with FNV-1a first.
pub fn node_id(machine: &str) -> String {
    if machine.len() == 25 && machine.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase()) {
        return machine.to_owned();
    }
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;
    let hash = || machine.bytes().fold(BASIS, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME));
    match u128::from_str_radix(machine, 16) {
        Ok(number) if machine.len() == 32 => format_id(number),
        _ => format_id(hash()),
    }
}
