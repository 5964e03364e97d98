//! The API handlers for attach and exec, which connect the client to a container's standard streams.
//!
//! Without a terminal, output is framed: stream number, three zeros, length, bytes. Input is raw. A refused
//! attach is answered with a line of text.

use std::sync::Arc;
use std::time::Duration;

use engine_api::container::{ExecConfig, ExecStart};
use engine_api::query::Query;
use engine_daemon::{Attached, Container, Daemon, ExecSession};
use engine_http::{BoxRead, HeadRead, hung_up};
use engine_runtime::{Chunk, Exit, SessionStream, Streams};
use http::StatusCode;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::call::{ApiError, ApiResult, Call};
use super::detach::DetachKeys;

const RAW: &str = "application/vnd.docker.raw-stream";
const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";
/// How long to wait for the container's exit to be recorded before ending a terminal's stream.
const EXIT_RECORD: Duration = Duration::from_secs(2);
/// How long a client may keep sending input after its stream has ended.
const LATE_INPUT: Duration = Duration::from_secs(60);
/// How long a client may be silent before it is assumed to have finished sending. This applies after the output has
/// ended, while the remaining input is being drained.
const SILENCE: Duration = Duration::from_millis(500);

/// The options for relaying between a client and a program.
pub(super) struct StreamOptions {
    /// Whether the program has a terminal, whose output is sent without frames.
    pub(super) tty: bool,
    stdin: bool,
    /// Whether the client requested no output and only waits for the end.
    silent: bool,
    keys: Option<DetachKeys>,
}

/// A hijacked connection.
pub(super) struct Raw {
    pub(super) reader: BoxRead,
    pub(super) writer: engine_http::BoxWrite,
    pub(super) head: HeadRead,
}

impl Raw {
    /// Ends the output and drains the input. Closing a socket with unread input would reset it, and the client would
    /// lose the exit code.
    async fn close(mut self, has_input: bool) {
        if self.writer.shutdown().await.is_err() || !has_input {
            return;
        }
        let mut discarded = vec![0; 32 * 1024];
        let drain =
            async { while let Ok(Ok(1..)) = timeout(SILENCE, self.reader.read(&mut discarded)).await {} };
        // The connection is closed whether or not this times out.
        let _ = timeout(LATE_INPUT, drain).await;
    }
}

async fn hijack(call: &mut Call<'_>, upgraded: &str) -> std::io::Result<Raw> {
    let (reader, writer, head) = call.ex.hijack(RAW, upgraded).await?.into_parts();
    Ok(Raw { reader, writer, head })
}

/// The reason why relaying ended.
enum End {
    Exited(Exit),
    Detached,
    /// The client is gone.
    Disconnected,
}

pub(super) async fn attach(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    match attach_plain(d, call, id).await {
        // dockerd reports these errors after hijacking the connection, so they are plain text.
        Err(ApiError::Status(status, message)) if !call.ex.answered() => {
            // Close the connection after the reply, because Docker's client shows the message only then.
            call.ex.last = true;
            Ok(call.ex.reply(status, RAW, format!("{message}\r\n").as_bytes()).await?)
        }
        done => done,
    }
}

async fn attach_plain(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    // Consume the request body, so that it does not reach the program as input.
    call.ex.body(1 << 20).await?;
    let query = &call.query;
    let requested =
        Streams { stdin: query.flag("stdin"), stdout: query.flag("stdout"), stderr: query.flag("stderr") };
    let attaching = Attaching::prepare(d, &call.query, id, requested).await?;
    let upgraded = if !attaching.options.tty && call.at_least(42) { MULTIPLEXED } else { RAW };
    let raw = hijack(call, upgraded).await?;
    attaching.relay(d, raw).await
}

/// An attach request that has passed validation.
pub(super) struct Attaching {
    container: Arc<Container>,
    streams: Streams,
    pub(super) options: StreamOptions,
    live: bool,
    logs: bool,
    attached: Option<Attached>,
}

impl Attaching {
    pub(super) async fn prepare(
        d: &Arc<Daemon>,
        query: &Query,
        id: &str,
        requested: Streams,
    ) -> Result<Attaching, ApiError> {
        let keys = DetachKeys::parse(query.text("detachKeys")).map_err(ApiError::bad)?;
        let container = d.container(id)?;
        let (tty, open_stdin) = {
            let record = container.view();
            if record.state.is_paused() {
                let message = format!("container {id} is paused, unpause the container before attach");
                return Err(ApiError::conflict(message));
            }
            if record.state.is_restarting() {
                let message = format!("container {id} is restarting, wait until the container is running");
                return Err(ApiError::conflict(message));
            }
            (record.config.tty, record.config.open_stdin)
        };
        let streams = Streams { stdin: requested.stdin && open_stdin, ..requested };
        let live = query.flag("stream");
        let logs = query.flag("logs");
        let options = StreamOptions { tty, stdin: streams.stdin, silent: false, keys: tty.then_some(keys) };
        let attached = if live { Some(container.attach(streams).await?) } else { None };
        Ok(Attaching { container, streams, options, live, logs, attached })
    }

    /// Relays between the client's connection and the program until either ends.
    pub(super) async fn relay(self, d: &Arc<Daemon>, mut raw: Raw) -> ApiResult {
        let Attaching { container, streams, options, live, logs, attached } = self;
        if logs {
            raw.head.wait().await;
            if !live {
                container.first_output().await;
            }
            super::logs::replay(&container, &mut raw.writer, streams, options.tty).await?;
        }
        d.emit_container(&container, "attach");
        let Some(attached) = attached else { return Ok(raw.writer.shutdown().await?) };
        let session = match attached {
            Attached::Now(session) => session,
            Attached::Later(coming) => match wait_for_program(coming, &mut raw, options.stdin).await {
                Some((session, early)) => {
                    return pump_with(d, &container, session, raw, options, early).await;
                }
                None => return Ok(raw.writer.shutdown().await?),
            },
        };
        pump_with(d, &container, session, raw, options, Vec::new()).await
    }
}

/// Waits for the program to start, and buffers a limited amount of the client's input in the meantime. Returns the
/// program's stream and the buffered input. Returns `None` if no stream will arrive, or if a client without input
/// disconnects first.
async fn wait_for_program(
    mut coming: tokio::sync::oneshot::Receiver<SessionStream>,
    raw: &mut Raw,
    has_input: bool,
) -> Option<(SessionStream, Vec<u8>)> {
    const EARLY: usize = 64 * 1024;
    let mut early = Vec::new();
    let mut open = true;
    let mut buffer = vec![0; 4096];
    loop {
        tokio::select! {
            session = &mut coming => return session.ok().map(|s| (s, early)),
            // The input and its EOF are kept for the program even if the client is gone.
            () = hung_up(&mut raw.writer), if !open && !has_input => return None,
            read = raw.reader.read(&mut buffer), if open && early.len() < EARLY => match read {
                // EOF on the input does not mean that the client has left. The EOF is read again once the program has
                // started.
                Ok(0) | Err(_) => open = false,
                Ok(n) => early.extend_from_slice(&buffer[..n]),
            },
        }
    }
}

async fn pump_with(
    d: &Arc<Daemon>,
    container: &Arc<Container>,
    mut session: SessionStream,
    raw: Raw,
    options: StreamOptions,
    early: Vec<u8>,
) -> ApiResult {
    if !early.is_empty() && options.stdin {
        session.input.write(&early).await?;
    }
    // Wait until the exit is recorded. If the stream ends while the container is still reported as running, a client at
    // a terminal assumes that it has detached.
    let interactive = options.tty && options.stdin;
    let recorded = async {
        if interactive {
            container.wait_at_most(EXIT_RECORD, |state| !state.is_running() || state.is_restarting()).await;
        }
    };
    if let End::Detached = pump(session, raw, options, |_| recorded).await {
        d.emit_container(container, "detach");
    }
    Ok(())
}

/// Relays bytes in both directions until the program exits or the client detaches or disconnects. `exited` is called
/// and awaited before the client sees the end of the stream.
async fn pump<F: Future<Output = ()>>(
    session: SessionStream,
    raw: Raw,
    options: StreamOptions,
    exited: impl FnOnce(&Exit) -> F,
) -> End {
    let SessionStream { mut output, mut input } = session;
    let Raw { mut reader, mut writer, mut head } = raw;
    let tty = options.tty;
    let silent = options.silent;
    let (end_input, mut has_input_ended) = tokio::sync::watch::channel(false);
    let outward = async {
        loop {
            // All that the client sent goes to the program first.
            let gone = async {
                drop(has_input_ended.wait_for(|has_ended| *has_ended).await);
                hung_up(&mut writer).await;
            };
            let chunk = tokio::select! {
                biased;
                chunk = output.next() => chunk,
                () = gone => return End::Disconnected,
            };
            let Ok(chunk) = chunk else { return End::Disconnected };
            if !matches!(chunk, Chunk::Exit(_)) {
                head.wait().await;
            }
            let sent = match chunk {
                Chunk::Stdout(_) | Chunk::Stderr(_) if silent => Ok(()),
                Chunk::Stdout(bytes) => send(&mut writer, 1, &bytes, tty).await,
                Chunk::Stderr(bytes) => send(&mut writer, 2, &bytes, tty).await,
                Chunk::Exit(exit) => return End::Exited(exit),
            };
            if sent.is_err() {
                return End::Disconnected;
            }
        }
    };
    let inward = async {
        let mut keys = options.keys;
        let mut buffer = vec![0; 32 * 1024];
        loop {
            let n = match reader.read(&mut buffer).await {
                Ok(0) | Err(_) => break,
                Ok(n) => n,
            };
            if !options.stdin {
                continue;
            }
            let (bytes, detach) = match &mut keys {
                Some(keys) => keys.filter(&buffer[..n]),
                None => (buffer[..n].to_vec(), false),
            };
            if !bytes.is_empty() && input.write(&bytes).await.is_err() {
                break;
            }
            if detach {
                return End::Detached;
            }
        }
        if options.stdin {
            // This can fail if the program has exited, in which case it needs no EOF.
            let _ = input.finish().await;
        }
        end_input.send_replace(true);
        // The client may only have closed its half: output goes on.
        std::future::pending::<End>().await
    };
    let end = tokio::select! {
        end = outward => end,
        end = inward => end,
    };
    if let End::Exited(exit) = &end {
        exited(exit).await;
    }
    drop((output, input));
    Raw { reader, writer, head }.close(options.stdin && matches!(end, End::Exited(_))).await;
    end
}

pub(super) async fn send(
    writer: &mut engine_http::BoxWrite,
    stream: u8,
    bytes: &[u8],
    tty: bool,
) -> std::io::Result<()> {
    if !tty {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes();
        let head = [stream, 0, 0, 0, length[0], length[1], length[2], length[3]];
        let mut framed = Vec::with_capacity(8 + bytes.len());
        framed.extend_from_slice(&head);
        framed.extend_from_slice(bytes);
        writer.write_all(&framed).await?;
    } else {
        writer.write_all(bytes).await?;
    }
    writer.flush().await
}

pub(super) async fn exec_create(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let config: ExecConfig = call.json().await?;
    if config.cmd.is_empty() {
        return Err(ApiError::bad("No exec command specified"));
    }
    let container = d.container(id)?;
    let session = d.create_exec(&container, id, config)?;
    call.reply_json(StatusCode::CREATED, &json!({ "Id": session.id() })).await
}

pub(super) async fn exec_start(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let start: ExecStart = call.json().await?;
    let console_size = if call.at_least(42) { start.console_size } else { None };
    if console_size.is_some() && !start.tty {
        return Err(ApiError::bad("console size is only supported when TTY is enabled"));
    }
    let session = d.find_exec(id)?;
    let container = d.check_exec_start(&session)?;
    if let Some(size) = console_size {
        session.set_console_size(size);
    }
    if start.detach {
        d.start_detached_exec(container, session).await?;
        return call.empty(StatusCode::OK).await;
    }
    let config = session.config();
    let streams =
        Streams { stdin: config.attach_stdin, stdout: config.attach_stdout, stderr: config.attach_stderr };
    // The exit is also reported through the streams, so the output is read even if the client wants none.
    let silent = !streams.stdout && !streams.stderr;
    let wanted = if silent { Streams { stdin: streams.stdin, ..Streams::OUTPUT } } else { streams };
    let keys = DetachKeys::parse(&config.detach_keys).map_err(ApiError::bad)?;
    // The framing follows `Tty` in the start request, even if the session was created with another value. Docker's
    // Python SDK relies on this.
    let options =
        StreamOptions { tty: start.tty, stdin: streams.stdin, silent, keys: config.tty.then_some(keys) };
    let upgraded = if !start.tty && call.at_least(42) { MULTIPLEXED } else { RAW };
    // Compose starts an exec twice and reads the first connection, so that one must win.
    let claimed = session.claim();
    let mut raw = hijack(call, upgraded).await.inspect_err(|_| {
        if claimed.is_ok() {
            d.note_exec_end(&container, &session, 126);
        }
    })?;
    let started = async {
        claimed?;
        d.start_claimed_exec(&container, &session, wanted).await
    };
    let stream = match started.await {
        Ok(stream) => stream,
        Err(error) => {
            // After the hijack, Docker writes errors to the stream as if they were the program's output.
            let text = format!("{}\r\n", error.message);
            raw.head.wait().await;
            send(&mut raw.writer, 1, text.as_bytes(), start.tty).await?;
            raw.close(streams.stdin).await;
            return Ok(());
        }
    };
    // The exit code must be known when the client sees the end of the stream: it is noted first.
    let exited = |exit: &Exit| {
        d.note_exec_end(&container, &session, exit.code);
        std::future::ready(())
    };
    if !matches!(pump(stream, raw, options, exited).await, End::Exited(_)) {
        d.follow_exec(container, session);
    }
    Ok(())
}

pub(super) async fn exec_inspect(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let session = d.find_exec(id)?;
    call.ok_json(&exec_json(&session)).await
}

fn exec_json(session: &ExecSession) -> Value {
    let state = session.status();
    let config = session.config();
    let mut body = json!({
        "ID": session.id(),
        "Running": state.running,
        "ExitCode": state.exit_code,
        "ProcessConfig": {
            "tty": config.tty,
            "entrypoint": config.cmd.first(),
            "arguments": config.cmd.get(1..).unwrap_or_default(),
            "privileged": config.privileged,
        },
        "OpenStdin": config.attach_stdin,
        "OpenStderr": config.attach_stderr,
        "OpenStdout": config.attach_stdout,
        "CanRemove": false,
        "ContainerID": session.container_id(),
        "DetachKeys": "",
        "Pid": state.pid,
    });
    if !session.user().is_empty() {
        body["ProcessConfig"]["user"] = session.user().into();
    }
    body
}

fn size(call: &Call<'_>) -> Result<(u16, u16), ApiError> {
    let read = |side: &str, key: &str| {
        let text = call.query.text(key);
        let digits = text.strip_prefix('-').unwrap_or(text);
        let problem = match text.parse::<u16>() {
            Ok(number) => return Ok(number),
            Err(_) if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) => "invalid syntax",
            Err(_) => "value out of range",
        };
        Err(ApiError::bad(format!("invalid resize {side} {text:?}: {problem}")))
    };
    Ok((read("height", "h")?, read("width", "w")?))
}

pub(super) async fn resize(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let (rows, columns) = size(call)?;
    let container = d.container(id)?;
    container.resize(None, rows, columns).await?;
    let h = rows.to_string();
    let w = columns.to_string();
    d.emit_container_with(&container, "resize", &[("height", &h), ("width", &w)]);
    call.empty(StatusCode::OK).await
}

pub(super) async fn exec_resize(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let (rows, columns) = size(call)?;
    let session = d.find_exec(id)?;
    let container = d.container(session.container_id())?;
    container.resize(Some(id), rows, columns).await?;
    call.empty(StatusCode::OK).await
}
