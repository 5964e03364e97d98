//! One client's connection: who it is, and what it requests on each channel.

use std::collections::HashMap;
use std::sync::Arc;

use russh::keys::ssh_key::PublicKey;
use russh::server::{Auth, ChannelOpenHandle, Handler, Msg, PublicKeyOffer, Session, VerifiedPublicKey};
use russh::{Channel, ChannelId, ChannelOpenFailure, Pty, Sig};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::accounts::{self, Account};
use crate::agent::Agent;
use crate::child::{self, Control, Task};
use crate::listener::{ListenAddress, Listeners};
use crate::options::Options;
use crate::rights::Rights;
use crate::terminal::{self, Size};
use crate::{forward, keys};

/// Sessions and forwarded connections of one client at a time.
const CHANNELS: usize = 64;

/// Names of variables that a client may set: how to talk to it, and nothing that changes programs.
fn may_set(name: &str) -> bool {
    matches!(name, "LANG" | "COLORTERM" | "NO_COLOR" | "TZ") || name.starts_with("LC_")
}

/// The two ends of a client's connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ends {
    pub(crate) client: std::net::SocketAddr,
    pub(crate) server: std::net::SocketAddr,
}

pub(crate) struct Connection {
    options: Arc<Options>,
    ends: Ends,
    login: Option<Login>,
    logged_in: Arc<Notify>,
    sessions: HashMap<ChannelId, Pending>,
    agent: Option<Agent>,
    listeners: Listeners,
    /// Connections made for the client. They end with its own.
    forwards: JoinSet<()>,
}

/// Who the client is, and what its key allows.
#[derive(Clone)]
struct Login {
    account: Arc<Account>,
    rights: Rights,
}

/// A session channel: first it is described, then it runs.
struct Pending {
    channel: Option<Channel<Msg>>,
    environment: Vec<(String, String)>,
    terminal: Option<terminal::Request>,
    control: Option<mpsc::Sender<Control>>,
}

impl Connection {
    pub(crate) fn new(options: Arc<Options>, ends: Ends, logged_in: Arc<Notify>) -> Self {
        Self {
            options,
            ends,
            login: None,
            logged_in,
            sessions: HashMap::new(),
            agent: None,
            listeners: Listeners::default(),
            forwards: JoinSet::new(),
        }
    }

    fn check(&self, user: &str, key: &PublicKey) -> Option<Login> {
        let account = accounts::find(&self.options.accounts, user)?;
        let rights = keys::authorized(&account.home, key, self.ends.client.ip())?;
        Some(Login { account: Arc::new(account), rights })
    }

    /// Runs `task` on the channel, which must have been opened and not run yet.
    fn start(&mut self, id: ChannelId, task: Task, session: &mut Session) -> Result<(), russh::Error> {
        let pending = self.sessions.get_mut(&id);
        let (Some(login), Some(pending)) = (&self.login, pending) else { return session.channel_failure(id) };
        let Some(channel) = pending.channel.take() else { return session.channel_failure(id) };
        let (control, orders) = mpsc::channel(16);
        let (task, instead_of) = match &login.rights.command {
            Some(command) => (Task::forced(command), Some(task)),
            None => (task, None),
        };
        let terminal = match task {
            Task::Sftp => None,
            Task::Shell | Task::Command(_) => pending.terminal.take(),
        };
        let request = child::Request {
            account: Arc::clone(&login.account),
            task,
            instead_of,
            environment: std::mem::take(&mut pending.environment),
            machine_environment: self.options.accounts.join("environment"),
            terminal,
            ends: self.ends,
            agent: self.agent.as_ref().map(|agent| agent.socket().to_owned()),
            sftp_server: self.options.sftp_server.clone(),
        };
        match child::spawn(&request) {
            Ok(child) => {
                pending.control = Some(control);
                session.channel_success(id)?;
                tokio::spawn(child.serve(channel, orders, session.handle()));
                Ok(())
            }
            Err(error) => {
                warn!(user = request.account.name, %error, "program not started");
                session.channel_failure(id)
            }
        }
    }

    fn order(&self, id: ChannelId, order: Control) {
        if let Some(control) = self.sessions.get(&id).and_then(|pending| pending.control.as_ref()) {
            // A client that sends more orders than a program takes loses some: none is worth waiting for.
            let _ = control.try_send(order);
        }
    }

    /// Whether one more connection may be made for the client.
    fn has_room(&mut self) -> bool {
        while self.forwards.try_join_next().is_some() {}
        self.forwards.len() < forward::CONNECTIONS
    }
}

impl Handler for Connection {
    type Error = russh::Error;

    async fn auth_publickey_offered(
        &mut self,
        user: &str,
        key: PublicKeyOffer<'_>,
    ) -> Result<Auth, Self::Error> {
        Ok(if self.check(user, key.public_key).is_some() { Auth::Accept } else { Auth::reject() })
    }

    async fn auth_publickey(&mut self, user: &str, key: VerifiedPublicKey<'_>) -> Result<Auth, Self::Error> {
        match self.check(user, key.public_key) {
            Some(login) => {
                info!(user, peer = %self.ends.client, "logged in");
                self.login = Some(login);
                self.logged_in.notify_one();
                Ok(Auth::Accept)
            }
            None => Ok(Auth::reject()),
        }
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _session: &mut Session,
    ) -> Result<(), Self::Error> {
        if self.sessions.len() >= CHANNELS {
            reply.reject(ChannelOpenFailure::ResourceShortage).await;
            return Ok(());
        }
        let pending = Pending { channel: None, environment: Vec::new(), terminal: None, control: None };
        self.sessions.insert(channel.id(), Pending { channel: Some(channel), ..pending });
        reply.accept().await;
        Ok(())
    }

    async fn channel_open_direct_tcpip(
        &mut self,
        channel: Channel<Msg>,
        host: &str,
        port: u32,
        _originator: &str,
        _originator_port: u32,
        reply: ChannelOpenHandle,
        _session: &mut Session,
    ) -> Result<(), Self::Error> {
        if !self.login.as_ref().is_some_and(|login| login.rights.may_open(host, port)) {
            reply.reject(ChannelOpenFailure::AdministrativelyProhibited).await;
        } else if self.has_room() {
            self.forwards.spawn(forward::tcp(channel, host.to_owned(), port, reply));
        } else {
            reply.reject(ChannelOpenFailure::ResourceShortage).await;
        }
        Ok(())
    }

    async fn channel_open_direct_streamlocal(
        &mut self,
        channel: Channel<Msg>,
        path: &str,
        reply: ChannelOpenHandle,
        _session: &mut Session,
    ) -> Result<(), Self::Error> {
        match self.login.clone().filter(|login| login.rights.forwarding) {
            Some(login) if self.has_room() => {
                self.forwards.spawn(forward::unix(channel, path.to_owned(), login.account, reply));
            }
            Some(_) => reply.reject(ChannelOpenFailure::ResourceShortage).await,
            None => reply.reject(ChannelOpenFailure::AdministrativelyProhibited).await,
        }
        Ok(())
    }

    async fn tcpip_forward(
        &mut self,
        address: &str,
        port: &mut u32,
        session: &mut Session,
    ) -> Result<bool, Self::Error> {
        let host = if address.is_empty() { "localhost" } else { address };
        let login = self.login.as_ref().filter(|login| login.rights.may_listen(host, *port));
        let Some(login) = login else { return Ok(false) };
        match self.listeners.open_port(&login.account, address, *port, &session.handle()).await {
            Ok(open) => {
                *port = open;
                Ok(true)
            }
            Err(error) => {
                info!(peer = %self.ends.client, address, port, %error, "port not opened for the client");
                Ok(false)
            }
        }
    }

    async fn cancel_tcpip_forward(
        &mut self,
        address: &str,
        port: u32,
        _session: &mut Session,
    ) -> Result<bool, Self::Error> {
        Ok(self.listeners.close(&ListenAddress::Port(address.to_owned(), port)))
    }

    async fn streamlocal_forward(&mut self, path: &str, session: &mut Session) -> Result<bool, Self::Error> {
        let Some(login) = self.login.as_ref().filter(|login| login.rights.forwarding) else {
            return Ok(false);
        };
        match self.listeners.open_socket(&login.account, path, &session.handle()) {
            Ok(()) => Ok(true),
            Err(error) => {
                info!(peer = %self.ends.client, path, %error, "socket not opened for the client");
                Ok(false)
            }
        }
    }

    async fn cancel_streamlocal_forward(
        &mut self,
        path: &str,
        _session: &mut Session,
    ) -> Result<bool, Self::Error> {
        Ok(self.listeners.close(&ListenAddress::Socket(path.to_owned())))
    }

    async fn agent_request(&mut self, id: ChannelId, session: &mut Session) -> Result<bool, Self::Error> {
        let Some(login) = self.login.as_ref().filter(|login| login.rights.agent) else { return Ok(false) };
        if self.agent.is_none() {
            match Agent::open(&login.account, session.handle()) {
                Ok(agent) => self.agent = Some(agent),
                Err(error) => {
                    warn!(user = login.account.name, %error, "no socket for the client's agent");
                    return Ok(false);
                }
            }
        }
        session.channel_success(id)?;
        Ok(true)
    }

    async fn channel_close(&mut self, id: ChannelId, _session: &mut Session) -> Result<(), Self::Error> {
        self.sessions.remove(&id);
        Ok(())
    }

    async fn pty_request(
        &mut self,
        id: ChannelId,
        term: &str,
        columns: u32,
        rows: u32,
        width: u32,
        height: u32,
        modes: &[(Pty, u32)],
        session: &mut Session,
    ) -> Result<(), Self::Error> {
        let allowed = self.login.as_ref().is_some_and(|login| login.rights.terminal);
        match self.sessions.get_mut(&id) {
            Some(pending) if allowed && pending.channel.is_some() => {
                let size = Size { columns, rows, width, height };
                pending.terminal =
                    Some(terminal::Request { name: term.to_owned(), size, modes: modes.to_vec() });
                session.channel_success(id)
            }
            _ => session.channel_failure(id),
        }
    }

    async fn env_request(
        &mut self,
        id: ChannelId,
        name: &str,
        value: &str,
        session: &mut Session,
    ) -> Result<(), Self::Error> {
        match self.sessions.get_mut(&id) {
            Some(pending) if may_set(name) && pending.environment.len() < 64 => {
                pending.environment.push((name.to_owned(), value.to_owned()));
                session.channel_success(id)
            }
            _ => session.channel_failure(id),
        }
    }

    async fn shell_request(&mut self, id: ChannelId, session: &mut Session) -> Result<(), Self::Error> {
        self.start(id, Task::Shell, session)
    }

    async fn exec_request(
        &mut self,
        id: ChannelId,
        command: &[u8],
        session: &mut Session,
    ) -> Result<(), Self::Error> {
        self.start(id, Task::Command(command.to_vec()), session)
    }

    async fn subsystem_request(
        &mut self,
        id: ChannelId,
        name: &str,
        session: &mut Session,
    ) -> Result<(), Self::Error> {
        if name == "sftp" { self.start(id, Task::Sftp, session) } else { session.channel_failure(id) }
    }

    async fn window_change_request(
        &mut self,
        id: ChannelId,
        columns: u32,
        rows: u32,
        width: u32,
        height: u32,
        _session: &mut Session,
    ) -> Result<(), Self::Error> {
        self.order(id, Control::Resize(Size { columns, rows, width, height }));
        Ok(())
    }

    async fn signal(
        &mut self,
        id: ChannelId,
        signal: Sig,
        _session: &mut Session,
    ) -> Result<(), Self::Error> {
        self.order(id, Control::Signal(signal));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_change_how_programs_load() {
        assert!(may_set("LC_ALL"));
        assert!(!may_set("LD_PRELOAD"));
        assert!(!may_set("PATH"));
    }
}
