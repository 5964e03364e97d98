//! The demo's stack, and a client that keeps sending requests to the stack's published port. The client uses one
//! machine while the demo kills another.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::{CLUSTER, Demo, MACHINES};
use crate::cargo;
use crate::prerequisites::Need;

const NOTE: &str = "written before the kill";
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of the first requests, which must succeed before the demo continues.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A background client, which stops when it is dropped.
pub(super) struct Client {
    stop: mpsc::Sender<()>,
    /// When each request was sent, and whether it was answered.
    requests: JoinHandle<Vec<(Duration, bool)>>,
}

impl Demo {
    pub(super) fn deploy_stack(&self) -> Result<()> {
        if !Need::DockerClient.is_met() {
            eprintln!("    left out: it needs the docker client");
            return Ok(());
        }
        let mut push = self.shell("exec \"$@\"")?;
        cargo::output(push.arg(crate::image::rmachine()).arg("-s").arg(&self.store).args([
            "image",
            "push",
            "localhost/busybox",
            "--cluster",
            CLUSTER,
        ]))?;
        std::fs::write(self.store.join("compose.yaml"), include_str!("compose.yaml"))?;
        print!("{}", self.docker("node ls")?);
        if self.docker("compose version").is_ok() {
            let mut deploy = self.shell("exec \"$@\"")?;
            deploy.arg(crate::image::rmachine()).arg("-s").arg(&self.store);
            print!(
                "{}",
                cargo::output(deploy.args(["deploy", "--yes", "-p", "shop", "--cluster", CLUSTER]))?
            );
        } else {
            eprintln!("    `rmachine deploy` needs the Compose plugin: using `docker stack deploy`");
            print!("{}", self.docker("stack deploy --detach --resolve-image never -c compose.yaml shop")?);
        }
        self.eventually("the stack runs", || self.stack_runs_on(&MACHINES))?;
        print!("{}", self.docker("stack services shop")?);
        Ok(())
    }

    /// Puts the replicated volume on the machine that will be killed, and writes to it there.
    pub(super) fn write_note(&self) -> Result<()> {
        if !Need::DockerClient.is_met() {
            return Ok(());
        }
        self.rmachine(&["volume", "move", "shop_notes", MACHINES[2]])?;
        let write = format!("echo {NOTE} >/notes/note && /bin/busybox sync /notes/note /notes");
        self.eventually("the note is written", || self.in_notes(MACHINES[2], &write).is_ok())?;
        self.eventually("both copies are current", || {
            self.rmachine(&["volume", "ls"]).is_ok_and(|list| list.contains("current,current"))
        })?;
        self.show(&["volume", "ls"])
    }

    fn in_notes(&self, machine: &str, script: &str) -> Result<String> {
        let exec = format!("docker exec $(docker ps -qf name=shop_notes) /bin/busybox sh -c '{script}'");
        self.rmachine(&["ssh", machine, &exec])
    }

    /// Starts a client that keeps sending requests to the first machine's published port.
    pub(super) fn start_client(&self) -> Result<Option<Client>> {
        if !Need::DockerClient.is_met() {
            return Ok(None);
        }
        self.eventually("the published port answers", || {
            self.published().is_ok_and(|it| (0..3).all(|_| request(it, FIRST_REQUEST_TIMEOUT)))
        })?;
        let address = self.published()?;
        let (stop, stopped) = mpsc::channel();
        let requests = std::thread::spawn(move || {
            let start = Instant::now();
            let mut requests = Vec::new();
            while stopped.recv_timeout(REQUEST_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                requests.push((start.elapsed(), request(address, REQUEST_TIMEOUT)));
            }
            requests
        });
        Ok(Some(Client { stop, requests }))
    }

    pub(super) fn report_recovery(&self, client: Client) -> Result<()> {
        self.eventually("the stack runs on the other machines", || self.stack_runs_on(&MACHINES[..2]))?;
        drop(client.stop);
        let requests = client.requests.join().ok().context("the client failed")?;
        let failed: Vec<_> = requests.iter().filter(|(_, answered)| !answered).collect();
        let last = failed
            .last()
            .map(|(sent, _)| format!(", the last one {sent:.1?} after the kill"))
            .unwrap_or_default();
        println!("    {} of {} requests to {} failed{last}", failed.len(), requests.len(), MACHINES[0]);
        print!("{}", self.docker("stack ps shop")?);
        let machine = self.docker("service ps shop_notes -f desired-state=running --format '{{.Node}}'")?;
        let note = self.in_notes(machine.trim(), "/bin/busybox cat /notes/note")?;
        ensure!(note.trim() == NOTE, "the replicated volume has lost its note");
        println!("    the volume's copy on {} has the note: {NOTE}", machine.trim());
        Ok(())
    }

    fn stack_runs_on(&self, machines: &[&str]) -> bool {
        let tasks =
            self.docker("stack ps shop -f desired-state=running --format '{{.Node}} {{.CurrentState}}'");
        let runs = |line: &&str| machines.iter().any(|name| line.starts_with(&format!("{name} Running")));
        tasks.is_ok_and(|tasks| tasks.lines().filter(runs).count() == 5)
    }

    fn published(&self) -> Result<SocketAddr> {
        let ports = self.rmachine(&["port", "ls", MACHINES[0]])?;
        let line = ports.lines().find(|line| line.contains(" 8080/tcp")).context("port 8080 is not open")?;
        Ok(line.split_whitespace().next().unwrap_or_default().parse()?)
    }

    fn docker(&self, arguments: &str) -> Result<String> {
        cargo::output(&mut self.shell(&format!("docker {arguments}"))?)
    }

    /// Builds a command that runs `script` with `docker` pointed at the first machine.
    pub(super) fn shell(&self, script: &str) -> Result<Command> {
        let environment = self.rmachine(&["env", "--shell", "sh", MACHINES[0]])?;
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("{environment}\n{script}"), "sh"]).current_dir(&self.store);
        Ok(command)
    }
}

fn request(address: SocketAddr, timeout: Duration) -> bool {
    let mut status = [0; 12];
    let exchanged = TcpStream::connect_timeout(&address, timeout).and_then(|mut stream| {
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(b"GET /hostname HTTP/1.0\r\n\r\n")?;
        stream.read_exact(&mut status)
    });
    exchanged.is_ok() && status.ends_with(b" 200")
}
