//! Gathers the facts for `doctor`. All probes run in parallel, and a probe that misses the deadline is reported as
//! timed out. Only the engines of this store's machines are contacted.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use hostos_api::Arch;
use ipnet::Ipv4Net;
use machine_control::failure::{Failure, FailureKind};
use machine_control::machine::Machine;
use machine_control::{diagnosis, engine, tasks};
use machine_store::Store;
use machine_types::{MachineName, State};
use machine_workstation::{ports, settings, socket};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::distribution::Distribution;

pub(super) const QEMU: &str = Arch::NATIVE.qemu_program();
const KVM: &str = "/dev/kvm";
/// The timeout for one program or request.
const STEP_LIMIT: Duration = Duration::from_secs(5);
/// The deadline for all probes together, even if a file system hangs.
const LIMIT: Duration = Duration::from_secs(8);

pub(super) struct Facts {
    pub(super) distribution: Distribution,
    pub(super) is_docker_a_snap: bool,
    pub(super) routes: Vec<Ipv4Net>,
    pub(super) qemu: Answer,
    /// The result of running QEMU with `--version`, for each non-native architecture that a local machine uses.
    pub(super) foreign_qemus: Vec<(Arch, Answer)>,
    pub(super) kvm: Kvm,
    pub(super) docker: Answer,
    pub(super) buildx: Answer,
    pub(super) compose: Answer,
    /// The name of the selected context, and its engine's URL.
    pub(super) context: Answer,
    pub(super) docker_host: Option<String>,
    /// The lowest port that this user can open.
    pub(super) first_port: u16,
    pub(super) now: OffsetDateTime,
    pub(super) store: PathBuf,
    pub(super) stored: Result<Stored, ProbeError>,
    pub(super) machines: Vec<(MachineName, Result<MachineFacts, ProbeError>)>,
}

/// The outcome of running a program.
pub(super) enum Answer {
    /// The first line that the program printed.
    Printed(String),
    NotInstalled,
    Failed(String),
    TimedOut,
}

pub(super) enum Kvm {
    Works,
    Missing,
    Denied,
    Unusable(String),
    TimedOut,
}

/// Why the store, a machine or an engine could not be examined.
#[derive(Debug)]
pub(super) enum ProbeError {
    TimedOut,
    /// One side of the TLS connection to an engine rejected the other's certificate.
    Certificate(String),
    Failed(String),
}

impl From<Failure> for ProbeError {
    fn from(failure: Failure) -> Self {
        match failure.kind() {
            FailureKind::Certificate | FailureKind::UnknownIssuer => Self::Certificate(failure.message),
            _ => Self::Failed(failure.message),
        }
    }
}

pub(super) struct Stored {
    pub(super) free_bytes: u64,
    pub(super) is_writable: bool,
    /// When the store's certificate authority became valid.
    pub(super) created: Option<OffsetDateTime>,
    pub(super) names: Vec<MachineName>,
}

pub(super) struct MachineFacts {
    pub(super) state: State,
    pub(super) is_local: bool,
    pub(super) arch: Arch,
    /// Why the running machine is emulated, if it is.
    pub(super) emulation_reason: Option<String>,
    /// The `DOCKER_HOST` values that point to the machine.
    pub(super) urls: Vec<String>,
    /// The cause of the machine's problem, and its remedy.
    pub(super) problem: Option<(String, String)>,
    /// The seconds by which the machine's clock is ahead of ours, or why its engine does not answer. `None` unless the
    /// machine runs.
    pub(super) engine: Option<Result<i64, ProbeError>>,
    pub(super) serves_socket: bool,
    pub(super) port_warnings: Vec<String>,
    /// The cause and the remedy, if the machine has run out of memory.
    pub(super) out_of_memory: Option<(String, String)>,
    /// The subnets of a local machine's bridge networks, each with its network's name.
    pub(super) subnets: Vec<(String, Ipv4Net)>,
}

pub(super) fn gather(store: &Store) -> Facts {
    let deadline = Instant::now() + LIMIT;
    let ask = |program: &'static str, args: &'static [&'static str]| {
        let answer = spawn(deadline, move || run(program, args));
        move || answer().unwrap_or(Answer::TimedOut)
    };
    let qemu = ask(QEMU, &["--version"]);
    let docker = ask("docker", &["--version"]);
    let foreign = Arch::ALL.into_iter().filter(|arch| *arch != Arch::NATIVE);
    let mut foreign_qemus: Vec<_> =
        foreign.map(|arch| (arch, ask(arch.qemu_program(), &["--version"]))).collect();
    let buildx = ask("docker", &["buildx", "version"]);
    let compose = ask("docker", &["compose", "version"]);
    let context = ask("docker", &["context", "inspect", "--format", "{{.Name}} {{.Endpoints.docker.Host}}"]);
    let kvm = spawn(deadline, kvm);
    let is_docker_a_snap = spawn(deadline, is_docker_a_snap);
    let own = store.clone();
    let stored = spawn(deadline, move || stored(&own))().unwrap_or(Err(ProbeError::TimedOut));
    let examine = |name: &MachineName| {
        let store = store.clone();
        let own = name.clone();
        (name.clone(), spawn(deadline, move || machine(&store, &own).map_err(ProbeError::from)))
    };
    let machines: Vec<_> = stored.iter().flat_map(|it| &it.names).map(examine).collect();
    let machines: Vec<_> =
        machines.into_iter().map(|(name, it)| (name, it().unwrap_or(Err(ProbeError::TimedOut)))).collect();
    let is_used =
        |arch: Arch| machines.iter().flat_map(|(_, it)| it).any(|it| it.is_local && it.arch == arch);
    foreign_qemus.retain(|(arch, _)| is_used(*arch));
    Facts {
        distribution: Distribution::parse(&fs::read_to_string("/etc/os-release").unwrap_or_default()),
        is_docker_a_snap: is_docker_a_snap().unwrap_or_default(),
        routes: settings::network::routes(),
        qemu: qemu(),
        foreign_qemus: foreign_qemus.into_iter().map(|(arch, answer)| (arch, answer())).collect(),
        kvm: kvm().unwrap_or(Kvm::TimedOut),
        docker: docker(),
        buildx: buildx(),
        compose: compose(),
        context: context(),
        docker_host: std::env::var("DOCKER_HOST").ok().filter(|it| !it.is_empty()),
        first_port: first_port(),
        now: OffsetDateTime::now_utc(),
        store: store.root().to_owned(),
        stored,
        machines,
    }
}

/// Starts the work on a thread, and returns a function that waits for its result. A thread that misses the deadline is
/// left to end with the process.
fn spawn<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
    deadline: Instant,
    work: F,
) -> impl FnOnce() -> Option<T> + use<T, F> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || drop(sender.send(work())));
    move || receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok()
}

fn run(program: &str, args: &[&str]) -> Answer {
    let mut command = tokio::process::Command::new(program);
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = match tasks::runtime() {
        Ok(runtime) => runtime.block_on(async { tokio::time::timeout(STEP_LIMIT, command.output()).await }),
        Err(failure) => return Answer::Failed(failure.message),
    };
    let first_line = |bytes: &[u8]| {
        String::from_utf8_lossy(bytes).lines().find(|it| !it.trim().is_empty()).map(str::to_owned)
    };
    match output {
        Err(_) => Answer::TimedOut,
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => Answer::NotInstalled,
        Ok(Err(error)) => Answer::Failed(error.to_string()),
        Ok(Ok(output)) if output.status.success() => {
            Answer::Printed(first_line(&output.stdout).unwrap_or_default())
        }
        Ok(Ok(output)) => {
            Answer::Failed(first_line(&output.stderr).unwrap_or_else(|| output.status.to_string()))
        }
    }
}

fn kvm() -> Kvm {
    match File::options().read(true).write(true).open(KVM).map_err(|error| error.kind()) {
        Err(ErrorKind::NotFound) => Kvm::Missing,
        Err(ErrorKind::PermissionDenied) => Kvm::Denied,
        _ => match kvm_probe::probe(Path::new(KVM)) {
            verdict if verdict.usable => Kvm::Works,
            verdict => Kvm::Unusable(verdict.reason),
        },
    }
}

/// Returns whether `docker` is a snap. The commands of a snap are links to `snap` itself.
fn is_docker_a_snap() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let docker = std::env::split_paths(&path).find_map(|dir| dir.join("docker").canonicalize().ok());
    docker.is_some_and(|program| program.ends_with("snap"))
}

fn first_port() -> u16 {
    if nix::unistd::geteuid().is_root() {
        return 0;
    }
    workstation_os::first_unprivileged_port()
}

fn stored(store: &Store) -> Result<Stored, ProbeError> {
    // A store that was never used does not exist yet.
    let dir = store.root().ancestors().find(|dir| dir.exists()).unwrap_or(store.root());
    let stat = nix::sys::statvfs::statvfs(dir)
        .map_err(|error| ProbeError::Failed(io::Error::from(error).to_string()))?;
    let authority = fs::read_to_string(store.certs().join("ca.pem")).ok();
    Ok(Stored {
        free_bytes: stat.blocks_available().saturating_mul(stat.fragment_size()),
        is_writable: nix::unistd::access(dir, nix::unistd::AccessFlags::W_OK).is_ok(),
        created: authority.and_then(|pem| Some(machine_pki::Certificate::read(&pem, &pem).ok()?.not_before)),
        names: store.names().map_err(Failure::from)?,
    })
}

fn machine(store: &Store, name: &MachineName) -> Result<MachineFacts, Failure> {
    let machine = Machine::in_store(store, store.load(name)?)?;
    let state = machine.state(STEP_LIMIT)?;
    let url = machine.driver.engine_url();
    let socket = socket::path(&machine.place.dir);
    let runs = state == State::Running;
    Ok(MachineFacts {
        state,
        is_local: machine.kind.hypervisor().is_some(),
        arch: machine.driver.arch(),
        emulation_reason: if runs { machine.driver.emulation_reason() } else { None },
        engine: if runs { url.as_ref().map(|url| clock_offset(url, &machine.place.dir)) } else { None },
        urls: url.into_iter().chain([socket::url(&socket)]).collect(),
        problem: diagnosis::cause_and_remedy(&machine, state),
        serves_socket: runs && UnixStream::connect(&socket).is_ok(),
        port_warnings: if runs { ports::warnings(&machine) } else { Vec::new() },
        out_of_memory: if runs { diagnosis::out_of_memory(&machine) } else { None },
        subnets: if runs { subnets(&machine).unwrap_or_default() } else { Vec::new() },
    })
}

fn subnets(machine: &Machine) -> Option<Vec<(String, Ipv4Net)>> {
    machine.kind.hypervisor()?;
    let listed =
        engine::get(&machine.driver.engine_url()?, &machine.place.dir, "/networks", STEP_LIMIT).ok()?;
    let mut subnets = Vec::new();
    for network in
        serde_json::from_slice::<Vec<Value>>(&listed).ok()?.iter().filter(|it| it["Driver"] == "bridge")
    {
        let pools = network["IPAM"]["Config"].as_array().into_iter().flatten();
        for subnet in pools.filter_map(|pool| pool["Subnet"].as_str()?.parse().ok()) {
            subnets.push((network["Name"].as_str()?.to_owned(), subnet));
        }
    }
    Some(subnets)
}

/// Returns the seconds by which an engine's clock is ahead of ours. The engine reads its clock at an unknown moment
/// during the request, so a reading between the request's start and end counts as no offset.
fn clock_offset(url: &str, keys: &Path) -> Result<i64, ProbeError> {
    let before = OffsetDateTime::now_utc();
    let start = Instant::now();
    let reason = |failure: Failure| {
        if start.elapsed() < STEP_LIMIT { ProbeError::from(failure) } else { ProbeError::TimedOut }
    };
    let info = engine::get(url, keys, "/info", STEP_LIMIT).map_err(reason)?;
    let after = OffsetDateTime::now_utc().max(before);
    let info: Value = serde_json::from_slice(&info).unwrap_or_default();
    let theirs = info["SystemTime"].as_str().and_then(|text| OffsetDateTime::parse(text, &Rfc3339).ok());
    Ok(theirs.map_or(0, |theirs| (theirs - theirs.clamp(before, after)).whole_seconds()))
}
