//! Tests that a machine and its containers can use the workstation's host names, ports and ssh agent.

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Result, ensure};
use system_tests::{Web, Workstation, busybox, eventually, ran};

/// The workstation's name server for this test.
const NAME_SERVER: &str = "127.53.82.77";
const AGENT: &str = "/run/host-services/ssh-auth.sock";

#[test]
fn containers_reach_the_workstation_by_name_and_its_agent_when_allowed() -> Result<()> {
    let here = Workstation::unprivileged()?;
    let file = |name: &str| here.home().join(name).to_string_lossy().into_owned();
    let web = Web::serve(BTreeMap::from([("/page".to_owned(), "hello\n".to_owned())]))?;
    let url = |host: &str| format!("http://{host}:{}/page", web.port());
    serve_names(NAME_SERVER)?;
    fs::write(file("hosts"), "127.0.0.1 localhost app.test db\n")?;
    fs::write(file("resolv.conf"), format!("nameserver {NAME_SERVER}\nsearch corp.test\n"))?;
    let create = here.command(&["create", "-d", "qemu", "--qemu-memory", "512", "dev"]);
    // Root replaces the files, and hands over to the user.
    let with_files = format!(
        "for f in hosts resolv.conf; do mount --bind $f /etc/$f; done
        exec setpriv --reuid={0} --regid={0} --clear-groups \"$@\"",
        here.uid()
    );
    let mut private = Command::new("unshare");
    private.args(["-m", "sh", "-ec", &with_files, "sh"]).arg(create.get_program()).args(create.get_args());
    private.env_clear().envs(create.get_envs().filter_map(|(name, value)| Some((name, value?))));
    ran(private.current_dir(here.home()))?.stdout_if_ok("create")?;

    let docker = |words: &[&str]| here.docker("dev", words);
    docker(&["import", &busybox(here.home())?.to_string_lossy(), "app"])?;
    docker(&["network", "create", "--subnet", "172.18.0.0/16", "own"])?;
    let urls = ["host.docker.internal", "gateway.docker.internal", "app.test", "up"].map(url).join(" ");
    let script = format!("wget -qO- {urls} {}; timeout 1 ping -c1 db | head -1", url("git"));
    for (network, db) in [("bridge", "10.0.2.2"), ("host", "10.0.2.2"), ("own", "172.18.0.2")] {
        let run = ["run", "--rm", "--name", "db", "--add-host", "up:host-gateway", "--network", network];
        let printed = docker(&[&run[..], &["app", "sh", "-c", &script]].concat())?;
        ensure!(
            printed.starts_with(&format!("{}PING db ({db})", "hello\n".repeat(5))),
            "{network}: {printed}"
        );
    }

    let _agent = start_agent(&here, &file("agent"))?;
    let rmachine = |words: &[&str]| {
        ran(here.command(words).env("SSH_AUTH_SOCK", file("agent")))?.stdout_if_ok("rmachine")
    };
    let tunnel = format!("9000:127.0.0.1:{}", web.port());
    let fetch = format!(
        "curl -s {} http://localhost:9000/page && test -S $SSH_AUTH_SOCK",
        url("host.docker.internal")
    );
    ensure!(rmachine(&["ssh", "dev", "-A", "-R", &tunnel, &fetch])? == "hello\nhello\n");
    fs::write(file("config"), rmachine(&["ssh-config", "dev"])?)?;
    let absent = format!("sudo test ! -e {AGENT}");
    ran(Command::new("ssh").args(["-F", &file("config"), "dev", &absent]))?.stdout_if_ok("ssh")?;

    rmachine(&["set", "dev", "--ssh-agent"])?;
    // The image has no `ssh-add`, so forward the machine's agent socket over ssh and use this workstation's `ssh-add`.
    let forward = format!("{}:{AGENT}", file("through"));
    let mut ssh = Command::new("ssh");
    let _ssh = Background {
        child: ssh.args(["-F", &file("config"), "-l", "root", "-NL", &forward, "dev"]).spawn()?,
    };
    eventually("ssh listens", Duration::from_secs(20), || here.home().join("through").exists())?;
    let listed = ran(Command::new("ssh-add").arg("-l").env("SSH_AUTH_SOCK", file("through")))?;
    ensure!(listed.stdout == "The agent has no identities.\n", "{listed:?}");
    rmachine(&["set", "dev", "--ssh-agent=false"])?;
    rmachine(&["ssh", "dev", &absent]).map(drop)
}

/// A background process, which is killed on drop.
pub(crate) struct Background {
    pub(crate) child: Child,
}

fn start_agent(here: &Workstation, socket: &str) -> Result<Background> {
    let agent = Background {
        child: here.as_user("ssh-agent").args(["-D", "-a", socket]).stdout(Stdio::null()).spawn()?,
    };
    eventually("ssh-agent listens", Duration::from_secs(10), || fs::metadata(socket).is_ok())?;
    Ok(agent)
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a name server that resolves only `git.corp.test`, to the workstation.
pub(crate) fn serve_names(address: &str) -> Result<()> {
    const NAME: &[u8] = b"\x03git\x04corp\x04test\0";
    let socket = UdpSocket::bind((address, 53))?;
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length @ 17.., client)) = socket.recv_from(&mut query) {
            let end = query[12..length].iter().position(|byte| *byte == 0).map_or(length, |at| at + 17);
            let mut answer = query[..end].to_vec();
            let is_known = answer[12..].starts_with(NAME);
            let has_address = is_known && answer.ends_with(&[0, 1, 0, 1]);
            let head = [0x81, if is_known { 0x80 } else { 0x83 }, 0, 1, 0, has_address.into(), 0, 0, 0, 0];
            answer[2..12].copy_from_slice(&head);
            if has_address {
                answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 10, 0, 2, 2]);
            }
            let _ = socket.send_to(&answer, client);
        }
    });
    Ok(())
}
