//! Implements port forwarding by connecting to loopback in a pod's network namespace.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use engine_grpc::{Code, Status};
use engine_http::Exchange;
use engine_runtime::Container as Program;
use engine_spdy::forward::{self, Dial};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;

use crate::{Cri, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How many times a refused connection is retried. The retries last one second in total, so that a newly started server
/// has time to begin listening. They are needed because kubectl exits at the first refused connection.
const RETRIES: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns the init process of a sandbox that is ready.
pub(super) fn ready(cri: &Cri, id: &str) -> Result<Program> {
    cri.sandbox(id)?
        .program()
        .ok_or_else(|| Status::new(Code::FailedPrecondition, format!("sandbox {id} is not ready")))
}

/// Forwards ports until the client disconnects or the pod ends.
pub(super) async fn serve(
    cri: &Cri,
    exchange: &mut Exchange,
    sandbox: &str,
    ports: &[u16],
) -> io::Result<()> {
    let program = match ready(cri, sandbox) {
        Ok(program) => program,
        Err(status) => return super::not_found(exchange, &status.message).await,
    };
    let namespace = Arc::new(File::open(program.namespace("net"))?);
    let dial: Dial = Arc::new(move |port| {
        let connecting = tokio::time::timeout(CONNECT_TIMEOUT, connect(namespace.clone(), port));
        Box::pin(async move { connecting.await? })
    });
    tokio::select! {
        done = forward::serve(exchange, ports, dial) => done,
        _ = program.wait() => Ok(()),
    }
}

async fn connect(namespace: Arc<File>, port: u16) -> io::Result<TcpStream> {
    for _ in 0..RETRIES {
        match connect_once(namespace.clone(), port).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                tokio::time::sleep(RETRY_PAUSE).await
            }
            done => return done,
        }
    }
    connect_once(namespace, port).await
}

/// Connects to a loopback port in the pod, trying IPv4 and then IPv6.
async fn connect_once(namespace: Arc<File>, port: u16) -> io::Result<TcpStream> {
    let (sender, sockets) = oneshot::channel();
    // A socket stays in the namespace in which it was created, so a throwaway thread enters the pod's namespace to
    // create the sockets.
    std::thread::Builder::new().name("port-forward".into()).spawn(move || {
        let entered = move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network));
        let _ = sender.send(entered.map(|()| (TcpSocket::new_v4(), TcpSocket::new_v6())));
    })?;
    let (v4, v6) = sockets.await.map_err(io::Error::other)??;
    match (v4?.connect((Ipv4Addr::LOCALHOST, port).into()).await, v6) {
        (Err(error), Ok(v6)) => v6.connect((Ipv6Addr::LOCALHOST, port).into()).await.map_err(|_| error),
        (first, _) => first,
    }
}
