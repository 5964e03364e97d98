//! Parses and answers the DHCP messages of firmware that boots from the network (RFC 2131, 2132, 4578, and the PXE
//! specification for proxies). This module does no I/O.
//!
//! A **full** server's answer includes an address. A **proxy**'s answer has only boot data, and accompanies the answer
//! of the network's own server.

use std::net::Ipv4Addr;

use dhcp_packet::{MessageType, Packet, option};
use hostos_api::Arch;
use uuid::Uuid;

use crate::Mac;

/// The lease time in seconds. A booting machine needs its address only for minutes.
const LEASE: u32 = 3600;
/// The relay agent information option (RFC 3046), which tells a DHCP relay on which port to send the reply to the
/// client.
const RELAY_INFORMATION: u8 = 82;

/// The type of a client's DHCP message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The client is looking for servers.
    Discover,
    /// The client accepts one server's offer.
    Request,
}

/// A DHCP message from firmware.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The message type.
    pub kind: Kind,
    /// The client's MAC address.
    pub mac: Mac,
    /// The machine's UUID, if it has one.
    pub uuid: Option<Uuid>,
    /// The client's architecture type, as numbered in RFC 4578.
    pub arch: u16,
    /// Whether the client is iPXE already.
    pub is_ipxe: bool,
    /// Whether the firmware itself boots over HTTP.
    pub is_http: bool,
    /// The server that the client has chosen, if any.
    pub server: Option<Ipv4Addr>,
    /// The address that the client requests.
    pub wanted: Option<Ipv4Addr>,
    pub(crate) packet: Packet,
    guid: Vec<u8>,
}

/// What a client is to load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loader {
    /// A script, for iPXE.
    Script(String),
    /// A file by TFTP.
    Tftp(&'static str),
    /// A file by HTTP, for firmware that supports HTTP boot.
    Http(String),
}

/// iPXE for a BIOS.
pub const BIOS_LOADER: &str = "undionly.kpxe";
/// iPXE for UEFI on x86-64.
pub const EFI_LOADER: &str = "ipxe.efi";
/// The file name that Debian uses for iPXE for UEFI on arm64.
pub const ARM64_LOADER: &str = "ipxe-arm64.efi";
pub(crate) const IPXE_LOADERS: [&str; 3] = [BIOS_LOADER, EFI_LOADER, ARM64_LOADER];

impl Question {
    /// Parses a DHCP message from firmware. Returns `None` for anything else, such as an operating system's message.
    #[must_use]
    pub fn parse(message: &[u8]) -> Option<Self> {
        let packet = Packet::decode(message)?;
        let value = |code| packet.option(code).unwrap_or_default();
        let is_http = value(option::VENDOR_CLASS).starts_with(b"HTTPClient");
        let is_ipxe = packet.option(option::IPXE).is_some()
            || value(option::USER_CLASS).windows(4).any(|word| word == b"iPXE");
        if !(is_http || is_ipxe || value(option::VENDOR_CLASS).starts_with(b"PXEClient")) {
            return None;
        }
        let guid = <[u8; 17]>::try_from(value(option::GUID)).ok();
        Some(Self {
            kind: match packet.kind {
                MessageType::Discover => Kind::Discover,
                MessageType::Request => Kind::Request,
                _ => return None,
            },
            mac: Mac(packet.mac),
            // SMBIOS stores the first three fields in little-endian order.
            uuid: guid.map(|[_, bytes @ ..]| Uuid::from_bytes_le(bytes)),
            arch: value(option::ARCHITECTURE).first_chunk().copied().map_or(0, u16::from_be_bytes),
            is_ipxe,
            is_http,
            server: packet.address(option::SERVER),
            wanted: packet.address(option::REQUESTED_ADDRESS),
            guid: guid.map(Vec::from).unwrap_or_default(),
            packet,
        })
    }

    /// Returns the request if a DHCP proxy should answer it on this port. A proxy ignores a DHCPREQUEST on port 67,
    /// which is meant for the network's own server.
    pub(crate) fn for_proxy(self, port: u16) -> Option<Self> {
        match (port, self.kind) {
            (4011, _) => Some(Self { kind: Kind::Request, ..self }),
            (_, Kind::Discover) => Some(self),
            (_, Kind::Request) => None,
        }
    }

    /// The address that the client has, or is accepting.
    pub(crate) fn address(&self) -> Option<Ipv4Addr> {
        match self.kind {
            _ if !self.packet.client_address.is_unspecified() => Some(self.packet.client_address),
            Kind::Request => self.wanted,
            Kind::Discover => None,
        }
    }

    /// Whether the client is the PXE client of UEFI on x86-64.
    pub(crate) fn can_start_shim(&self) -> bool {
        self.is_plain_uefi() && matches!(self.arch, 7 | 9)
    }

    /// Returns whether the client would accept this address. It would not if its DHCPREQUEST names a different address.
    pub(crate) fn wants(&self, address: Ipv4Addr) -> bool {
        self.kind == Kind::Discover || self.wanted.is_none_or(|wanted| wanted == address)
    }

    /// Returns a description of this client's firmware, such as `32-bit UEFI`, or `None` if the firmware can start a
    /// 64-bit x86 kernel.
    #[must_use]
    pub fn foreign_firmware(&self) -> Option<&'static str> {
        // The numbers of RFC 4578 and of IANA's list that continues it.
        match self.arch {
            0 | 7 | 9 | 16 | 17 | 20 => None,
            6 | 15 => Some("32-bit UEFI"),
            10 | 18 => Some("32-bit ARM"),
            11 | 19 | 22 => Some("64-bit ARM"),
            _ => Some("firmware of another architecture"),
        }
    }

    /// Returns the architecture of the kernels that this client can start, or `None` if we do not support that
    /// architecture.
    pub(crate) fn kernel_arch(&self) -> Option<Arch> {
        match self.arch {
            11 | 19 => Some(Arch::Arm64),
            _ => self.foreign_firmware().is_none().then_some(Arch::Amd64),
        }
    }

    /// Returns whether the client is UEFI firmware itself, not iPXE. A proxy omits option 43 (skip boot server
    /// discovery) for such a client, because some firmware ignores offers with that option. The client then asks for
    /// its boot file on port 4011.
    fn is_plain_uefi(&self) -> bool {
        !self.is_ipxe && !self.is_http && self.arch >= 6
    }

    /// Returns what this client should load. `base` is the URL under which our script and files are served.
    #[must_use]
    pub fn loader(&self, base: &str) -> Loader {
        match (self.is_ipxe, self.is_http, self.arch) {
            (true, ..) => Loader::Script(format!("{base}/boot.ipxe")),
            (_, true, 11 | 19) => Loader::Http(format!("{base}/loader/{ARM64_LOADER}")),
            (_, _, 11 | 19) => Loader::Tftp(ARM64_LOADER),
            (_, true, _) => Loader::Http(format!("{base}/loader/{EFI_LOADER}")),
            (_, _, 7 | 9) => Loader::Tftp(EFI_LOADER),
            _ => Loader::Tftp(BIOS_LOADER),
        }
    }

    /// Builds the reply of a full DHCP server, which includes an address.
    #[must_use]
    pub fn lease(&self, server: Ipv4Addr, address: Ipv4Addr, loader: &Loader) -> Vec<u8> {
        let settings = [
            (option::SUBNET_MASK, vec![255, 255, 255, 0]),
            (option::ROUTER, server.octets().to_vec()),
            (option::LEASE_TIME, LEASE.to_be_bytes().to_vec()),
        ];
        self.lease_with(server, address, &settings, loader)
    }

    /// Builds the reply of a full DHCP server on a physical network. `settings` are that network's DHCP options.
    pub(crate) fn lease_with(
        &self,
        server: Ipv4Addr,
        address: Ipv4Addr,
        settings: &[(u8, Vec<u8>)],
        loader: &Loader,
    ) -> Vec<u8> {
        let mut answer = self.begin(server, loader);
        answer.your_address = address;
        for (code, value) in settings {
            answer.add(*code, value);
        }
        skip_discovery(self, &mut answer);
        self.finish(answer, server, loader)
    }

    /// Builds the reply of a DHCP proxy, which contains only boot data.
    #[must_use]
    pub fn proxy(&self, server: Ipv4Addr, loader: &Loader) -> Vec<u8> {
        let mut answer = self.begin(server, loader);
        // On port 4011 the client has its address already.
        answer.client_address = self.packet.client_address;
        if !self.is_plain_uefi() {
            skip_discovery(self, &mut answer);
        }
        self.finish(answer, server, loader)
    }

    /// Builds the NAK for a client that requested the wrong address. The NAK makes the client start over at once.
    pub(crate) fn deny(&self, server: Ipv4Addr) -> Vec<u8> {
        let mut answer = self.packet.reply(MessageType::Nak, server);
        answer.flags = dhcp_packet::BROADCAST;
        self.encode(answer)
    }

    fn begin(&self, server: Ipv4Addr, loader: &Loader) -> Packet {
        let kind = match self.kind {
            Kind::Discover => MessageType::Offer,
            Kind::Request => MessageType::Ack,
        };
        let mut answer = self.packet.reply(kind, server);
        answer.next_server = server;
        // Old firmware reads the file's name only here.
        answer.file = name(loader).into();
        answer
    }

    fn finish(&self, mut answer: Packet, server: Ipv4Addr, loader: &Loader) -> Vec<u8> {
        let class: &[u8] = if self.is_http { b"HTTPClient" } else { b"PXEClient" };
        answer.add(option::VENDOR_CLASS, class);
        answer.add(option::TFTP_SERVER, server.to_string().as_bytes());
        answer.add(option::BOOT_FILE, name(loader).as_bytes());
        if matches!(loader, Loader::Tftp(_)) {
            // Some ROMs read these names as C strings, and would append the next option to them.
            answer.add(option::TFTP_SERVER, &[0]);
            answer.add(option::BOOT_FILE, &[0]);
        }
        if !self.guid.is_empty() {
            answer.add(option::GUID, &self.guid);
        }
        if self.is_ipxe {
            // This option tells iPXE not to wait for a DHCP proxy, since this reply has everything that iPXE needs.
            answer.add(option::IPXE, &[0xb0, 1, 1]);
        }
        self.encode(answer)
    }

    fn encode(&self, mut answer: Packet) -> Vec<u8> {
        if let Some(information) = self.packet.option(RELAY_INFORMATION) {
            answer.add(RELAY_INFORMATION, information);
        }
        answer.encode()
    }
}

/// Adds the discovery control option: no menus, no multicast, and load the named file.
fn skip_discovery(question: &Question, answer: &mut Packet) {
    if !question.is_http {
        answer.add(option::VENDOR, &[6, 1, 8, option::END]);
    }
}

fn name(loader: &Loader) -> &str {
    match loader {
        Loader::Script(url) | Loader::Http(url) => url,
        Loader::Tftp(file) => file,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Builds a DHCP message as firmware sends it.
    pub(crate) fn ask(mac: Mac, kind: u8, options: &[(u8, &[u8])]) -> Vec<u8> {
        let kind = if kind == 1 { MessageType::Discover } else { MessageType::Request };
        let mut packet = Packet::new(kind, u32::from_be_bytes(*b"xid!"), mac.0);
        options.iter().for_each(|(code, value)| packet.add(*code, value));
        packet.encode()
    }

    const CLASS: (u8, &[u8]) = (60, b"PXEClient:Arch:00000:UNDI:002001");

    #[test]
    fn each_firmware_gets_what_it_can_run() {
        let mac = Mac([2, 0, 0, 0, 0, 1]);
        let loader = |options: &[(u8, &[u8])]| {
            Question::parse(&ask(mac, 1, options)).expect("a question").loader("http://10.0.0.2")
        };
        assert_eq!(loader(&[CLASS, (93, &[0, 0])]), Loader::Tftp(BIOS_LOADER));
        assert_eq!(loader(&[CLASS, (93, &[0, 7])]), Loader::Tftp(EFI_LOADER));
        assert_eq!(loader(&[CLASS, (93, &[0, 11])]), Loader::Tftp(ARM64_LOADER));
        assert_eq!(
            loader(&[(60, b"HTTPClient:Arch:00019"), (93, &[0, 19])]),
            Loader::Http("http://10.0.0.2/loader/ipxe-arm64.efi".into())
        );
        let script = Loader::Script("http://10.0.0.2/boot.ipxe".into());
        assert_eq!(loader(&[CLASS, (77, b"iPXE")]), script);
        assert_eq!(loader(&[CLASS, (77, b"\x04iPXE"), (93, &[0, 7])]), script);
        assert_eq!(
            loader(&[(60, b"HTTPClient:Arch:00016"), (93, &[0, 16])]),
            Loader::Http("http://10.0.0.2/loader/ipxe.efi".into())
        );
        assert!(Question::parse(&ask(mac, 1, &[])).is_none(), "an operating system is not ours");
    }

    #[test]
    fn answers_are_what_firmware_reads() {
        let mac = Mac([2, 0, 0, 0, 0, 1]);
        let uuid = Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff);
        let guid = [&[0][..], &uuid.to_bytes_le()].concat();
        let question = Question::parse(&ask(mac, 3, &[CLASS, (97, &guid)])).expect("a question");
        assert_eq!((question.uuid, question.kind), (Some(uuid), Kind::Request));
        let server = Ipv4Addr::new(10, 0, 0, 2);
        let loader = question.loader("http://10.0.0.2");
        let lease = question.lease(server, Ipv4Addr::new(10, 0, 0, 20), &loader);
        assert_eq!(
            (&lease[..3], &lease[4..8], &lease[16..20]),
            (&[2, 1, 6][..], &b"xid!"[..], &[10, 0, 0, 20][..])
        );
        assert_eq!(&lease[108..108 + BIOS_LOADER.len()], BIOS_LOADER.as_bytes());
        assert_eq!(lease[240..243], [53, 1, 5], "a request is acknowledged");
        let proxy = question.proxy(server, &loader);
        assert_eq!(&proxy[16..20], &[0; 4], "a proxy gives no address");
        assert!(
            proxy.windows(11).any(|window| window == b"\x42\x0910.0.0.2\0"),
            "the server's name is closed"
        );
        assert!(proxy.windows(11).any(|window| window == b"\x3c\x09PXEClient"));
    }

    #[test]
    fn a_proxy_lets_uefi_ask_again_and_a_bios_not() {
        let option_43 = [43, 4, 6, 1, 8, 255];
        let answer = |options: &[(u8, &[u8])], proxy: bool| {
            let question = Question::parse(&ask(Mac([2; 6]), 1, options)).expect("a question");
            let server = Ipv4Addr::new(10, 0, 0, 2);
            let loader = question.loader("http://10.0.0.2");
            let bytes = if proxy {
                question.proxy(server, &loader)
            } else {
                question.lease(server, Ipv4Addr::new(10, 0, 0, 20), &loader)
            };
            bytes.windows(6).any(|window| window == option_43)
        };
        assert!(answer(&[CLASS, (93, &[0, 0])], true));
        assert!(!answer(&[CLASS, (93, &[0, 7])], true) && !answer(&[CLASS, (93, &[0, 9])], true));
        assert!(answer(&[CLASS, (93, &[0, 7]), (77, b"iPXE")], true));
        assert!(answer(&[CLASS, (93, &[0, 7])], false), "beside its address a client needs nothing more");
    }

    #[test]
    fn firmware_that_cannot_start_our_kernel_is_known_by_name() {
        let firmware = |arch: u8, class: &[u8]| {
            let message = ask(Mac([2; 6]), 1, &[(60, class), (93, &[0, arch])]);
            Question::parse(&message).expect("a question").foreign_firmware()
        };
        for arch in [0, 7, 9] {
            assert_eq!(firmware(arch, b"PXEClient"), None, "{arch}");
        }
        assert_eq!(firmware(16, b"HTTPClient"), None);
        assert_eq!(firmware(6, b"PXEClient"), Some("32-bit UEFI"));
        assert_eq!(firmware(11, b"PXEClient"), Some("64-bit ARM"));
        assert_eq!(firmware(19, b"HTTPClient"), Some("64-bit ARM"));
        assert!(firmware(2, b"PXEClient").is_some() && firmware(27, b"PXEClient").is_some());
    }

    #[test]
    fn no_cut_question_is_more_than_nothing() {
        let whole = ask(Mac([2; 6]), 1, &[CLASS, (97, &[0; 17]), (77, b"iPXE")]);
        for end in 0..whole.len() {
            let _ = Question::parse(&whole[..end]);
        }
    }
}
