//! Fuzzes the virtiofs device. Each input supplies the guest's memory, which contains a running queue, and further
//! messages from QEMU.
#![no_main]

use std::io::{self, IoSlice, Write as _};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::UnixStream;

use machine_virtiofs::{Reply, serve};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

const RAM: u64 = 4096;
/// The address of the descriptor table, for a queue of four entries.
const DESCRIPTORS: u64 = 0;
const AVAILABLE: u64 = 64;
const USED: u64 = 80;

fn send(socket: &UnixStream, request: u32, words: &[u64], fd: Option<BorrowedFd<'_>>) -> io::Result<usize> {
    let mut bytes = [request, 1, 8 * words.len() as u32].map(u32::to_ne_bytes).concat();
    bytes.extend(words.iter().flat_map(|word| word.to_ne_bytes()));
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if fd.is_some() {
        control.push(SendAncillaryMessage::ScmRights(fd.as_slice()));
    }
    Ok(sendmsg(socket, &[IoSlice::new(&bytes)], &mut control, SendFlags::empty())?)
}

/// Runs one input. Its first byte is the length of QEMU's messages, which come next. The rest is the guest's memory.
fn run(input: &[u8]) -> io::Result<()> {
    let Some((length, rest)) = input.split_first() else { return Ok(()) };
    let (messages, memory) = rest.split_at(rest.len().min(usize::from(*length)));
    let mut ram = tempfile::tempfile()?;
    ram.write_all(memory)?;
    ram.set_len(RAM)?;
    let (mut qemu, backend) = UnixStream::pair()?;
    let (_guest, kick) = UnixStream::pair()?;
    // SET_FEATURES, with or without event indices; SET_MEM_TABLE; SET_VRING_NUM, _ADDR and _KICK.
    send(&qemu, 2, &[u64::from(length % 2) << 29], None)?;
    send(&qemu, 5, &[1, 0, RAM, 0, 0], Some(ram.as_fd()))?;
    send(&qemu, 8, &[1 | (4 << 32)], None)?;
    send(&qemu, 9, &[1, DESCRIPTORS, USED, AVAILABLE, 0], None)?;
    send(&qemu, 12, &[1], Some(kick.as_fd()))?;
    qemu.write_all(messages)?;
    qemu.shutdown(Shutdown::Write)?;
    let _ = serve(&backend, |request, reply| {
        let bytes: Vec<u8> = request.iter().flat_map(|part| part.iter().copied()).collect();
        if bytes.len() % 2 == 1 {
            return Reply::Deferred(Box::new(move || bytes));
        }
        reply.iter_mut().for_each(|part| part.fill(1));
        Reply::Written(reply.iter().map(|part| part.len()).sum())
    });
    Ok(())
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input).expect("the device is set up"));
