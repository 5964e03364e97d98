//! One request and its reply.
//!
//! A handler reads the body (or takes ownership of it), then answers in one of three ways: with bytes of known length,
//! with a stream of flushed chunks, or by taking the connection over.

use std::io;
use std::time::{Duration, SystemTime};

use bytes::BytesMut;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::sync::oneshot;

use crate::body::{Body, Source};
use crate::head::{Framing, Head};
use crate::{BoxRead, BoxWrite, Drained};

/// The time after which a client that reads nothing counts as gone.
const WRITE_LIMIT: Duration = Duration::from_secs(300);
/// The maximum bytes that are read from a client while a reply is streaming.
const READ_AHEAD: usize = 64 * 1024;
/// How long to wait for a client to read the response headers of a hijacked connection before the raw stream begins.
const HEAD_LIMIT: Duration = Duration::from_millis(500);
/// How long to pause after sending the response headers of a hijack. This fixed pause is used if the transport cannot
/// detect whether the client has read the headers.
const HEAD_GRACE: Duration = Duration::from_millis(3);

/// The state of the connection after an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Unanswered,
    Answered,
    Close,
}

/// An HTTP request, with the methods to send its single response.
pub struct Exchange {
    pub head: Head,
    /// The headers that are sent with any reply of this exchange.
    pub headers: HeaderMap,
    /// Whether the connection closes after the reply, regardless of what the client requested.
    pub last: bool,
    pub(crate) body: Option<Body>,
    pub(crate) back: Option<oneshot::Receiver<(Source, bool)>>,
    pub(crate) writer: Option<BoxWrite>,
    pub(crate) outcome: Outcome,
    pub(crate) continue_due: bool,
    pub(crate) drained: Option<Drained>,
}

/// A hijacked connection, which carries raw bytes in both directions.
pub struct Hijacked {
    /// The reading end, which starts with any bytes that the client sent after its request.
    pub reader: BoxRead,
    pub writer: BoxWrite,
    drained: Option<Drained>,
}

impl Hijacked {
    /// Returns the reader, the writer, and the [`HeadRead`] to wait for before sending the first byte.
    pub fn into_parts(self) -> (BoxRead, BoxWrite, HeadRead) {
        (self.reader, self.writer, HeadRead { pending: Some(self.drained) })
    }
}

/// Waits until the client has read the response head of a hijack.
///
/// Docker's Python SDK reads the head through a buffer, but then reads the stream directly from the socket, so it loses
/// stream data that arrives together with the head. dockerd avoids this bug merely by being slower to send the data.
pub struct HeadRead {
    pending: Option<Option<Drained>>,
}

impl HeadRead {
    /// Resolves when the client has read the head, or after a timeout.
    pub async fn wait(&mut self) {
        let Some(first) = self.pending.take() else { return };
        let Some(drained) = first else { return tokio::time::sleep(HEAD_GRACE).await };
        let end = tokio::time::Instant::now() + HEAD_LIMIT;
        let mut tries = 0;
        while !drained() && tokio::time::Instant::now() < end {
            tries += 1;
            match tries {
                ..20 => tokio::task::yield_now().await,
                _ => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    }
}

impl Exchange {
    /// Reads the whole body, which may have at most `limit` bytes.
    pub async fn body(&mut self, limit: usize) -> io::Result<Vec<u8>> {
        self.send_continue().await?;
        match self.body.as_mut() {
            Some(body) => body.read_all(limit).await,
            None => Ok(Vec::new()),
        }
    }

    /// Takes the request body, so that another task can read it while this task responds.
    pub async fn take_body(&mut self) -> io::Result<Option<Body>> {
        self.send_continue().await?;
        Ok(self.body.take())
    }

    /// Returns the declared length of the body, if there is one.
    pub fn body_length(&self) -> Option<u64> {
        match self.head.framing() {
            Ok(Framing::Sized(length)) => Some(length),
            _ => None,
        }
    }

    /// True once the reply has begun.
    pub fn answered(&self) -> bool {
        self.outcome != Outcome::Unanswered
    }

    /// Responds with `bytes` as the body. For a HEAD request, only the headers are sent.
    pub async fn reply(&mut self, status: StatusCode, content_type: &str, bytes: &[u8]) -> io::Result<()> {
        let mut head = self.status_line(status);
        let bodiless = status == StatusCode::NO_CONTENT || status == StatusCode::NOT_MODIFIED;
        if !content_type.is_empty() && !bodiless {
            push_field(&mut head, "Content-Type", content_type.as_bytes());
        }
        if !bodiless {
            push_field(&mut head, "Content-Length", bytes.len().to_string().as_bytes());
        }
        let close = self.last || !self.head.keeps_alive();
        self.finish_head(&mut head, close);
        if self.head.method != Method::HEAD && !bodiless {
            head.extend_from_slice(bytes);
        }
        self.outcome = if close { Outcome::Close } else { Outcome::Answered };
        write(self.writer_mut(), &head).await
    }

    /// Begins a reply whose length is not known; its headers are sent at once.
    pub async fn stream(&mut self, status: StatusCode, content_type: &str) -> io::Result<StreamReply<'_>> {
        let chunked = self.head.http11;
        let mut head = self.status_line(status);
        if !content_type.is_empty() {
            push_field(&mut head, "Content-Type", content_type.as_bytes());
        }
        if chunked {
            push_field(&mut head, "Transfer-Encoding", b"chunked");
        }
        let close = !self.head.keeps_alive();
        self.finish_head(&mut head, close);
        // The connection cannot be reused until the last chunk has been sent.
        self.outcome = Outcome::Close;
        write(self.writer_mut(), &head).await?;
        Ok(StreamReply { chunked, close, ex: self })
    }

    /// Hijacks the connection. Responds with `101 UPGRADED` if the client requested an upgrade, and with `200 OK`
    /// otherwise.
    pub async fn hijack(&mut self, plain_type: &str, upgraded_type: &str) -> io::Result<Hijacked> {
        let upgrade = self.head.wants_upgrade();
        let mut head = BytesMut::new();
        if upgrade {
            head.extend_from_slice(b"HTTP/1.1 101 UPGRADED\r\n");
            push_field(&mut head, "Content-Type", upgraded_type.as_bytes());
            push_field(&mut head, "Connection", b"Upgrade");
            push_field(&mut head, "Upgrade", b"tcp");
        } else {
            head.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
            push_field(&mut head, "Content-Type", plain_type.as_bytes());
        }
        for (name, value) in &self.headers {
            push_field(&mut head, &title_case(name), value.as_bytes());
        }
        head.extend_from_slice(b"\r\n");
        self.hand_over(head).await
    }

    /// Takes over the connection for another protocol. `fields` are added to the response headers.
    pub async fn upgrade(&mut self, protocol: &str, fields: &[(&str, &str)]) -> io::Result<Hijacked> {
        let mut head = BytesMut::from("HTTP/1.1 101 Switching Protocols\r\n");
        push_field(&mut head, "Upgrade", protocol.as_bytes());
        push_field(&mut head, "Connection", b"Upgrade");
        for (name, value) in fields {
            push_field(&mut head, name, value.as_bytes());
        }
        head.extend_from_slice(b"\r\n");
        self.hand_over(head).await
    }

    async fn hand_over(&mut self, head: BytesMut) -> io::Result<Hijacked> {
        self.outcome = Outcome::Close;
        let source = self.body.take().map(Body::into_source).ok_or(io::ErrorKind::NotConnected)?;
        let mut writer = self.writer.take().ok_or(io::ErrorKind::NotConnected)?;
        write(&mut writer, &head).await?;
        Ok(Hijacked { reader: Box::new(Leftover { source }), writer, drained: self.drained.take() })
    }

    /// Resolves when the client closes its side. The client may send further data before that.
    pub async fn closed(&mut self) {
        self.take_body_back().await;
        let Some(body) = self.body.as_mut() else { return std::future::pending().await };
        let source = body.source_mut();
        while !source.eof && source.buf.len() < READ_AHEAD {
            if source.fill().await.is_err() {
                return;
            }
        }
        if !source.eof {
            std::future::pending::<()>().await;
        }
    }

    /// If a task has taken the request body, waits until that task drops the body. The connection's reading end is
    /// reclaimed only if the body was read completely.
    async fn take_body_back(&mut self) {
        let (None, Some(back)) = (&self.body, &mut self.back) else { return };
        let returned = back.await;
        let (home, back) = oneshot::channel();
        self.back = Some(back);
        match returned {
            Ok((source, true)) => self.body = Some(Body::new(source, Framing::Sized(0), home)),
            Ok(unfinished) => drop(home.send(unfinished)),
            Err(_) => {}
        }
    }

    async fn send_continue(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.continue_due) {
            write(self.writer_mut(), b"HTTP/1.1 100 Continue\r\n\r\n").await?;
        }
        Ok(())
    }

    fn writer_mut(&mut self) -> &mut BoxWrite {
        self.writer.as_mut().expect("a handler answers once, and not after a hijack")
    }

    fn status_line(&self, status: StatusCode) -> BytesMut {
        let mut head = BytesMut::with_capacity(512);
        let reason = status.canonical_reason().unwrap_or("Status");
        head.extend_from_slice(format!("HTTP/1.1 {} {reason}\r\n", status.as_u16()).as_bytes());
        head
    }

    fn finish_head(&self, head: &mut BytesMut, close: bool) {
        for (name, value) in &self.headers {
            push_field(head, &title_case(name), value.as_bytes());
        }
        push_field(head, "Date", httpdate::fmt_http_date(SystemTime::now()).as_bytes());
        if close {
            push_field(head, "Connection", b"close");
        }
        head.extend_from_slice(b"\r\n");
    }
}

/// A streamed reply. Dropping it without [`StreamReply::end`] closes the connection, so that the client knows that the
/// reply is incomplete.
pub struct StreamReply<'a> {
    ex: &'a mut Exchange,
    chunked: bool,
    close: bool,
}

impl StreamReply<'_> {
    /// Sends a piece and flushes it.
    pub async fn send(&mut self, piece: &[u8]) -> io::Result<()> {
        self.send_messages(piece, &[]).await
    }

    /// Sends and flushes a piece, starting a new chunk at each of the ascending `offsets`. Many Docker clients treat
    /// each chunk as one message.
    pub async fn send_messages(&mut self, piece: &[u8], offsets: &[usize]) -> io::Result<()> {
        if piece.is_empty() || self.ex.head.method == Method::HEAD {
            return Ok(());
        }
        let chunked = self.chunked;
        let writer = self.ex.writer_mut();
        if !chunked {
            return write(writer, piece).await;
        }
        let mut framed = BytesMut::with_capacity(piece.len() + 16 * (offsets.len() + 1));
        let mut start = 0;
        for end in offsets.iter().copied().chain([piece.len()]) {
            // An empty chunk would end the reply.
            if end > start {
                framed.extend_from_slice(format!("{:x}\r\n", end - start).as_bytes());
                framed.extend_from_slice(&piece[start..end]);
                framed.extend_from_slice(b"\r\n");
            }
            start = end;
        }
        write(writer, &framed).await
    }

    /// Resolves when the client has gone away.
    pub async fn closed(&mut self) {
        self.ex.closed().await;
    }

    /// Marks the reply as complete.
    pub async fn end(self) -> io::Result<()> {
        if self.chunked && self.ex.head.method != Method::HEAD {
            write(self.ex.writer_mut(), b"0\r\n\r\n").await?;
        }
        if self.chunked && !self.close {
            self.ex.outcome = Outcome::Answered;
        }
        Ok(())
    }
}

/// A reader that returns a connection's already buffered bytes and then reads from the stream.
struct Leftover {
    source: Source,
}

impl AsyncRead for Leftover {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> std::task::Poll<io::Result<()>> {
        let source = &mut self.source;
        if source.buf.is_empty() {
            return std::pin::Pin::new(&mut source.io).poll_read(cx, out);
        }
        let n = source.buf.len().min(out.remaining());
        out.put_slice(&source.buf.split_to(n));
        std::task::Poll::Ready(Ok(()))
    }
}

pub(crate) async fn write(writer: &mut BoxWrite, bytes: &[u8]) -> io::Result<()> {
    let sent = async {
        writer.write_all(bytes).await?;
        writer.flush().await
    };
    match tokio::time::timeout(WRITE_LIMIT, sent).await {
        Ok(result) => result,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

fn push_field(head: &mut BytesMut, name: &str, value: &[u8]) {
    head.extend_from_slice(name.as_bytes());
    head.extend_from_slice(b": ");
    head.extend_from_slice(value);
    head.extend_from_slice(b"\r\n");
}

/// Converts `api-version` to `Api-Version`, the form that Go writes and that people grep for.
fn title_case(name: &HeaderName) -> String {
    let mut up = true;
    let raise = |c: char| {
        let shown = if up { c.to_ascii_uppercase() } else { c };
        up = c == '-';
        shown
    };
    name.as_str().chars().map(raise).collect()
}

/// Sets headers from text. Characters that are invalid in a header become question marks.
impl Exchange {
    pub fn set_header(&mut self, name: &'static str, value: &str) {
        let clean: String =
            value.chars().map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect();
        let value = HeaderValue::from_str(&clean).expect("printable ASCII is a header value");
        self.headers.insert(HeaderName::from_static(name), value);
    }
}
