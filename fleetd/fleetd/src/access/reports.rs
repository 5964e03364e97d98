//! Adds the users' ssh logins and store requests, which other programs serve, to the audit log.
//!
//! kvd and our ssh server report each event in a datagram of four lines: the user, the address, the action, and the
//! reason if it was denied. OpenSSH's logins are read from systemd's journal. None of these programs waits for fleetd,
//! so events that happen while fleetd is down appear only in the journal.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use access_core::ssh::openssh_login;
use anyhow::{Result, bail};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::UnixDatagram;
use tokio::process::Command;
use tokio::time::sleep;

use crate::api::Api;

const SOCKET: &str = "/run/fleet-audit.sock";
const LONGEST_REPORT: usize = 2048;
/// The socket whose existence shows that systemd's journal is running. Our own image lacks this socket, but it also has
/// no OpenSSH whose logins would need to be read.
const SYSLOG_SOCKET: &str = "/run/systemd/journal/dev-log";
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Waits until the cluster has its first user, then collects reports until cancelled.
pub(super) async fn keep(api: &Api) {
    let mut users = api.access.users.subscribe();
    // `api` holds the sender, so the channel cannot close.
    drop(users.wait_for(|users| !users.is_unused()).await);
    let datagrams = async {
        while let Err(error) = receive(api).await {
            tracing::warn!(%error, socket = SOCKET, "ssh logins and the store's requests are not in the audit log");
            sleep(RETRY_DELAY).await;
        }
    };
    let journal = async {
        while let Err(error) = follow_openssh(api).await {
            tracing::warn!(%error, "OpenSSH's logins are not in the audit log");
            sleep(RETRY_DELAY).await;
        }
    };
    tokio::join!(datagrams, journal);
}

async fn receive(api: &Api) -> Result<()> {
    // If the old socket cannot be removed, `bind` reports an error.
    let _ = fs::remove_file(SOCKET);
    let socket = UnixDatagram::bind(SOCKET)?;
    fs::set_permissions(SOCKET, Permissions::from_mode(0o600))?;
    let mut buffer = vec![0; LONGEST_REPORT];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let text = String::from_utf8_lossy(&buffer[..length]);
        let lines: Vec<&str> = text.split('\n').collect();
        if let [user, address, action, refusal] = lines[..] {
            record(api, user, address, action, (!refusal.is_empty()).then_some(refusal));
        }
    }
}

async fn follow_openssh(api: &Api) -> Result<()> {
    if !Path::new(SYSLOG_SOCKET).exists() {
        return Ok(());
    }
    // A program cannot choose the fields that begin with an underscore.
    let mut child = Command::new("journalctl")
        .args(["--follow", "--output=cat", "_UID=0", "_COMM=sshd", "_COMM=sshd-session"])
        .arg(format!("--since=@{}", super::now()))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).split(b'\n');
    while let Some(line) = lines.next_segment().await? {
        let line = String::from_utf8_lossy(&line);
        let login = openssh_login(&line, &api.access.users.borrow()).map(|texts| texts.map(str::to_owned));
        if let Some([user, address, account]) = login {
            record(api, &user, &address, &format!("ssh: log in as {account}"), None);
        }
    }
    bail!("journalctl has ended")
}

fn record(api: &Api, user: &str, address: &str, action: &str, refusal: Option<&str>) {
    let role =
        api.access.users.borrow().present.values().find(|it| it.terms.name == user).map(|it| it.terms.role);
    let mut api = api.clone();
    api.source = address.parse().ok();
    api.audit_as(user, role, action, refusal);
}
