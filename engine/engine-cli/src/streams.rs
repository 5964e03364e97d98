//! Handles streaming responses: logs, the progress of pulls and loads, and a container's input and output.

use std::io::{self, BufRead, Read, Write};
use std::net::Shutdown;

use serde_json::Value;

use crate::auth;
use crate::display::moment;
use crate::flags::Options;
use crate::http::{Body, CliError, Client, Reply, escape};

/// The length of a frame's header: the stream number, three bytes of padding, and the size of the payload.
const HEADER_LEN: usize = 8;

/// Splits Docker's multiplexed stream into stdout and stderr.
#[derive(Default)]
pub(crate) struct Demux {
    buffer: Vec<u8>,
}

impl Demux {
    fn take(&mut self, piece: &[u8]) -> io::Result<()> {
        self.take_with(piece, &mut |_| None)
    }

    /// Buffers `piece` and prints each complete frame. `rewrite` may return a replacement for a frame's content.
    pub(crate) fn take_with(
        &mut self,
        piece: &[u8],
        rewrite: &mut dyn FnMut(&[u8]) -> Option<Vec<u8>>,
    ) -> io::Result<()> {
        self.buffer.extend_from_slice(piece);
        while self.buffer.len() >= HEADER_LEN {
            let size =
                u32::from_be_bytes([self.buffer[4], self.buffer[5], self.buffer[6], self.buffer[7]]) as usize;
            if self.buffer.len() < HEADER_LEN + size {
                break;
            }
            let frame: Vec<u8> = self.buffer.drain(..HEADER_LEN + size).collect();
            let rewritten = rewrite(&frame[HEADER_LEN..]);
            let content = rewritten.as_deref().unwrap_or(&frame[HEADER_LEN..]);
            match frame[0] {
                2 | 3 => io::stderr().write_all(content)?,
                _ => quiet_stdout::write(content),
            }
        }
        Ok(())
    }
}

pub(crate) fn logs(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let name = escape(&options.arg(0));
    let tty = client.json("GET", &format!("/containers/{name}/json"), Body::None)?["Config"]["Tty"] == true;
    print_logs(client, options, &format!("/containers/{name}/logs"), tty)
}

/// The query for the flags of `logs`.
pub(crate) fn log_query(options: &Options<'_>, details: bool) -> Result<String, CliError> {
    let mut path = format!(
        "stdout=1&stderr=1&follow={}&timestamps={}&details={details}",
        options.is_set("follow")?,
        options.is_set("timestamps")?,
    );
    let tail = options.text("tail");
    path.push_str(&format!("&tail={}", if tail.is_empty() { "all".into() } else { escape(&tail) }));
    for name in ["since", "until"] {
        let at = moment(&options.text(name))
            .map_err(|problem| CliError::Usage(format!("invalid value for \"{name}\": {problem}")))?;
        if !at.is_empty() {
            path.push_str(&format!("&{name}={at}"));
        }
    }
    Ok(path)
}

pub(crate) fn print_logs(
    client: &Client,
    options: &Options<'_>,
    path: &str,
    tty: bool,
) -> Result<u8, CliError> {
    let query = log_query(options, options.is_set("details")?)?;
    let mut answer = client.send("GET", &format!("{path}?{query}"), Body::None)?;
    let mut demux = Demux::default();
    answer.each(&mut |piece| {
        if tty {
            quiet_stdout::write(piece);
            return Ok(());
        }
        demux.take(piece)
    })?;
    Ok(0)
}

/// Where progress is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProgressOutput {
    Out,
    Err,
    Nowhere,
}

impl ProgressOutput {
    fn print(self, text: &str) -> io::Result<()> {
        match self {
            ProgressOutput::Out => {
                quiet_stdout::write(text.as_bytes());
                Ok(())
            }
            ProgressOutput::Err => io::stderr().write_all(text.as_bytes()),
            ProgressOutput::Nowhere => Ok(()),
        }
    }
}

/// Prints a stream of JSON messages as lines.
pub(crate) fn progress(answer: Reply, shown: ProgressOutput) -> Result<(), CliError> {
    progress_with(answer, shown, &mut |_| {})
}

/// Prints a stream of JSON messages as lines, and passes each message to a callback.
pub(crate) fn progress_with(
    mut answer: Reply,
    shown: ProgressOutput,
    look: &mut dyn FnMut(&Value),
) -> Result<(), CliError> {
    let mut rest = Vec::new();
    let mut failed = None;
    answer.each(&mut |piece| {
        rest.extend_from_slice(piece);
        while let Some(end) = rest.iter().position(|b| *b == b'\n') {
            let line: Vec<u8> = rest.drain(..=end).collect();
            let message: Value = serde_json::from_slice(&line).unwrap_or_default();
            look(&message);
            if let Some(error) = message["error"].as_str() {
                let code = message["errorDetail"]["code"].as_u64().and_then(|c| u8::try_from(c).ok());
                failed = Some((error.to_owned(), code.filter(|c| *c != 0).unwrap_or(1)));
            } else if let Some(text) = message["stream"].as_str() {
                shown.print(text)?;
            } else if let Some(status) = message["status"].as_str()
                && message["progressDetail"].as_object().is_none_or(|d| d.is_empty())
            {
                let id = message["id"].as_str().map(|id| format!("{id}: ")).unwrap_or_default();
                shown.print(&format!("{id}{status}\n"))?;
            }
        }
        Ok(())
    })?;
    match failed {
        Some((text, code)) => Err(CliError::Ended { text, code }),
        None => Ok(()),
    }
}

/// Splits an image name into its repository and its tag or digest. The tag is `latest` if the name has neither.
pub(crate) fn repository(name: &str) -> (&str, &str) {
    if let Some((repository, digest)) = name.split_once('@') {
        return (repository, digest);
    }
    match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, tag),
        _ => (name, "latest"),
    }
}

/// Validates an image name, with the stock client's error messages.
pub(crate) fn check_name(name: &str) -> Result<(), CliError> {
    let host = name.split_once('/').filter(|(host, _)| {
        host.contains(['.', ':']) || *host == "localhost" || host.to_lowercase() != **host
    });
    let path = repository(host.map_or(name, |(_, path)| path)).0;
    if path.to_lowercase() != path {
        let path =
            if host.is_none() && !path.contains('/') { format!("library/{path}") } else { path.to_owned() };
        let text = format!("invalid reference format: repository name ({path}) must be lowercase");
        return Err(CliError::Usage(text));
    }
    let is_part = |part: &str| {
        let is_end = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        part.starts_with(is_end)
            && part.ends_with(is_end)
            && part.chars().all(|c| is_end(c) || "._-".contains(c))
    };
    match path.split('/').all(is_part) {
        true => Ok(()),
        false => Err(CliError::Usage("invalid reference format".into())),
    }
}

/// Returns an image name with its tag, which defaults to `latest`.
pub(crate) fn tagged(name: &str) -> String {
    match repository(name) {
        (repository, tag) if !name.contains('@') => format!("{repository}:{tag}"),
        _ => name.to_owned(),
    }
}

/// Pulls an image and prints the progress. With `aside`, progress goes to stderr, which leaves stdout free for other
/// output.
pub(crate) fn pull(client: &Client, name: &str, aside: bool) -> Result<(), CliError> {
    check_name(name)?;
    let (repository, tag) = repository(name);
    pull_shown(client, repository, tag, "", if aside { ProgressOutput::Err } else { ProgressOutput::Out })
}

/// Pulls an image and prints the progress. Without a tag, all tags are pulled.
pub(crate) fn pull_shown(
    client: &Client,
    repository: &str,
    tag: &str,
    platform: &str,
    shown: ProgressOutput,
) -> Result<(), CliError> {
    let mut path = format!("/images/create?fromImage={}&tag={}", escape(repository), escape(tag));
    if !platform.is_empty() {
        path.push_str(&format!("&platform={}", escape(platform)));
    }
    let login = auth::header(repository)?;
    progress(client.send_with("POST", &path, &login, Body::None)?, shown)
}

/// Copies data in both directions until the engine closes the stream.
pub(crate) fn carry(answer: Reply, stdin: bool, tty: bool) -> Result<(), CliError> {
    let mut stream = answer.into_stream();
    let mut to = stream.get_ref().try_clone()?;
    if stdin {
        // The thread is not joined. It ends when the process exits, at the latest.
        std::thread::spawn(move || {
            let copied = copy_at_once(&mut io::stdin(), &mut to);
            copied.and_then(|()| to.shutdown(Shutdown::Write))
        });
    } else if !tty {
        to.shutdown(Shutdown::Write)?;
    }
    let mut demux = Demux::default();
    loop {
        let piece = stream.fill_buf()?;
        if piece.is_empty() {
            return Ok(());
        }
        if tty {
            quiet_stdout::write(piece);
        } else {
            demux.take(piece)?;
        }
        let n = piece.len();
        stream.consume(n);
    }
}

/// Copies each chunk as soon as it is read, because it may be interactive input.
pub(crate) fn copy_at_once(from: &mut impl Read, to: &mut impl Write) -> io::Result<()> {
    let mut buffer = vec![0; 32 * 1024];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(n) => to.write_all(&buffer[..n])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_images() {
        assert_eq!(repository("h:5000/a"), ("h:5000/a", "latest"));
        assert_eq!(repository("h:5000/a:1"), ("h:5000/a", "1"));
        assert_eq!(repository("a@sha256:x"), ("a", "sha256:x"));
        let said = |name: &str| check_name(name).map_err(|failure| failure.to_string());
        for right in ["a", "a/b:1", "h:5000/a-b_c", "a@sha256:x"] {
            assert_eq!(said(right), Ok(()), "{right}");
        }
        let upper = "invalid reference format: repository name (library/BAD) must be lowercase";
        assert_eq!(said("BAD"), Err(upper.to_owned()));
        assert_eq!(said("-x"), Err("invalid reference format".to_owned()));
        assert_eq!((tagged("a").as_str(), tagged("a@sha256:x").as_str()), ("a:latest", "a@sha256:x"));
    }
}
