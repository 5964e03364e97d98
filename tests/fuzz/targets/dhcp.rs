//! Fuzzes the DHCP and TFTP datagrams that the boot server and a machine's client receive.
#![no_main]

use std::net::Ipv4Addr;
use std::time::Instant;

use dhcp_packet::Packet;
use machine_pxe::dhcp::Question;
use machine_pxe::tftp::{ReadRequest, Transfer};

libfuzzer_sys::fuzz_target!(|datagram: &[u8]| {
    if let Some(packet) = Packet::decode(datagram) {
        assert!(Packet::decode(&packet.encode()).is_some(), "what was read can be written");
    }
    if let Some(request) = Question::parse(datagram) {
        let server = Ipv4Addr::LOCALHOST;
        let loader = request.loader("http://127.0.0.1");
        let _ = request.foreign_firmware();
        assert!(Packet::decode(&request.lease(server, server, &loader)).is_some());
        assert!(Packet::decode(&request.proxy(server, &loader)).is_some());
    }
    if let Some(request) = ReadRequest::parse(datagram) {
        let (mut transfer, _) = Transfer::begin(&request, [0; 2000].into(), Instant::now());
        datagram.rchunks(4).for_each(|ack| drop(transfer.take(ack, Instant::now())));
    }
});
