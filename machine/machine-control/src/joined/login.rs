//! Sets up ssh access to a member without trusting the first host key that is presented.
//!
//! When a login fails, a short-lived container on the member's engine reads the public host key and authorises our
//! login key. The connection to the engine is authenticated by the member's certificate. The container runs the
//! machine's own shell, so no registry is needed. This module never authorises a cluster user's personal key: fleetd
//! authorises that key, and removes it together with the user.

use std::io;
use std::path::Path;
use std::time::Duration;

use engine_client::{Client, Request};
use http::Method;
use machine_ssh::{HostKey, Session, SshError, Target};
use serde_json::{Value, json};
use uuid::Uuid;

use super::Membership;
use super::driver::block_on;
use super::link::Link;
use crate::failure::{Failure, chain};
use crate::machine::Machine;
use crate::ssh::ssh_failure;

const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The script that the container runs. Its arguments are the login key, which may be empty, and a user. A host key from
/// Ignition has no `.pub` file, so the script extracts the 51 bytes of the public key from their fixed offset in the
/// OpenSSH private key file.
const SCRIPT: &str = r#"
umask 077
for user in root "$2"; do
    home=$(grep "^$user:" /etc/passwd | cut -d: -f6)
    keys=$home/.ssh/authorized_keys
    if test -n "$1" && ! grep -qsF "$1" "$keys"; then
        mkdir -p "$home/.ssh"
        printf '\n%s\n' "$1" >> "$keys"
        chown "$(grep "^$user:" /etc/passwd | cut -d: -f3,4)" "$home/.ssh" "$keys"
    fi
done
echo "ssh-ed25519 $(grep -v '^-' /etc/ssh/ssh_host_ed25519_key | base64 -d | tail -c +44 | head -c 51 | base64)"
"#;

/// Uses the user's personal ssh key as the login key for this member, and returns true. If the user has not logged in
/// to the member's cluster, does nothing and returns false. Fails if the user has logged in but is not an
/// administrator.
pub(crate) fn use_personal_key(machine: &Machine) -> Result<bool, Failure> {
    let Some(cluster) = machine.capabilities().cached_from else { return Ok(false) };
    let cluster = machine_store::Store::at(&machine.place.store)?.cluster(&cluster);
    crate::credential::copy_ssh_key(&cluster, &machine.place.dir)
}

/// Ensures that `known_hosts` has the machine's present host key, and that the machine accepts our login key.
pub(crate) fn prepare(
    machine: &Machine,
    member: Membership,
    target: &Target,
    known_hosts: &Path,
    is_users_key: bool,
) -> Result<(), Failure> {
    let name = &machine.record.name;
    let login_key = machine_store::read(&machine.place.dir.join("id_ed25519.pub"))?;
    let login_key = String::from_utf8_lossy(&login_key);
    let unusable = |error| Failure::because(format!("an ssh key of `{name}` is unusable"), &error);
    // If no host key is pinned, expect our own login key, which no server has. The attempt then fails, but it still
    // makes a new server create its host key.
    let pinned = HostKey::from_known_hosts(&std::fs::read_to_string(known_hosts).unwrap_or_default());
    let expected = pinned.or_else(|_| HostKey::from_public(&login_key)).map_err(unusable)?;
    let attempt = Target { host_key: Some(expected), ..target.clone() };
    let log_in = async {
        Session::connect(&attempt).await?.close().await;
        Ok(())
    };
    let is_denied = match block_on(log_in)? {
        Ok(()) => return Ok(()),
        Err(SshError::HostKey(_)) => false,
        Err(SshError::Denied { .. }) => true,
        Err(error) => return Err(ssh_failure(&error)),
    };
    let engine = Link { store: machine.place.store.clone(), member }.client(CALL_TIMEOUT);
    let new_key = if is_users_key { "" } else { login_key.trim() };
    let command = ["chroot", "/host", "sh", "-ec", SCRIPT, "sh", new_key, &target.user];
    let unconfirmed = |reason: String| {
        let failure = if is_denied && is_users_key {
            Failure::new(format!(
                "`{name}` accepts neither your ssh key nor your cluster certificate: {reason}"
            ))
            .hint(
                "if your user has expired or was removed, ask an administrator for a new token, and run \
                 `rmachine cluster login`",
            )
        } else {
            Failure::new(format!("could not confirm the ssh host key of `{name}` by its cluster certificate: {reason}"))
                .hint("its fleetd and its engine must run; if it has just booted, try again, or else look at its console")
        };
        failure.code(255)
    };
    let output = block_on(run_on_host(&engine, &command))?.map_err(|error| unconfirmed(chain(&error)))?;
    let key = HostKey::from_public(output.lines().next_back().unwrap_or_default())
        .map_err(|_| unconfirmed(format!("the machine printed {:?}", output.trim())))?;
    let line = key.to_known_hosts(&[name.to_string(), "*".into()]).map_err(unusable)?;
    Ok(machine_store::write_atomic(known_hosts, line.as_bytes(), 0o600)?)
}

/// Runs a command in a container that has the machine's root at `/host`, and returns what it printed.
async fn run_on_host(engine: &Client, command: &[&str]) -> Result<String, engine_client::Error> {
    let name = format!("rmachine-login-{}", Uuid::new_v4().simple());
    let container = format!("/containers/{name}");
    let mut import = Request::post("/images/create").with("fromSrc", "-").with("repo", &name);
    import.body = image()?.into();
    engine.call(&import).await?;
    let mut create = Request::post("/containers/create").with("name", &name);
    let host = json!({ "Binds": ["/:/host"], "NetworkMode": "none", "LogConfig": { "Type": "json-file" } });
    // With a terminal, the log is plain text.
    create.set_json(json!({ "Image": name, "Cmd": command, "Tty": true, "HostConfig": host }).to_string());
    let run = async {
        engine.call(&create).await?;
        engine.call(&Request::post(format!("{container}/start"))).await?;
        engine.json::<Value>(&Request::post(format!("{container}/wait"))).await?;
        engine.call(&Request::get(format!("{container}/logs")).with("stdout", "1")).await
    };
    let output = run.await;
    for path in [container, format!("/images/{name}")] {
        if let Err(error) = engine.call(&Request::new(Method::DELETE, &path).with("force", "1")).await {
            tracing::debug!(%error, path, "not removed");
        }
    }
    Ok(String::from_utf8_lossy(&output?).into_owned())
}

/// Builds the container's image: a tar archive in which `bin`, `lib` and so on are only symlinks to the machine's own
/// directories below `/host`.
fn image() -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for directory in ["bin", "lib", "lib64", "sbin", "usr"] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_mode(0o777);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);
        archive.append_link(&mut header, directory, format!("host/{directory}"))?;
    }
    archive.into_inner()
}
