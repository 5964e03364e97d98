//! Writes container logs efficiently in Docker's json-file format or in the CRI format.
//!
//! One line of output becomes `{"log":"…\n","stream":"stdout","time":"…"}`.
//! Lines longer than 16 KiB are cut into parts without a newline at their end,
//! as Docker does. Files rotate by size: `x.log`, `x.log.1`, … A file that
//! cannot be written does not stop the container; its lines are lost.
//!
//! In a pod a line becomes `TIME stdout F …`, with `P` instead of `F` for a part
//! without a newline. kubelet rotates these files.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::spec::Log;
use crate::sys;
use crate::timestamp::Clock;

/// The maximum number of bytes of a line that are written as one entry.
const LONGEST: usize = 16 * 1024;
/// The limit up to which a pod's log line is buffered. Buffering lets the parts of a long line be written
/// consecutively. The parts must stay together because kubelet joins a part with whichever entry follows it, even if
/// that entry belongs to the other stream.
const LONGEST_POD_LINE: usize = 16 * LONGEST;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

/// Takes the program's output and writes the log file.
pub(crate) struct LogWriter {
    file: Option<LogFile>,
    /// The unfinished lines of both streams.
    partial: [Vec<u8>; 2],
    out: Vec<u8>,
    clock: Clock,
}

impl LogWriter {
    pub(crate) fn open(log: &Log) -> io::Result<Self> {
        let file = match log {
            Log::None => None,
            Log::JsonFile { path, max_size, max_file, attrs } => {
                Some(LogFile::open(path, *max_size, *max_file, attrs)?)
            }
        };
        Ok(Self::new(file))
    }

    pub(crate) fn open_cri(path: &Path) -> io::Result<Self> {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        Ok(Self::new(Some(LogFile { is_cri: true, ..LogFile::open(path, 0, 1, &Default::default())? })))
    }

    fn new(file: Option<LogFile>) -> Self {
        Self { file, partial: [Vec::new(), Vec::new()], out: Vec::new(), clock: Clock::default() }
    }

    /// Logs a chunk of output, which need not consist of whole lines.
    pub(crate) fn write(&mut self, stream: Stream, mut bytes: &[u8]) {
        let Some(file) = &mut self.file else { return };
        self.clock.read();
        let partial = &mut self.partial[stream as usize];
        let longest = if file.is_cri { LONGEST_POD_LINE } else { LONGEST };
        while !bytes.is_empty() {
            let room = longest - partial.len();
            let window = &bytes[..bytes.len().min(room)];
            let end = sys::find_byte(window, b'\n');
            let (piece, complete) = match end {
                Some(at) => (&window[..=at], true),
                None => (window, partial.len() + window.len() == longest),
            };
            bytes = &bytes[piece.len()..];
            if !complete {
                partial.extend_from_slice(piece);
                break;
            }
            if partial.is_empty() {
                file.entry(&mut self.out, &mut self.clock, stream, &[piece]);
            } else {
                file.entry(&mut self.out, &mut self.clock, stream, &[partial, piece]);
                partial.clear();
            }
        }
        file.append(&mut self.out);
    }

    /// Writes an unfinished last line, at the end of a stream.
    pub(crate) fn finish(&mut self, stream: Stream) {
        let Some(file) = &mut self.file else { return };
        self.clock.read();
        let partial = &mut self.partial[stream as usize];
        if !partial.is_empty() {
            file.entry(&mut self.out, &mut self.clock, stream, &[partial]);
            partial.clear();
            partial.shrink_to_fit();
            file.append(&mut self.out);
        }
    }

    pub(crate) fn reopen(&mut self) -> io::Result<()> {
        self.file.as_mut().map_or(Ok(()), LogFile::reopen)
    }
}

struct LogFile {
    path: PathBuf,
    file: File,
    is_cri: bool,
    size: u64,
    max_size: u64,
    max_file: u32,
    /// The encoded `,"attrs":{…}` field, or empty if there are no attributes.
    attrs: Vec<u8>,
}

impl LogFile {
    fn open(
        path: &Path,
        max_size: u64,
        max_file: u32,
        attrs: &std::collections::BTreeMap<String, String>,
    ) -> io::Result<Self> {
        let attrs = if attrs.is_empty() {
            Vec::new()
        } else {
            format!("\"attrs\":{},", serde_json::to_string(attrs).unwrap_or_default()).into_bytes()
        };
        let file = open_append(path)?;
        let size = file.metadata()?.len();
        Ok(Self {
            path: path.to_owned(),
            file,
            is_cri: false,
            size,
            max_size,
            max_file: max_file.max(1),
            attrs,
        })
    }

    fn reopen(&mut self) -> io::Result<()> {
        self.file = open_append(&self.path)?;
        self.size = self.file.metadata()?.len();
        Ok(())
    }

    fn entry(&mut self, out: &mut Vec<u8>, clock: &mut Clock, stream: Stream, pieces: &[&[u8]]) {
        if self.is_cri {
            return match pieces {
                [line] => cri_entries(out, clock, stream, line),
                _ => cri_entries(out, clock, stream, &pieces.concat()),
            };
        }
        let before = out.len();
        out.extend_from_slice(b"{\"log\":\"");
        if pieces.len() == 1 {
            escape(out, pieces[0]);
        } else {
            escape(out, &pieces.concat());
        }
        out.extend_from_slice(match stream {
            Stream::Stdout => b"\",\"stream\":\"stdout\",".as_slice(),
            Stream::Stderr => b"\",\"stream\":\"stderr\",".as_slice(),
        });
        out.extend_from_slice(&self.attrs);
        out.extend_from_slice(b"\"time\":\"");
        clock.write_next(out);
        out.extend_from_slice(b"\"}\n");
        self.size += (out.len() - before) as u64;
        if self.max_size > 0 && self.size > self.max_size {
            self.append(out);
            self.rotate();
        }
    }

    fn append(&mut self, out: &mut Vec<u8>) {
        let mut rest = out.as_slice();
        while !rest.is_empty() {
            match self.file.write(rest) {
                Ok(written) => rest = &rest[written..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        out.clear();
    }

    fn replace(&mut self) -> io::Result<()> {
        let draft = self.path.with_extension("new");
        let file = open_append(&draft)?;
        std::fs::rename(&draft, &self.path)?;
        self.file = file;
        Ok(())
    }

    /// Rotates the log files. If a rename fails, the current file keeps growing.
    fn rotate(&mut self) {
        let numbered = |n: u32| PathBuf::from(format!("{}.{n}", self.path.display()));
        if self.max_file < 2 {
            // Prefer a new file, so that `logs --follow` can finish reading the old one. On a full disk, truncating may
            // be the only option.
            if self.replace().or_else(|_| self.file.set_len(0)).is_ok() {
                self.size = 0;
            }
            return;
        }
        // The current file is missing if the last rotation could not create it.
        if self.path.exists() {
            for n in (1..self.max_file - 1).rev() {
                // Not all of the numbered files may exist yet.
                let _ = std::fs::rename(numbered(n), numbered(n + 1));
            }
            if std::fs::rename(&self.path, numbered(1)).is_err() {
                return;
            }
        }
        // After a failure, the next entry goes to the renamed file and tries again.
        let _ = self.reopen();
    }
}

/// Appends one entry in the CRI's format. If the line ends in CRLF, as a terminal's output does, the carriage return is
/// dropped. containerd does the same.
fn cri_entry(out: &mut Vec<u8>, clock: &mut Clock, stream: Stream, line: &[u8]) {
    let complete = line.strip_suffix(b"\n").map(|text| text.strip_suffix(b"\r").unwrap_or(text));
    clock.write_next(out);
    out.extend_from_slice(match stream {
        Stream::Stdout => b" stdout ",
        Stream::Stderr => b" stderr ",
    });
    out.extend_from_slice(if complete.is_some() { b"F " } else { b"P " });
    out.extend_from_slice(complete.unwrap_or(line));
    out.push(b'\n');
}

fn cri_entries(out: &mut Vec<u8>, clock: &mut Clock, stream: Stream, line: &[u8]) {
    for part in line.chunks(LONGEST) {
        cri_entry(out, clock, stream, part);
    }
}

fn open_append(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

/// Appends `bytes` as the inside of a JSON string. Bytes that are not UTF-8
/// become U+FFFD; `<`, `>`, `&` and the line separators are escaped as Go does.
fn escape(out: &mut Vec<u8>, bytes: &[u8]) {
    out.reserve(bytes.len() + 16);
    let mut start = 0;
    let mut at = 0;
    while let Some(plain) = next_special(&bytes[at..]) {
        at += plain;
        let byte = bytes[at];
        out.extend_from_slice(&bytes[start..at]);
        if byte < 0x80 {
            escape_ascii(out, byte);
            at += 1;
        } else {
            at += escape_multibyte(out, &bytes[at..]);
        }
        start = at;
    }
    out.extend_from_slice(&bytes[start..]);
}

/// Returns the index of the first byte that cannot be copied unchanged.
fn next_special(bytes: &[u8]) -> Option<usize> {
    const BLOCK: usize = 16;
    let is_special = |byte: u8| {
        (byte.cast_signed() < 0x20)
            | (byte == b'"')
            | (byte == b'\\')
            | (byte == b'<')
            | (byte == b'>')
            | (byte == b'&')
    };
    // Without branches inside a block, so that it compiles to vector instructions.
    let is_plain =
        |block: &&[u8; BLOCK]| block.iter().fold(0, |found, byte| found | u8::from(is_special(*byte))) == 0;
    let skipped = bytes.as_chunks().0.iter().take_while(is_plain).count() * BLOCK;
    bytes[skipped..].iter().position(|byte| is_special(*byte)).map(|at| skipped + at)
}

fn escape_ascii(out: &mut Vec<u8>, byte: u8) {
    match byte {
        b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
        b'\n' => out.extend_from_slice(b"\\n"),
        b'\r' => out.extend_from_slice(b"\\r"),
        _ => {
            const HEX: &[u8; 16] = b"0123456789abcdef";
            out.extend_from_slice(b"\\u00");
            out.extend_from_slice(&[HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
        }
    }
}

/// Copies one character and returns its length in bytes.
fn escape_multibyte(out: &mut Vec<u8>, bytes: &[u8]) -> usize {
    let longest = &bytes[..bytes.len().min(4)];
    let valid = match std::str::from_utf8(longest) {
        Ok(text) => text,
        Err(error) => std::str::from_utf8(&longest[..error.valid_up_to()]).unwrap_or(""),
    };
    match valid.chars().next() {
        Some('\u{2028}') => out.extend_from_slice(b"\\u2028"),
        Some('\u{2029}') => out.extend_from_slice(b"\\u2029"),
        Some(char) => {
            let len = char.len_utf8();
            out.extend_from_slice(&bytes[..len]);
            return len;
        }
        None => {
            out.extend_from_slice(b"\\ufffd");
            return 1;
        }
    }
    3
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(path: &Path) -> Vec<serde_json::Value> {
        std::fs::read_to_string(path)
            .unwrap()
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    fn writer(dir: &Path, max_size: u64, max_file: u32) -> (LogWriter, PathBuf) {
        let path = dir.join("c-json.log");
        let log = Log::JsonFile { path: path.clone(), max_size, max_file, attrs: Default::default() };
        (LogWriter::open(&log).unwrap(), path)
    }

    #[test]
    fn lines_are_joined_across_reads_and_streams_kept_apart() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, path) = writer(dir.path(), 0, 1);
        log.write(Stream::Stdout, b"hel");
        log.write(Stream::Stderr, b"err\n");
        log.write(Stream::Stdout, b"lo\nworld");
        log.finish(Stream::Stdout);
        let lines = lines(&path);
        let logs: Vec<_> =
            lines.iter().map(|l| (l["stream"].as_str().unwrap(), l["log"].as_str().unwrap())).collect();
        assert_eq!(logs, [("stderr", "err\n"), ("stdout", "hello\n"), ("stdout", "world")]);
        assert!(lines[0]["time"].as_str().unwrap().ends_with('Z'));
    }

    #[test]
    fn the_other_stream_does_not_interrupt_a_long_line_of_a_pod() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let mut log = LogWriter::open_cri(&path).unwrap();
        log.write(Stream::Stdout, &[b'x'; LONGEST + 3]);
        log.write(Stream::Stderr, b"err\n");
        log.write(Stream::Stdout, b"end\n");
        let text = std::fs::read_to_string(path).unwrap();
        let entries: Vec<_> = text.lines().map(|line| line.split_once(' ').unwrap().1).collect();
        assert_eq!(
            entries,
            ["stderr F err", &format!("stdout P {}", "x".repeat(LONGEST)), "stdout F xxxend"]
        );
    }

    #[test]
    fn long_lines_are_cut_at_16_kib() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, path) = writer(dir.path(), 0, 1);
        let mut long = vec![b'x'; LONGEST + 10];
        long.push(b'\n');
        for chunk in long.chunks(1000) {
            log.write(Stream::Stdout, chunk);
        }
        let lines = lines(&path);
        assert_eq!(lines.len(), 2);
        assert_eq!(lines[0]["log"].as_str().unwrap().len(), LONGEST);
        assert_eq!(lines[1]["log"].as_str().unwrap(), "xxxxxxxxxx\n");
    }

    #[test]
    fn every_byte_comes_out_as_go_writes_it() {
        let mut out = Vec::new();
        escape(&mut out, b"a\"\\\n\r\t\x01\x1b<>&\x7f\xc3\xa9\xff\xe2\x80\xa8z\xe2\x80");
        let expected = "a\\\"\\\\\\n\\r\\u0009\\u0001\\u001b\\u003c\\u003e\\u0026\x7f\u{e9}\\ufffd\\u2028z\\ufffd\\ufffd";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn a_special_byte_is_found_wherever_it_is() {
        for at in 0..50 {
            for byte in *b"\0\x1f\"\\<>&\x80\xff" {
                let mut line = [b'x'; 50];
                line[at] = byte;
                assert_eq!(next_special(&line), Some(at), "{byte}");
            }
        }
    }

    #[test]
    fn a_rotation_that_could_not_create_its_file_is_completed_later() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, path) = writer(dir.path(), 100, 3);
        let rotated = dir.path().join("c-json.log.1");
        std::fs::rename(&path, &rotated).unwrap();
        log.write(Stream::Stdout, b"one\ntwo\nthree\n");
        assert_eq!(lines(&rotated).len(), 2);
        assert_eq!(lines(&path)[0]["log"], "three\n");
    }

    #[test]
    fn rotation_keeps_the_newest_files_and_loses_no_line_between_them() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, path) = writer(dir.path(), 1000, 3);
        for n in 0..100 {
            log.write(Stream::Stdout, format!("line {n}\n").as_bytes());
        }
        let mut all = Vec::new();
        for name in ["c-json.log.2", "c-json.log.1", "c-json.log"] {
            all.extend(lines(&dir.path().join(name)).iter().map(|l| l["log"].as_str().unwrap().to_owned()));
        }
        assert!(!dir.path().join("c-json.log.3").exists());
        let expected: Vec<String> = (100 - all.len()..100).map(|n| format!("line {n}\n")).collect();
        assert_eq!(all, expected);
        assert!(path.metadata().unwrap().len() <= 1100);
    }
}
