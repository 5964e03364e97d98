//! The device's event loop, which handles QEMU's messages, the guest's requests and deferred replies.

use std::io::{self, IoSlice, IoSliceMut, Read as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use virtio_queue::QueueT as _;

use crate::Reply;
use crate::burst::Burst;
use crate::memory::Memory;
use crate::message::{self, Message, invalid};
use crate::ring::{Chain, Ring};
use crate::workers::Workers;

const INDIRECT_DESCRIPTORS: u64 = 1 << 28;
const EVENT_INDEX: u64 = 1 << 29;
/// The feature bit that announces protocol extensions. We set it although we offer no extension, because QEMU 7.2
/// otherwise assumes that the back end supports no memory regions.
const PROTOCOL_FEATURES: u64 = 1 << 30;
const VERSION_1: u64 = 1 << 32;

/// The number of rings: one for `FORGET`, and one for all other requests.
const RINGS: usize = 2;
const FORGETS: usize = 0;
/// How long `FORGET` requests are left to accumulate. Batching them saves a kick and an interrupt for each request.
/// Every removed file causes such a request. The delay is harmless, since no program waits for these requests.
const FORGET_DELAY: Duration = Duration::from_millis(20);
/// The number of requests served from one ring before the other rings get a turn.
const BATCH: usize = 64;
/// The maximum number of threads for deferred replies. Further work runs in the event loop.
const MAX_DEFERRED: usize = 64;

/// A deferred reply that is ready.
struct Finished {
    ring: usize,
    chain: Chain,
    bytes: Vec<u8>,
}

pub(crate) struct Device<H> {
    handle: H,
    memory: Memory,
    rings: [Ring; RINGS],
    /// For each ring, whether it may hold requests that must be served without waiting for another kick from the guest.
    busy: [bool; RINGS],
    /// When the waiting `FORGET`s are served.
    forgets_due: Option<Instant>,
    /// The polling state. It is `None` if there is only one CPU, because polling would take that CPU away from the
    /// guest.
    burst: Option<Burst>,
    deferred: Workers<Finished>,
}

impl<H: FnMut(&[IoSlice<'_>], &mut [IoSliceMut<'_>]) -> Reply> Device<H> {
    pub(crate) fn new(handle: H) -> io::Result<Self> {
        Ok(Self {
            handle,
            memory: Memory::default(),
            rings: [Ring::new()?, Ring::new()?],
            busy: [false; RINGS],
            forgets_due: None,
            burst: thread::available_parallelism().is_ok_and(|cpus| cpus.get() > 1).then(Burst::default),
            deferred: Workers::new()?,
        })
    }

    pub(crate) fn run(mut self, qemu: &UnixStream) -> io::Result<()> {
        loop {
            let (has_message, has_finished) = self.wait(qemu)?;
            if has_finished {
                self.finish_one()?;
            }
            for index in 0..RINGS {
                if std::mem::take(&mut self.busy[index]) {
                    let result = self.serve_ring(index);
                    self.stop_if_broken(index, result);
                }
            }
            if has_message {
                let Some(message) = Message::read(qemu)? else { return Ok(()) };
                self.configure(message, qemu)?;
            }
        }
    }

    /// Waits for events and marks the rings that were kicked. Returns whether QEMU's socket and the wake-up pipe are
    /// readable.
    fn wait(&mut self, qemu: &UnixStream) -> io::Result<(bool, bool)> {
        let kicks =
            || self.rings.iter().enumerate().filter_map(|(index, ring)| Some((index, ring.kick.as_ref()?)));
        let fds =
            [qemu.as_fd(), self.deferred.as_fd()].into_iter().chain(kicks().map(|(_, kick)| kick.as_fd()));
        let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let timeout = match self.forgets_due {
            _ if self.busy.contains(&true) => PollTimeout::ZERO,
            Some(due) => {
                PollTimeout::from(due.saturating_duration_since(Instant::now()).as_millis() as u16 + 1)
            }
            None => PollTimeout::NONE,
        };
        match poll(&mut fds, timeout) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        let is_ready = |position: usize| fds[position].any() == Some(true);
        for (position, (index, mut kick)) in kicks().enumerate() {
            if is_ready(2 + position) {
                // The read only resets the eventfd's counter.
                let _ = kick.read(&mut [0; 8]);
                if index == FORGETS {
                    self.forgets_due.get_or_insert_with(|| Instant::now() + FORGET_DELAY);
                } else {
                    self.busy[index] = true;
                }
            }
        }
        if self.forgets_due.take_if(|due| *due <= Instant::now()).is_some() {
            self.busy[FORGETS] = self.rings[FORGETS].kick.is_some();
        }
        Ok((is_ready(0), is_ready(1)))
    }

    fn serve_ring(&mut self, index: usize) -> io::Result<()> {
        for _ in 0..BATCH {
            let arrived = Instant::now();
            let burst = self.burst.as_mut().filter(|burst| index != FORGETS && burst.lasts(arrived));
            let Some(chain) = self.rings[index].pop(&self.memory)? else {
                let Some(burst) = burst else { return Ok(()) };
                // QEMU's thread that interrupts the guest may be waiting for this CPU.
                thread::yield_now();
                burst.yielded(arrived, Instant::now());
                break;
            };
            let written = match chain.request.lend(&chain.reply, &self.memory, &mut self.handle)? {
                Reply::Written(written) => written,
                Reply::Deferred(work) if self.deferred.running() >= MAX_DEFERRED => {
                    chain.reply.write(&self.memory, &work())?
                }
                Reply::Deferred(work) => {
                    self.deferred.start(move || Finished { ring: index, chain, bytes: work() })?;
                    continue;
                }
            };
            self.rings[index].complete(&self.memory, chain.head, written)?;
            if let Some(burst) = &mut self.burst {
                burst.served(arrived, Instant::now());
            }
        }
        self.busy[index] = true;
        Ok(())
    }

    /// Waits for one deferred reply, and passes it to the guest.
    fn finish_one(&mut self) -> io::Result<()> {
        let Finished { ring, chain, bytes } = self.deferred.take()?;
        let written = chain.reply.write(&self.memory, &bytes);
        let result = written.and_then(|written| self.rings[ring].complete(&self.memory, chain.head, written));
        self.stop_if_broken(ring, result);
        Ok(())
    }

    /// Stops a ring that the guest has corrupted, until the guest resets the device.
    fn stop_if_broken(&mut self, index: usize, result: io::Result<()>) {
        if let Err(error) = result {
            eprintln!("virtiofs queue {index} is stopped until the machine reboots: {error}");
            self.stop(index);
        }
    }

    fn stop(&mut self, index: usize) {
        self.rings[index].stop();
        self.busy[index] = false;
    }

    fn configure(&mut self, mut message: Message, qemu: &UnixStream) -> io::Result<()> {
        match message.request {
            message::GET_FEATURES => {
                message.reply(
                    qemu,
                    &(VERSION_1 | PROTOCOL_FEATURES | INDIRECT_DESCRIPTORS | EVENT_INDEX).to_ne_bytes(),
                )?;
            }
            message::SET_FEATURES => {
                let has_event_index = message.u64(0)? & EVENT_INDEX != 0;
                self.rings.iter_mut().for_each(|ring| ring.queue.set_event_idx(has_event_index));
            }
            message::GET_PROTOCOL_FEATURES => message.reply(qemu, &[0; 8])?,
            // Not every QEMU sends `SET_VRING_ENABLE`, so a ring runs from its `SET_VRING_KICK` to its
            // `GET_VRING_BASE`.
            message::SET_VRING_ENABLE | message::SET_PROTOCOL_FEATURES => {}
            message::SET_OWNER | message::RESET_OWNER | message::SET_VRING_ERR => {}
            message::SET_MEM_TABLE => self.memory = Memory::map(&mut message)?,
            message::GET_VRING_BASE => {
                let index = ring_index(&message)?;
                // The machine pauses or reboots: nothing may be written to its memory afterwards.
                while self.deferred.running() > 0 {
                    self.finish_one()?;
                }
                self.stop(index);
                let state = [index as u32, self.rings[index].queue.next_avail().into()].map(u32::to_ne_bytes);
                message.reply(qemu, state.as_flattened())?;
            }
            _ => self.configure_ring(message)?,
        }
        Ok(())
    }

    fn configure_ring(&mut self, mut message: Message) -> io::Result<()> {
        let index = ring_index(&message)?;
        let ring = &mut self.rings[index];
        match message.request {
            message::SET_VRING_NUM => ring.queue.try_set_size(message.u32(4)? as u16).map_err(invalid)?,
            message::SET_VRING_BASE => ring.queue.set_next_avail(message.u32(4)? as u16),
            message::SET_VRING_ADDR => {
                let address = |offset| self.memory.translate(message.u64(offset)?);
                ring.queue.try_set_desc_table_address(address(8)?).map_err(invalid)?;
                ring.queue.try_set_used_ring_address(address(16)?).map_err(invalid)?;
                ring.queue.try_set_avail_ring_address(address(24)?).map_err(invalid)?;
            }
            message::SET_VRING_KICK => {
                ring.start(
                    &self.memory,
                    message.files.pop().ok_or_else(|| invalid("a ring without kicks"))?,
                )?;
                self.busy[index] = true;
            }
            message::SET_VRING_CALL => {
                ring.call = message.files.pop();
                // QEMU starts a ring before it says how to interrupt the guest.
                if ring.kick.is_some() {
                    ring.interrupt();
                }
            }
            other => return Err(invalid(format!("unknown vhost-user request {other}"))),
        }
        Ok(())
    }
}

fn ring_index(message: &Message) -> io::Result<usize> {
    let index = (message.u32(0)? & 0xff) as usize;
    if index < RINGS { Ok(index) } else { Err(invalid(format!("there is no ring {index}"))) }
}
