//! Git's framing: each packet begins with its length in four hex digits, and lengths below 4 end a section.

use std::io::{self, Read};

pub(crate) const FLUSH: &str = "0000";
pub(crate) const DELIMITER: &str = "0001";

pub(crate) fn encode(text: &str) -> String {
    format!("{:04x}{text}", text.len() + 4)
}

/// Reads one packet. Returns `None` at the end of a section, and an error for an `ERR` packet.
fn read(from: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
    let mut fill = |buffer: &mut [u8]| {
        from.read_exact(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other("the server closed the connection early"),
            _ => error,
        })
    };
    let mut digits = [0; 4];
    fill(&mut digits)?;
    let length = usize::from_str_radix(&String::from_utf8_lossy(&digits), 16);
    let length = length.map_err(|_| io::Error::other("the server does not speak git's protocol"))?;
    let Some(length) = length.checked_sub(4) else { return Ok(None) };
    let mut packet = vec![0; length];
    fill(&mut packet)?;
    match packet.strip_prefix(b"ERR ") {
        Some(message) => Err(remote_error(message)),
        None => Ok(Some(packet)),
    }
}

/// Reads a text packet and removes its line end.
pub(crate) fn read_line(from: &mut dyn Read) -> io::Result<Option<String>> {
    Ok(read(from)?.map(|packet| String::from_utf8_lossy(packet.trim_ascii_end()).into_owned()))
}

pub(crate) fn remote_error(message: &[u8]) -> io::Error {
    io::Error::other(format!("remote: {}", String::from_utf8_lossy(message).trim()))
}

/// A reader for a pack that arrives in side-band packets. A packet's first byte is 1 for data, 2 for progress and 3 for
/// an error.
pub(crate) struct SideBand<'a> {
    from: &'a mut dyn Read,
    data: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<'a> SideBand<'a> {
    pub(crate) fn new(from: &'a mut dyn Read) -> Self {
        Self { from, data: io::Cursor::default(), has_ended: false }
    }
}

impl Read for SideBand<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.has_ended && self.data.position() == self.data.get_ref().len() as u64 {
            match read(self.from)?.as_deref() {
                None => self.has_ended = true,
                Some([1, data @ ..]) => self.data = io::Cursor::new(data.to_vec()),
                Some([3, message @ ..]) => return Err(remote_error(message)),
                Some(_) => {}
            }
        }
        self.data.read(buffer)
    }
}
