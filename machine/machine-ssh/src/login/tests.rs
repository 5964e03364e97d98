//! Tests the common key formats against a server that rejects RSA signatures with SHA-1, as OpenSSH does since 8.8.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use russh::keys::ssh_key::private::{Ed25519Keypair, KeypairData};
use russh::server::{Auth, Handler, VerifiedPublicKey};
use tokio::net::TcpListener;

use super::*;
use crate::{Session, Target};

struct Server {
    authorized_key: PublicKey,
}

impl Handler for Server {
    type Error = russh::Error;

    async fn auth_publickey(
        &mut self,
        user: &str,
        offer: VerifiedPublicKey<'_>,
    ) -> Result<Auth, russh::Error> {
        let is_sha1 = *offer.algorithm == (Algorithm::Rsa { hash: None });
        let is_known = offer.public_key.key_data() == self.authorized_key.key_data();
        Ok(if is_known && !is_sha1 && user != "root" { Auth::Accept } else { Auth::reject() })
    }

    async fn channel_open_session(
        &mut self,
        _channel: russh::Channel<russh::server::Msg>,
        reply: russh::server::ChannelOpenHandle,
        _session: &mut russh::server::Session,
    ) -> Result<(), russh::Error> {
        reply.accept().await;
        Ok(())
    }

    /// Echoes the command back as its output.
    async fn exec_request(
        &mut self,
        id: russh::ChannelId,
        command: &[u8],
        session: &mut russh::server::Session,
    ) -> Result<(), russh::Error> {
        session.channel_success(id)?;
        session.data(id, command.to_vec())?;
        session.exit_status_request(id, 0)?;
        session.close(id)
    }
}

async fn serve(public: PublicKey) -> SocketAddr {
    serve_with(public, russh::server::Config::default()).await
}

async fn serve_with(public: PublicKey, mut config: russh::server::Config) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let host_key =
        PrivateKey::new(KeypairData::from(Ed25519Keypair::from_seed(&[7; 32])), "").expect("a key");
    config.keys = vec![host_key];
    config.auth_rejection_time = Duration::ZERO;
    let config = Arc::new(config);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let config = Arc::clone(&config);
            let handler = Server { authorized_key: public.clone() };
            tokio::spawn(async move {
                if let Ok(session) = russh::server::run_stream(config, stream, handler).await {
                    let _ = session.await;
                }
            });
        }
    });
    address
}

/// Logs in with the private key in `file` to a server that accepts the key in `public`.
async fn log_in(file: &Path, public: &Path, agent: Option<&Path>) -> Result<(), SshError> {
    let line = std::fs::read_to_string(public).expect("a public key");
    let address = serve(PublicKey::from_openssh(&line).expect("a public key")).await;
    let target = Target {
        address,
        user: "core".into(),
        private_key: std::fs::read_to_string(file).expect("a private key"),
        host_key: None,
        limit: Duration::from_secs(20),
    };
    Session::connect_with(&target, agent).await.map(drop)
}

fn run_checked(command: &mut Command) {
    let output = command.stdin(Stdio::null()).output().expect("it runs");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

fn has_openssh() -> bool {
    let is_there = Command::new("ssh-keygen").arg("-?").output().is_ok();
    if !is_there {
        must_run::skip("ssh-keygen is not installed");
    }
    is_there
}

/// Generates a key pair as `ssh-keygen` writes it.
fn key(dir: &Path, name: &str, words: &[&str], passphrase: &str) -> PathBuf {
    let path = dir.join(name);
    run_checked(Command::new("ssh-keygen").args(["-q", "-N", passphrase, "-f"]).arg(&path).args(words));
    path
}

#[tokio::test]
async fn a_server_with_only_a_large_diffie_hellman_group_is_reached() {
    use russh::kex;

    let private_key = crate::KeyPair::generate("").expect("a key").private;
    let public = PrivateKey::from_openssh(&private_key).expect("a key").public_key().clone();
    let mut config = russh::server::Config::default();
    config.preferred.kex = vec![
        kex::DH_G16_SHA512,
        kex::EXTENSION_SUPPORT_AS_SERVER,
        kex::EXTENSION_OPENSSH_STRICT_KEX_AS_SERVER,
    ]
    .into();
    let address = serve_with(public, config).await;
    let limit = Duration::from_secs(60);
    let target = Target { address, user: "core".into(), private_key, host_key: None, limit };
    Session::connect_with(&target, None).await.expect("it logs in");
}

#[tokio::test]
async fn every_kind_of_private_key_logs_in() {
    if !has_openssh() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let kinds: [(&str, &[&str], &str); 6] = [
        ("rsa-pem", &["-t", "rsa", "-b", "2048", "-m", "PEM"], "BEGIN RSA PRIVATE KEY"),
        ("rsa-pkcs8", &["-t", "rsa", "-b", "2048", "-m", "PKCS8"], "BEGIN PRIVATE KEY"),
        ("rsa", &["-t", "rsa", "-b", "2048"], "BEGIN OPENSSH PRIVATE KEY"),
        ("ec-pem", &["-t", "ecdsa", "-m", "PEM"], "BEGIN EC PRIVATE KEY"),
        ("ec", &["-t", "ecdsa", "-b", "384"], "BEGIN OPENSSH PRIVATE KEY"),
        ("ed25519", &["-t", "ed25519"], "BEGIN OPENSSH PRIVATE KEY"),
    ];
    for (name, words, first_line) in kinds {
        let path = key(dir.path(), name, words, "");
        let text = std::fs::read_to_string(&path).expect("a private key");
        assert!(text.lines().next().is_some_and(|line| line.contains(first_line)), "{name}: {text}");
        log_in(&path, &path.with_extension("pub"), None)
            .await
            .unwrap_or_else(|error| panic!("{name}: {error}: {:?}", std::error::Error::source(&error)));
    }
    let error =
        log_in(&dir.path().join("rsa"), &dir.path().join("ec.pub"), None).await.expect_err("another key");
    assert!(matches!(error, SshError::Denied { .. }), "{error}");
}

struct Agent {
    process: Child,
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn agent(socket: &Path) -> Agent {
    let child = Command::new("ssh-agent").arg("-D").arg("-a").arg(socket).stdout(Stdio::null()).spawn();
    let agent = Agent { process: child.expect("ssh-agent runs") };
    let start = Instant::now();
    while std::os::unix::net::UnixStream::connect(socket).is_err() {
        assert!(start.elapsed() < Duration::from_secs(10), "ssh-agent does not listen");
        std::thread::yield_now();
    }
    agent
}

#[tokio::test]
async fn a_key_with_a_passphrase_is_used_through_the_agent() {
    if !has_openssh() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("agent");
    let _agent = agent(&socket);
    let add = |path: &Path| {
        run_checked(Command::new("ssh-add").env("SSH_AUTH_SOCK", &socket).arg("-q").arg(path));
    };
    let none = dir.path().join("none");
    std::fs::write(&none, "").expect("written");
    for (name, words) in [("new", &["-t", "ed25519"][..]), ("pem", &["-t", "rsa", "-b", "2048", "-m", "PEM"])]
    {
        let path = key(dir.path(), name, words, "");
        let public = path.with_extension("pub");
        let locked = dir.path().join(format!("{name}-locked"));
        std::fs::copy(&path, &locked).expect("copied");
        let format: &[&str] = if name == "pem" { &["-m", "PEM"] } else { &[] };
        let mut lock = Command::new("ssh-keygen");
        run_checked(lock.args(["-q", "-p", "-P", "", "-N", "a secret", "-f"]).arg(&locked).args(format));
        let error = log_in(&locked, &public, None).await.expect_err("there is no agent");
        assert!(matches!(error, SshError::Locked), "{name}: {error}");
        add(&path);
        log_in(&locked, &public, Some(&socket)).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        log_in(&none, &public, Some(&socket))
            .await
            .unwrap_or_else(|error| panic!("{name}, no file: {error}"));
    }
    let error = log_in(&none, &dir.path().join("new.pub"), None).await.expect_err("neither file nor agent");
    assert!(matches!(error, SshError::NoKey), "{error}");
}

#[test]
fn what_is_not_a_private_key_is_refused() {
    for text in
        ["ssh-ed25519 AAAA me", "-----BEGIN RSA PRIVATE KEY-----\nAAAA\n-----END RSA PRIVATE KEY-----"]
    {
        assert!(LoginKey::parse(text).is_err(), "{text}");
    }
}

#[tokio::test]
async fn where_root_may_not_log_in_the_user_does_and_uses_sudo() {
    let key = PrivateKey::new(KeypairData::from(Ed25519Keypair::from_seed(&[8; 32])), "").expect("a key");
    let target = Target {
        address: serve(key.public_key().clone()).await,
        user: "core".into(),
        private_key: key.to_openssh(russh::keys::ssh_key::LineEnding::LF).expect("text").to_string(),
        host_key: None,
        limit: Duration::from_secs(20),
    };
    let session = Session::connect_as_root(&target).await.expect("a session");
    let (_, command, _) = session.output("echo 'a' > b").await.expect("it runs");
    assert_eq!(String::from_utf8_lossy(&command), r"sudo -n sh -c 'echo '\''a'\'' > b'");
}
