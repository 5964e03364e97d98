//! Implements the calls Exec, Attach and PortForward. Each call returns a URL on this module's streaming server, and
//! kubelet then proxies its client's connection to that URL.
//!
//! The server starts listening on loopback at the first call. Any local process can connect to it, so the random token
//! in the URL serves as the credential. A token can be used once and expires after a minute.

mod command;
mod forward;
mod sync;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use engine_grpc::{Code, Status};
use engine_http::{Exchange, Handler, Limits};
use engine_spdy::command::Options;
use engine_spdy::forward::MOST_PORTS;
use tokio::net::TcpListener;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;

use crate::proto::{self, Text};
use crate::{Cri, Result, invalid};
pub(crate) use sync::exec_sync;

const TOKEN_LIFETIME: Duration = Duration::from_secs(60);
const MAX_TOKENS: usize = 1000;
const MAX_CONNECTIONS: usize = 1024;
const LIMITS: Limits =
    Limits { idle: Duration::from_secs(10), head: Duration::from_secs(10), head_bytes: 64 * 1024 };

#[derive(Default)]
pub(crate) struct Server {
    /// The server's address and the task that accepts connections.
    listener: OnceCell<(SocketAddr, JoinSet<()>)>,
    tokens: Mutex<Tokens>,
}

/// The session that a streaming URL opens.
enum Session {
    Exec { container: String, command: Vec<String>, options: Options },
    Attach { container: String, options: Options },
    PortForward { sandbox: String, ports: Vec<u16> },
}

pub(crate) async fn exec(cri: &Arc<Cri>, request: proto::ExecRequest) -> Result<Text> {
    let proto::ExecRequest { container_id, cmd, tty, stdin, stdout, stderr } = request;
    let options = checked(Options { stdin, stdout, stderr, tty })?;
    command::check(&cmd)?;
    let container = cri.container(&container_id)?.running()?.id().to_owned();
    offer(cri, "exec", Session::Exec { container, command: cmd, options }).await
}

pub(crate) async fn attach(cri: &Arc<Cri>, request: proto::AttachRequest) -> Result<Text> {
    let proto::AttachRequest { container_id, tty, stdin, stdout, stderr } = request;
    let options = checked(Options { stdin, stdout, stderr, tty })?;
    let container = cri.container(&container_id)?.running()?.id().to_owned();
    offer(cri, "attach", Session::Attach { container, options }).await
}

pub(crate) async fn port_forward(cri: &Arc<Cri>, request: proto::PortForwardRequest) -> Result<Text> {
    let ports = request.port.iter().map(|port| u16::try_from(*port).ok().filter(|port| *port > 0));
    let Some(ports) = ports.collect::<Option<Vec<_>>>().filter(|ports| ports.len() <= MOST_PORTS) else {
        return Err(invalid(format!("name at most {MOST_PORTS} ports, each from 1 to 65535")));
    };
    let sandbox = forward::ready(cri, &request.pod_sandbox_id)?.id().to_owned();
    offer(cri, "portforward", Session::PortForward { sandbox, ports }).await
}

fn checked(options: Options) -> Result<Options> {
    if options.tty && options.stderr {
        return Err(invalid("a terminal has no separate stderr: request tty or stderr, not both"));
    }
    if !(options.stdin || options.stdout || options.stderr) {
        return Err(invalid("request at least one of stdin, stdout and stderr"));
    }
    Ok(options)
}

async fn offer(cri: &Arc<Cri>, kind: &str, session: Session) -> Result<Text> {
    let listener = cri.streaming.listener.get_or_try_init(|| listen(Arc::downgrade(cri))).await;
    let (address, _) =
        listener.map_err(|error| Status::failed(format!("could not listen on loopback: {error}")))?;
    let path = format!("/{kind}/{}", engine_host::random::id());
    cri.streaming.tokens().insert(path.clone(), session, Instant::now())?;
    Ok(Text { text: format!("http://{address}{path}") })
}

impl Server {
    fn tokens(&self) -> MutexGuard<'_, Tokens> {
        self.tokens.lock().expect("no code panics holding it")
    }
}

/// The sessions that no client has connected to yet, keyed by URL path, each with the time when its URL was issued.
#[derive(Default)]
struct Tokens {
    by_path: BTreeMap<String, (Instant, Session)>,
}

impl Tokens {
    fn insert(&mut self, path: String, session: Session, now: Instant) -> Result<()> {
        self.by_path.retain(|_, (since, _)| now.duration_since(*since) < TOKEN_LIFETIME);
        if self.by_path.len() >= MAX_TOKENS {
            let message = format!("{MAX_TOKENS} streams wait for their clients; try again in a minute");
            return Err(Status::new(Code::ResourceExhausted, message));
        }
        self.by_path.insert(path, (now, session));
        Ok(())
    }

    fn take(&mut self, path: &str, now: Instant) -> Option<Session> {
        let (since, session) = self.by_path.remove(path)?;
        (now.duration_since(since) < TOKEN_LIFETIME).then_some(session)
    }
}

async fn listen(cri: Weak<Cri>) -> io::Result<(SocketAddr, JoinSet<()>)> {
    let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?;
    let address = listener.local_addr()?;
    let mut task = JoinSet::new();
    task.spawn(accept_connections(listener, Arc::new(Sessions { cri })));
    Ok((address, task))
}

async fn accept_connections(listener: TcpListener, handler: Arc<Sessions>) {
    let limit = connection_limit::Limit::new("streams of pods", MAX_CONNECTIONS);
    let mut connections = JoinSet::new();
    loop {
        let (socket, _, permit) = tokio::select! {
            accepted = limit.accept(|| listener.accept()) => accepted,
            Some(_) = connections.join_next() => continue,
        };
        // A failure only adds latency to keystrokes.
        let _ = socket.set_nodelay(true);
        let (reader, writer) = socket.into_split();
        let serving =
            engine_http::serve_connection(Box::new(reader), Box::new(writer), handler.clone(), LIMITS, None);
        connections.spawn(async move {
            if let Err(error) = serving.await {
                tracing::debug!(%error, "stream ended");
            }
            drop(permit);
        });
    }
}

struct Sessions {
    cri: Weak<Cri>,
}

impl Handler for Sessions {
    async fn handle(&self, exchange: &mut Exchange) -> io::Result<()> {
        let cri = self.cri.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        exchange.last = true;
        let session = cri.streaming.tokens().take(&exchange.head.path, Instant::now());
        match session {
            Some(Session::Exec { container, command, options }) => {
                command::serve(&cri, exchange, &container, Some(command), options).await
            }
            Some(Session::Attach { container, options }) => {
                command::serve(&cri, exchange, &container, None, options).await
            }
            Some(Session::PortForward { sandbox, ports }) => {
                forward::serve(&cri, exchange, &sandbox, &ports).await
            }
            None => not_found(exchange, "this URL is unknown, used or expired: request a new one").await,
        }
    }
}

async fn not_found(exchange: &mut Exchange, message: &str) -> io::Result<()> {
    exchange.reply(http::StatusCode::NOT_FOUND, "text/plain", message.as_bytes()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_works_once_for_a_minute_and_their_number_is_limited() {
        let session = || Session::PortForward { sandbox: String::new(), ports: Vec::new() };
        let mut tokens = Tokens::default();
        let now = Instant::now();
        for number in 0..MAX_TOKENS {
            tokens.insert(number.to_string(), session(), now).unwrap();
        }
        assert!(tokens.insert("more".into(), session(), now).is_err());
        assert!(tokens.take("1", now).is_some());
        assert!(tokens.take("1", now).is_none());
        assert!(tokens.take("2", now + TOKEN_LIFETIME).is_none());
        tokens.insert("more".into(), session(), now + TOKEN_LIFETIME).unwrap();
        assert_eq!(tokens.by_path.len(), 1);
    }
}
