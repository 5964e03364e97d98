//! FUSE requests of a machine to a shared directory. Nothing beside the directory may change.
#![no_main]

use std::io::{self, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::{fs, thread};

use hostos_api::directories::{END, MAGIC, Mount};
use machine_directories::{Share, serve};

const HEADER: usize = 40;

/// Each request is an opcode, a node, the length of its body, and the body.
fn frames(mut input: &[u8]) -> Vec<u8> {
    let mut stream = [&MAGIC[..], &[1; 16]].concat();
    while let [opcode, node, length, rest @ ..] = input {
        let body;
        (body, input) = rest.split_at(rest.len().min(usize::from(*length)));
        let mut header = [0; HEADER];
        header[..4].copy_from_slice(&((HEADER + body.len()) as u32).to_le_bytes());
        (header[4], header[8], header[16]) = (opcode % 64, 1, node % 8);
        stream.extend([&header, body, &END].concat());
    }
    stream
}

fn run(input: &[u8]) -> io::Result<()> {
    let dir = tempfile::tempdir()?;
    let (source, outside) = (dir.path().join("shared"), dir.path().join("o"));
    fs::create_dir_all(source.join("d"))?;
    fs::write(source.join("f"), "inside")?;
    fs::write(&outside, "outside")?;
    std::os::unix::fs::symlink("../o", source.join("l"))?;
    let mount = Mount { target: "/m".into(), source: "m".into(), read_only: false };
    let (mut machine, server) = UnixStream::pair()?;
    machine.write_all(&frames(input))?;
    machine.shutdown(Shutdown::Write)?;
    let replies = machine.try_clone()?;
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &replies, &mut io::sink()));
        let _ = serve(server, &Share { source, mount, hidden: Vec::new() }, drop);
        machine.shutdown(Shutdown::Read)
    })?;
    assert_eq!((fs::read_to_string(outside)?.as_str(), fs::read_dir(&dir)?.count()), ("outside", 2));
    Ok(())
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input).expect("the directory is set up"));
