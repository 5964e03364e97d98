//! Lines, the fast path between members. A line is a connection that carries one request and response at a time. The
//! caller uses the socket directly, so sending an entry to a follower wakes only the follower.
//!
//! ```text
//! greeting  RKVLINE1 | cluster ID u64 | receiver ID u64 | sender ID u64     (sent once, when the line is opened)
//! request   length u32 | kind u8 | payload
//! response  length u32 | outcome u8 | payload or error message
//! outcome   0: success, 1: the request was rejected, 2: the request failed and the server closes the line
//! ```
//! Lines are opened on demand on the peer port, and are reused. A line is closed after any error, because its next
//! response would be unpredictable. A line whose caller has stopped waiting is reused once its response has arrived:
//! the other member may be short of CPU time, and a TLS handshake after each timeout would make that worse.
//!
//! Rare calls and snapshots use gRPC on the same port.

use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::FutureExt as _;
use kv_api::internal::peer_call::Kind;
use kv_client::connect::Wire;
use kv_listener::GREETING;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::oneshot,
};

use super::{MAX_MESSAGE, PeerService, call_error};

/// The maximum number of idle lines (framed connections between members) to one member.
const MAX_IDLE: usize = 8;
/// The maximum number of lines being opened to one member. Further calls fail at once.
const MAX_OPENING: usize = 4;
/// The idle time after which a line is no longer reused.
const IDLE: Duration = Duration::from_secs(30);
/// How long the server keeps an idle line open. This is longer than the caller's idle timeout, so that the server never
/// closes a line that the caller is about to use.
pub(super) const SILENCE: Duration = Duration::from_secs(90);

/// How long a line waits for a response after its caller has stopped waiting.
const LATE: Duration = Duration::from_secs(10);

/// The size of a frame's header: a 32-bit length and a one-byte tag.
const HEADER_BYTES: usize = 5;

const GOOD: u8 = 0;
const REFUSED: u8 = 1;
const CLOSED: u8 = 2;

/// Returns whether this kind of call is sent over lines instead of gRPC. Lines suit frequent calls with little
/// concurrency. A member sends only one batch of lease renewals at a time.
pub(super) fn takes(kind: Kind, payload: &[u8]) -> bool {
    match kind {
        Kind::Append | Kind::Vote | Kind::PreVote | Kind::ReadIndex | Kind::Propose => true,
        Kind::KeepAlive => crate::lessor::is_batch(payload),
        Kind::Transfer | Kind::TimeToLive | Kind::Membership => false,
    }
}

/// The IDs of a line's cluster, receiver and sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Parties {
    pub(super) cluster: u64,
    pub(super) to: u64,
    pub(super) from: u64,
}

struct Line {
    wire: Box<dyn Wire>,
    read: BytesMut,
    used: Instant,
}

#[derive(Default)]
struct Pool {
    idle: Vec<Line>,
    opening: usize,
}

/// This member's connections to other members, keyed by URL.
#[derive(Clone)]
pub(super) struct Lines {
    pools: Arc<Mutex<HashMap<(String, u64), Pool>>>,
    config: Arc<kv_client::Config>,
}

impl Lines {
    pub(super) fn new(config: kv_client::Config) -> Self {
        Self { pools: Arc::default(), config: Arc::new(config) }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<(String, u64), Pool>> {
        self.pools.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request and waits for the response. The inner error comes from the peer. `NotConnected` guarantees that
    /// nothing was sent.
    pub(super) async fn round_trip(
        &self,
        url: &str,
        parties: Parties,
        kind: Kind,
        payload: &[u8],
    ) -> io::Result<Result<Bytes, String>> {
        let mut line = match self.idle(url, parties.to) {
            Some(line) => line,
            None => self.open(url, parties).await.map_err(|error| {
                let refused = error.kind() == io::ErrorKind::ConnectionRefused;
                let kind = if refused { error.kind() } else { io::ErrorKind::NotConnected };
                io::Error::new(kind, format!("no line to {url}: {error}"))
            })?,
        };
        write(&mut line.wire, kind as u8, payload).await?;
        let (line, outcome, answer) =
            Awaiting { lines: self, url, to: parties.to, line: Some(line) }.response().await?;
        match outcome {
            GOOD => self.keep(url, parties.to, line),
            REFUSED => {
                self.keep(url, parties.to, line);
                return Ok(Err(String::from_utf8_lossy(&answer).into_owned()));
            }
            _ => return Err(call_error(io::ErrorKind::Other, &String::from_utf8_lossy(&answer))),
        }
        Ok(Ok(answer))
    }

    fn idle(&self, url: &str, to: u64) -> Option<Line> {
        let mut pools = self.lock();
        let idle = &mut pools.get_mut(&(url.to_owned(), to))?.idle;
        while let Some(mut line) = idle.pop() {
            if line.used.elapsed() < IDLE && line.is_open() {
                return Some(line);
            }
        }
        None
    }

    fn keep(&self, url: &str, to: u64, mut line: Line) {
        line.used = Instant::now();
        let mut pools = self.lock();
        let pool = pools.entry((url.to_owned(), to)).or_default();
        if pool.idle.len() < MAX_IDLE {
            pool.idle.push(line);
        }
    }

    /// Opens a line (a framed connection to another member). If the caller stops waiting before the line is open, the
    /// line is kept for the next call.
    async fn open(&self, url: &str, parties: Parties) -> io::Result<Line> {
        {
            let mut pools = self.lock();
            let pool = pools.entry((url.to_owned(), parties.to)).or_default();
            if pool.opening >= MAX_OPENING {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            pool.opening += 1;
        }
        let this = self.clone();
        let url = url.to_owned();
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let opened = greet(&url, &this.config, parties).await;
            if let Some(pool) = this.lock().get_mut(&(url.clone(), parties.to)) {
                pool.opening -= 1;
            }
            if let Err(Ok(line)) = sender.send(opened) {
                this.keep(&url, parties.to, line);
            }
        });
        receiver.await.unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))
    }
}

/// A line whose request has been sent. If this is dropped early, a task discards the response and keeps the line.
struct Awaiting<'a> {
    lines: &'a Lines,
    url: &'a str,
    to: u64,
    line: Option<Line>,
}

impl Awaiting<'_> {
    async fn response(mut self) -> io::Result<(Line, u8, Bytes)> {
        let response = self.line.as_mut().expect("it is taken only below").response().await;
        let line = self.line.take().expect("it is taken only here");
        response.map(|(outcome, answer)| (line, outcome, answer))
    }
}

impl Drop for Awaiting<'_> {
    fn drop(&mut self) {
        let Some(mut line) = self.line.take() else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let lines = self.lines.clone();
        let url = self.url.to_owned();
        let to = self.to;
        runtime.spawn(async move {
            if let Ok(Ok((GOOD | REFUSED, _))) = tokio::time::timeout(LATE, line.response()).await {
                lines.keep(&url, to, line);
            }
        });
    }
}

async fn greet(url: &str, config: &kv_client::Config, parties: Parties) -> io::Result<Line> {
    let mut wire = kv_client::connect::stream_to_member(url, config).await.map_err(io::Error::other)??;
    let mut greeting = BytesMut::from(&GREETING[..]);
    for id in [parties.cluster, parties.to, parties.from] {
        greeting.put_u64(id);
    }
    wire.write_all(&greeting).await?;
    wire.flush().await?;
    Ok(Line { wire, read: BytesMut::new(), used: Instant::now() })
}

impl Line {
    /// Returns whether an idle line is still usable: neither data nor EOF has arrived on it.
    fn is_open(&mut self) -> bool {
        self.wire.read_buf(&mut self.read).now_or_never().is_none()
    }

    async fn response(&mut self) -> io::Result<(u8, Bytes)> {
        match read(&mut self.wire, &mut self.read, None).await? {
            Some(answer) => Ok(answer),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

async fn write(wire: &mut (impl AsyncWrite + Unpin), mark: u8, payload: &[u8]) -> io::Result<()> {
    let length = u32::try_from(payload.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    let mut frame = BytesMut::with_capacity(HEADER_BYTES + payload.len());
    frame.put_u32(length);
    frame.put_u8(mark);
    frame.put_slice(payload);
    wire.write_all(&frame).await?;
    wire.flush().await
}

/// Reads the available bytes into `buffer`, and returns their number. Returns 0 if the peer has closed the connection.
async fn fill(
    wire: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    timeout: Option<Duration>,
) -> io::Result<usize> {
    match timeout {
        Some(timeout) => tokio::time::timeout(timeout, wire.read_buf(buffer)).await?,
        None => wire.read_buf(buffer).await,
    }
}

/// Reads the next frame, or `None` if the peer has closed the line. `timeout` applies only once a frame has started.
/// Cancel safe.
async fn read(
    wire: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    timeout: Option<Duration>,
) -> io::Result<Option<(u8, Bytes)>> {
    while buffer.len() < HEADER_BYTES {
        let timeout = if buffer.is_empty() { None } else { timeout };
        if fill(wire, buffer, timeout).await? == 0 {
            return if buffer.is_empty() { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
        }
    }
    let mut header = &buffer[..HEADER_BYTES];
    let length = header.get_u32() as usize;
    let mark = header.get_u8();
    if length > MAX_MESSAGE {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a frame of {length} bytes")));
    }
    buffer.reserve((HEADER_BYTES + length).saturating_sub(buffer.len()));
    while buffer.len() < HEADER_BYTES + length {
        if fill(wire, buffer, timeout).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    buffer.advance(HEADER_BYTES);
    Ok(Some((mark, buffer.split_to(length).freeze())))
}

/// Serves requests on a line until the peer closes it. The caller must already have read `RKVLINE1`, the first eight
/// bytes of the line's greeting.
pub(crate) async fn serve(
    answering: &PeerService,
    mut wire: impl AsyncRead + AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut ids = [0; 3];
    for id in &mut ids {
        *id = tokio::time::timeout(answering.read_timeout.unwrap_or(SILENCE), wire.read_u64()).await??;
    }
    let [cluster, to, from] = ids;
    let ended = answer_all(answering, Parties { cluster, to, from }, wire).await;
    // Report the hang-up only if the connection was meant for this member. Otherwise its closing is no sign that the
    // caller has exited.
    if let Ok((node, _)) = answering.check(cluster, to) {
        node.hung_up(from).await;
    }
    ended
}

async fn answer_all(
    answering: &PeerService,
    parties: Parties,
    mut wire: impl AsyncRead + AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    loop {
        let next = tokio::time::timeout(SILENCE, read(&mut wire, &mut buffer, answering.read_timeout)).await;
        let Ok(Some((kind, payload))) = next.unwrap_or(Ok(None)) else { return Ok(()) };
        let kind = Kind::try_from(i32::from(kind)).map_err(io::Error::other)?;
        match answering.answer(parties, kind, payload).await {
            Ok(Ok(answer)) => write(&mut wire, GOOD, &answer).await?,
            Ok(Err(rejection)) => write(&mut wire, REFUSED, rejection.as_bytes()).await?,
            Err(status) => return write(&mut wire, CLOSED, status.message().as_bytes()).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_come_whole_however_they_are_cut() {
        let (mut left, mut right) = tokio::io::duplex(7);
        let sent = async {
            write(&mut left, 1, b"first").await?;
            write(&mut left, 2, b"").await?;
            write(&mut left, 3, &[b'x'; 1000]).await?;
            drop(left);
            Ok::<_, io::Error>(())
        };
        let got = async {
            let mut buffer = BytesMut::new();
            let mut frames = Vec::new();
            while let Some((mark, payload)) = read(&mut right, &mut buffer, None).await? {
                frames.push((mark, payload.len()));
            }
            Ok::<_, io::Error>(frames)
        };
        let (sent, got) = tokio::join!(sent, got);
        sent.expect("sent");
        assert_eq!(got.expect("read"), [(1, 5), (2, 0), (3, 1000)]);
    }

    #[tokio::test]
    async fn a_line_that_the_other_side_closed_is_not_used() {
        let (near, far) = tokio::io::duplex(64);
        let mut line = Line { wire: Box::new(near), read: BytesMut::new(), used: Instant::now() };
        assert!(line.is_open());
        drop(far);
        assert!(!line.is_open());
    }

    #[tokio::test]
    async fn a_line_whose_response_came_late_serves_the_next_call() {
        let (near, mut far) = tokio::io::duplex(64);
        // No line can be opened to this URL.
        let url = "unix:///nonexistent";
        let lines = Lines::new(kv_client::Config::new([url]));
        lines.keep(url, 2, Line { wire: Box::new(near), read: BytesMut::new(), used: Instant::now() });
        let call = || lines.round_trip(url, Parties { cluster: 1, to: 2, from: 3 }, Kind::Append, b"");
        let half_answered = async {
            tokio::task::yield_now().await;
            far.write_all(&[0, 0, 0, 4, GOOD, b'l', b'a']).await.expect("room");
        };
        assert!(
            tokio::join!(tokio::time::timeout(Duration::from_millis(20), call()), half_answered).0.is_err()
        );
        far.write_all(b"te").await.expect("room");
        tokio::task::yield_now().await;
        let answered = async {
            tokio::task::yield_now().await;
            write(&mut far, GOOD, b"next").await.expect("room");
        };
        assert_eq!(tokio::join!(call(), answered).0.expect("the line is reused"), Ok("next".into()));
    }

    #[tokio::test]
    async fn the_read_timeout_counts_within_a_frame_only() {
        let (mut left, mut right) = tokio::io::duplex(64);
        let mut buffer = BytesMut::new();
        let timeout = Duration::from_millis(10);
        assert!(
            tokio::time::timeout(timeout * 5, read(&mut right, &mut buffer, Some(timeout))).await.is_err()
        );
        left.write_all(&[0, 0, 0, 9, 1, b'x']).await.expect("room");
        let error = read(&mut right, &mut buffer, Some(timeout)).await.expect_err("it stalls");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_frame_that_breaks_off_is_an_error() {
        let (mut left, mut right) = tokio::io::duplex(64);
        left.write_all(&[0, 0, 0, 9, 1, b'x']).await.expect("room");
        drop(left);
        let error = read(&mut right, &mut BytesMut::new(), None).await.expect_err("it breaks off");
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
