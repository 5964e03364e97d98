//! A fake Linux host on a loopback address of its own. Its ssh server checks the login, stores the files that it is sent,
//! and runs nothing. Its engine answers over mutual TLS with the certificates that it had at its last restart.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use machine_core::ports::ENGINE_PORT;
use russh::keys::PrivateKey;
use russh::keys::ssh_key::private::Ed25519Keypair;
use russh::server::{Auth, ChannelOpenHandle, Config, Handler, Msg, Session, VerifiedPublicKey, run_stream};
use russh::{Channel, ChannelMsg};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::server::{Listener, acceptor};
use crate::sftp::Uploads;
use crate::{Request, Response};

/// The contents of files, by path.
pub(crate) type Files = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// A fake Linux host, which runs until it is dropped.
pub struct Host {
    /// The host's loopback address.
    pub address: Ipv4Addr,
    system: System,
    _listeners: [Listener; 2],
}

#[derive(Clone, Default)]
struct System {
    users: Vec<String>,
    /// The user who has logged in on this connection.
    user: String,
    authorized_keys: String,
    files: Files,
    is_arm: Arc<AtomicBool>,
    engine: Arc<Mutex<Option<TlsAcceptor>>>,
}

impl Host {
    /// The host's ssh port, which is unprivileged and below the ephemeral ports.
    pub const SSH_PORT: u16 = 12_222;

    /// Starts a host on which `user` can log in with any key that occurs in `authorized_keys`.
    #[must_use]
    pub fn start(user: &str, authorized_keys: &str) -> Self {
        Self::start_at(Self::random_address(), user, authorized_keys)
    }

    /// Sets whether the host reports arm64 as its architecture.
    #[must_use]
    pub fn on_arm(self, is_arm: bool) -> Self {
        self.system.is_arm.store(is_arm, Ordering::SeqCst);
        self
    }

    pub(crate) fn random_address() -> Ipv4Addr {
        Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), rand::random_range(2..250))
    }

    pub(crate) fn start_at(address: Ipv4Addr, user: &str, authorized_keys: &str) -> Self {
        Self::listen(
            address,
            System { users: vec![user.into()], authorized_keys: authorized_keys.into(), ..System::default() },
        )
    }

    /// Starts a host that simulates our own image. It takes its users, keys and files from an Ignition config, and
    /// starts its engine.
    pub(crate) fn boot(address: Ipv4Addr, ignition: &str) -> Self {
        let config: serde_json::Value = serde_json::from_str(ignition).expect("an Ignition config");
        let items = |pointer| config.pointer(pointer).and_then(|list| list.as_array()).into_iter().flatten();
        let files = items("/storage/files").filter_map(|file| {
            let contents = hostos_config::data_url::decode(file["contents"]["source"].as_str()?).ok()?;
            Some((file["path"].as_str()?.to_owned(), contents))
        });
        let system = System {
            users: items("/passwd/users").filter_map(|user| Some(user["name"].as_str()?.into())).collect(),
            authorized_keys: config["passwd"].to_string(),
            files: Arc::new(Mutex::new(files.collect())),
            ..System::default()
        };
        system.run("systemctl restart docker.service", Vec::new());
        Self::listen(address, system)
    }

    fn listen(address: Ipv4Addr, system: System) -> Self {
        let for_ssh = system.clone();
        let for_engine = system.clone();
        let ssh = Listener::start((address, Self::SSH_PORT).into(), move |stream| {
            for_ssh.clone().serve_ssh(stream)
        });
        let engine = Listener::start((address, ENGINE_PORT).into(), move |stream| {
            for_engine.clone().serve_engine(stream)
        });
        Self { address, system, _listeners: [ssh, engine].map(|listener| listener.expect("a free address")) }
    }

    /// Returns the contents of a file that was written to the host.
    #[must_use]
    pub fn file(&self, path: &str) -> Option<Vec<u8>> {
        self.system.files.lock().ok()?.get(path).cloned()
    }
}

impl System {
    async fn serve_ssh(self, stream: TcpStream) -> Option<()> {
        let configured =
            self.files.lock().ok()?.get("/etc/ssh/ssh_host_ed25519_key").map(PrivateKey::from_openssh);
        let keys = vec![configured.unwrap_or_else(|| Ok(Ed25519Keypair::from_seed(&[7; 32]).into())).ok()?];
        let mut config = Config::default();
        config.keys = keys;
        run_stream(Arc::new(config), stream, self).await.ok()?.await.ok()
    }

    async fn serve_engine(self, stream: TcpStream) -> Option<()> {
        let tls = self.engine.lock().ok()?.clone()?;
        let mut stream = tls.accept(stream).await.ok()?;
        Request::read(&mut stream).await?;
        stream.write_all(Response::ok(r#"{"Version":"20.10.99"}"#).encode().as_bytes()).await.ok()?;
        stream.shutdown().await.ok()
    }

    async fn serve_channel(self, mut channel: Channel<Msg>) -> Option<()> {
        let mut command = Vec::new();
        let mut input = Vec::new();
        loop {
            match channel.wait().await? {
                ChannelMsg::Exec { command: text, .. } => command = text,
                ChannelMsg::Data { data } => input.extend_from_slice(&data),
                ChannelMsg::RequestSubsystem { .. } => {
                    russh_sftp::server::run(channel.into_stream(), Uploads { files: self.files }).await;
                    return Some(());
                }
                ChannelMsg::Eof => break,
                _ => {}
            }
        }
        let output = self.run(&String::from_utf8_lossy(&command).replace(['\'', '\\'], ""), input);
        channel.data(output.unwrap_or_default().as_bytes()).await.ok()?;
        channel.exit_status(output.is_none().into()).await.ok()?;
        channel.close().await.ok()
    }

    /// Pretends to run a command. Returns its output, or `None` if it fails.
    fn run(&self, command: &str, input: Vec<u8>) -> Option<&'static str> {
        let mut files = self.files.lock().ok()?;
        if command.contains("cat > ") {
            (self.user == "root" || command.starts_with("sudo ")).then_some(())?;
            files.insert(command.rsplit(' ').next()?.into(), input);
        } else if command.contains("systemctl restart") {
            let pem =
                |name: &str| files.get(&format!("/etc/docker/{name}.pem")).map_or(&[][..], Vec::as_slice);
            *self.engine.lock().ok()? = acceptor(pem("server"), pem("server-key"), Some(pem("ca")));
        } else if command.contains("sh /opt/rmachine/next/install ") {
            let program = files.remove("/opt/rmachine/next/hostbox")?;
            files.insert("/opt/rmachine/bin/hostbox".into(), program);
            // The caller prints the installer's exit code.
            return Some("0");
        } else if command.contains("boot2docker") {
            return None;
        } else if command.contains("if { test -x ") {
            // The caller asks whether a program is installed.
            return Some("yes");
        }
        let system = if self.is_arm.load(Ordering::SeqCst) { "Linux aarch64" } else { "Linux x86_64" };
        Some(if command == "uname -sm" { system } else { "" })
    }
}

impl Handler for System {
    type Error = russh::Error;

    async fn auth_publickey(
        &mut self,
        user: &str,
        offer: VerifiedPublicKey<'_>,
    ) -> Result<Auth, Self::Error> {
        let is_known = offer
            .public_key
            .to_string()
            .split(' ')
            .nth(1)
            .is_some_and(|key| self.authorized_keys.contains(key));
        self.user = user.into();
        Ok(if is_known && self.users.contains(&self.user) { Auth::Accept } else { Auth::reject() })
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        reply.accept().await;
        tokio::spawn(self.clone().serve_channel(channel));
        Ok(())
    }
}
