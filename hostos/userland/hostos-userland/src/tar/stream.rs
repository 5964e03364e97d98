//! Opens an archive's file or pipe, and handles its compression.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Cursor, Read, Write};
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};

use super::Tar;
use crate::compress::Codec;
use crate::named;

const BUFFER: usize = 128 * 1024;

/// Opens the archive and passes its decompressed bytes to `consume`.
pub(super) fn read<T>(call: &Tar, consume: impl FnOnce(&mut dyn Read) -> io::Result<T>) -> io::Result<T> {
    let file = match call.archive() {
        Some(path) => File::open(path).map_err(|error| named(path, &error))?,
        None => io::stdin().as_fd().try_clone_to_owned()?.into(),
    };
    if let Some(command) = &call.use_compress_program {
        let mut child = shell(&format!("{command} -d")).stdin(file).stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().expect("it is piped");
        let result = consume_all(output, consume);
        let ended = wait(command, child);
        return result.and_then(|value| ended.map(|()| value));
    }
    let (start, mut raw) = peek(file)?;
    match Codec::detect(&start) {
        Some(codec) => consume_all(codec.decoder(raw)?, consume),
        None => consume(&mut raw),
    }
}

/// Calls `consume` and then reads to the end, where a compressed stream has its checksum.
fn consume_all<T>(plain: impl Read, consume: impl FnOnce(&mut dyn Read) -> io::Result<T>) -> io::Result<T> {
    let (_, mut plain) = peek(plain)?;
    let value = consume(&mut plain)?;
    // The decompression libraries have no error kind for a wrong checksum, so their message decides.
    // Other errors are about padding or a signature after the stream.
    let is_damage = |error: &io::Error| {
        error.kind() == io::ErrorKind::UnexpectedEof || error.to_string().contains("checksum")
    };
    io::copy(&mut plain, &mut io::sink()).err().filter(is_damage).map_or(Ok(value), Err)
}

/// Waits for the first bytes, and returns them with the whole stream. An empty stream is an error, because it indicates
/// a failed download.
fn peek<R: Read>(mut source: R) -> io::Result<(Vec<u8>, BufReader<io::Chain<Cursor<Vec<u8>>, R>>)> {
    let mut start = Vec::new();
    if source.by_ref().take(8).read_to_end(&mut start)? == 0 {
        return Err(io::Error::other("This does not look like a tar archive: it is empty"));
    }
    Ok((start.clone(), BufReader::with_capacity(BUFFER, Cursor::new(start).chain(source))))
}

pub(super) fn create(call: &Tar) -> io::Result<File> {
    if call.use_compress_program.is_none() {
        call.codec().map_or(Ok(()), Codec::check_encoder)?;
    }
    match call.archive() {
        Some(path) => File::create(path).map_err(|error| named(path, &error)),
        None => Ok(io::stdout().as_fd().try_clone_to_owned()?.into()),
    }
}

/// Calls `produce`, and writes its output to the archive, compressed if requested.
pub(super) fn write<T>(
    call: &Tar,
    mut file: File,
    produce: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> io::Result<T> {
    let buffered = |out: &mut dyn Write| -> io::Result<T> {
        let mut out = BufWriter::with_capacity(BUFFER, out);
        let value = produce(&mut out)?;
        out.into_inner().map_err(io::IntoInnerError::into_error)?;
        Ok(value)
    };
    match (&call.use_compress_program, call.codec()) {
        (Some(command), _) => {
            let mut child = shell(command).stdin(Stdio::piped()).stdout(file).spawn()?;
            let result = buffered(&mut child.stdin.take().expect("it is piped"));
            wait(command, child).and(result)
        }
        (None, Some(codec)) => codec.encode(&mut file, None, buffered),
        (None, None) => buffered(&mut file),
    }
}

fn shell(command: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]);
    shell
}

fn wait(command: &str, mut child: Child) -> io::Result<()> {
    let status = child.wait()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("`{command}` failed: {status}"))) }
}
