//! Option codes (RFC 2132), each with the form of its value.

/// One address.
pub const SUBNET_MASK: u8 = 1;
/// Addresses.
pub const ROUTER: u8 = 3;
/// Addresses of name servers.
pub const DNS: u8 = 6;
/// Text.
pub const HOSTNAME: u8 = 12;
/// Text.
pub const DOMAIN: u8 = 15;
/// Two bytes.
pub const MTU: u8 = 26;
/// Pairs of destination and gateway.
pub const STATIC_ROUTES: u8 = 33;
/// Addresses of time servers.
pub const NTP: u8 = 42;
/// Nested options, defined by the vendor class.
pub const VENDOR: u8 = 43;
/// One address.
pub const REQUESTED_ADDRESS: u8 = 50;
/// Seconds.
pub const LEASE_TIME: u8 = 51;
/// Which of the name fields hold options.
pub const OVERLOAD: u8 = 52;
/// A [`MessageType`](crate::MessageType).
pub const MESSAGE_TYPE: u8 = 53;
/// The server's address.
pub const SERVER: u8 = 54;
/// Codes of the options that a client requests.
pub const PARAMETER_LIST: u8 = 55;
/// The largest packet that a client accepts.
pub const MAX_SIZE: u8 = 57;
/// Seconds.
pub const RENEW_TIME: u8 = 58;
/// Seconds.
pub const REBIND_TIME: u8 = 59;
/// Text such as `PXEClient`.
pub const VENDOR_CLASS: u8 = 60;
/// A hardware type and address.
pub const CLIENT_ID: u8 = 61;
/// Text.
pub const TFTP_SERVER: u8 = 66;
/// Text.
pub const BOOT_FILE: u8 = 67;
/// Text such as `iPXE`.
pub const USER_CLASS: u8 = 77;
/// The kind of firmware (RFC 4578).
pub const ARCHITECTURE: u8 = 93;
/// A zero and the machine's UUID (RFC 4578).
pub const GUID: u8 = 97;
/// Prefixes and gateways (RFC 3442).
pub const CLASSLESS_ROUTES: u8 = 121;
/// iPXE's nested options.
pub const IPXE: u8 = 175;
/// Ends a list of options; has no length.
pub const END: u8 = 255;
