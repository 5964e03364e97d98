//! Measures the floor: the time that the kernel needs for the same work without an engine.
//!
//! To start a container without an engine, this module creates cgroups, an overlay, and a network namespace with an
//! interface on a bridge. It then clones a process, mounts the standard file systems, executes `true` and waits. It
//! does not store or sync a record, write `/etc/hosts`, mask paths or load a seccomp filter. These omitted steps
//! therefore count as the engines' overhead.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use engine_net::dual_stack::model::{DefaultRoutes, Endpoint, Network};
use engine_net::dual_stack::{Netns, bridge, mac_of};
use engine_shim::{empty_namespace, overlay, sys};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::images;
use crate::pair::timed;

const FILE_SYSTEMS: [(&str, &str); 6] = [
    ("proc", "proc"),
    ("sysfs", "sys"),
    ("tmpfs", "dev"),
    ("devpts", "dev/pts"),
    ("tmpfs", "dev/shm"),
    ("mqueue", "dev/mqueue"),
];

/// Writes `bytes` to a new file, syncs the file, and returns the time taken in milliseconds.
pub(crate) fn write_and_sync(path: &Path, bytes: &[u8]) -> Result<f64> {
    nix::unistd::sync();
    let (took, ()) = timed(|| {
        let mut file = File::create_new(path)?;
        bytes.chunks(1 << 20).try_for_each(|piece| file.write_all(piece))?;
        Ok(file.sync_all()?)
    })?;
    fs::remove_file(path)?;
    Ok(took)
}

/// Writes this many bytes to a new file without syncing, as a log writer does. Returns the time taken in milliseconds.
pub(crate) fn write_unsynced(path: &Path, bytes: usize) -> Result<f64> {
    let block = vec![b'x'; 1 << 20];
    nix::unistd::sync();
    let (took, ()) = timed(|| {
        let mut file = File::create_new(path)?;
        Ok((0..bytes.div_ceil(block.len())).try_for_each(|_| file.write_all(&block))?)
    })?;
    fs::remove_file(path)?;
    Ok(took)
}

/// The shared resources for running containers without an engine. The benchmark sets them up only once, because an
/// engine would also share them among its containers.
pub(crate) struct BareHost {
    dir: PathBuf,
    network: Network,
    namespace: File,
    empty_mounts: OwnedFd,
    /// The parent cgroup in each hierarchy.
    cgroups: Vec<PathBuf>,
}

impl BareHost {
    pub(crate) fn new(dir: &Path) -> Result<Self> {
        tar::Archive::new(&images::busybox()?[..]).unpack(dir.join("lower"))?;
        let network = Network { bridge: "bare0".into(), internal: true, ..Network::default() };
        let namespace = on_a_thread(|| {
            sys::unshare(libc::CLONE_NEWNET)?;
            bridge::ensure(&network)?;
            Ok(File::open("/proc/thread-self/ns/net")?)
        })?;
        let empty_mounts = empty_namespace::create(dir)?;
        let mut host = Self { dir: dir.to_owned(), network, namespace, empty_mounts, cgroups: Vec::new() };
        for hierarchy in hierarchies()? {
            let parent = hierarchy.join(format!("engine-bench-{}", std::process::id()));
            fs::create_dir(&parent).with_context(|| format!("could not create {}", parent.display()))?;
            host.cgroups.push(parent.clone());
            if is_v1(&parent) && parent.join("cpuset.cpus").exists() {
                for file in ["cpuset.cpus", "cpuset.mems"] {
                    fs::write(parent.join(file), fs::read(hierarchy.join(file))?)?;
                }
                fs::write(parent.join("cgroup.clone_children"), "1")?;
            }
        }
        Ok(host)
    }

    /// Runs `true` in a container without an engine, and returns the time taken in milliseconds, including setup.
    pub(crate) fn run_true(&self) -> Result<f64> {
        let own = self.dir.join("container");
        let cgroups: Vec<PathBuf> = self.cgroups.iter().map(|parent| parent.join("container")).collect();
        let took = on_a_thread(|| {
            sys::setns(self.namespace.as_fd(), libc::CLONE_NEWNET)?;
            sys::unshare(libc::CLONE_NEWNS)?;
            sys::set_root_propagation(libc::MS_REC | libc::MS_PRIVATE)?;
            let done = timed(|| self.start_and_wait(&own, &cgroups));
            Netns::remove(&own.join("net"))?;
            let (took, (network, endpoint)) = done?;
            network.disconnect(&endpoint)?;
            Ok(took)
        });
        let removed = cgroups.iter().map(fs::remove_dir).fold(fs::remove_dir_all(&own), std::io::Result::and);
        let took = took?;
        removed.context("could not clean up after a bare start")?;
        Ok(took)
    }

    fn start_and_wait(&self, own: &Path, cgroups: &[PathBuf]) -> Result<(Netns, Endpoint)> {
        for dir in [own.to_owned(), own.join("upper"), own.join("work")].iter().chain(cgroups) {
            fs::create_dir(dir)?;
        }
        let address = Ipv4Addr::new(172, 28, 0, 2);
        let endpoint = Endpoint {
            host_interface: "veth0".into(),
            interface: "eth0".into(),
            mac: mac_of(address),
            address: Some(address),
            prefix: 16,
            gateway: Some(Ipv4Addr::new(172, 28, 0, 1)),
            ..Endpoint::default()
        };
        let network = Netns::create(&own.join("net"))?;
        network.connect(&endpoint, &self.network, DefaultRoutes { ipv4: true, ipv6: false })?;
        let (v1, v2): (Vec<&PathBuf>, Vec<&PathBuf>) = cgroups.iter().partition(|dir| is_v1(dir));
        let unified = v2.first().map(File::open).transpose()?;
        let namespaces = libc::CLONE_NEWPID | libc::CLONE_NEWIPC | libc::CLONE_NEWUTS;
        // The only other thread in this process is waiting for the current thread, so the child inherits no held locks.
        let request = sys::CloneRequest { namespaces, cgroup: unified.as_ref().map(AsFd::as_fd) };
        let Some(pid) = sys::clone3(&request)? else {
            let Err(error) = self.become_true(own, &v1);
            eprintln!("error: {error:#}");
            sys::exit_now(1)
        };
        let status = waitpid(Pid::from_raw(pid), None)?;
        ensure!(matches!(status, WaitStatus::Exited(_, 0)), "a bare start ended with {status:?}");
        Ok((network, endpoint))
    }

    fn become_true(&self, own: &Path, v1: &[&PathBuf]) -> Result<Infallible> {
        sys::setns(File::open(own.join("net"))?.as_fd(), libc::CLONE_NEWNET)?;
        v1.iter().try_for_each(|dir| fs::write(dir.join("tasks"), "0"))?;
        let root = overlay::mount(&[self.dir.join("lower")], &own.join("upper"), &own.join("work"), false)?;
        sys::setns(self.empty_mounts.as_fd(), libc::CLONE_NEWNS)?;
        sys::unshare(libc::CLONE_NEWNS)?;
        sys::attach_mount(root.as_fd(), File::open("/")?.as_fd())?;
        sys::fchdir(root.as_fd())?;
        std::os::unix::fs::chroot(".")?;
        for (kind, mount_point) in FILE_SYSTEMS {
            fs::create_dir_all(mount_point)?;
            sys::attach_mount(sys::new_mount(kind, "", 0)?.as_fd(), File::open(mount_point)?.as_fd())?;
        }
        Err(sys::exec(c"/bin/true", &[c"true".into()], &[]).into())
    }
}

impl Drop for BareHost {
    fn drop(&mut self) {
        for parent in &self.cgroups {
            // If a cgroup is not empty, the start that failed to clean it up has already reported an error.
            let _ = fs::remove_dir(parent);
        }
    }
}

/// Returns the cgroup mount points: the unified hierarchy, or each v1 hierarchy.
fn hierarchies() -> Result<Vec<PathBuf>> {
    let top = Path::new("/sys/fs/cgroup");
    if top.join("cgroup.procs").exists() {
        return Ok(vec![top.to_owned()]);
    }
    let below = fs::read_dir(top)?.flatten().map(|entry| entry.path());
    Ok(below.filter(|path| !path.is_symlink() && path.join("cgroup.procs").exists()).collect())
}

fn is_v1(cgroup: &Path) -> bool {
    cgroup.join("tasks").exists()
}

/// Runs `work` on a new thread, so that it can change namespaces without affecting the caller.
fn on_a_thread<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| scope.spawn(work).join().map_err(|_| anyhow!("a thread panicked"))?)
}
