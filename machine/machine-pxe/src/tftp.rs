//! Read-only TFTP for firmware (RFC 1350, 2347, 2348, 2349). A transfer is a state machine that takes received
//! datagrams and returns those to send.

use std::sync::Arc;
use std::time::{Duration, Instant};

// Names of earlier releases.
#[deprecated(note = "use `ReadRequest`")]
#[doc(hidden)]
pub type Wish = ReadRequest;

const READ: u16 = 1;
const DATA: u16 = 3;
const ACK: u16 = 4;
const ERROR: u16 = 5;
const OPTIONS: u16 = 6;
const RESEND: Duration = Duration::from_secs(1);
const TRIES: u32 = 8;
const BLOCK: usize = 512;
/// The largest block that fits into an Ethernet frame.
const MAX_BLOCK: usize = 1468;
/// The maximum number of unacknowledged blocks in a pipelined transfer.
const WINDOW: u64 = 16;
/// How fast the window recovers after packet loss. The window grows by one block each time this many blocks have been
/// transferred.
const GROWTH_INTERVAL: u64 = 2048;

/// A request to read a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The file's name, without leading slashes.
    pub file: String,
    options: Vec<(String, String)>,
}

impl ReadRequest {
    /// Parses a read request. Returns `None` for any other datagram.
    #[must_use]
    pub fn parse(datagram: &[u8]) -> Option<Self> {
        if datagram.get(..2)? != READ.to_be_bytes() {
            return None;
        }
        let text = String::from_utf8_lossy(&datagram[2..]);
        let mut words = text.split_terminator('\0');
        let file = words.next()?.trim_start_matches('/').to_owned();
        let _mode = words.next()?;
        let mut options = Vec::new();
        while let (Some(name), Some(value)) = (words.next(), words.next()) {
            options.push((name.to_ascii_lowercase(), value.to_owned()));
        }
        Some(Self { file, options })
    }
}

/// Encodes an error packet with this text.
#[must_use]
pub fn refusal(text: &str) -> Vec<u8> {
    let mut datagram = [ERROR.to_be_bytes(), 1_u16.to_be_bytes()].concat();
    datagram.extend(text.bytes());
    datagram.push(0);
    datagram
}

/// The transfer of one file to one client.
#[derive(Debug)]
pub struct Transfer {
    content: Arc<[u8]>,
    block_size: usize,
    /// The block that awaits its acknowledgement. Block 0 stands for the options.
    block: u64,
    /// The highest block that was sent.
    highest: u64,
    /// How many blocks may be under way, if the transfer is pipelined.
    window: Option<u64>,
    last: Vec<u8>,
    sent: Instant,
    tries: u32,
}

/// The next action of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this datagram.
    Send(Vec<u8>),
    /// There is nothing to send yet.
    Wait,
    /// The transfer has ended.
    Done,
}

impl Transfer {
    /// Begins a transfer, and returns it with the first datagram to send.
    #[must_use]
    pub fn begin(read_request: &ReadRequest, content: Arc<[u8]>, now: Instant) -> (Self, Vec<u8>) {
        let mut granted = Vec::new();
        let mut block_size = BLOCK;
        for (name, value) in &read_request.options {
            match (name.as_str(), value.parse::<usize>()) {
                ("blksize", Ok(size)) if size >= 8 => {
                    block_size = size.min(MAX_BLOCK);
                    granted.push(("blksize", block_size.to_string()));
                }
                ("tsize", Ok(_)) => granted.push(("tsize", content.len().to_string())),
                _ => {}
            }
        }
        let mut transfer = Self {
            content,
            block_size,
            block: 0,
            highest: 0,
            window: None,
            last: Vec::new(),
            sent: now,
            tries: 1,
        };
        if granted.is_empty() {
            transfer.block = 1;
            transfer.highest = 1;
            transfer.last = transfer.data(1);
        } else {
            transfer.last = OPTIONS.to_be_bytes().to_vec();
            for (name, value) in granted {
                transfer.last.extend(name.bytes().chain([0]).chain(value.bytes()).chain([0]));
            }
        }
        let first = transfer.last.clone();
        (transfer, first)
    }

    /// Lets the transfer send several blocks before they are acknowledged, which saves most round trips. This goes
    /// beyond RFC 1350: use it only for a client that accepts blocks in order and drops out-of-order blocks, as GRUB
    /// does.
    pub(crate) fn pipelined(self) -> Self {
        Self { window: Some(WINDOW), ..self }
    }

    /// The next block that a pipelined transfer may send before the earlier ones are acknowledged.
    pub(crate) fn next_ahead(&mut self) -> Option<Vec<u8>> {
        let is_in_window = self.block > 0 && self.highest + 1 < self.block + self.window?;
        // After a packet loss, GRUB would mistake a wrapped block number for an old block, and acknowledge it.
        let wraps = self.highest & 0xffff == 0xffff;
        if !is_in_window || wraps || self.highest == self.final_block() {
            return None;
        }
        self.highest += 1;
        Some(self.data(self.highest))
    }

    /// Handles a datagram from the client.
    pub fn take(&mut self, datagram: &[u8], now: Instant) -> Step {
        let (Some(code), Some(number)) = (word(datagram, 0), word(datagram, 2)) else { return Step::Wait };
        // Block numbers are 16 bits and wrap around.
        let acknowledged = (self.block..=self.highest).find(|block| block & 0xffff == u64::from(number));
        match (code, acknowledged) {
            (ERROR, _) => Step::Done,
            (ACK, Some(block)) if block == self.final_block() => Step::Done,
            (ACK, Some(block)) => self.advance(block + 1, now),
            _ => Step::Wait,
        }
    }

    fn advance(&mut self, block: u64, now: Instant) -> Step {
        if block / GROWTH_INTERVAL > self.block / GROWTH_INTERVAL {
            self.window = self.window.map(|window| WINDOW.min(window + 1));
        }
        self.block = block;
        self.last = self.data(block);
        self.sent = now;
        self.tries = 1;
        if block <= self.highest {
            return Step::Wait;
        }
        self.highest = block;
        Step::Send(self.last.clone())
    }

    /// Retransmits after a timeout, and eventually gives up.
    pub fn tick(&mut self, now: Instant) -> Step {
        if now.saturating_duration_since(self.sent) < RESEND {
            return Step::Wait;
        }
        if self.tries >= TRIES {
            return Step::Done;
        }
        if self.tries == 1 {
            self.window = self.window.map(|window| window.div_ceil(2));
        }
        self.highest = self.block;
        self.tries += 1;
        self.sent = now;
        Step::Send(self.last.clone())
    }

    /// Returns the number of the last block, which is shorter than the block size and may be empty.
    fn final_block(&self) -> u64 {
        (self.content.len() / self.block_size) as u64 + 1
    }

    fn data(&self, block: u64) -> Vec<u8> {
        let number = u16::try_from(block & 0xffff).expect("it was cut to 16 bits");
        let index = usize::try_from(block - 1).unwrap_or(usize::MAX);
        let bytes = self.content.chunks(self.block_size).nth(index).unwrap_or_default();
        [&DATA.to_be_bytes(), &number.to_be_bytes(), bytes].concat()
    }
}

fn word(datagram: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(datagram.get(at..at + 2)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_request(words: &[&str]) -> ReadRequest {
        let text: String = words.iter().map(|word| format!("{word}\0")).collect();
        ReadRequest::parse(&[&READ.to_be_bytes()[..], text.as_bytes()].concat()).expect("a request")
    }

    fn ack(number: u16) -> Vec<u8> {
        [ACK.to_be_bytes(), number.to_be_bytes()].concat()
    }

    /// Downloads a whole file, acknowledging every block.
    fn fetch(read_request: &ReadRequest, content: &[u8]) -> Vec<u8> {
        let now = Instant::now();
        let (mut transfer, mut datagram) = Transfer::begin(read_request, content.into(), now);
        let mut got = Vec::new();
        loop {
            let number = match word(&datagram, 0) {
                Some(OPTIONS) => 0,
                _ => {
                    got.extend(&datagram[4..]);
                    word(&datagram, 2).expect("a number")
                }
            };
            match transfer.take(&ack(number), now) {
                Step::Send(next) => datagram = next,
                Step::Done => return got,
                Step::Wait => panic!("it waits for what it got"),
            }
        }
    }

    #[test]
    fn files_arrive_whole_whatever_their_size() {
        for size in [0, 1, 511, 512, 513, 1024, 512 * 70_000] {
            let content: Vec<u8> = (0..size).map(|n| (n % 251) as u8).collect();
            assert!(fetch(&read_request(&["f", "octet"]), &content) == content, "{size}");
            assert!(
                fetch(&read_request(&["/f", "octet", "blksize", "1432", "tsize", "0"]), &content) == content,
                "{size}"
            );
        }
    }

    #[test]
    fn a_pipelined_file_arrives_in_few_round_trips_despite_losses() {
        let content: Vec<u8> = (0..8 * 70_000).map(|n| (n % 251) as u8).collect();
        let mut now = Instant::now();
        let request = read_request(&["f", "octet", "blksize", "8"]);
        let mut transfer = Transfer::begin(&request, content[..].into(), now).0.pipelined();
        let mut to_lose = vec![65_535, 40_000, 5];
        let mut got: Vec<u8> = Vec::new();
        let mut expected = 1_u16;
        let mut acknowledged = 0;
        for _ in 0..7000 {
            now += RESEND;
            let mut flight = Vec::new();
            for step in [transfer.take(&ack(acknowledged), now), transfer.tick(now)] {
                match step {
                    Step::Send(datagram) => flight.push(datagram),
                    Step::Wait => {}
                    Step::Done => return assert!(got == content && to_lose.is_empty()),
                }
            }
            flight.extend(std::iter::from_fn(|| transfer.next_ahead()));
            for datagram in flight {
                let number = word(&datagram, 2).unwrap();
                if to_lose.last() == Some(&number) {
                    to_lose.pop();
                } else if number == expected {
                    got.extend(&datagram[4..]);
                    acknowledged = number;
                    expected = expected.wrapping_add(1);
                } else if number < expected {
                    acknowledged = number;
                }
            }
        }
        panic!("only {} bytes have arrived", got.len());
    }

    #[test]
    fn what_is_lost_is_sent_again_and_not_for_ever() {
        let now = Instant::now();
        let (mut transfer, first) = Transfer::begin(&read_request(&["f", "octet"]), vec![1; 600].into(), now);
        assert_eq!(transfer.tick(now), Step::Wait);
        assert_eq!(transfer.take(&ack(9), now), Step::Wait, "not what waits");
        let mut at = now;
        let mut sent = 1;
        loop {
            at += RESEND;
            match transfer.tick(at) {
                Step::Send(again) => assert_eq!(again, first),
                Step::Done => break,
                Step::Wait => panic!("time has passed"),
            }
            sent += 1;
        }
        assert_eq!(sent, TRIES);
        assert_eq!(ReadRequest::parse(&[0, 2, b'x', 0]), None, "nothing is written here");
    }
}
