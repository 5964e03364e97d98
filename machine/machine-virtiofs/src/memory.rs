//! The guest's memory, mapped from the descriptors that QEMU passes, and the buffers of a request in it.

#![allow(unsafe_code, reason = "slices of memory that is shared with the guest")]

use std::io::{self, IoSlice, IoSliceMut};

use vm_memory::{Bytes as _, FileOffset, GuestAddress, GuestMemoryBackend as _, GuestMemoryMmap};

use crate::message::{Message, invalid};

/// All of the guest's RAM.
#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) guest: GuestMemoryMmap,
    regions: Vec<Region>,
}

struct Region {
    guest_address: u64,
    size: u64,
    qemu_address: u64,
}

impl Memory {
    /// Maps what a `SET_MEM_TABLE` describes.
    pub(crate) fn map(message: &mut Message) -> io::Result<Self> {
        let mut regions = Vec::new();
        let mut ranges = Vec::new();
        for (index, file) in std::mem::take(&mut message.files).into_iter().enumerate() {
            let word = |number: usize| message.u64(8 + 32 * index + 8 * number);
            let region = Region { guest_address: word(0)?, size: word(1)?, qemu_address: word(2)? };
            let size = usize::try_from(region.size).map_err(invalid)?;
            ranges.push((GuestAddress(region.guest_address), size, Some(FileOffset::new(file, word(3)?))));
            regions.push(region);
        }
        ranges.sort_by_key(|range| range.0);
        Ok(Self { guest: GuestMemoryMmap::from_ranges_with_files(ranges).map_err(invalid)?, regions })
    }

    /// Translates an address in QEMU's process to a guest address. QEMU uses its own addresses when it tells us where
    /// the rings are.
    pub(crate) fn translate(&self, qemu_address: u64) -> io::Result<GuestAddress> {
        let within = |region: &Region| {
            let offset =
                qemu_address.checked_sub(region.qemu_address).filter(|offset| *offset < region.size)?;
            region.guest_address.checked_add(offset).map(GuestAddress)
        };
        self.regions.iter().find_map(within).ok_or_else(|| invalid("a ring is outside the guest's memory"))
    }
}

/// Pieces of guest memory that form one message. The guest chose them, so every access is checked.
#[derive(Default)]
pub(crate) struct Buffers {
    ranges: Vec<(GuestAddress, usize)>,
}

impl Buffers {
    pub(crate) fn push(&mut self, address: GuestAddress, length: u32) {
        match self.ranges.last_mut() {
            Some((start, size)) if start.0.checked_add(*size as u64) == Some(address.0) => {
                *size += length as usize
            }
            _ => self.ranges.push((address, length as usize)),
        }
    }

    /// Writes as much of `bytes` as fits, and returns how much that was.
    pub(crate) fn write(&self, memory: &Memory, bytes: &[u8]) -> io::Result<usize> {
        let mut written = 0;
        for &(address, size) in &self.ranges {
            let piece = &bytes[written..bytes.len().min(written + size)];
            memory.guest.write_slice(piece, address).map_err(invalid)?;
            written += piece.len();
        }
        Ok(written)
    }

    /// Lends these buffers and the buffers of `reply` to `handle`, which must copy what it parses (see
    /// [`crate::serve`]).
    pub(crate) fn lend<T>(
        &self,
        reply: &Self,
        memory: &Memory,
        handle: impl FnOnce(&[IoSlice<'_>], &mut [IoSliceMut<'_>]) -> T,
    ) -> io::Result<T> {
        let request = self.pointers(memory)?;
        let reply = reply.pointers(memory)?;
        // SAFETY: each range is inside a mapping that `memory` keeps beyond this call, and any bytes are valid. A guest
        // that changes or overlaps them meanwhile garbles its own data only: they are copied or handed to the kernel.
        let request: Vec<_> = request.into_iter().map(|bytes| IoSlice::new(unsafe { &*bytes })).collect();
        // SAFETY: as above.
        let mut reply: Vec<_> =
            reply.into_iter().map(|bytes| IoSliceMut::new(unsafe { &mut *bytes })).collect();
        Ok(handle(&request, &mut reply))
    }

    fn pointers(&self, memory: &Memory) -> io::Result<Vec<*mut [u8]>> {
        let slices = self.ranges.iter().flat_map(|&(address, size)| memory.guest.get_slices(address, size));
        slices
            .map(|slice| {
                let slice = slice.map_err(invalid)?;
                Ok(std::ptr::slice_from_raw_parts_mut(slice.ptr_guard_mut().as_ptr(), slice.len()))
            })
            .collect()
    }
}
