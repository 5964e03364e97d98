//! Option codes (RFC 2132), each with the form of its value.

/// The subnet mask, in the form of an address.
pub const SUBNET_MASK: u8 = 1;
/// The addresses of routers.
pub const ROUTER: u8 = 3;
/// Addresses of name servers.
pub const DNS: u8 = 6;
/// The client's host name, as text.
pub const HOSTNAME: u8 = 12;
/// The client's domain name, as text.
pub const DOMAIN: u8 = 15;
/// The interface's MTU, in two bytes.
pub const MTU: u8 = 26;
/// Static routes, as pairs of destination and gateway.
pub const STATIC_ROUTES: u8 = 33;
/// Addresses of time servers.
pub const NTP: u8 = 42;
/// Nested options, defined by the vendor class.
pub const VENDOR: u8 = 43;
/// The address that the client requests.
pub const REQUESTED_ADDRESS: u8 = 50;
/// The duration of the lease, in seconds.
pub const LEASE_TIME: u8 = 51;
/// Which of the fields `file` and `sname` hold further options.
pub const OVERLOAD: u8 = 52;
/// A [`MessageType`](crate::MessageType).
pub const MESSAGE_TYPE: u8 = 53;
/// The server's address.
pub const SERVER: u8 = 54;
/// Codes of the options that a client requests.
pub const PARAMETER_LIST: u8 = 55;
/// The largest packet that a client accepts.
pub const MAX_SIZE: u8 = 57;
/// The seconds until the client renews its lease.
pub const RENEW_TIME: u8 = 58;
/// The seconds until the client asks any server to extend its lease.
pub const REBIND_TIME: u8 = 59;
/// The vendor class, as text such as `PXEClient`.
pub const VENDOR_CLASS: u8 = 60;
/// The client's identifier: a hardware type and address.
pub const CLIENT_ID: u8 = 61;
/// The TFTP server's name, as text.
pub const TFTP_SERVER: u8 = 66;
/// The boot file's name, as text.
pub const BOOT_FILE: u8 = 67;
/// The user class, as text such as `iPXE`.
pub const USER_CLASS: u8 = 77;
/// The kind of firmware (RFC 4578).
pub const ARCHITECTURE: u8 = 93;
/// The machine's UUID, preceded by a zero byte (RFC 4578).
pub const GUID: u8 = 97;
/// Static routes, as pairs of prefix and gateway (RFC 3442).
pub const CLASSLESS_ROUTES: u8 = 121;
/// iPXE's nested options.
pub const IPXE: u8 = 175;
/// Ends a list of options; has no length.
pub const END: u8 = 255;
