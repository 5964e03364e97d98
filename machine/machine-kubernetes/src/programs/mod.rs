//! Finds the programs of one Kubernetes version and the libraries that they need. The programs come from the user's
//! directory or are downloaded.
//!
//! Machines have no dynamic loader, so a dynamically linked program is copied together with its loader and libraries. A
//! loader works only with its own C library, so these files all come from one place: the `lib/` directory beside the
//! programs if it contains a loader, and otherwise this workstation's system.

mod download;
mod elf;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use elf::Elf;
use hostos_api::Arch;
use kube_core::layout::{LOADER, Program};
use kube_core::{Network, Settings, Version};
use machine_core::driver::{Cancel, DriverError};
use machine_store::Store;
use sha2::{Digest, Sha256};

use crate::{Result, could_not};

/// The directories in which distributions keep libraries that are not beside the loader.
const LIBRARY_DIRECTORIES: [&str; 4] = ["/lib64", "/usr/lib64", "/lib", "/usr/lib"];
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// The Kubernetes version, programs and settings that the user requested.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The requested version. It defaults to the version in `directory`, then to the cluster's current version, then to
    /// the built-in default.
    pub version: Option<Version>,
    /// A directory that has the programs, so that nothing is downloaded. Programs for another architecture are in its
    /// subdirectory `amd64/` or `arm64/`.
    pub directory: Option<PathBuf>,
    /// The URL that replaces `https://dl.k8s.io`.
    pub mirror: Option<String>,
    /// The requested pod network. It defaults to the cluster's current network, or else to the built-in network.
    pub network: Option<Network>,
    /// Extra flags, as `PROGRAM=--FLAG`. The flags given for a program replace all of that program's current flags, and
    /// `PROGRAM=` clears them.
    pub flags: Vec<String>,
}

/// The files to copy to a machine.
#[derive(Debug)]
pub struct Programs {
    pub(crate) arch: Arch,
    directory: PathBuf,
    /// The local files, by their paths in the version's directory on a machine.
    pub(crate) files: BTreeMap<String, PathBuf>,
}

impl Request {
    /// Returns the settings that result from applying this request to a cluster's `current` settings, if it has any.
    pub fn settings(&self, cluster: &str, current: Option<&Settings>) -> Result<Settings> {
        let mut settings = current.cloned().unwrap_or_else(|| Settings::new(cluster, Version::DEFAULT));
        settings.network = self.network.unwrap_or(settings.network);
        settings.set_version(self.version.unwrap_or(settings.version));
        if let Some(directory) = &self.directory {
            settings.set_version(version_in(directory, self.version)?);
        }
        let mut flags: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for text in &self.flags {
            let names = Program::ALL.map(Program::name);
            let is_valid = |(name, flag): &(&str, &str)| {
                names.contains(name) && (flag.is_empty() || flag.starts_with("--"))
            };
            let (program, flag) = text.split_once('=').filter(is_valid).ok_or_else(|| {
                DriverError::check(format!("`{text}` is not of the form PROGRAM=--FLAG"))
                    .hint(format!("the programs are {}", names.join(", ")))
            })?;
            flags.entry(program.to_owned()).or_default().extend((!flag.is_empty()).then(|| flag.to_owned()));
        }
        settings.flags.extend(flags);
        settings.check().map_err(DriverError::check)?;
        current.map_or(Ok(()), |current| current.check_change_to(&settings)).map_err(DriverError::check)?;
        Ok(settings)
    }

    /// Finds the programs of `version`, downloading them if necessary. If the machines' architecture `arch` is known,
    /// checks that the programs are built for it.
    pub fn programs(
        &self,
        version: Version,
        arch: Option<Arch>,
        store: &Store,
        cancel: &Cancel,
    ) -> Result<Programs> {
        let directory = match &self.directory {
            Some(directory) => {
                match arch.map(|arch| directory.join(arch.name())).filter(|own| own.is_dir()) {
                    Some(own) => version_in(&own, Some(version)).map(|_| own)?,
                    None => directory.clone(),
                }
            }
            None => download::cached(
                self.mirror.as_deref(),
                version,
                arch.unwrap_or(Arch::NATIVE),
                store,
                cancel,
            )?,
        };
        let programs = Programs::open(&directory)?;
        if let Some(arch) = arch.filter(|arch| *arch != programs.arch) {
            let directory = directory.display();
            let found = programs.arch;
            let message = format!("the programs in {directory} are for {found}, and a machine is {arch}");
            return Err(DriverError::check(message)
                .hint(format!("put those for {arch} into the subdirectory `{arch}` of `--kubernetes-dir`")));
        }
        Ok(programs)
    }
}

impl Programs {
    fn open(directory: &Path) -> Result<Self> {
        let arch = read_program(directory, Program::Kubelet)?.arch;
        let mut programs = Self { arch, directory: directory.to_owned(), files: BTreeMap::new() };
        for program in Program::ALL {
            let elf = read_program(directory, program)?;
            let path = directory.join(program.name());
            if elf.arch != arch {
                let message = format!("{} is for {}, and kubelet for {arch}", path.display(), elf.arch);
                return Err(DriverError::check(message));
            }
            check_listed_hash(&path)?;
            programs.add_libraries(program, elf)?;
            programs.files.insert(program.name().to_owned(), path);
        }
        Ok(programs)
    }

    fn add_libraries(&mut self, program: Program, elf: Elf) -> Result<()> {
        let Some(named) = elf.loader.map(PathBuf::from) else { return Ok(()) };
        let loader_name = named.file_name().unwrap_or_default();
        let arch = self.arch;
        let own = self.directory.join("lib");
        let missing = |what: &str| {
            DriverError::check(format!(
                "{} needs {what} for Linux on {arch}, which was not found",
                program.name()
            ))
            .hint(format!(
                "copy the loader and the libraries of one such system with glibc into {}",
                own.display()
            ))
        };
        let fits = |path: &PathBuf| Elf::read(path).is_some_and(|elf| elf.arch == arch);
        let (loader, directories) =
            match [self.directory.join(LOADER), own.join(loader_name)].into_iter().find(fits) {
                Some(loader) => (loader, vec![own.clone()]),
                None => {
                    let loader = named.canonicalize().ok().filter(fits);
                    let loader = loader.ok_or_else(|| missing(&format!("the loader {}", named.display())))?;
                    let usual = LIBRARY_DIRECTORIES.map(PathBuf::from);
                    let directories = loader.parent().map(Path::to_owned).into_iter().chain(usual).collect();
                    (loader, directories)
                }
            };
        self.files.insert(LOADER.to_owned(), loader);
        let mut needed = elf.libraries;
        while let Some(name) = needed.pop() {
            // The name becomes a word of a command on the machine.
            if !name.chars().all(|c| c.is_ascii_alphanumeric() || "._+-".contains(c)) {
                return Err(missing(&format!("the library `{}`", name.escape_debug())));
            }
            if loader_name == name.as_str() || self.files.contains_key(&format!("lib/{name}")) {
                continue;
            }
            let path = directories.iter().map(|directory| directory.join(&name)).find(fits);
            let path = path.ok_or_else(|| missing(&format!("the library {name}")))?;
            needed.extend(Elf::read(&path).into_iter().flat_map(|elf| elf.libraries));
            self.files.insert(format!("lib/{name}"), path);
        }
        Ok(())
    }

    /// Returns the kubectl that came with the programs, if it runs on this workstation.
    #[must_use]
    pub fn kubectl(&self) -> Option<PathBuf> {
        let path = self.directory.join("kubectl");
        (cfg!(target_os = "linux") && Elf::read(&path)?.arch == Arch::NATIVE).then_some(path)
    }
}

fn read_program(directory: &Path, program: Program) -> Result<Elf> {
    let path = directory.join(program.name());
    let all = Program::ALL.map(Program::name).join(", ");
    let hint = format!(
        "the directory must hold {all}, as `kubernetes/server/bin` of Kubernetes' server archive does"
    );
    if let Err(error) = File::open(&path) {
        return Err(DriverError::check(format!("could not read {}", path.display()))
            .source(error)
            .hint(hint));
    }
    Elf::read(&path).ok_or_else(|| {
        DriverError::check(format!("{} is not a whole Linux program for amd64 or arm64", path.display()))
            .hint(hint)
    })
}

/// Returns the version that the programs report. If they cannot run on this workstation, the user must specify the
/// version.
fn version_in(directory: &Path, requested: Option<Version>) -> Result<Version> {
    let mut known = requested.map(|version| (version, "the requested version".to_owned()));
    for program in Program::ALL {
        read_program(directory, program)?;
        let path = directory.join(program.name());
        check_listed_hash(&path)?;
        let Some(version) = reported_version(&path) else { continue };
        let (expected, source) = known.get_or_insert_with(|| (version, program.name().to_owned()));
        if version != *expected {
            return Err(DriverError::check(format!(
                "{} is {version}, but {source} is {expected}",
                path.display()
            )));
        }
    }
    known.map(|(version, _)| version).ok_or_else(|| {
        let directory = directory.display();
        DriverError::check(format!(
            "the programs in {directory} do not report their version on this workstation"
        ))
        .hint("name it with `--kubernetes-version`, or make them executable")
    })
}

fn reported_version(path: &Path) -> Option<Version> {
    let mut command = Command::new(path);
    command.arg("--version").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    let start = Instant::now();
    while matches!(child.try_wait(), Ok(None)) && start.elapsed() < VERSION_TIMEOUT {
        std::thread::sleep(Duration::from_millis(5));
    }
    // The child has usually exited already.
    let _ = child.kill();
    let printed = String::from_utf8(child.wait_with_output().ok()?.stdout).ok()?;
    printed.trim().strip_prefix("Kubernetes ")?.split(['-', '+']).next()?.parse().ok()
}

/// Checks a program against the `NAME.sha256` that Kubernetes publishes beside it.
fn check_listed_hash(path: &Path) -> Result<()> {
    let list = path.with_extension("sha256");
    if !list.exists() {
        return Ok(());
    }
    let listed = text_input::read(&list).map_err(could_not("read", &list))?;
    if listed.split_whitespace().next().unwrap_or_default().eq_ignore_ascii_case(&hash::<Sha256>(path)?) {
        return Ok(());
    }
    Err(DriverError::check(format!("{} does not have the hash in {}", path.display(), list.display()))
        .hint("copy or download both again"))
}

fn hash<D: Digest>(path: &Path) -> Result<String> {
    let mut file = fs::File::open(path).map_err(could_not("read", path))?;
    let mut digest = D::new();
    let mut buffer = vec![0; 1 << 18];
    loop {
        match file.read(&mut buffer).map_err(could_not("read", path))? {
            0 => return Ok(hex::encode(digest.finalize())),
            count => digest.update(&buffer[..count]),
        }
    }
}
