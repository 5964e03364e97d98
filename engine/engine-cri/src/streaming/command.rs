//! Carries an exec or attach session between its client and the container's shim.
//!
//! The two directions never wait for each other. The shim kills an exec session whose stream is dropped, so a client
//! that vanishes leaves no process.

use std::io;

use engine_http::Exchange;
use engine_runtime::spec::{ExecSpec, Process, Stdin};
use engine_runtime::{Chunk, Container as Program, OutputStream, SessionStream, Streams};
use engine_spdy::command::{self, Event, Input, Options, Output};
use tokio::sync::Notify;

use crate::{Cri, Result, failure, invalid};

pub(super) fn check(command: &[String]) -> Result<()> {
    if command.is_empty() { Err(invalid("the command is empty")) } else { Ok(()) }
}

/// Starts a command with the identity and environment of the container's program. Returns the session's id.
pub(super) async fn start(
    program: &Program,
    args: Vec<String>,
    streams: Streams,
    tty: bool,
) -> Result<(String, SessionStream)> {
    let mut process = Process { args, tty, console_size: None, ..program.spec().process.clone() };
    if tty {
        // Insert the default first, so that the container's own `TERM` overrides it.
        process.env.insert(0, "TERM=xterm".into());
    }
    let id = engine_host::random::id();
    let spec = ExecSpec { id: id.clone(), process, stdin: streams.stdin };
    let (_, stream) = program.exec(spec, streams).await.map_err(failure)?;
    Ok((id, stream.ok_or_else(|| invalid("no stream was requested"))?))
}

/// Runs a command, or attaches to the container's program if no command is given.
pub(super) async fn serve(
    cri: &Cri,
    exchange: &mut Exchange,
    container: &str,
    args: Option<Vec<String>>,
    options: Options,
) -> io::Result<()> {
    let program = match cri.container(container).and_then(|container| container.running()) {
        Ok(program) => program,
        Err(status) => return super::not_found(exchange, &status.message).await,
    };
    let Some((mut input, output)) = command::accept(exchange, options).await? else { return Ok(()) };
    let streams = Streams { stdin: options.stdin, stdout: options.stdout, stderr: options.stderr };
    let started = match args {
        Some(args) => {
            start(&program, args, streams, options.tty).await.map(|(id, stream)| (Some(id), stream))
        }
        None => program.attach(streams).await.map(|stream| (None, stream)).map_err(failure),
    };
    match started {
        Ok((exec, stream)) => relay(&program, exec.as_deref(), stream, &mut input, &output).await,
        Err(status) => tokio::select! {
            done = output.finish(Err(status.message)) => done,
            left = discard(&mut input) => left,
        },
    }
}

async fn relay(
    program: &Program,
    exec: Option<&str>,
    stream: SessionStream,
    input: &mut Input,
    output: &Output,
) -> io::Result<()> {
    let SessionStream { output: from_program, input: mut to_program } = stream;
    // If the end of stdin is not passed on to the program, the client is detached instead.
    let passes_end = exec.is_some() || (program.spec().stdin == Stdin::Once && !program.spec().process.tty);
    let detached = Notify::new();
    let inward = async {
        // Ignore errors in writing to the program. It may exit at any time, and `outward` reports the exit.
        loop {
            match input.next().await? {
                Event::Stdin(bytes) => drop(to_program.write(&bytes).await),
                Event::StdinEnd if passes_end => drop(to_program.finish().await),
                Event::StdinEnd => break,
                Event::Resize { rows, columns } => drop(program.resize(exec, rows, columns).await),
            }
        }
        detached.notify_one();
        drop(to_program);
        discard(input).await
    };
    let outward = async {
        let outcome = tokio::select! {
            biased;
            () = detached.notified() => Ok(0),
            outcome = copy_output(from_program, output) => outcome,
        };
        // The exit code of a container is in its status; kubectl attach does not expect it.
        let outcome = outcome.map(|code| if exec.is_some() { code } else { 0 });
        output
            .finish(
                outcome.map_err(|error| format!("lost the stream of container {}: {error}", program.id())),
            )
            .await
    };
    tokio::select! {
        left = inward => left,
        done = outward => done,
        () = output.broken() => Ok(()),
    }
}

/// Copies a program's output to the client, and returns the exit code.
async fn copy_output(mut from_program: OutputStream, output: &Output) -> io::Result<i32> {
    loop {
        match from_program.next().await? {
            Chunk::Stdout(bytes) => output.stdout(&bytes).await?,
            Chunk::Stderr(bytes) => output.stderr(&bytes).await?,
            Chunk::Exit(exit) => return Ok(exit.code),
        }
    }
}

/// Discards input until the client disconnects.
async fn discard(input: &mut Input) -> io::Result<()> {
    loop {
        input.next().await?;
    }
}
