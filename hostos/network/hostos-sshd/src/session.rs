//! Handles one client's connection, from authentication to the requests on each channel.

use std::collections::HashMap;
use std::sync::Arc;

use etc_files::sshd::Config;
use russh::keys::ssh_key::{Algorithm, Certificate, HashAlg};
use russh::server::{Auth, ChannelOpenHandle, Handler, Msg, PublicKeyOffer, Session, VerifiedPublicKey};
use russh::{Channel, ChannelId, ChannelOpenFailure, Pty, Sig};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::agent::Agent;
use crate::child::{self, Control, Task};
use crate::forward;
use crate::keys::UserLine;
use crate::listener::{ListenAddress, Listeners};
use crate::login::{Attempt, Credential, Direction, Login};
use crate::options::Options;
use crate::terminal::{self, Size};

/// The default of `MaxSessions`.
const SESSIONS: usize = 64;

/// The maximum size of a `Banner`, in bytes.
const LONGEST_BANNER: usize = 16 * 1024;

/// The two ends of a client's connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ends {
    pub(crate) client: std::net::SocketAddr,
    pub(crate) server: std::net::SocketAddr,
}

pub(crate) struct Connection {
    options: Arc<Options>,
    config: Arc<Config>,
    ends: Ends,
    refused_keys: usize,
    /// The algorithm of the key that the client offered last. It is saved because russh does not repeat the algorithm
    /// when it later passes the client's certificate.
    offered: Option<Algorithm>,
    login: Option<Login>,
    logged_in: mpsc::Sender<Option<UserLine>>,
    sessions: HashMap<ChannelId, Pending>,
    agent: Option<Agent>,
    listeners: Listeners,
    /// The connections forwarded for the client. They end when the client disconnects.
    forwards: JoinSet<()>,
}

/// A session channel, which is first configured and then runs a program.
struct Pending {
    channel: Option<Channel<Msg>>,
    environment: Vec<(String, String)>,
    terminal: Option<terminal::Request>,
    control: Option<mpsc::Sender<Control>>,
}

impl Connection {
    pub(crate) fn new(
        options: Arc<Options>,
        config: Arc<Config>,
        ends: Ends,
        logged_in: mpsc::Sender<Option<UserLine>>,
    ) -> Self {
        Self {
            options,
            config,
            ends,
            refused_keys: 0,
            offered: None,
            login: None,
            logged_in,
            sessions: HashMap::new(),
            agent: None,
            listeners: Listeners::default(),
            forwards: JoinSet::new(),
        }
    }

    /// Returns the login if a credential may log in as `user`, and `None` if it is refused. Once the refusals reach
    /// `MaxAuthTries`, returns an error, which ends the connection.
    fn check(&mut self, user: &str, credential: Credential<'_>) -> Result<Option<Login>, russh::Error> {
        let attempt = Attempt::new(&self.config, &self.options.accounts, user, self.ends);
        let tries = attempt
            .as_ref()
            .map_or_else(|| self.config.global(), |it| it.settings.clone())
            .number("MaxAuthTries");
        match attempt.map(|attempt| attempt.check(credential)) {
            Some(Ok(login)) => return Ok(Some(login)),
            Some(Err(Some(by))) => info!(user, peer = %self.ends.client, by, "login refused"),
            _ => {}
        }
        self.refused_keys += 1;
        if tries.is_some_and(|tries| self.refused_keys >= tries) {
            info!(peer = %self.ends.client, "connection ended: MaxAuthTries");
            return Err(russh::Error::Disconnect);
        }
        Ok(None)
    }

    fn takes_certificates(&self, user: &str) -> bool {
        let attempt = Attempt::new(&self.config, &self.options.accounts, user, self.ends);
        attempt.map_or_else(|| self.config.global(), |it| it.settings).word("TrustedUserCAKeys").is_some()
    }

    /// Completes the login of a client that has proved that it holds the key.
    fn log_in(&mut self, user: &str, credential: Credential<'_>) -> Result<Auth, russh::Error> {
        let Some(login) = self.check(user, credential)? else { return Ok(Auth::reject()) };
        let id = credential.certificate.map(Certificate::key_id);
        let serial = credential.certificate.map(Certificate::serial);
        let ca = credential.certificate.map(|it| it.signature_key().fingerprint(HashAlg::Sha256).to_string());
        let cluster_user = login.cluster_user().map(|line| line.name.as_str());
        info!(user, peer = %self.ends.client, id, serial, ca, cluster_user, "logged in");
        if let Some(line) = login.cluster_user() {
            line.report_login(user, self.ends.client.ip());
        }
        // russh verifies the signature, but neither checks its flags nor passes them on.
        if crate::keys::is_fido(credential.algorithm) && login.needs_touch() {
            warn!(user, "this server cannot check whether the FIDO key was touched");
        }
        self.logged_in.try_send(login.cluster_user().cloned()).map_err(|_| russh::Error::Disconnect)?;
        self.login = Some(login);
        Ok(Auth::Accept)
    }

    /// Runs `task` on a session channel. The channel must be open, and must not have run a task yet.
    fn start(&mut self, id: ChannelId, task: Task, session: &mut Session) -> Result<(), russh::Error> {
        let pending = self.sessions.get_mut(&id);
        let (Some(login), Some(pending)) = (&self.login, pending) else { return session.channel_failure(id) };
        let Some(channel) = pending.channel.take() else { return session.channel_failure(id) };
        let (control, orders) = mpsc::channel(16);
        let (task, instead_of) = match login.command() {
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
            environment: pending.environment.drain(..).chain(login.variables()).collect(),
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
            // If the queue is full, the control request is dropped. No such request is worth blocking the connection
            // for.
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

    async fn authentication_banner(&mut self) -> Result<Option<String>, Self::Error> {
        if let Some(error) = &self.config.error {
            // The owner cannot log in, so the banner is the only way to report the error.
            return Ok(Some(format!(
                "No login is possible: {}, line {}, is not valid.\n",
                error.path, error.line
            )));
        }
        let text = self.config.global().word("Banner").and_then(|path| text_input::read(path).ok());
        Ok(text.filter(|text| text.len() <= LONGEST_BANNER))
    }

    async fn auth_publickey_offered(
        &mut self,
        user: &str,
        key: PublicKeyOffer<'_>,
    ) -> Result<Auth, Self::Error> {
        self.offered = Some(key.algorithm.clone());
        // russh passes on a certificate only after the client has signed. Until then, any offered key may belong to a
        // valid certificate.
        if self.takes_certificates(user) {
            return Ok(Auth::Accept);
        }
        let credential = Credential { key: key.public_key, algorithm: key.algorithm, certificate: None };
        Ok(if self.check(user, credential)?.is_some() { Auth::Accept } else { Auth::reject() })
    }

    async fn auth_publickey(&mut self, user: &str, key: VerifiedPublicKey<'_>) -> Result<Auth, Self::Error> {
        self.log_in(user, Credential { key: key.public_key, algorithm: key.algorithm, certificate: None })
    }

    async fn auth_openssh_certificate(
        &mut self,
        user: &str,
        certificate: &Certificate,
    ) -> Result<Auth, Self::Error> {
        let Some(algorithm) = self.offered.take() else { return Ok(Auth::reject()) };
        let key = certificate.public_key().clone().into();
        self.log_in(user, Credential { key: &key, algorithm: &algorithm, certificate: Some(certificate) })
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _session: &mut Session,
    ) -> Result<(), Self::Error> {
        let limit = self.login.as_ref().and_then(|login| login.settings.number("MaxSessions"));
        // russh does not call `channel_close` for a channel that we closed first.
        self.sessions.retain(|_, session| !session.control.as_ref().is_some_and(mpsc::Sender::is_closed));
        if self.sessions.len() >= limit.unwrap_or(SESSIONS) {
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
        if !self.login.as_ref().is_some_and(|login| login.may_use_port(Direction::Local, host, port)) {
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
        match self.login.clone().filter(|login| login.may_use_socket(Direction::Local)) {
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
        // An empty address requests all interfaces, but is limited to loopback unless `GatewayPorts` is enabled.
        let gateway = self
            .login
            .as_ref()
            .and_then(|login| login.settings.word("GatewayPorts"))
            .filter(|it| *it != "no");
        let host = if address.is_empty() && gateway.is_none() { "localhost" } else { address };
        let login = self.login.as_ref().filter(|login| login.may_use_port(Direction::Remote, host, *port));
        let Some(login) = login else { return Ok(false) };
        match self.listeners.open_port(&login.account, address, *port, gateway, &session.handle()).await {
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
        let Some(login) = self.login.as_ref().filter(|login| login.may_use_socket(Direction::Remote)) else {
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
        let Some(login) = self.login.as_ref().filter(|login| login.may_use_agent()) else { return Ok(false) };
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
        let allowed = self.login.as_ref().is_some_and(Login::may_use_terminal);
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
        let allowed = self.login.as_ref().is_some_and(|login| login.may_set(name));
        match self.sessions.get_mut(&id) {
            Some(pending) if allowed && pending.environment.len() < 64 => {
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
