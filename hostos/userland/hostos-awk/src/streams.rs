//! Tracks the files and commands that an awk program has open, indexed by the names used to open them.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufWriter, IsTerminal as _, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::rc::Rc;

use indexmap::IndexMap;

use crate::array::Array;
use crate::ast::Redirection;
use crate::reader::Reader;
use crate::value::{Text, Value};
use crate::{Error, format, shown};

pub(crate) struct Streams {
    stdout: BufWriter<File>,
    is_terminal: bool,
    /// Standard input, which the main input and `getline < "-"` share.
    pub(crate) stdin: Reader,
    outputs: IndexMap<Text, (BufWriter<File>, Option<Child>)>,
    inputs: IndexMap<Text, (Reader, Option<Child>)>,
    /// `ENVIRON`, which commands inherit.
    pub(crate) environment: Rc<Array>,
}

pub(crate) fn is_stdin(name: &[u8]) -> bool {
    matches!(name, b"-" | b"/dev/stdin")
}

fn is_stdout(name: &[u8]) -> bool {
    matches!(name, b"-" | b"/dev/stdout" | b"/dev/fd/1")
}

fn is_stderr(name: &[u8]) -> bool {
    matches!(name, b"/dev/stderr" | b"/dev/fd/2")
}

/// Opens a file for reading.
pub(crate) fn open(name: &[u8]) -> io::Result<File> {
    let file = if is_stdin(name) { duplicate(io::stdin()) } else { File::open(OsStr::from_bytes(name)) }?;
    if file.metadata()?.is_dir() { Err(io::ErrorKind::IsADirectory.into()) } else { Ok(file) }
}

fn duplicate(stream: impl AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}

impl Streams {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            stdout: BufWriter::new(duplicate(io::stdout())?),
            is_terminal: io::stdout().is_terminal(),
            stdin: Reader::new(duplicate(io::stdin())?),
            outputs: IndexMap::new(),
            inputs: IndexMap::new(),
            environment: Rc::default(),
        })
    }

    pub(crate) fn print(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.stdout.write_all(bytes).map_err(stdout_error)?;
        if self.is_terminal { self.flush_stdout() } else { Ok(()) }
    }

    pub(crate) fn print_to(&mut self, how: Redirection, name: &Text, bytes: &[u8]) -> Result<(), Error> {
        if how != Redirection::Pipe && is_stdout(name) {
            return self.print(bytes);
        }
        // Never opened again: it may be a log that others write to, or a socket.
        if how != Redirection::Pipe && is_stderr(name) {
            return io::stderr().write_all(bytes).map_err(write_error(name));
        }
        if !self.outputs.contains_key(name) {
            let path = OsStr::from_bytes(name);
            let opened = match how {
                Redirection::Truncate => File::create(path).map(|file| (file, None)),
                Redirection::Append => {
                    File::options().create(true).append(true).open(path).map(|file| (file, None))
                }
                Redirection::Pipe => {
                    self.flush_all()?;
                    let child = self.command(name).stdin(Stdio::piped()).spawn();
                    child.and_then(|mut child| Ok((pipe_end(child.stdin.take())?, Some(child))))
                }
            };
            let (file, child) = opened.map_err(write_error(name))?;
            self.outputs.insert(name.clone(), (BufWriter::new(file), child));
        }
        let (writer, ..) = &mut self.outputs[name];
        writer.write_all(bytes).map_err(write_error(name))
    }

    /// Returns the reader for a file or command. If the stream is not open yet, first opens the file or starts the
    /// command.
    pub(crate) fn reader(&mut self, name: &Text, is_command: bool) -> io::Result<&mut Reader> {
        if !is_command && is_stdin(name) {
            return Ok(&mut self.stdin);
        }
        if !self.inputs.contains_key(name) {
            let (file, child) = if is_command {
                // A failure comes up again at the next write.
                let _ = self.flush_all();
                let mut child = self.command(name).stdout(Stdio::piped()).spawn()?;
                (pipe_end(child.stdout.take())?, Some(child))
            } else {
                (open(name)?, None)
            };
            self.inputs.insert(name.clone(), (Reader::new(file), child));
        }
        Ok(&mut self.inputs[name].0)
    }

    pub(crate) fn system(&mut self, command: &[u8]) -> Result<i32, Error> {
        self.flush_all()?;
        Ok(self.command(command).status().map_or(-1, status_code))
    }

    fn command(&self, text: &[u8]) -> Command {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(OsStr::from_bytes(text)).env_clear();
        for (name, value) in self.environment.elements.borrow().iter() {
            let value = format::to_text(value, &Value::Unset);
            command.env(OsStr::from_bytes(name), OsStr::from_bytes(&value));
        }
        command
    }

    /// Flushes standard output before awk waits for input, so that `tail -f | awk` shows each line immediately. Does
    /// nothing while awk has an open pipe to a command such as `sort`. This keeps awk's output and the command's output
    /// in the same order as with other awks.
    pub(crate) fn flush_before_waiting(&mut self) -> Result<(), Error> {
        if self.outputs.values().any(|(_, child)| child.is_some()) { Ok(()) } else { self.flush_stdout() }
    }

    fn flush_stdout(&mut self) -> Result<(), Error> {
        self.stdout.flush().map_err(stdout_error)
    }

    pub(crate) fn flush_all(&mut self) -> Result<(), Error> {
        self.flush_stdout()?;
        self.outputs.iter_mut().try_for_each(|(name, (writer, _))| writer.flush().map_err(write_error(name)))
    }

    /// Flushes the named output. Returns false if it is not open.
    pub(crate) fn flush(&mut self, name: &Text) -> Result<bool, Error> {
        match self.outputs.get_mut(name) {
            Some((writer, _)) => writer.flush().map(|()| true).map_err(write_error(name)),
            None => self.flush_stdout().map(|()| is_stdout(name) || is_stderr(name)),
        }
    }

    /// Closes a stream. Returns the status of a command, 0 for a file, or -1 if the stream is not open.
    pub(crate) fn close(&mut self, name: &Text) -> Result<i32, Error> {
        self.flush_stdout()?;
        let input = self.inputs.shift_remove(name).map(|(_, child)| child).map(wait);
        let output = self.outputs.shift_remove(name).map(|output| close_output(name, output)).transpose()?;
        Ok(output.or(input).unwrap_or(if is_stdout(name) || is_stderr(name) { 0 } else { -1 }))
    }

    /// Closes all streams, and waits for the commands that were written to.
    pub(crate) fn close_all(mut self) -> Result<(), Error> {
        let closed: Vec<_> =
            self.outputs.drain(..).rev().map(|(name, output)| close_output(&name, output)).collect();
        self.flush_stdout()?;
        closed.into_iter().try_for_each(|result| result.map(drop))
    }
}

fn pipe_end(end: Option<impl Into<OwnedFd>>) -> io::Result<File> {
    Ok(File::from(end.ok_or(io::ErrorKind::BrokenPipe)?.into()))
}

fn close_output(name: &[u8], (mut writer, child): (BufWriter<File>, Option<Child>)) -> Result<i32, Error> {
    let flushed = writer.flush();
    drop(writer);
    let status = wait(child);
    match flushed {
        // A command need not read its input.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(write_error(name)(error)),
        _ => Ok(status),
    }
}

fn wait(child: Option<Child>) -> i32 {
    child.map_or(0, |mut child| child.wait().map_or(-1, status_code))
}

fn status_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 256 + status.signal().unwrap_or(0))
}

fn write_error(name: &[u8]) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Failed(format!("cannot write to `{}`: {error}", shown(name)))
}

fn stdout_error(error: io::Error) -> Error {
    if error.kind() == io::ErrorKind::BrokenPipe {
        Error::BrokenPipe
    } else {
        write_error(b"/dev/stdout")(error)
    }
}
