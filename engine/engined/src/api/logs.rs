//! `docker logs`: reads and follows a container's log files.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use engine_core::timestamp::{self, Nanos};
use engine_daemon::{Container, Daemon};
use engine_data::log_watch::LogWatch;
use engine_data::logfile::{Entry, Follower, files, find_tail, parse_line};
use engine_runtime::Streams;
use http::StatusCode;
use tokio::sync::mpsc;

use super::call::{ApiError, ApiResult, Call};

/// Frames are sent in pieces of about this size.
const PIECE: usize = 256 * 1024;
/// The minimum interval between two reads of a followed file.
const READ_INTERVAL: Duration = Duration::from_millis(25);

/// The options of a log request.
#[derive(Debug, Clone, Default)]
struct Wanted {
    stdout: bool,
    stderr: bool,
    timestamps: bool,
    details: bool,
    tty: bool,
    since: Option<Nanos>,
    until: Option<Nanos>,
    tail: Option<usize>,
}

pub(super) async fn logs(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let query = &call.query;
    if !query.flag("stdout") && !query.flag("stderr") {
        return Err(ApiError::bad("Bad parameters: you must choose at least one stream"));
    }
    let container = d.container(id)?;
    let time = |key: &str| match query.text(key) {
        "" | "0" => Ok(None),
        text => timestamp::parse_unix(text).map(Some).ok_or_else(|| super::call::invalid_number(text)),
    };
    let (tty, driver) = {
        let record = container.view();
        (record.config.tty, record.host.log_config.kind.clone())
    };
    let wanted = Wanted {
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        timestamps: query.flag("timestamps"),
        details: query.flag("details"),
        tty,
        since: time("since")?,
        until: time("until")?,
        tail: query.text("tail").parse().ok(),
    };
    if driver == "none" {
        return Err(ApiError::Status(
            StatusCode::NOT_IMPLEMENTED,
            "configured logging driver does not support reading".into(),
        ));
    }
    let follow = query.flag("follow");
    if !follow {
        container.first_output().await;
    }
    let content_type = match (call.at_least(42), tty) {
        (true, false) => "application/vnd.docker.multiplexed-stream",
        (true, true) => "application/vnd.docker.raw-stream",
        _ => "",
    };
    let (pieces, mut coming) = mpsc::channel(4);
    let path = container.log_path();
    let (watch, waker) = LogWatch::new(&path);
    let watched = follow.then(|| (container.clone(), watch));
    let mut seen = container.view().state.clone();
    let mut reply = call.ex.stream(StatusCode::OK, content_type).await?;
    // Ends when the log does, or when the receiver is dropped.
    let reading = tokio::task::spawn_blocking(move || read(&path, &wanted, watched, &pieces));
    loop {
        let piece: Option<Piece> = tokio::select! {
            piece = coming.recv() => piece,
            state = container.wait_until(|now| now.exits != seen.exits || now.is_running() != seen.is_running()) => {
                seen = state;
                waker.wake();
                continue;
            }
            () = reply.closed() => return Ok(()),
        };
        match piece {
            // Log shippers, such as rsyslog's imdocker, read only the first line of a chunk.
            Some(piece) if follow => reply.send_messages(&piece.bytes, &piece.offsets).await?,
            Some(piece) => reply.send(&piece.bytes).await?,
            None => break,
        }
    }
    if let Ok(Err(error)) = reading.await {
        tracing::warn!(container = %container.id(), %error, "could not read the log");
    }
    Ok(reply.end().await?)
}

/// Sends the container's existing log to a client that attaches with the `logs` parameter.
pub(super) async fn replay(
    container: &Container,
    writer: &mut engine_http::BoxWrite,
    streams: Streams,
    tty: bool,
) -> std::io::Result<()> {
    use tokio::io::AsyncWriteExt;
    let wanted = Wanted { stdout: streams.stdout, stderr: streams.stderr, tty, ..Wanted::default() };
    let path = container.log_path();
    let (pieces, mut coming) = mpsc::channel(4);
    let reading = tokio::task::spawn_blocking(move || read(&path, &wanted, None, &pieces));
    while let Some(piece) = coming.recv().await {
        writer.write_all(&piece.bytes).await?;
    }
    // A log that cannot be read replays nothing.
    let _ = reading.await;
    writer.flush().await
}

/// Reads the log files and sends their lines to `out`. If `watched` is given, follows the last file until that
/// container stops. This function blocks.
fn read(
    path: &Path,
    wanted: &Wanted,
    watched: Option<(Arc<Container>, LogWatch)>,
    out: &mpsc::Sender<Piece>,
) -> std::io::Result<()> {
    let files = files(path);
    let (first, offset) = match wanted.tail {
        Some(lines) => find_tail(&files, lines)?,
        None => (0, 0),
    };
    let mut sink = Sink { wanted, out, piece: Piece::new(), entry: Entry::default() };
    let mut last = None;
    for (index, file) in files.iter().enumerate().skip(first) {
        let Ok(mut follower) = Follower::open(file, if index == first { offset } else { 0 }) else {
            continue;
        };
        if !sink.drain(&mut follower)? {
            return Ok(());
        }
        last = Some(follower);
    }
    let Some((container, mut watch)) = watched else { return sink.flush().map(drop) };
    loop {
        // Check the state before reading, so that output written just before the exit is not missed.
        let running = container.view().state.is_running();
        if last.is_none() {
            last = Follower::open(path, 0).ok();
        }
        if let Some(follower) = &mut last {
            let rotated = follower.was_rotated(path);
            if !sink.drain(follower)? || !sink.flush()? {
                return Ok(());
            }
            if rotated {
                last = follower.successor(path).ok();
                continue;
            }
        }
        if !running || out.is_closed() {
            return Ok(());
        }
        watch.wait(READ_INTERVAL);
    }
}

/// Lines that are sent together.
struct Piece {
    bytes: Vec<u8>,
    /// The offset at which each line begins.
    offsets: Vec<usize>,
}

impl Piece {
    fn new() -> Piece {
        Piece { bytes: Vec::with_capacity(PIECE + 1024), offsets: Vec::new() }
    }
}

struct Sink<'a> {
    wanted: &'a Wanted,
    out: &'a mpsc::Sender<Piece>,
    piece: Piece,
    entry: Entry,
}

impl Sink<'_> {
    /// Processes all available lines. Returns false if no more lines are wanted.
    fn drain(&mut self, follower: &mut Follower) -> std::io::Result<bool> {
        while let Some(line) = follower.next_line()? {
            if !parse_line(line.trim_ascii_end(), &mut self.entry) {
                continue;
            }
            if !self.push() {
                self.flush()?;
                return Ok(false);
            }
            if self.piece.bytes.len() >= PIECE && !self.flush()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn push(&mut self) -> bool {
        let wanted = self.wanted;
        let entry = &self.entry;
        if !(if entry.stderr { wanted.stderr } else { wanted.stdout }) {
            return true;
        }
        if wanted.since.is_some() || wanted.until.is_some() {
            let at = entry.nanos();
            if wanted.since.is_some_and(|since| at < since) {
                return true;
            }
            if wanted.until.is_some_and(|until| at > until) {
                return false;
            }
        }
        let mut prefix = String::new();
        if wanted.details {
            prefix = format!("{} ", entry.details);
        }
        if wanted.timestamps {
            let time =
                timestamp::parse(&entry.time).map_or_else(|| entry.time.clone(), timestamp::rfc3339_padded);
            prefix = format!("{time} {prefix}");
        }
        self.piece.offsets.push(self.piece.bytes.len());
        if !wanted.tty {
            let length = u32::try_from(prefix.len() + entry.text.len()).unwrap_or(u32::MAX).to_be_bytes();
            self.piece.bytes.extend_from_slice(&[if entry.stderr { 2 } else { 1 }, 0, 0, 0]);
            self.piece.bytes.extend_from_slice(&length);
        }
        self.piece.bytes.extend_from_slice(prefix.as_bytes());
        self.piece.bytes.extend_from_slice(&entry.text);
        true
    }

    /// Sends the buffered lines. Returns false if the client is gone.
    fn flush(&mut self) -> std::io::Result<bool> {
        if self.piece.bytes.is_empty() {
            return Ok(true);
        }
        let piece = std::mem::replace(&mut self.piece, Piece::new());
        Ok(self.out.blocking_send(piece).is_ok())
    }
}
