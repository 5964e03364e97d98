//! `rmachine ssh-config`: generates entries for `~/.ssh/config`, so that OpenSSH and editors can reach machines by
//! name.
//!
//! An entry names no port, since ports and addresses change: its `ProxyCommand` looks them up for each connection.

use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, all_known};
use machine_control::{ssh, tasks};
use machine_types::MachineName;
use tokio::io::{AsyncWriteExt as _, copy, stdin, stdout};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Flags of `ssh-config`.
#[derive(Debug, Args)]
pub(crate) struct SshConfig {
    /// Names of the machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

/// Arguments of the hidden command that OpenSSH runs as its `ProxyCommand`.
#[derive(Debug, Args)]
pub(crate) struct Proxy {
    /// Name of the machine
    name: MachineName,
}

pub(crate) fn run(context: &Context, args: &SshConfig) -> Result<ExitCode, Failure> {
    let program =
        std::env::current_exe().map_err(|error| Failure::because("could not find this program", &error))?;
    let of_machine = |name| entry_of(&Machine::load(context, name)?, &program);
    let names = all_known(context, &args.names)?;
    put!("{}", names.iter().map(of_machine).collect::<Result<Vec<_>, _>>()?.join("\n"));
    Ok(ExitCode::SUCCESS)
}

fn entry_of(machine: &Machine, program: &Path) -> Result<String, Failure> {
    let user = ssh::endpoint(machine)?.user;
    let known_hosts = machine.place.dir.join("known_hosts");
    if !machine_store::is_there(&known_hosts)? {
        // For a machine that docker-machine created, the host key is pinned on the first connection.
        ssh::target(machine)?;
    }
    let key = ssh::current_key_path(machine)?;
    let has_key = !machine_store::read(&key)?.is_empty();
    let entry = Entry {
        name: machine.record.name.as_str(),
        user: &user,
        key: has_key.then_some(&key),
        known_hosts: &known_hosts,
        program,
        store: &machine.place.store,
    };
    let pinned = machine_store::read(&known_hosts)?;
    let alias = pinned_address(&String::from_utf8_lossy(&pinned)).map(|it| format!("  HostKeyAlias {it}\n"));
    Ok(format!("{}{}", entry.text()?, alias.unwrap_or_default()))
}

/// Returns the address under which the host key is pinned in `known_hosts`. For a host that runs another Linux, this is
/// the host's original address, even if its address has changed since.
fn pinned_address(known_hosts: &str) -> Option<&str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".:[]".contains(&byte);
    known_hosts.split_whitespace().next().filter(|names| names.bytes().all(is_allowed))
}

struct Entry<'a> {
    name: &'a str,
    user: &'a str,
    /// The login key's file. Without one, the keys of the user's agent are tried.
    key: Option<&'a Path>,
    known_hosts: &'a Path,
    program: &'a Path,
    store: &'a Path,
}

impl Entry<'_> {
    fn text(&self) -> Result<String, Failure> {
        let Self { name, user, .. } = self;
        let quoted = |path| {
            Ok::<_, Failure>(format!("\"{}\"", escape(path)?.replace('\\', r"\\").replace('"', "\\\"")))
        };
        let for_shell = |path| Ok::<_, Failure>(format!("'{}'", escape(path)?.replace('\'', r"'\''")));
        let mut lines = vec![
            format!("Host {name}"),
            format!("User {user}"),
            format!(
                "ProxyCommand {} -s {} ssh-proxy {name}",
                for_shell(self.program)?,
                for_shell(self.store)?
            ),
            format!("UserKnownHostsFile {}", quoted(self.known_hosts)?),
            "GlobalKnownHostsFile none".to_owned(),
            "StrictHostKeyChecking yes".to_owned(),
            "UpdateHostKeys no".to_owned(),
        ];
        if let Some(key) = self.key {
            lines.extend([format!("IdentityFile {}", quoted(key)?), "IdentitiesOnly yes".to_owned()]);
        }
        Ok(lines.join("\n  ") + "\n")
    }
}

/// Escapes a path for OpenSSH's configuration, in which `%` tokens and `${VARIABLE}` are expanded. Fails for a path
/// that contains `${`, which cannot be escaped.
fn escape(path: &Path) -> Result<String, Failure> {
    let text = path.to_str().filter(|text| !text.contains(char::is_control) && !text.contains("${"));
    text.map(|text| text.replace('%', "%%")).ok_or_else(|| {
        Failure::new(format!("OpenSSH's configuration cannot hold the path {path:?}"))
            .hint("move it to a UTF-8 path without control characters and `${`")
    })
}

/// Connects standard input and output to the machine's ssh server.
pub(crate) fn proxy(context: &Context, args: &Proxy) -> Result<ExitCode, Failure> {
    let target = ssh::target(&Machine::load(context, &args.name)?)?;
    let runtime = tasks::runtime()?;
    let relayed = runtime.block_on(async {
        let mut stream = timeout(target.limit, TcpStream::connect(target.address)).await??;
        stream.set_nodelay(true)?;
        let (mut from_machine, mut to_machine) = stream.split();
        let send = async {
            copy(&mut stdin(), &mut to_machine).await?;
            to_machine.shutdown().await?;
            std::future::pending().await
        };
        let mut output = stdout();
        tokio::select! {
            result = send => result,
            result = copy(&mut from_machine, &mut output) => result.map(drop),
        }
    });
    // A thread may still wait for our stdin.
    runtime.shutdown_background();
    match relayed {
        // The ssh client has exited.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
        other => other.map_err(|error| {
            Failure::because(format!("no ssh connection to `{}` at {}", args.name, target.address), &error)
        })?,
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "needs OpenSSH: `cargo xtask test` provides for it"]
    fn openssh_reads_awkward_paths_back() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join(r#"it's 100% "my" #store"#);
        std::fs::create_dir(&store).unwrap();
        let [program, known_hosts, config] =
            ["rmachine", "known_hosts", "config"].map(|name| store.join(name));
        std::fs::write(&program, "#!/bin/sh\nprintf '%s\\n' \"$@\" > \"$2/called\"\n").unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        let mut entry = Entry {
            name: "dev",
            user: "core",
            key: None,
            known_hosts: &known_hosts,
            program: &program,
            store: &store,
        };
        std::fs::write(&config, entry.text().unwrap()).unwrap();
        let ssh = |words: &[&str]| Command::new("ssh").arg("-F").arg(&config).args(words).output().unwrap();
        let settings = String::from_utf8(ssh(&["-G", "dev"]).stdout).unwrap();
        assert!(settings.contains(&format!("userknownhostsfile {}\n", known_hosts.display())), "{settings}");
        ssh(&["dev"]);
        let called = std::fs::read_to_string(store.join("called")).unwrap();
        assert_eq!(called, format!("-s\n{}\nssh-proxy\ndev\n", store.display()));
        entry.store = Path::new("/a\nProxyCommand b");
        entry.text().expect_err("a line of its own");
    }
}
