//! Forwards frames between connections, and exits after a while without any connection.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use replace_file::Durability;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::dhcp;
use crate::forwarding::{Egress, Forwarding, Port};
use crate::frame::MAX_FRAME;
use crate::lease::{Leases, Network};

/// The number of frames that are queued for a slow machine before further frames are dropped.
const QUEUE: usize = 1024;
/// The maximum number of connections, which exceeds the number of addresses in a network.
const MAX_PORTS: usize = 256;

/// A special value that a client sends in place of a frame's length, to signal that no machine will reconnect. The
/// switch then exits as soon as its last connection closes. A new connection cancels the signal.
pub const DISMISS: u32 = u32::MAX;

/// The settings of a switch.
#[derive(Clone, Debug)]
pub struct Options {
    /// The path of the listening socket. A stale socket there is replaced.
    pub socket: PathBuf,
    /// The file that stores the leases.
    pub leases: PathBuf,
    /// An optional file of reserved addresses, in the format of the leases. It is read again at every request.
    pub reserved: PathBuf,
    /// A marker file. While it exists, the switch leaves firmware's DHCP requests to a boot server.
    pub firmware: PathBuf,
    /// The network whose addresses the switch leases.
    pub network: Network,
    /// How long the switch keeps running without any machine.
    pub idle: Duration,
}

/// Why the switch cannot work.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// Another switch is serving this socket already, and can be used instead.
    #[error("another switch serves {}", .0.display())]
    Taken(PathBuf),
    /// The socket cannot be made.
    #[error("could not listen on {}", path.display())]
    Listen {
        /// The path of the socket.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// Accepting a connection failed.
    #[error("could not take a connection")]
    Accept(#[source] io::Error),
}

#[derive(Default)]
struct Shared {
    forwarding: Forwarding,
    leases: Leases,
    ports: BTreeMap<Port, Sender<Arc<[u8]>>>,
}

struct Switch {
    options: Options,
    shared: Mutex<Shared>,
    is_dismissed: AtomicBool,
}

/// Serves until no machine has been connected for [`Options::idle`], and then removes the socket.
pub async fn serve(options: Options) -> Result<(), ServeError> {
    let listener = listen(&options).await?;
    let leases = Leases::parse(&std::fs::read_to_string(&options.leases).unwrap_or_default());
    let shared = Mutex::new(Shared { leases, ..Shared::default() });
    let switch = Arc::new(Switch { options, shared, is_dismissed: AtomicBool::new(false) });
    let mut connections = JoinSet::new();
    let mut next = 0;
    while !(connections.is_empty() && switch.is_dismissed.load(Ordering::Relaxed)) {
        tokio::select! {
            accepted = listener.accept() => {
                let (stream, _) = accepted.map_err(ServeError::Accept)?;
                switch.is_dismissed.store(false, Ordering::Relaxed);
                if connections.len() < MAX_PORTS {
                    next += 1;
                    connections.spawn(connection(Arc::clone(&switch), Port(next), stream));
                }
            }
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
            () = tokio::time::sleep(switch.options.idle), if connections.is_empty() => break,
        }
    }
    // A later client finds no switch and starts another.
    let _ = std::fs::remove_file(&switch.options.socket);
    Ok(())
}

async fn listen(options: &Options) -> Result<UnixListener, ServeError> {
    let path = &options.socket;
    let failed = |source| ServeError::Listen { path: path.clone(), source };
    if UnixStream::connect(path).await.is_ok() {
        return Err(ServeError::Taken(path.clone()));
    }
    // Bind under a temporary name and then rename, so that the socket never appears without a listener.
    let beside = path.with_extension(format!("{}.new", std::process::id()));
    let _ = std::fs::remove_file(&beside);
    let listener = UnixListener::bind(&beside).map_err(failed)?;
    std::fs::set_permissions(&beside, std::fs::Permissions::from_mode(0o600)).map_err(failed)?;
    std::fs::rename(&beside, path).map_err(failed)?;
    Ok(listener)
}

async fn connection(switch: Arc<Switch>, port: Port, stream: UnixStream) {
    let (reader, writer) = stream.into_split();
    let (sender, receiver) = mpsc::channel(QUEUE);
    switch.with(|shared| shared.ports.insert(port, sender));
    tracing::debug!(port = port.0, "machine connected");
    // Either end closing ends the connection.
    let outcome = tokio::select! {
        outcome = receive(&switch, port, reader) => outcome,
        outcome = send(receiver, writer) => outcome,
    };
    switch.with(|shared| {
        shared.ports.remove(&port);
        shared.forwarding.gone(port);
    });
    tracing::debug!(port = port.0, ?outcome, "machine disconnected");
}

async fn receive(switch: &Switch, port: Port, reader: OwnedReadHalf) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(256 * 1024, reader);
    loop {
        let length = reader.read_u32().await?;
        if length == DISMISS {
            switch.is_dismissed.store(true, Ordering::Relaxed);
            return Ok(());
        }
        let length = length as usize;
        if length > MAX_FRAME {
            return Err(io::Error::other(format!("a frame of {length} bytes")));
        }
        let mut frame = vec![0; length];
        reader.read_exact(&mut frame).await?;
        switch.frame(port, frame.into());
    }
}

async fn send(mut frames: Receiver<Arc<[u8]>>, writer: OwnedWriteHalf) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(256 * 1024, writer);
    while let Some(frame) = frames.recv().await {
        write(&mut writer, &frame).await?;
        while let Ok(frame) = frames.try_recv() {
            write(&mut writer, &frame).await?;
        }
        // A machine that has stopped reading must not hold its connection's buffers for ever.
        timeout(Duration::from_secs(60), writer.flush()).await??;
    }
    Ok(())
}

async fn write(writer: &mut BufWriter<OwnedWriteHalf>, frame: &[u8]) -> io::Result<()> {
    let length = u32::try_from(frame.len()).expect("a frame is short");
    timeout(Duration::from_secs(60), async {
        writer.write_u32(length).await?;
        writer.write_all(frame).await
    })
    .await?
}

impl Switch {
    fn with<T>(&self, work: impl FnOnce(&mut Shared) -> T) -> T {
        // Ignore poisoning: after a panic elsewhere, the tables are still usable for forwarding.
        work(&mut self.shared.lock().unwrap_or_else(std::sync::PoisonError::into_inner))
    }

    fn frame(&self, port: Port, frame: Arc<[u8]>) {
        let changed = self.with(|shared| {
            if dhcp::is_request(&frame)
                && let Ok(text) = std::fs::read_to_string(&self.options.reserved)
            {
                shared.leases.reserve(&Leases::parse(&text));
            }
            let is_for_boot_server = dhcp::is_firmware(&frame) && self.options.firmware.exists();
            if !is_for_boot_server
                && let Some((answer, is_new)) = dhcp::answer(&frame, self.options.network, &mut shared.leases)
            {
                if let Some(sender) = shared.ports.get(&port) {
                    // If the queue is full, the answer is dropped and the client retries.
                    let _ = sender.try_send(answer.into());
                }
                return is_new.then(|| shared.leases.to_text());
            }
            match shared.forwarding.frame(port, &frame) {
                Egress::Drop => {}
                Egress::One(to) => {
                    if let Some(sender) = shared.ports.get(&to) {
                        let _ = sender.try_send(frame);
                    }
                }
                Egress::Flood => {
                    for (_, sender) in shared.ports.iter().filter(|(to, _)| **to != port) {
                        let _ = sender.try_send(Arc::clone(&frame));
                    }
                }
            }
            None
        });
        if let Some(text) = changed {
            self.keep(&text);
        }
    }

    fn keep(&self, text: &str) {
        let path = &self.options.leases;
        if let Err(error) = replace_file::replace(path, text, 0o666, Durability::Unsynced) {
            tracing::warn!(path = %path.display(), %error, "addresses are not kept");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::dhcp::tests::request_frame;
    use crate::frame::Mac;

    fn options(dir: &std::path::Path) -> Options {
        Options {
            socket: dir.join("switch.sock"),
            leases: dir.join("leases"),
            reserved: dir.join("reserved"),
            firmware: dir.join("pxe.address"),
            network: Network { base: Ipv4Addr::new(10, 88, 0, 0) },
            idle: Duration::from_millis(200),
        }
    }

    async fn connect(options: &Options) -> UnixStream {
        for _ in 0..200 {
            if let Ok(stream) = UnixStream::connect(&options.socket).await {
                return stream;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("the switch does not listen");
    }

    async fn send_frame(stream: &mut UnixStream, frame: &[u8]) {
        stream.write_u32(u32::try_from(frame.len()).expect("short")).await.expect("written");
        stream.write_all(frame).await.expect("written");
    }

    async fn hear(stream: &mut UnixStream) -> Vec<u8> {
        let length =
            timeout(Duration::from_secs(5), stream.read_u32()).await.expect("in time").expect("a length");
        let mut frame = vec![0; length as usize];
        stream.read_exact(&mut frame).await.expect("a frame");
        frame
    }

    fn frame(to: [u8; 6], from: u8, text: &[u8]) -> Vec<u8> {
        let mut frame = to.to_vec();
        frame.extend([2, 0, 0, 0, 0, from, 0x88, 0xb5]);
        frame.extend(text);
        frame
    }

    #[tokio::test]
    async fn a_dismissed_switch_ends_with_its_last_connection() {
        let dir = tempfile::tempdir().expect("a directory");
        let options = Options { idle: Duration::from_secs(600), ..options(dir.path()) };
        let server = tokio::spawn(serve(options.clone()));
        let mut machine = connect(&options).await;
        let mut command = connect(&options).await;
        command.write_u32(DISMISS).await.expect("written");
        assert!(command.read_u8().await.is_err(), "it is closed");
        send_frame(&mut machine, &request_frame(Mac([2, 0, 0, 0, 0, 2]), 1, &[])).await;
        hear(&mut machine).await;
        drop(machine);
        timeout(Duration::from_secs(5), server).await.expect("it ends").expect("no panic").expect("no error");
    }

    #[tokio::test]
    async fn machines_hear_each_other_get_addresses_and_the_last_one_turns_off_the_light() {
        let dir = tempfile::tempdir().expect("a directory");
        let options = options(dir.path());
        let server = tokio::spawn(serve(options.clone()));
        let mut a = connect(&options).await;
        let mut b = connect(&options).await;
        let mut c = connect(&options).await;
        assert!(matches!(serve(options.clone()).await, Err(ServeError::Taken(_))));
        let hello = frame([0xff; 6], 1, b"hello");
        // A connection becomes a port only once the switch has accepted it, which the DHCP answers confirm.
        send_frame(&mut b, &request_frame(Mac([2, 0, 0, 0, 0, 2]), 1, &[])).await;
        send_frame(&mut c, &request_frame(Mac([2, 0, 0, 0, 0, 3]), 1, &[])).await;
        assert_eq!(hear(&mut b).await[..6], [2, 0, 0, 0, 0, 2]);
        assert_eq!(hear(&mut c).await[..6], [2, 0, 0, 0, 0, 3]);
        send_frame(&mut a, &hello).await;
        assert_eq!((hear(&mut b).await, hear(&mut c).await), (hello.clone(), hello));
        let answer = frame([2, 0, 0, 0, 0, 1], 2, b"for a alone");
        send_frame(&mut b, &answer).await;
        assert_eq!(hear(&mut a).await, answer);
        let nothing = timeout(Duration::from_millis(100), c.read_u32()).await;
        assert!(nothing.is_err(), "c hears what is not for it");
        assert_eq!(std::fs::read_to_string(&options.leases).expect("leases").lines().count(), 2);
        drop((a, b, c));
        timeout(Duration::from_secs(5), server).await.expect("it ends").expect("no panic").expect("no error");
        assert!(!options.socket.exists());
    }
}
