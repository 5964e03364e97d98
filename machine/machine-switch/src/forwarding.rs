//! Chooses a frame's output port. To do so, it learns the port on which each MAC address last sent a frame.

use std::collections::BTreeMap;

use crate::frame::{Mac, addresses};

/// One connection of the switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Port(pub u64);

/// Where a frame goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Egress {
    /// To one port.
    One(Port),
    /// To every port but the one it came from.
    Flood,
    /// The frame is dropped: it is malformed, or its destination is on the port that it came from.
    Drop,
}

/// The maximum number of addresses in the table. If a guest invents more addresses, the switch merely floods frames for
/// them.
const CAPACITY: usize = 4096;

/// The switch's table of learned MAC addresses.
#[derive(Debug, Default)]
pub struct Forwarding {
    table: BTreeMap<Mac, Port>,
}

impl Forwarding {
    /// Learns the source of a frame that arrived on `from`, and decides where the frame goes.
    pub fn frame(&mut self, from: Port, frame: &[u8]) -> Egress {
        let Some((destination, source)) = addresses(frame) else { return Egress::Drop };
        if !source.is_group() && (self.table.len() < CAPACITY || self.table.contains_key(&source)) {
            self.table.insert(source, from);
        }
        match self.table.get(&destination) {
            _ if destination.is_group() => Egress::Flood,
            Some(port) if *port == from => Egress::Drop,
            Some(port) => Egress::One(*port),
            None => Egress::Flood,
        }
    }

    /// Forgets everything behind a port that is gone.
    pub fn gone(&mut self, port: Port) {
        self.table.retain(|_, behind| *behind != port);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(to: u8, from: u8) -> Vec<u8> {
        let mut frame = vec![0; 60];
        frame[5] = to;
        frame[11] = from;
        frame
    }

    #[test]
    fn a_switch_learns_from_who_speaks_and_forgets_who_leaves() {
        let a = Port(1);
        let b = Port(2);
        let mut switch = Forwarding::default();
        assert_eq!(switch.frame(a, &frame(20, 10)), Egress::Flood);
        assert_eq!(switch.frame(b, &frame(10, 20)), Egress::One(a));
        assert_eq!(switch.frame(a, &frame(20, 10)), Egress::One(b));
        assert_eq!(switch.frame(b, &frame(20, 21)), Egress::Drop, "it is on that side already");
        switch.gone(b);
        assert_eq!(switch.frame(a, &frame(20, 10)), Egress::Flood);
    }

    #[test]
    fn broadcasts_go_to_all_and_runt_frames_are_dropped() {
        let mut switch = Forwarding::default();
        let mut broadcast = frame(0, 10);
        broadcast[..6].fill(0xff);
        assert_eq!(switch.frame(Port(1), &broadcast), Egress::Flood);
        assert_eq!(switch.frame(Port(1), &broadcast[..13]), Egress::Drop);
    }

    #[test]
    fn a_guest_that_invents_addresses_does_not_fill_the_memory() {
        let mut switch = Forwarding::default();
        for n in 0..20_000_u32 {
            let mut frame = frame(1, 0);
            frame[8..12].copy_from_slice(&n.to_be_bytes());
            switch.frame(Port(1), &frame);
        }
        assert!(switch.table.len() <= CAPACITY);
    }
}
