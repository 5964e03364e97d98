//! Fuzzes a machine's FUSE requests to a shared directory, over a serial port and over virtiofs. Nothing outside the
//! directory may change.
#![no_main]

use std::io::{self, IoSlice, IoSliceMut, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use hostos_api::directories::{END, MAGIC, Mount};
use machine_directories::{Handled, Server, Share, serve};

const HEADER: usize = 40;
const LOOKUP: u8 = 1;
/// The opcodes whose body begins with a node id or a file handle: RENAME, LINK, READ, WRITE, RELEASE, FSYNC, FALLOCATE,
/// RENAME2, LSEEK and COPY_FILE_RANGE.
const NUMBERED: [u8; 10] = [12, 13, 15, 16, 18, 20, 43, 45, 46, 47];

/// Splits the input into requests. A request starts with three bytes: the opcode, the node and the body's length. The
/// body follows. The spare bits of the first two bytes select variations of the request.
fn requests(mut input: &[u8]) -> impl Iterator<Item = (u8, u8, &[u8])> {
    std::iter::from_fn(move || {
        let [opcode, node, length, rest @ ..] = input else { return None };
        let body;
        (body, input) = rest.split_at(rest.len().min(usize::from(*length)));
        Some((*opcode, *node, body))
    })
}

fn message(opcode: u8, node: u64, body: &[u8]) -> Vec<u8> {
    let mut header = [0; HEADER];
    header[..4].copy_from_slice(&((HEADER + body.len()) as u32).to_le_bytes());
    header[4] = opcode % 64;
    header[8] = 1;
    header[16..24].copy_from_slice(&node.to_le_bytes());
    [&header[..], body].concat()
}

fn over_serial(source: &Path, input: &[u8]) -> io::Result<()> {
    let mut stream = [&MAGIC[..], &[1; 16]].concat();
    for (opcode, node, body) in requests(input) {
        stream.extend(message(opcode, u64::from(node % 8), body));
        stream.extend(END);
    }
    let mount = Mount { target: "/m".into(), source: "m".into(), read_only: false };
    let (mut machine, server) = UnixStream::pair()?;
    machine.write_all(&stream)?;
    machine.shutdown(Shutdown::Write)?;
    let replies = machine.try_clone()?;
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &replies, &mut io::sink()));
        let _ = serve(server, &Share { source: source.to_owned(), mount, hidden: Vec::new() }, drop);
        machine.shutdown(Shutdown::Read)
    })
}

/// Sends the requests as virtiofs would. In the input, node 1 is the share, and node 0 is either the root or the file
/// from which the machine reads changes.
fn over_virtiofs(source: &Path, input: &[u8]) -> io::Result<()> {
    let server = Server::new(|| ())?;
    server.add(1, source, false, &[])?;
    let entry = exchange(&server, &message(LOOKUP, 1, b"1\0"), 0, 4096);
    let base = u64::from_le_bytes(entry[16..24].try_into().expect("a node")) - 1;
    for (opcode, node, body) in requests(input) {
        if opcode % 64 == 63 {
            change_on_workstation(source, node);
            continue;
        }
        let id = if node % 8 == 0 { 1 + u64::from(node / 8 % 2) } else { base + u64::from(node % 8) };
        let mut request = message(opcode, id, body);
        if NUMBERED.contains(&(opcode % 64)) && body.len() >= 8 {
            request[HEADER..HEADER + 8].copy_from_slice(&(base + u64::from(body[0])).to_le_bytes());
        }
        // Set the uid and the thread id in the request's header.
        request[24] = node / 16 % 2 * 33;
        request[32] = 1 + node / 32 % 2;
        exchange(&server, &request, usize::from(node / 64) * 27, [4096, 0, 9, 100][usize::from(opcode / 64)]);
    }
    Ok(())
}

/// Sends one request and returns the reply. The request and the reply are each split into two buffers, of which the
/// first has `split` bytes.
fn exchange(server: &Server, request: &[u8], split: usize, room: usize) -> Vec<u8> {
    let mut reply = vec![0; room];
    let (head, tail) = request.split_at(split.min(request.len()));
    let (first, second) = reply.split_at_mut(split.min(room));
    match server.handle(&[head, tail].map(IoSlice::new), &mut [first, second].map(IoSliceMut::new)) {
        Handled::Done(written) => assert!(written <= room),
        Handled::Later(job) => drop(job()),
    }
    reply
}

/// Changes a file on the workstation, so that the server has a change to replay. It follows no symbolic link, because
/// the machine may have created one.
fn change_on_workstation(source: &Path, choice: u8) {
    let [one, other] =
        [choice / 4, choice / 16].map(|it| source.join(["f", "d", "l", "n"][usize::from(it % 4)]));
    let _ = match choice % 4 {
        0 => fs::File::create_new(one).map(drop),
        1 => fs::create_dir(one),
        2 => fs::rename(one, other),
        _ => fs::remove_file(&one).or_else(|_| fs::remove_dir(&one)),
    };
    // The server briefly holds back a change to wait for related events. Some inputs sleep past that pause.
    thread::sleep(Duration::from_millis(if choice < 192 { 0 } else { 4 }));
}

fn run(input: &[u8], transport: fn(&Path, &[u8]) -> io::Result<()>) -> io::Result<()> {
    let dir = tempfile::tempdir()?;
    let source = dir.path().join("shared");
    let outside = dir.path().join("o");
    fs::create_dir_all(source.join("d"))?;
    fs::write(source.join("f"), "inside")?;
    fs::write(&outside, "outside")?;
    std::os::unix::fs::symlink("../o", source.join("l"))?;
    transport(&source, input)?;
    assert_eq!((fs::read_to_string(outside)?.as_str(), fs::read_dir(&dir)?.count()), ("outside", 2));
    Ok(())
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    run(input, over_serial).and_then(|()| run(input, over_virtiofs)).expect("the directory is set up");
});
