//! Tests the device against a fake QEMU and guest, whose memory is a file.

use std::fs::File;
use std::io::{IoSlice, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixStream;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

use crate::message::*;
use crate::{Reply, serve};

const RAM: u64 = 1 << 16;
/// The address of the guest's memory in QEMU's process.
const QEMU: u64 = 0x7f00_0000_0000;
const DESCRIPTORS: u64 = 0x1000;
const AVAILABLE: u64 = 0x2000;
const USED: u64 = 0x3000;
const REQUESTS: u64 = 0x4000;
const REPLIES: u64 = 0x5000;

/// A back end that echoes requests in upper case, and defers the reply to requests that begin with `slow`.
struct Backend {
    socket: UnixStream,
    /// The socket that serves as both event descriptors.
    events: UnixStream,
    thread: JoinHandle<std::io::Result<()>>,
}

impl Backend {
    /// Sets ring 1 up as QEMU does when a machine resumes.
    fn start(guest: &Guest, base: u32) -> Self {
        let (socket, theirs) = UnixStream::pair().expect("sockets");
        let (events, their_events) = UnixStream::pair().expect("sockets");
        events.set_read_timeout(Some(Duration::from_secs(10))).expect("set");
        let thread = thread::spawn(move || {
            serve(&theirs, |request, reply| {
                let text: Vec<u8> = request.iter().flat_map(|piece| piece.to_ascii_uppercase()).collect();
                if !text.starts_with(b"SLOW") {
                    return Reply::Written(text.as_slice().read_vectored(reply).expect("copied"));
                }
                Reply::Deferred(Box::new(move || {
                    thread::sleep(Duration::from_millis(100));
                    text
                }))
            })
        });
        let this = Self { socket, events, thread };
        this.send(SET_FEATURES, &[1 << 32], None);
        this.send(SET_MEM_TABLE, &[1, 0, RAM, QEMU, 0], Some(guest.ram.as_fd()));
        this.send(SET_VRING_NUM, &[1 | 16 << 32], None);
        this.send(SET_VRING_BASE, &[1 | u64::from(base) << 32], None);
        this.send(SET_VRING_ADDR, &[1, QEMU + DESCRIPTORS, QEMU + USED, QEMU + AVAILABLE, 0], None);
        this.send(SET_VRING_KICK, &[1], Some(their_events.as_fd()));
        this.send(SET_VRING_CALL, &[1], Some(their_events.as_fd()));
        this
    }

    fn send(&self, request: u32, words: &[u64], fd: Option<BorrowedFd<'_>>) {
        let mut bytes = [request, 1, 8 * words.len() as u32].map(u32::to_ne_bytes).concat();
        bytes.extend(words.iter().flat_map(|word| word.to_ne_bytes()));
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if fd.is_some() {
            control.push(SendAncillaryMessage::ScmRights(fd.as_slice()));
        }
        sendmsg(&self.socket, &[IoSlice::new(&bytes)], &mut control, SendFlags::empty()).expect("sent");
    }

    fn wait_for_replies(&mut self, guest: &Guest, count: usize) {
        while guest.replies().len() < count {
            self.events.read_exact(&mut [0; 8]).expect("an interrupt");
        }
    }

    /// Stops the ring as QEMU does when the machine pauses, and shuts the back end down. Returns the number of requests
    /// that the back end took from the ring.
    fn stop(mut self) -> u8 {
        self.send(GET_VRING_BASE, &[1], None);
        let mut reply = [0; 20];
        self.socket.read_exact(&mut reply).expect("a reply");
        drop(self.socket);
        self.thread.join().expect("no panic").expect("a clean end");
        reply[16]
    }
}

struct Guest {
    ram: File,
    queued: u16,
}

impl Guest {
    fn new() -> Self {
        let ram = tempfile::tempfile().expect("a file");
        ram.set_len(RAM).expect("grown");
        Self { ram, queued: 0 }
    }

    fn queue(&mut self, text: &str) {
        let slot = 0x100 * u64::from(self.queued);
        self.ram.write_all_at(text.as_bytes(), REQUESTS + slot).expect("written");
        self.queue_buffers((REQUESTS + slot, text.len() as u32), (REPLIES + slot, 0x100));
    }

    fn queue_buffers(&mut self, request: (u64, u32), reply: (u64, u32)) {
        let put = |bytes: &[u8], address| self.ram.write_all_at(bytes, address).expect("written");
        let head = 2 * self.queued;
        // Flags: 1 is "has a next", 2 is "writable".
        for (index, (address, size), flags) in [(head, request, 1_u16), (head + 1, reply, 2)] {
            let fields: [&[u8]; 4] = [
                &address.to_le_bytes(),
                &size.to_le_bytes(),
                &flags.to_le_bytes(),
                &(index + 1).to_le_bytes(),
            ];
            put(&fields.concat(), DESCRIPTORS + 16 * u64::from(index));
        }
        put(&head.to_le_bytes(), AVAILABLE + 4 + 2 * u64::from(self.queued));
        self.queued += 1;
        put(&self.queued.to_le_bytes(), AVAILABLE + 2);
    }

    /// Returns the replies in the order of their completion.
    fn replies(&self) -> Vec<String> {
        let get = |address, size: u8| {
            let mut bytes = vec![0; size.into()];
            self.ram.read_exact_at(&mut bytes, address).expect("read");
            bytes
        };
        let reply = |position: u8| {
            let used = get(USED + 4 + 8 * u64::from(position), 8);
            String::from_utf8(get(REPLIES + 0x80 * u64::from(used[0]), used[4])).expect("text")
        };
        (0..get(USED + 2, 1)[0]).map(reply).collect()
    }
}

#[test]
fn a_slow_request_delays_no_other_and_is_answered_before_a_pause() {
    let mut guest = Guest::new();
    guest.queue("slow");
    guest.queue("quick");
    let backend = Backend::start(&guest, 0);
    assert_eq!(backend.stop(), 2);
    assert_eq!(guest.replies(), ["QUICK", "SLOW"]);
}

#[test]
fn another_back_end_takes_over_the_requests_that_wait() {
    let mut guest = Guest::new();
    let mut first = Backend::start(&guest, 0);
    guest.queue("one");
    first.events.write_all(&[1; 8]).expect("a kick");
    first.wait_for_replies(&guest, 1);
    first.stop();
    guest.queue("two");
    let mut second = Backend::start(&guest, 1);
    second.wait_for_replies(&guest, 2);
    assert_eq!(guest.replies(), ["ONE", "TWO"]);
}

#[test]
fn a_buffer_outside_the_guests_memory_is_never_touched() {
    for reply in [(RAM - 2, 0x100), (RAM, 1), (u64::MAX - 1, 0x100)] {
        let mut guest = Guest::new();
        guest.queue_buffers((REQUESTS, 4), reply);
        assert_eq!(Backend::start(&guest, 0).stop(), 1);
        assert!(guest.replies().is_empty());
    }
}
