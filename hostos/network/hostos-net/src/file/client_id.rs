//! The options of `[DHCPv4]` that name the client by a DUID (RFC 4361) instead of its hardware address.

use super::sections::Setting;

/// The maximum number of bytes after a DUID's type, according to RFC 8415.
const MAX_DUID: usize = 128;
const VENDOR_TYPE: u16 = 2;
/// The first byte of an identifier that consists of an IAID and a DUID.
const DUID_MARK: u8 = 255;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientId {
    is_duid: bool,
    iaid: Option<u32>,
    duid_type: Option<u16>,
    duid: Option<Vec<u8>>,
}

impl ClientId {
    /// Applies a setting. Returns false if it is not an option of the client identifier.
    pub(super) fn set(&mut self, setting: &Setting) -> Result<bool, String> {
        let value = setting.value.as_str();
        match setting.key.as_str() {
            "ClientIdentifier" if ["mac", "duid"].contains(&value) => self.is_duid = value == "duid",
            "IAID" => self.iaid = Some(value.parse().map_err(|_| setting.bad("a number"))?),
            "DUIDType" => {
                self.duid_type = Some(duid_type(value).ok_or_else(|| setting.bad("a type of DUID"))?)
            }
            "DUIDRawData" => {
                let bytes: Option<Vec<u8>> =
                    value.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
                let bytes = bytes.filter(|bytes| bytes.len() <= MAX_DUID);
                self.duid = Some(bytes.ok_or_else(|| setting.bad("up to 128 bytes, such as 00:00:ab:11"))?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns the value of option 61, or `None` if the client is identified by its hardware address.
    pub(crate) fn bytes(&self) -> Option<Vec<u8>> {
        if !self.is_duid {
            return None;
        }
        let mut bytes = vec![DUID_MARK];
        bytes.extend(self.iaid?.to_be_bytes());
        bytes.extend(self.duid_type.unwrap_or(VENDOR_TYPE).to_be_bytes());
        bytes.extend(self.duid.as_ref()?);
        Some(bytes)
    }

    /// Whether some options are set, but too few to have an effect.
    pub(super) fn is_incomplete(&self) -> bool {
        *self != Self::default() && self.bytes().is_none()
    }
}

fn duid_type(name: &str) -> Option<u16> {
    match name {
        "link-layer-time" => Some(1),
        "vendor" => Some(VENDOR_TYPE),
        "link-layer" => Some(3),
        "uuid" => Some(4),
        number => number.parse().ok(),
    }
}

#[test]
fn a_duid_is_sent_only_if_the_file_has_all_its_parts() {
    let parse = |options: &str| {
        let text = format!("[Match]\nName=*\n[DHCPv4]\n{options}");
        let (_, stacking, warnings) = super::NetworkFile::parse_with_stacking("a.network", &[&text]);
        (stacking.client_id.bytes(), warnings.len())
    };
    let whole = "ClientIdentifier=duid\nIAID=258\nDUIDType=uuid\nDUIDRawData=ab:11";
    assert_eq!(parse(whole), (Some(vec![255, 0, 0, 1, 2, 0, 4, 0xab, 0x11]), 0));
    assert_eq!(parse("ClientIdentifier=duid"), (None, 1));
    assert_eq!(parse("ClientIdentifier=mac"), (None, 0));
}
