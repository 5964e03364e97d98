//! Forwards ports that a container publishes on only one address of its machine, as in `-p 127.0.0.1:8080:80`. QEMU
//! cannot reach these ports, so connections go through the machine's ssh server.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use machine_control::failure;
use machine_ssh::{Session, SshError, Target};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use super::listener::Listener;

/// How long an idle ssh session stays open. A browser soon sends more requests, and a new login is slow on an emulated
/// machine.
const LINGER: Duration = Duration::from_secs(10);
/// The maximum number of connections in one session. It is well below the 256 that the machine's ssh server allows,
/// because the server notices closed connections later than we do.
const CONNECTIONS_PER_SESSION: usize = 128;

/// The ssh access to a machine, with as many sessions as its connections need.
pub(super) struct Login {
    target: Target,
    sessions: Mutex<Vec<(Weak<Session>, Arc<Semaphore>)>>,
}

impl Login {
    pub(super) fn new(target: Target) -> Self {
        Self { target, sessions: Mutex::default() }
    }

    /// Listens at `here` on the workstation, and forwards each connection through ssh to the address `to` on the
    /// machine.
    pub(super) fn listen(self: &Arc<Self>, here: SocketAddr, to: SocketAddr) -> io::Result<Listener> {
        let login = Arc::clone(self);
        Listener::tcp(here, move |stream| Arc::clone(&login).carry(stream, to))
    }

    async fn session(&self) -> Result<(Arc<Session>, OwnedSemaphorePermit), SshError> {
        let mut sessions = self.sessions.lock().await;
        sessions.retain(|(session, _)| session.upgrade().is_some_and(|session| !session.is_closed()));
        let with_room = sessions.iter().find_map(|(session, room)| {
            Some((session.upgrade()?, Arc::clone(room).try_acquire_owned().ok()?))
        });
        if let Some(found) = with_room {
            return Ok(found);
        }
        let session = Arc::new(Session::connect(&self.target).await?);
        let room = Arc::new(Semaphore::new(CONNECTIONS_PER_SESSION));
        sessions.push((Arc::downgrade(&session), Arc::clone(&room)));
        Ok((session, room.try_acquire_owned().expect("a new session has room")))
    }

    async fn carry(self: Arc<Self>, stream: TcpStream, to: SocketAddr) {
        let carried = async {
            let (session, _room) = self.session().await?;
            let carried = session.carry(stream, &to.ip().to_string(), to.port()).await;
            tokio::spawn(linger(session));
            carried
        };
        if let Err(error) = carried.await {
            // The caller sees its connection close.
            eprintln!("no connection to {to} on the machine: {}", failure::chain(&error));
        }
    }
}

async fn linger(_session: Arc<Session>) {
    sleep(LINGER).await;
}
