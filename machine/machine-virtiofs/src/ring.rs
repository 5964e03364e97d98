//! One virtqueue, with the two event descriptors by which guest and back end wake each other.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::atomic::Ordering;

use virtio_queue::{Queue, QueueOwnedT as _, QueueT as _};

use crate::memory::{Buffers, Memory};
use crate::message::invalid;

/// QEMU's limit on the size of a ring.
const MAX_SIZE: u16 = 1024;

/// A request as the guest queued it.
pub(crate) struct Chain {
    pub(crate) head: u16,
    pub(crate) request: Buffers,
    pub(crate) reply: Buffers,
}

pub(crate) struct Ring {
    pub(crate) queue: Queue,
    /// The descriptor that becomes readable when the guest has queued requests. Only a running ring has it.
    pub(crate) kick: Option<File>,
    /// The descriptor that interrupts the guest.
    pub(crate) call: Option<File>,
}

impl Ring {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { queue: Queue::new(MAX_SIZE).map_err(invalid)?, kick: None, call: None })
    }

    /// Starts the ring where the previous back end stopped, as recorded in the guest's memory.
    pub(crate) fn start(&mut self, memory: &Memory, kick: File) -> io::Result<()> {
        let used = self.queue.used_idx(&memory.guest, Ordering::Acquire).map_err(invalid)?;
        self.queue.set_next_used(used.0);
        self.queue.set_ready(true);
        self.kick = Some(kick);
        Ok(())
    }

    pub(crate) fn stop(&mut self) {
        self.queue.set_ready(false);
        self.kick = None;
    }

    /// Takes the next request from the ring. Once this has returned `None`, the guest sends a kick when it queues
    /// another request.
    pub(crate) fn pop(&mut self, memory: &Memory) -> io::Result<Option<Chain>> {
        let guest = &memory.guest;
        let mut next = self.queue.iter(guest).map_err(invalid)?.next();
        if next.is_none() && self.queue.enable_notification(guest).map_err(invalid)? {
            next = self.queue.iter(guest).map_err(invalid)?.next();
        }
        Ok(next.map(|descriptors| {
            let head = descriptors.head_index();
            let mut chain = Chain { head, request: Buffers::default(), reply: Buffers::default() };
            for descriptor in descriptors {
                let buffers = if descriptor.is_write_only() { &mut chain.reply } else { &mut chain.request };
                buffers.push(descriptor.addr(), descriptor.len());
            }
            chain
        }))
    }

    /// Returns a request to the guest, with `written` bytes of reply.
    pub(crate) fn complete(&mut self, memory: &Memory, head: u16, written: usize) -> io::Result<()> {
        let written = u32::try_from(written).map_err(invalid)?;
        self.queue.add_used(&memory.guest, head, written).map_err(invalid)?;
        if self.queue.needs_notification(&memory.guest).map_err(invalid)? {
            self.interrupt();
        }
        Ok(())
    }

    pub(crate) fn interrupt(&self) {
        if let Some(mut call) = self.call.as_ref() {
            // The write fails only if interrupts are pending anyway.
            let _ = call.write(&1_u64.to_ne_bytes());
        }
    }
}
