//! `rmachine image push`: copies container images from the engine that `docker` currently uses to the engines of
//! machines.
//!
//! The stock Docker client does the work, so any engine that it can reach (a machine, Docker on this workstation, a
//! context) can be the source. The images are saved once, to a temporary file, and each machine gets the layers that it
//! lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Seek as _};
use std::process::{Child, ChildStdin, Command, ExitCode, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use clap::Args;
use machine_cluster::cluster;
use machine_cluster::kv::Kv;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{all_known, known};
use machine_control::progress::Printer;
use machine_control::tasks::try_each;
use machine_types::MachineName;

use super::layers::Saved;
use crate::commands::config::{Reach, reach};

const TRANSFER_SECONDS: u64 = 1800;
const INSPECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of a machine's newest images that are searched for existing layers.
const MAX_INSPECTED: usize = 200;

/// The saved archives, keyed by the images that each contains. Machines of another architecture may need an archive
/// with fewer images.
type Archives = Mutex<BTreeMap<Vec<String>, Arc<Saved>>>;

/// Flags of `image push`.
#[derive(Debug, Args)]
pub(crate) struct Push {
    /// Container images to push, as listed by `docker images`
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
    /// Push to all machines in this cluster
    #[arg(long, value_name = "NAME", required_unless_present = "machines")]
    cluster: Option<String>,
    /// Push to this machine; may be repeated
    #[arg(long = "machine", value_name = "NAME")]
    machines: Vec<String>,
    /// Seconds to wait for the transfer to each machine
    #[arg(long, default_value_t = TRANSFER_SECONDS, value_name = "SECONDS")]
    timeout: u64,
    /// The engine that has the images, if it is not the one that `docker` talks to.
    #[arg(skip)]
    source: Option<Reach>,
}

impl Push {
    fn source(&self) -> Command {
        self.source.as_ref().map_or_else(|| Command::new("docker"), client)
    }
}

/// The architecture and the id of an image.
type Build = (String, String);

pub(super) fn run(context: &Context, args: &Push) -> Result<ExitCode, Failure> {
    let builds = send_to_all(context, args)?;
    if let Some(cluster) = &args.cluster
        && let Err(failure) = record(context, cluster, &args.images, &builds)
    {
        eprintln!("warning: services keep the old build; push the images again: {}", failure.message);
    }
    Ok(ExitCode::SUCCESS)
}

/// Pushes images to a cluster, from `source` or from the engine that `docker` talks to. Returns each image's build.
pub(crate) fn to_cluster(
    context: &Context,
    cluster: &MachineName,
    images: &[String],
    source: Option<Reach>,
) -> Result<Vec<Build>, Failure> {
    let cluster = cluster.as_str();
    let args = Push {
        images: images.to_vec(),
        cluster: Some(cluster.to_owned()),
        machines: Vec::new(),
        timeout: TRANSFER_SECONDS,
        source,
    };
    let builds = send_to_all(context, &args)?;
    record(context, cluster, images, &builds).map(|()| builds)
}

fn send_to_all(context: &Context, args: &Push) -> Result<Vec<Build>, Failure> {
    let mut names = if args.machines.is_empty() { Vec::new() } else { all_known(context, &args.machines)? };
    if let Some(cluster) = &args.cluster {
        let of_cluster = cluster::load(context, &known(cluster)?)?;
        names.extend(
            cluster::managed_machines(context, &of_cluster.name)?.into_iter().map(|it| it.record.name),
        );
        // Workers that joined by themselves are skipped without an error if they are off.
        let all = cluster::all_machines(context, &of_cluster.name)?;
        let others: Vec<_> =
            all.into_iter().filter(|it| !names.contains(&it.record.name) && it.url().is_ok()).collect();
        names.extend(others.into_iter().map(|it| it.record.name));
    }
    names.sort();
    names.dedup();
    // A missing image is reported once, before anything is sent.
    let ids = ids(&mut args.source(), &args.images)?;
    let archives = Archives::default();
    try_each(&names, |name| push(context, name, args, &ids, &archives))?;
    let archives = archives.into_inner().expect("no holder of this lock panics");
    let build = |(image, line): (&String, &str)| {
        let (id, architecture) = line.split_once(' ').unwrap_or((line, ""));
        // Docker's containerd store shows the digest of a manifest, which is not the image's id on the machines.
        let sent = archives.values().find_map(|saved| saved.id_of(image, architecture));
        (architecture.to_owned(), sent.unwrap_or_else(|| id.to_owned()))
    };
    Ok(args.images.iter().zip(ids.lines()).map(build).collect())
}

fn record(context: &Context, cluster: &str, images: &[String], builds: &[Build]) -> Result<(), Failure> {
    let kv = Kv::of(context, &known(cluster)?)?;
    let mut outcome = Ok(());
    for (image, (architecture, id)) in images.iter().zip(builds) {
        outcome = outcome.and(kv.record_build(image, architecture, id));
    }
    outcome
}

fn push(
    context: &Context,
    name: &MachineName,
    args: &Push,
    ids: &str,
    archives: &Archives,
) -> Result<(), Failure> {
    let printer = Printer::new(name);
    let reach = reach(context, name).map_err(|failure| failure.within(name.as_str()))?;
    let images = &to_send(&reach, args, ids, &printer);
    let list = images.join(", ");
    let there = self::ids(&mut client(&reach), &args.images);
    if there.is_ok_and(|there| there == ids) {
        printer.step(&format!("has {list} already"));
        return Ok(());
    }
    if images.is_empty() {
        return Ok(());
    }
    let timeout = Duration::from_secs(args.timeout);
    save(context, args.source(), images, archives, timeout)
        .and_then(|saved| send(&reach, &saved, timeout, &printer))
        .map_err(|failure| failure.within(name.as_str()))?;
    printer.step(&format!("has {list}"));
    Ok(())
}

fn save(
    context: &Context,
    mut docker: Command,
    images: &[String],
    archives: &Archives,
    timeout: Duration,
) -> Result<Arc<Saved>, Failure> {
    let mut archives = archives.lock().expect("no holder of this lock panics");
    if let Some(saved) = archives.get(images) {
        return Ok(Arc::clone(saved));
    }
    // The system's temporary directory may be in memory.
    let directory = context.store.root();
    let failed = |error: io::Error| {
        Failure::because(format!("could not save the images in {}", directory.display()), &error)
    };
    let file = tempfile::tempfile_in(directory).map_err(failed)?;
    docker.arg("save").args(images).stdin(Stdio::null()).stdout(file.try_clone().map_err(failed)?);
    let status =
        docker.spawn().and_then(|mut child| wait(&mut child, timeout)).map_err(|error| no_client(&error))?;
    if !status.success() {
        return Err(Failure::new("`docker save` failed").hint("its reason is above"));
    }
    let saved = Arc::new(Saved::index(file).map_err(failed)?);
    archives.insert(images.to_vec(), Arc::clone(&saved));
    Ok(saved)
}

fn send(reach: &Reach, saved: &Saved, timeout: Duration, printer: &Printer) -> Result<(), Failure> {
    // If the engine's layers cannot be listed, for example because an image was just removed, everything is sent.
    if let Some(selection) = saved.select(&layers_at(reach).unwrap_or_default()) {
        printer.step(&format!(
            "sending {} KiB; it has {} of the layers",
            selection.size().div_ceil(1024),
            selection.omitted
        ));
        if load(reach, timeout, Stdio::null(), |input| selection.write(input))? {
            return Ok(());
        }
        // The load failed. An omitted layer was pruned meanwhile, or Docker has it only on top of different layers.
    }
    printer.step(&format!("sending all {} KiB", saved.whole().size.div_ceil(1024)));
    if load(reach, timeout, Stdio::inherit(), |mut input| io::copy(&mut saved.whole(), &mut input).map(drop))?
    {
        return Ok(());
    }
    Err(Failure::new("`docker load` failed").hint("its reason is above"))
}

/// Loads the archive that `write` produces into an engine, and returns whether the engine accepted it.
fn load(
    reach: &Reach,
    timeout: Duration,
    errors: Stdio,
    write: impl FnOnce(ChildStdin) -> io::Result<()> + Send,
) -> Result<bool, Failure> {
    let mut docker = client(reach);
    docker.args(["load", "--quiet"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(errors);
    let mut child = docker.spawn().map_err(|error| no_client(&error))?;
    let input = child.stdin.take().expect("it is piped");
    std::thread::scope(|scope| {
        // The thread ends at the latest when `docker load` does. Its error is ignored, because the engine refuses an
        // incomplete archive.
        scope.spawn(|| write(input));
        wait(&mut child, timeout).map(|status| status.success()).map_err(|error| no_client(&error))
    })
}

/// Returns the digests of the layers that an engine already has and that can be left out of an archive.
fn layers_at(reach: &Reach) -> Result<BTreeSet<String>, Failure> {
    // Docker's containerd store keeps an archive's files as they are, so it needs all of them.
    if output(client(reach).args(["info", "--format", "{{.DriverStatus}}"]))?
        .contains("io.containerd.snapshotter")
    {
        return Ok(BTreeSet::new());
    }
    let images = output(client(reach).args(["images", "--quiet"]))?;
    let images: BTreeSet<&str> = images.lines().take(MAX_INSPECTED).collect();
    if images.is_empty() {
        return Ok(BTreeSet::new());
    }
    let format = "{{range .RootFS.Layers}}{{.}} {{end}}";
    let layers = output(client(reach).args(["image", "inspect", "--format", format]).args(images))?;
    Ok(layers.split_whitespace().map(str::to_owned).collect())
}

/// Returns the images to send to an engine. Images of another architecture are included, since the machine may be able
/// to emulate that architecture. However, such an image is skipped if it would replace a native image of the same name.
fn to_send(reach: &Reach, args: &Push, ids: &str, printer: &Printer) -> Vec<String> {
    let architecture = |line: &str| line.split_whitespace().nth(1).map(str::to_owned);
    // If the engine does not answer, the transfer will report the error.
    let Ok(arch) = output(client(reach).args(["version", "--format", "{{.Server.Arch}}"])) else {
        return args.images.clone();
    };
    let arch = arch.trim();
    let mut images = Vec::new();
    for (index, image) in args.images.iter().enumerate() {
        let theirs = ids.lines().nth(index).and_then(architecture);
        if let Some(theirs) = theirs.filter(|theirs| theirs != arch) {
            let there = self::ids(&mut client(reach), std::slice::from_ref(image)).ok();
            if there.as_deref().and_then(architecture).is_some_and(|own| own == arch) {
                printer
                    .step(&format!("warning: keeps its own {image} for {arch}; the new one is for {theirs}"));
                continue;
            }
            printer
                .step(&format!("warning: is {arch}, and {image} is for {theirs}: it needs emulation there"));
        }
        images.push(image.clone());
    }
    images
}

/// Returns a command for the stock Docker client that talks to this machine, regardless of the environment.
pub(crate) fn client(reach: &Reach) -> Command {
    let mut docker = neutral_client();
    docker.args(["-H", &reach.url, "--tlsverify"]);
    for (flag, file) in [("tlscacert", "ca.pem"), ("tlscert", "cert.pem"), ("tlskey", "key.pem")] {
        docker.arg(format!("--{flag}={}/{file}", reach.keys));
    }
    docker
}

/// Returns a command for the stock Docker client, without the environment variables that select an engine, such as
/// `DOCKER_HOST`.
pub(crate) fn neutral_client() -> Command {
    let mut docker = Command::new("docker");
    for variable in ["DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"] {
        docker.env_remove(variable);
    }
    docker
}

/// Returns the id and the architecture of each image at an engine, one image a line.
fn ids(docker: &mut Command, images: &[String]) -> Result<String, Failure> {
    output(docker.args(["image", "inspect", "--format", "{{.Id}} {{.Architecture}}"]).args(images))
}

pub(crate) fn output(docker: &mut Command) -> Result<String, Failure> {
    // Collect the output in a file, because a pipe would fill up before the client exits.
    let failed = |error: io::Error| Failure::because("could not keep the output of `docker`", &error);
    let mut printed = tempfile::tempfile().map_err(failed)?;
    let child = docker
        .stdin(Stdio::null())
        .stdout(printed.try_clone().map_err(failed)?)
        .stderr(Stdio::piped())
        .spawn();
    let output = child
        .and_then(|mut child| wait(&mut child, INSPECT_TIMEOUT).and(child.wait_with_output()))
        .map_err(|error| no_client(&error))?;
    if output.status.success() {
        return printed.rewind().and_then(|()| io::read_to_string(printed)).map_err(failed);
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.trim().trim_start_matches("Error: ").trim_start_matches("Error response from daemon: ");
    Err(Failure::new(said)
        .hint("images are taken from the engine that `docker` talks to: see `docker images`"))
}

/// Waits for a child process, and kills it after `timeout`.
pub(crate) fn wait(child: &mut Child, timeout: Duration) -> io::Result<ExitStatus> {
    let start = Instant::now();
    while start.elapsed() < timeout {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    child.kill()?;
    child.wait()?;
    Err(io::ErrorKind::TimedOut.into())
}

pub(crate) fn no_client(error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::TimedOut {
        return Failure::new("`docker` did not finish in time")
            .hint("see `docker info` and `rmachine ls`; --timeout gives a transfer longer");
    }
    Failure::because("could not run `docker`", error).hint("install Docker's client: the command `docker`")
}
