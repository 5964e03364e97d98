//! Translates the keys of a service into mounts and rules. Paths are kept as written, without resolving links.

use std::path::{Path, PathBuf};

use super::Source;
use crate::config::service::{NotifyAccess, ServiceConfig};
use crate::options::Options;

/// The devices and links of a private `/dev`.
const DEVICES: &[&str] =
    &["null", "zero", "full", "random", "urandom", "tty", "ptmx", "fd", "stdin", "stdout", "stderr"];

/// The filesystem tree that a service requests.
#[derive(Debug)]
#[non_exhaustive]
pub struct Request {
    pub(super) root: PathBuf,
    /// The requested mounts. If several have the same path, only the first is mounted.
    pub(super) mounts: Vec<Mount>,
    pub(super) read_only: Vec<Rule>,
    pub(super) no_exec: Vec<Rule>,
}

#[derive(Clone, Debug)]
pub(super) struct Mount {
    pub(super) path: PathBuf,
    pub(super) source: Source,
    pub(super) read_only: bool,
    pub(super) optional_source: bool,
    pub(super) if_missing: IfMissing,
    /// The names of the entries to copy from the host's directory at `path` into the newly mounted filesystem, such as
    /// the devices of a private `/dev`.
    pub(super) copies: &'static [&'static str],
}

/// What to do if the mount point is missing.
#[derive(Clone, Copy, Debug)]
pub(super) enum IfMissing {
    Create,
    Skip,
    Fail,
}

/// A rule that forbids writing or executing below a path, or exempts the path from the rules of its ancestors.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) path: PathBuf,
    pub(super) forbids: bool,
    pub(super) optional: bool,
}

impl Request {
    /// Builds the request, or returns `None` if the service needs no mounts of its own.
    ///
    /// `private_tmp` is the host directory with the service's `tmp` and `var-tmp` directories. `credentials` is the
    /// service's subdirectory of the shared credentials directory. Each of the two paths has to exist only if the
    /// service uses it.
    pub fn new(
        config: &ServiceConfig,
        options: &Options,
        private_tmp: &Path,
        credentials: &Path,
    ) -> Option<Self> {
        let sandbox = &config.exec.sandbox;
        let isolation = &config.isolation;
        let root = config.exec.root_directory.clone().unwrap_or_else(|| "/".into());
        let has_root = root != Path::new("/");
        if !sandbox.needs_mounts() && !has_root && isolation.no_exec.is_empty() {
            return None;
        }
        let exempt =
            isolation.exempt.iter().map(|path| Rule { path: path.into(), forbids: false, optional: true });
        let mut request = Self {
            read_only: rules(&root, &sandbox.read_only, &sandbox.read_write)
                .into_iter()
                .chain(exempt)
                .collect(),
            no_exec: rules(&root, &isolation.no_exec, &isolation.exec),
            mounts: Vec::new(),
            root,
        };
        request.add_listed(config);
        request.add_own_files(config, options, private_tmp, credentials);
        request.add_new_filesystems(config);
        if has_root || sandbox.temporary.iter().any(|(path, ..)| path == "/") {
            request.furnish_root(config, options);
        }
        Some(request)
    }

    fn add_listed(&mut self, config: &ServiceConfig) {
        for (path, optional) in &config.exec.sandbox.inaccessible {
            let if_missing = if *optional { IfMissing::Skip } else { IfMissing::Fail };
            self.mounts.push(Mount { if_missing, ..Mount::inaccessible(inside(&self.root, path)) });
        }
        for (from, to, read_only, optional) in &config.exec.sandbox.binds {
            let recursive = !config.isolation.shallow_binds.contains(to);
            let mount = Mount::new(to, Source::Bind { from: from.into(), recursive });
            self.mounts.push(Mount { read_only: *read_only, optional_source: *optional, ..mount });
        }
    }

    /// Adds mounts for the files that the supervisor creates for the service. These files then stay visible even if
    /// another mount hides their parent directory.
    fn add_own_files(
        &mut self,
        config: &ServiceConfig,
        options: &Options,
        private_tmp: &Path,
        credentials: &Path,
    ) {
        let exec = &config.exec;
        for (directories, base, _) in exec.directories(options) {
            self.mounts.extend(directories.names.iter().map(|name| Mount::of_host(base.join(name))));
        }
        if exec.sandbox.private_tmp {
            for (name, path) in [("tmp", "/tmp"), ("var-tmp", "/var/tmp")] {
                self.mounts.push(Mount { path: path.into(), ..Mount::of_host(private_tmp.join(name)) });
            }
        }
        let Some(all) = credentials.parent() else { return };
        if exec.credentials.is_empty() {
            self.mounts.push(Mount::inaccessible(all.into()));
        } else {
            self.mounts.push(Mount::tmpfs(all, "mode=0755,ro"));
            self.mounts.push(Mount { read_only: true, ..Mount::of_host(credentials) });
        }
    }

    fn add_new_filesystems(&mut self, config: &ServiceConfig) {
        let sandbox = &config.exec.sandbox;
        if sandbox.private_devices {
            self.mounts
                .push(Mount { copies: DEVICES, ..Mount::tmpfs("/dev", "mode=0755,size=4m,dev,noexec,ro") });
            let read_only = self.read_only.iter().any(|rule| rule.forbids && rule.path == Path::new("/dev"));
            for path in ["/dev/pts", "/dev/shm", "/dev/mqueue", "/dev/hugepages", "/dev/log"] {
                self.mounts.push(Mount { read_only, optional_source: true, ..Mount::of_host(path) });
            }
        }
        if !sandbox.proc.is_empty() {
            self.mounts.push(Mount::new("/proc", Source::Proc(sandbox.proc.join(","))));
        }
        for (path, options, optional) in &sandbox.temporary {
            let if_missing = if *optional { IfMissing::Skip } else { IfMissing::Create };
            self.mounts.push(Mount { if_missing, ..Mount::tmpfs(path, options) });
        }
    }

    /// Adds mounts for the kernel's filesystems and the supervisor's socket. A service needs them if it has its own
    /// root directory.
    fn furnish_root(&mut self, config: &ServiceConfig, options: &Options) {
        if !config.isolation.declines_api {
            let if_missing = if config.exec.sandbox.mount_api { IfMissing::Create } else { IfMissing::Skip };
            let kernel = ["/dev", "/proc", "/sys"].map(Mount::of_host);
            let all = kernel.into_iter().chain([Mount::tmpfs("/run", "mode=0755")]);
            self.mounts.extend(all.map(|mount| Mount { if_missing, ..mount }));
        }
        if config.notify_access != NotifyAccess::None {
            self.mounts.push(Mount { read_only: true, ..Mount::of_host(&options.notify_socket) });
        }
    }
}

impl Mount {
    fn new(path: impl Into<PathBuf>, source: Source) -> Self {
        let if_missing = IfMissing::Create;
        Self { path: path.into(), source, read_only: false, optional_source: false, if_missing, copies: &[] }
    }

    fn of_host(path: impl Into<PathBuf>) -> Self {
        let from: PathBuf = path.into();
        Self::new(from.clone(), Source::Bind { from, recursive: true })
    }

    fn inaccessible(path: PathBuf) -> Self {
        Self { read_only: true, if_missing: IfMissing::Skip, ..Self::new(path, Source::Inaccessible) }
    }

    fn tmpfs(path: impl Into<PathBuf>, options: &str) -> Self {
        let (access, others): (Vec<_>, Vec<_>) =
            options.split(',').partition(|option| matches!(*option, "ro" | "rw"));
        Self { read_only: access.last() == Some(&"ro"), ..Self::new(path, Source::Tmpfs(others.join(","))) }
    }
}

fn rules(root: &Path, forbidden: &[(String, bool)], exempt: &[(String, bool)]) -> Vec<Rule> {
    let mut rules = Vec::new();
    for (paths, forbids) in [(forbidden, true), (exempt, false)] {
        for (path, optional) in paths {
            rules.push(Rule { path: inside(root, path), forbids, optional: *optional });
        }
    }
    rules
}

/// Converts a path to the path that the unit sees. If the path starts with the unit's `RootDirectory=`, that prefix is
/// removed.
fn inside(root: &Path, path: &str) -> PathBuf {
    let path = Path::new(path);
    Path::new("/").join(path.strip_prefix(root).unwrap_or(path))
}
