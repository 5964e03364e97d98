//! A client for Go's net/rpc protocol, connected to a plugin process.
//!
//! The plugin prints a loopback address. After an HTTP `CONNECT`, each request and response is a header and a body in gob.
//! Calls may overlap, and the plugin exits unless it receives a heartbeat every ten seconds.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use machine_cloud::Call;
use machine_core::driver::DriverError;

use super::gob::{Decoder, Encoder, Value};
use crate::lookup::Program;
use crate::process::{POLL_INTERVAL, Process};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// The reply to a call, or the text of the driver's error.
pub(super) type Reply = Result<Value, String>;

pub(super) struct Connection<'a> {
    pub(super) process: Process,
    pub(super) context: Call<'a>,
    stream: TcpStream,
    encoder: Encoder,
    responses: Receiver<io::Result<(u64, Reply)>>,
    /// The calls that are awaited, by sequence number.
    pending: BTreeMap<u64, Option<Reply>>,
    service: &'static str,
    sequence: u64,
    last_heartbeat: Instant,
}

impl<'a> Connection<'a> {
    pub(super) fn open(program: Program, context: &Call<'a>) -> Result<Self, DriverError> {
        let variables = [("MACHINE_PLUGIN_TOKEN", "42"), ("MACHINE_PLUGIN_DRIVER_NAME", program.own_name())];
        let mut process = Process::start(program, &variables, String::new())?;
        let limit = context.timing.request;
        let line = process.read_line(context.cancel, "startup", Instant::now(), limit)?;
        let address = line.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback());
        let address = address
            .ok_or_else(|| process.error(&format!("printed `{line:.80}` instead of a loopback address")))?;
        let (stream, reader) = connect(address, limit)
            .map_err(|error| process.error(&format!("does not serve {address}")).source(error))?;
        let (sender, responses) = sync_channel(64);
        // Ends when the connection is dropped.
        std::thread::spawn(move || read_responses(Decoder::new(reader), &sender));
        let mut connection = Self {
            process,
            context: *context,
            stream,
            encoder: Encoder::default(),
            responses,
            pending: BTreeMap::new(),
            service: "RPCServerDriver",
            sequence: 0,
            last_heartbeat: Instant::now(),
        };
        connection.check_version()?;
        Ok(connection)
    }

    fn check_version(&mut self) -> Result<(), DriverError> {
        let version = self.try_call("GetVersion", &Value::empty())?.or_else(|_| {
            // The name before docker-machine 0.5.1.
            self.service = "RpcServerDriver";
            self.get("GetVersion")
        })?;
        match version.number() {
            1 => Ok(()),
            other => {
                Err(self.process.error(&format!("speaks version {other} of the plugin protocol, not 1")))
            }
        }
    }

    pub(super) fn get(&mut self, method: &str) -> Result<Value, DriverError> {
        self.call(method, &Value::empty())
    }

    pub(super) fn call(&mut self, method: &str, argument: &Value) -> Result<Value, DriverError> {
        self.try_call(method, argument)?.map_err(|text| self.rejection(method, &text))
    }

    pub(super) fn try_call(&mut self, method: &str, argument: &Value) -> Result<Reply, DriverError> {
        let sequence = self.begin(method, argument);
        let start = Instant::now();
        let limit = self.context.timing.call;
        while start.elapsed() < limit {
            self.context.cancel.check()?;
            self.receive(method)?;
            if let Some(reply) = self.take(sequence) {
                return Ok(reply);
            }
        }
        Err(self.process.timed_out(method, limit))
    }

    /// Converts a plugin's error text into a `DriverError`. The first line becomes the message. The next few lines,
    /// which hold a stack trace after a panic, become the evidence.
    pub(super) fn rejection(&self, method: &str, text: &str) -> DriverError {
        let mut lines = text.lines();
        DriverError::failed(format!(
            "{}: {method}: {}",
            self.process.program.name,
            lines.next().unwrap_or_default()
        ))
        .evidence(lines.take(8).map(str::to_owned).collect())
    }

    /// Sends a request without waiting for the reply, and returns its sequence number.
    pub(super) fn begin(&mut self, method: &str, argument: &Value) -> u64 {
        self.send(method, argument);
        self.pending.insert(self.sequence, None);
        self.sequence
    }

    pub(super) fn take(&mut self, sequence: u64) -> Option<Reply> {
        let reply = self.pending.get_mut(&sequence)?.take()?;
        self.pending.remove(&sequence);
        Some(reply)
    }

    /// Waits briefly for a response, keeps the plugin alive and shows its log.
    pub(super) fn receive(&mut self, during: &str) -> Result<(), DriverError> {
        if self.last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL {
            self.last_heartbeat = Instant::now();
            self.send("Heartbeat", &Value::empty());
        }
        let response = self.responses.recv_timeout(POLL_INTERVAL);
        self.process.stdout.try_iter().take(1024).for_each(|line| self.context.step(line));
        match response {
            Ok(Ok((sequence, reply))) => {
                self.pending.entry(sequence).and_modify(|slot| *slot = Some(reply));
                Ok(())
            }
            Err(RecvTimeoutError::Timeout) => Ok(()),
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Err(self.process.error(&format!("sent an invalid response to {during}")).source(error))
            }
            _ => Err(self.process.exited(during)),
        }
    }

    fn send(&mut self, method: &str, argument: &Value) {
        self.sequence += 1;
        let method = Value::String(format!("{}.{method}", self.service));
        let header =
            Value::structure("Request", [("ServiceMethod", method), ("Seq", Value::Uint(self.sequence))]);
        // The reader reports a broken connection.
        let _ =
            self.stream.write_all(&[self.encoder.encode(&header), self.encoder.encode(argument)].concat());
    }
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        // Ask the plugin to exit. It must not linger, because its port has no authentication, and killing a wrapper
        // script would leave the plugin running.
        self.send("Close", &Value::empty());
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

fn connect(address: SocketAddr, limit: Duration) -> io::Result<(TcpStream, BufReader<TcpStream>)> {
    let mut stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(limit))?;
    stream.set_read_timeout(Some(limit))?;
    stream.write_all(b"CONNECT /_goRPC_ HTTP/1.0\n\n")?;
    let mut reader = BufReader::new(stream.try_clone()?);
    let head = reader.by_ref().take(1024).lines().take(2).collect::<io::Result<String>>()?;
    if !head.ends_with("200 Connected to Go RPC") {
        return Err(io::Error::other(format!("it answered `{head}`")));
    }
    stream.set_read_timeout(None)?;
    Ok((stream, reader))
}

fn read_responses(mut decoder: Decoder<impl Read>, sender: &SyncSender<io::Result<(u64, Reply)>>) {
    loop {
        let response = decoder.read().and_then(|header| {
            let body = decoder.read()?;
            let error = header.get("Error").text();
            let reply = if error.is_empty() { Ok(body) } else { Err(error.to_owned()) };
            Ok((header.get("Seq").number().cast_unsigned(), reply))
        });
        let is_last = response.is_err();
        if sender.send(response).is_err() || is_last {
            return;
        }
    }
}
